//! Streaming tar reader that yields each entry with its extension headers applied.
//!
//! The `tar` crate decodes the 512-byte headers, but iteration is implemented here because images
//! and artifacts are untrusted input. Extension headers are size-checked before they are buffered,
//! and PAX records are parsed by length. Where tar readers disagree, this one follows Go's, which
//! produced and verified nearly all images.
//!
//! Pure: no I/O, clock or randomness.

use std::io::{self, Read};

use pax::{Pax, PaxError};
use tar::{EntryType, Header};

mod pax;
mod sparse;

const BLOCK_BYTES: usize = 512;

/// Maximum size of an extension header, the same as in Go's reader.
const MAX_EXTENSION_BYTES: u64 = 1 << 20;

/// Type of a tar entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    File,
    Directory,
    Symlink,
    HardLink,
    Char { major: u32, minor: u32 },
    Block { major: u32, minor: u32 },
    Fifo,
}

/// A data region of a sparse file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Extent {
    pub offset: u64,
    pub length: u64,
}

/// A tar entry. Paths are the archive's raw bytes and are not validated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    pub kind: Kind,
    pub path: Vec<u8>,
    /// Target of a symlink or hard link.
    pub link: Vec<u8>,
    pub mode: u32,
    pub uid: u32,
    pub gid: u32,
    /// Seconds and nanoseconds since the Unix epoch.
    pub mtime: (i64, u32),
    /// File size in bytes, including holes.
    pub size: u64,
    /// The data regions, if the file is sparse.
    pub map: Option<Vec<Extent>>,
    pub xattrs: Vec<(Vec<u8>, Vec<u8>)>,
}

/// Failure to read a tar archive.
#[derive(Debug, thiserror::Error)]
pub enum TarError {
    #[error("failed to read the archive")]
    Read(#[source] io::Error),
    #[error("archive ends in the middle of an entry")]
    Truncated,
    #[error("archive header at byte {at} has an invalid checksum")]
    Checksum { at: u64 },
    #[error("archive header at byte {at} has an invalid `{field}`")]
    Field { at: u64, field: &'static str },
    #[error("archive header at byte {at}")]
    Pax {
        at: u64,
        #[source]
        source: PaxError,
    },
    #[error("extension header at byte {at} is {size} bytes, more than {MAX_EXTENSION_BYTES}")]
    Extension { at: u64, size: u64 },
    #[error("archive header at byte {at} has the type `{kind}`, which is not supported")]
    Kind { at: u64, kind: char },
    #[error("sparse file at byte {at} has an invalid map")]
    Sparse { at: u64 },
    #[error("archive has data after a lone block of zeros at byte {at}")]
    LoneZeros { at: u64 },
}

/// Reader over the entries of a stream. Its `Read` implementation yields the data of the current
/// entry.
#[derive(Debug)]
pub struct Entries<R> {
    reader: R,
    position: u64,
    /// Unread data bytes of the current entry.
    remaining: u64,
    padding: u64,
    /// Skips bytes and returns how many were skipped.
    skip_bytes: fn(&mut R, u64) -> io::Result<u64>,
}

/// Values from the extension headers that precede an entry.
#[derive(Default)]
struct Extensions {
    path: Option<Vec<u8>>,
    link: Option<Vec<u8>>,
    pax: Pax,
}

impl<R: Read> Read for Entries<R> {
    /// Reads the stored data of the current entry.
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let limit = usize::try_from(self.remaining).unwrap_or(usize::MAX).min(buffer.len());
        if limit == 0 {
            // Some decoders treat a zero-length read as the end of the stream.
            return Ok(0);
        }
        let read = self.reader.read(&mut buffer[..limit])?;
        if read == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        self.remaining -= read as u64;
        self.position += read as u64;
        Ok(read)
    }
}

impl<R: Read> Entries<R> {
    pub fn new(reader: R) -> Self {
        let skip_bytes =
            |reader: &mut R, amount| io::copy(&mut reader.by_ref().take(amount), &mut io::sink());
        Self { reader, position: 0, remaining: 0, padding: 0, skip_bytes }
    }

    /// Creates a reader that skips entry data by seeking. `reader` must be at the start of the
    /// archive.
    pub fn seeking(reader: R) -> Self
    where
        R: io::Seek,
    {
        let skip_bytes = |reader: &mut R, amount: u64| {
            let by =
                i64::try_from(amount).map_err(|_| io::Error::from(io::ErrorKind::InvalidInput))?;
            reader.seek_relative(by).map(|()| amount)
        };
        Self { reader, position: 0, remaining: 0, padding: 0, skip_bytes }
    }

    /// Returns the offset in the archive. Directly after [`Self::next`], this is the start of the
    /// entry's data.
    pub fn position(&self) -> u64 {
        self.position
    }

    /// Returns the underlying stream, for use after the last entry or an error.
    pub fn get_mut(&mut self) -> &mut R {
        &mut self.reader
    }

    /// Returns the next entry, or `None` at the end of the archive.
    #[expect(clippy::should_implement_trait, reason = "the entry's data is read from `self`")]
    pub fn next(&mut self) -> Result<Option<Entry>, TarError> {
        let mut extensions = Extensions::default();
        loop {
            self.skip()?;
            let at = self.position;
            let Some(header) = self.header()? else { return Ok(None) };
            let size = match header.entry_size() {
                Ok(size) => size,
                Err(_) if is_blank(&header.as_old().size) => 0,
                Err(_) => return Err(TarError::Field { at, field: "size" }),
            };
            match header.entry_type() {
                EntryType::XGlobalHeader => drop(self.extension(at, size)?),
                EntryType::XHeader => {
                    let bytes = self.extension(at, size)?;
                    extensions.pax =
                        Pax::parse(&bytes).map_err(|source| TarError::Pax { at, source })?;
                }
                EntryType::GNULongName => {
                    extensions.path = Some(truncate_at_nul(self.extension(at, size)?));
                }
                EntryType::GNULongLink => {
                    extensions.link = Some(truncate_at_nul(self.extension(at, size)?));
                }
                _ => return self.entry(at, &header, size, extensions).map(Some),
            }
        }
    }

    /// Reads the next header block, or returns `None` at the end of the archive.
    fn header(&mut self) -> Result<Option<Header>, TarError> {
        let at = self.position;
        let mut header = Header::new_old();
        if !self.block(header.as_mut_bytes())? {
            return Ok(None);
        }
        if header.as_bytes().iter().all(|byte| *byte == 0) {
            let mut second = [0; BLOCK_BYTES];
            return if self.block(&mut second)? && second.iter().any(|byte| *byte != 0) {
                Err(TarError::LoneZeros { at })
            } else {
                Ok(None)
            };
        }
        let stated = header.cksum().map_err(|_| TarError::Field { at, field: "checksum" })?;
        // Some old writers summed signed bytes.
        let (unsigned, signed) = checksums(header.as_bytes());
        if stated != unsigned && i64::from(stated) != signed {
            return Err(TarError::Checksum { at });
        }
        Ok(Some(header))
    }

    /// Reads one block. Returns false if the stream ends before its first byte.
    fn block(&mut self, block: &mut [u8]) -> Result<bool, TarError> {
        let mut filled = 0;
        while filled < block.len() {
            match self.reader.read(&mut block[filled..]) {
                Ok(0) if filled == 0 => return Ok(false),
                Ok(0) => return Err(TarError::Truncated),
                Ok(read) => filled += read,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(TarError::Read(error)),
            }
        }
        self.position += filled as u64;
        Ok(true)
    }

    /// Skips the rest of the current entry. As in Go, the archive may end in an entry's padding.
    fn skip(&mut self) -> Result<(), TarError> {
        let data = std::mem::take(&mut self.remaining);
        let amount = data.saturating_add(self.padding);
        self.padding = 0;
        let skipped = (self.skip_bytes)(&mut self.reader, amount).map_err(TarError::Read)?;
        self.position = self.position.saturating_add(skipped);
        if skipped < data { Err(TarError::Truncated) } else { Ok(()) }
    }

    fn begin(&mut self, size: u64) {
        self.remaining = size;
        self.padding = size.wrapping_neg() % BLOCK_BYTES as u64;
    }

    fn extension(&mut self, at: u64, size: u64) -> Result<Vec<u8>, TarError> {
        if size > MAX_EXTENSION_BYTES {
            return Err(TarError::Extension { at, size });
        }
        self.begin(size);
        let mut bytes = Vec::new();
        self.read_all(&mut bytes)?;
        Ok(bytes)
    }

    fn read_all(&mut self, bytes: &mut Vec<u8>) -> Result<(), TarError> {
        self.by_ref().read_to_end(bytes).map(drop).map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => TarError::Truncated,
            _ => TarError::Read(error),
        })
    }

    fn entry(
        &mut self,
        at: u64,
        header: &Header,
        size: u64,
        extensions: Extensions,
    ) -> Result<Entry, TarError> {
        let Extensions { path, link, pax } = extensions;
        let old = header.as_old();
        let number = |name: &'static str, field: &[u8], value: io::Result<u64>| {
            if is_blank(field) {
                Ok(0)
            } else {
                value.map_err(|_| TarError::Field { at, field: name })
            }
        };
        let path = pax
            .sparse
            .name
            .clone()
            .or(pax.path)
            .or(path)
            .unwrap_or_else(|| header.path_bytes().into_owned());
        let kind = kind(at, header, &path)?;
        let stored = pax.size.unwrap_or(size);
        // As in Go, only regular files have data, whatever size the header declares.
        self.begin(if kind == Kind::File { stored } else { 0 });
        let id = |number: u64, name: &'static str| {
            u32::try_from(number).map_err(|_| TarError::Field { at, field: name })
        };
        let mut entry = Entry {
            kind,
            path,
            link: pax
                .link
                .or(link)
                .or_else(|| header.link_name_bytes().map(std::borrow::Cow::into_owned))
                .unwrap_or_default(),
            mode: id(number("mode", &old.mode, header.mode().map(u64::from))?, "mode")? & 0o7777,
            uid: id(pax.uid.map_or_else(|| number("uid", &old.uid, header.uid()), Ok)?, "uid")?,
            gid: id(pax.gid.map_or_else(|| number("gid", &old.gid, header.gid()), Ok)?, "gid")?,
            mtime: match pax.mtime {
                Some(mtime) => mtime,
                // An out-of-range mtime is no reason to reject an image.
                None => (header.mtime().ok().and_then(|t| i64::try_from(t).ok()).unwrap_or(0), 0),
            },
            size: if kind == Kind::File { stored } else { 0 },
            map: None,
            xattrs: pax.xattrs,
        };
        if header.entry_type() == EntryType::GNUSparse {
            self.gnu_sparse(at, header, &mut entry)?;
        } else if kind == Kind::File && (pax.sparse.map_in_data || !pax.sparse.map.is_empty()) {
            let map = if pax.sparse.map_in_data { self.map_in_data(at)? } else { pax.sparse.map };
            let real = pax.sparse.real_size.ok_or(TarError::Sparse { at })?;
            self.set_map(at, &map, real, &mut entry)?;
        }
        Ok(entry)
    }
}

fn kind(at: u64, header: &Header, path: &[u8]) -> Result<Kind, TarError> {
    let device = || {
        let number = |value: io::Result<Option<u32>>| {
            value
                .map(Option::unwrap_or_default)
                .map_err(|_| TarError::Field { at, field: "device" })
        };
        Ok((number(header.device_major())?, number(header.device_minor())?))
    };
    Ok(match header.entry_type() {
        // Pre-POSIX archives mark directories with a trailing slash.
        EntryType::Regular if header.as_old().linkflag[0] == 0 && path.ends_with(b"/") => {
            Kind::Directory
        }
        EntryType::Regular | EntryType::Continuous | EntryType::GNUSparse => Kind::File,
        EntryType::Directory => Kind::Directory,
        EntryType::Symlink => Kind::Symlink,
        EntryType::Link => Kind::HardLink,
        EntryType::Fifo => Kind::Fifo,
        EntryType::Char => device().map(|(major, minor)| Kind::Char { major, minor })?,
        EntryType::Block => device().map(|(major, minor)| Kind::Block { major, minor })?,
        other => {
            let byte = char::from(other.as_byte());
            return Err(TarError::Kind {
                at,
                kind: if byte.is_ascii_graphic() { byte } else { '?' },
            });
        }
    })
}

/// Whether a numeric field is empty, as some writers leave it.
fn is_blank(field: &[u8]) -> bool {
    field.iter().all(|byte| matches!(byte, 0 | b' '))
}

fn truncate_at_nul(mut bytes: Vec<u8>) -> Vec<u8> {
    let end = bytes.iter().position(|byte| *byte == 0).unwrap_or(bytes.len());
    bytes.truncate(end);
    bytes
}

/// Computes the unsigned and signed header checksums, with the checksum field read as spaces.
fn checksums(block: &[u8; BLOCK_BYTES]) -> (u32, i64) {
    let bytes = || block[..148].iter().chain(&[b' '; 8]).chain(&block[156..]);
    (
        bytes().map(|byte| u32::from(*byte)).sum(),
        bytes().map(|byte| i64::from(byte.cast_signed())).sum(),
    )
}

#[cfg(test)]
mod tests;
