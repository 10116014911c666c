//! Snapshot file format: gzipped JSON lines. The first line is the manifest and each other line is
//! a row.
//!
//! `zcat backup.snap | head -1` prints the manifest. Files are streamed in both directions and
//! never buffered in full.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;
use std::io::{self, BufRead as _, BufReader, Read, Write};

use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use sha2::{Digest as _, Sha256};
use stead_model::snapshot::TableSize;
use stead_model::{Manifest, StoredRow};

/// Format version. Token secrets are encrypted since version 2, node secrets since version 3.
const FORMAT: u32 = 3;
/// Maximum size of one line.
const MAX_LINE_BYTES: u64 = 256 * 1024 * 1024;

/// An unusable snapshot file.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// The file is not a snapshot.
    #[error("not a stead snapshot")]
    Other,
    /// The file was written by a newer version.
    #[error(
        "unsupported snapshot format {0}: this binary supports formats up to {FORMAT}; upgrade stead"
    )]
    Newer(u32),
    /// The file is truncated or modified.
    #[error("corrupt snapshot: {0}")]
    Damaged(String),
}

fn damaged(error: &dyn std::fmt::Display) -> SnapshotError {
    SnapshotError::Damaged(error.to_string())
}

/// Row counts, sizes and the running checksum.
#[derive(Debug, Default)]
struct Tally {
    tables: BTreeMap<String, TableSize>,
    hash: Sha256,
}

impl Tally {
    fn add(&mut self, table: &str, line: &[u8]) {
        self.hash.update(line);
        if !self.tables.contains_key(table) {
            self.tables.insert(table.to_owned(), TableSize::default());
        }
        if let Some(size) = self.tables.get_mut(table) {
            size.rows += 1;
            size.bytes += line.len() as u64;
        }
    }

    fn checksum(self) -> String {
        data_encoding::HEXLOWER.encode(&self.hash.finalize())
    }
}

/// Writes a snapshot. Fills in the format, table sizes and checksum of `manifest`, so `rows` is
/// called twice.
pub fn write<R: Iterator<Item = StoredRow>>(
    out: impl Write,
    manifest: Manifest,
    rows: impl Fn() -> R,
) -> io::Result<()> {
    let mut tally = Tally::default();
    for row in rows() {
        tally.add(&row.0, &line(&row)?);
    }
    let manifest = Manifest {
        format: FORMAT,
        tables: std::mem::take(&mut tally.tables),
        checksum: tally.checksum(),
        ..manifest
    };
    let mut out = GzEncoder::new(out, Compression::fast());
    out.write_all(&line(&manifest)?)?;
    for row in rows() {
        out.write_all(&line(&row)?)?;
    }
    out.finish()?.flush()
}

fn line(value: &impl serde::Serialize) -> io::Result<Vec<u8>> {
    let mut line = serde_json::to_vec(value)?;
    line.push(b'\n');
    Ok(line)
}

/// A snapshot reader. Iterates over the rows, and yields a final error if the row counts or the
/// checksum differ from the manifest.
#[derive(Debug)]
pub struct Snapshot<R> {
    /// The manifest from the first line.
    pub manifest: Manifest,
    lines: BufReader<GzDecoder<R>>,
    tally: Option<Tally>,
}

impl<R: Read> Snapshot<R> {
    /// Reads and validates the manifest.
    pub fn open(source: R) -> Result<Self, SnapshotError> {
        let mut lines = BufReader::with_capacity(1 << 16, GzDecoder::new(source));
        let first = next_line(&mut lines).map_err(|error| {
            // A file without a gzip header is not a snapshot at all.
            let is_gzip = lines.get_ref().header().is_some();
            if is_gzip { damaged(&error) } else { SnapshotError::Other }
        })?;
        let manifest: Manifest =
            stead_sys::json::from_slice(&first).map_err(|_| SnapshotError::Other)?;
        match manifest.format {
            0 => Err(SnapshotError::Other),
            1..=FORMAT => Ok(Self { manifest, lines, tally: Some(Tally::default()) }),
            newer => Err(SnapshotError::Newer(newer)),
        }
    }

    fn verify(&self, tally: Tally) -> Option<SnapshotError> {
        if tally.tables != self.manifest.tables {
            return Some(damaged(&"row counts do not match the manifest"));
        }
        let is_same = tally.checksum() == self.manifest.checksum;
        (!is_same).then(|| damaged(&"checksum mismatch"))
    }
}

impl<R: Read> Iterator for Snapshot<R> {
    type Item = Result<StoredRow, SnapshotError>;

    fn next(&mut self) -> Option<Self::Item> {
        let mut tally = self.tally.take()?;
        let line = match next_line(&mut self.lines) {
            Ok(line) if line.is_empty() => return self.verify(tally).map(Err),
            Ok(line) => line,
            Err(error) => return Some(Err(damaged(&error))),
        };
        let row: StoredRow = match stead_sys::json::from_slice(&line) {
            Ok(row) => row,
            Err(error) => return Some(Err(damaged(&error))),
        };
        tally.add(&row.0, &line);
        self.tally = Some(tally);
        Some(Ok(row))
    }
}

/// Returns the next line with its newline, or an empty vector at the end of the file.
fn next_line(lines: &mut impl io::BufRead) -> io::Result<Vec<u8>> {
    let mut line = Vec::new();
    lines.take(MAX_LINE_BYTES).read_until(b'\n', &mut line)?;
    if line.last().is_some_and(|last| *last != b'\n') {
        return Err(io::Error::other("unterminated line"));
    }
    Ok(line)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::value::to_raw_value;

    use super::*;

    fn encode(rows: &[StoredRow]) -> Vec<u8> {
        let mut file = Vec::new();
        let manifest = Manifest { index: 7, ..Manifest::default() };
        write(&mut file, manifest, || rows.iter().cloned()).unwrap();
        file
    }

    fn read(file: &[u8]) -> Result<Vec<StoredRow>, SnapshotError> {
        Snapshot::open(file)?.collect()
    }

    fn row(key: &str) -> StoredRow {
        StoredRow(
            "jobs".into(),
            key.into(),
            to_raw_value(&serde_json::json!({ "ID": key })).unwrap(),
        )
    }

    proptest! {
        #[test]
        fn round_trips_and_detects_corruption(
            keys in proptest::collection::vec(".*", 0..6),
            (at, flip) in (any::<prop::sample::Index>(), 1_u8..),
        ) {
            let rows: Vec<StoredRow> = keys.iter().map(|key| row(key)).collect();
            let mut file = encode(&rows);
            prop_assert_eq!(&read(&file).unwrap(), &rows);
            let cut = at.index(file.len());
            prop_assert!(read(&file[..cut]).is_err(), "cut at {}", cut);
            file[cut] ^= flip;
            // Some bits of a gzip file do not affect its contents.
            prop_assert!(read(&file).is_ok_and(|read| read == rows) || read(&file).is_err());
        }
    }

    #[test]
    fn reports_foreign_newer_and_truncated_files() {
        let newer = |format| {
            let mut out = GzEncoder::new(Vec::new(), Compression::fast());
            writeln!(out, "{{\"Format\":{format}}}").unwrap();
            read(&out.finish().unwrap()).unwrap_err().to_string()
        };
        assert_eq!(
            newer(9),
            "unsupported snapshot format 9: this binary supports formats up to 3; upgrade stead"
        );
        assert_eq!(newer(0), "not a stead snapshot");
        assert_eq!(read(b"hello").unwrap_err().to_string(), "not a stead snapshot");
        let mut out = GzEncoder::new(Vec::new(), Compression::fast());
        writeln!(out, "{{\"Format\":1}}").unwrap();
        let cut = &out.finish().unwrap()[..14];
        assert!(read(cut).unwrap_err().to_string().starts_with("corrupt snapshot: "));
    }
}
