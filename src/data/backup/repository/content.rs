//! Download and verification of blobs. Those that are close together in a pack share one request.

use rustic_core::repofile::{BlobType, Node};

use super::cipher::sha256;
use super::index::{Blob, Index};
use super::pack::Entry;
use super::{MIB, Repository};
use crate::error::{EngineError, Failure, Result};

/// Largest request, unless one blob is larger.
const MAX_RANGE_BYTES: u64 = 2 * MIB as u64;
/// Largest unused part between two blobs of a request.
const MAX_GAP_BYTES: u64 = 256 * 1024;

/// Returns the blobs of a file.
pub(super) fn blobs(index: &Index, file: &Node) -> Result<Vec<Blob>> {
    file.content.iter().flatten().map(|id| index.locate(BlobType::Data, **id)).collect()
}

/// Splits blobs into requests, and keeps their order.
pub(super) fn ranges<T>(blobs: impl IntoIterator<Item = (Blob, T)>) -> Vec<Vec<(Blob, T)>> {
    let mut ranges: Vec<Vec<(Blob, T)>> = Vec::new();
    for (blob, value) in blobs {
        let joins = |range: &&mut Vec<(Blob, T)>| {
            range.first().zip(range.last()).is_some_and(|((first, _), (last, _))| {
                let end = last.entry.end();
                *last == blob
                    || (last.pack == blob.pack
                        && (end..=end + MAX_GAP_BYTES).contains(&blob.entry.offset.into())
                        && blob.entry.end() - u64::from(first.entry.offset) <= MAX_RANGE_BYTES)
            })
        };
        match ranges.last_mut().filter(joins) {
            Some(range) => range.push((blob, value)),
            None => ranges.push(vec![(blob, value)]),
        }
    }
    ranges
}

/// Reads ranges, and reuses its buffers.
pub(super) struct Fetcher<'a> {
    index: &'a Index,
    zstd: zstd::bulk::Decompressor<'static>,
    content: Vec<u8>,
    /// The blob in `content`.
    current: Option<Blob>,
}

impl<'a> Fetcher<'a> {
    pub(super) fn new(index: &'a Index) -> Result<Self> {
        let zstd = zstd::bulk::Decompressor::new()
            .map_err(|error| EngineError::new(Failure::Other, error))?;
        Ok(Self { index, zstd, content: Vec::new(), current: None })
    }

    /// Passes each blob of one of [`ranges`] to `consume`: its verified content, or its damage.
    pub(super) fn fetch<T>(
        &mut self,
        range: Vec<(Blob, T)>,
        mut consume: impl FnMut(Result<&[u8]>, T) -> Result<()>,
    ) -> Result<()> {
        let Some((&(first, _), &(last, _))) = range.first().zip(range.last()) else {
            return Ok(());
        };
        let start = first.entry.offset;
        let length = u32::try_from(last.entry.end() - u64::from(start)).unwrap_or(u32::MAX);
        let data = self.index.store.range(&first.pack, first.entry.kind, start, length)?;
        let data = data.unwrap_or_default();
        for (blob, value) in range {
            let is_intact = self.current.take() == Some(blob)
                || self.decode(blob.entry, &data, start).is_some()
                || self.decode_any_copy(blob)?;
            self.current = is_intact.then_some(blob);
            let content = is_intact.then_some(self.content.as_slice()).ok_or_else(|| {
                let pack = blob.pack.to_hex();
                EngineError::damaged(format!("pack {} is missing or fails verification", &*pack))
            });
            consume(content, value)?;
        }
        Ok(())
    }

    /// Requests each copy on its own, because the damage can be elsewhere in the range.
    fn decode_any_copy(&mut self, blob: Blob) -> Result<bool> {
        for Blob { pack, entry } in self.index.copies(blob.entry.kind, blob.entry.id)? {
            let data = self.index.store.range(&pack, entry.kind, entry.offset, entry.length)?;
            if data.and_then(|data| self.decode(entry, &data, entry.offset)).is_some() {
                return Ok(entry.size() == blob.entry.size());
            }
        }
        Ok(false)
    }

    fn decode(&mut self, entry: Entry, data: &[u8], start: u32) -> Option<()> {
        let plain = self.index.cipher.decrypt(entry.within(data, start)?)?;
        if let Some(length) = entry.uncompressed {
            self.content.clear();
            self.content.reserve(length.get() as usize);
            self.zstd.decompress_to_buffer(&plain, &mut self.content).ok()?;
        } else {
            self.content = plain;
        }
        (self.content.len() as u64 == entry.size() && sha256(&self.content) == entry.id)
            .then_some(())
    }
}

/// Passes the content of a file of at most `limit` bytes to `output`, and returns its size.
pub(super) fn read(
    index: &Index,
    file: &Node,
    limit: u64,
    mut output: impl FnMut(&[u8]),
) -> Result<u64> {
    let invalid = |reason: String| {
        EngineError::new(Failure::Invalid, format!("failed to read `{}`: {reason}", file.name))
    };
    if !file.is_file() {
        return Err(invalid("it is not a regular file".to_owned()));
    }
    let blobs = blobs(index, file)?;
    let size = blobs.iter().map(|blob| blob.entry.size()).sum();
    if size > limit {
        return Err(invalid(format!("it has {size} bytes, and the limit is {limit}")));
    }
    let mut fetcher = Fetcher::new(index)?;
    for range in ranges(blobs.into_iter().map(|blob| (blob, ()))) {
        fetcher.fetch(range, |content, ()| content.map(&mut output))?;
    }
    Ok(size)
}

impl Repository {
    /// Passes a file's content to `output`, and returns its size.
    pub(crate) fn dump(
        &mut self,
        snapshot: &str,
        path: &str,
        limit: u64,
        output: impl Fn(&[u8]),
    ) -> Result<u64> {
        let node = self.find(snapshot, path)?.node;
        self.meter.start(node.meta.size);
        read(&*self.index_for_reading()?, &node, limit, |content| {
            output(content);
            self.meter.add(content.len() as u64);
        })
    }
}
