//! Download and verification of file content. Blobs that are close together in a pack share one
//! request.

use std::num::NonZeroU32;

use rustic_core::repofile::PackId;
use rustic_core::{DataId, FileType, ReadBackend as _};

use super::cipher::{Cipher, sha256};
use super::store::Store;
use super::{Indexed, MIB, Repository};
use crate::error::{EngineError, Failure, Result};

/// Largest request, unless one blob is larger.
const MAX_RANGE_BYTES: u64 = 2 * MIB as u64;
/// Largest unused part between two blobs of a request.
const MAX_GAP_BYTES: u64 = 256 * 1024;
/// Nonce and authentication tag.
const OVERHEAD_BYTES: u32 = 32;

/// Location of a blob.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Blob {
    pack: PackId,
    offset: u32,
    length: u32,
    uncompressed: Option<NonZeroU32>,
    id: DataId,
}

impl Blob {
    pub(super) fn locate(index: &Indexed, id: DataId) -> Result<Self> {
        let entry = (index.get_index_entry(&id))
            .map_err(|_| EngineError::damaged(format!("blob {id} is not in the index")))?;
        let (pack, at) = (entry.pack, entry.location);
        let uncompressed = at.uncompressed_length;
        Ok(Self { pack, offset: at.offset, length: at.length, uncompressed, id })
    }

    /// Returns the size of the content.
    pub(super) fn size(&self) -> u64 {
        let stored = self.length.saturating_sub(OVERHEAD_BYTES);
        self.uncompressed.map_or(stored, NonZeroU32::get).into()
    }

    fn end(&self) -> u64 {
        u64::from(self.offset) + u64::from(self.length)
    }
}

/// Splits blobs into requests, and keeps their order.
pub(super) fn ranges<T>(blobs: Vec<(Blob, T)>) -> Vec<Vec<(Blob, T)>> {
    let mut ranges: Vec<Vec<(Blob, T)>> = Vec::new();
    for (blob, value) in blobs {
        let joins = |range: &&mut Vec<(Blob, T)>| {
            range.first().zip(range.last()).is_some_and(|((first, _), (last, _))| {
                *last == blob
                    || (last.pack == blob.pack
                        && (last.end()..=last.end() + MAX_GAP_BYTES).contains(&blob.offset.into())
                        && blob.end() - u64::from(first.offset) <= MAX_RANGE_BYTES)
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
    store: &'a Store,
    cipher: &'a Cipher,
    zstd: zstd::bulk::Decompressor<'static>,
    content: Vec<u8>,
    /// The blob in `content`.
    current: Option<Blob>,
}

impl<'a> Fetcher<'a> {
    pub(super) fn new(store: &'a Store, cipher: &'a Cipher) -> Result<Self> {
        let zstd = zstd::bulk::Decompressor::new()
            .map_err(|error| EngineError::new(Failure::Other, error))?;
        Ok(Self { store, cipher, zstd, content: Vec::new(), current: None })
    }

    /// Passes the verified content of each blob of one of [`ranges`] to `consume`.
    pub(super) fn fetch<T>(
        &mut self,
        range: Vec<(Blob, T)>,
        mut consume: impl FnMut(&[u8], T) -> Result<()>,
    ) -> Result<()> {
        let Some((&(first, _), &(last, _))) = range.first().zip(range.last()) else {
            return Ok(());
        };
        let length = u32::try_from(last.end() - u64::from(first.offset)).unwrap_or(u32::MAX);
        let data =
            (self.store.read_partial(FileType::Pack, &first.pack, false, first.offset, length))
                .map_err(|error| self.store.explain(&error))?;
        for (blob, value) in range {
            if self.current != Some(blob) {
                let start = (blob.offset - first.offset) as usize;
                let message = data.get(start..start + blob.length as usize);
                self.current = message.and_then(|message| self.decode(blob, message));
            }
            if self.current.is_none() {
                let pack = blob.pack.to_hex();
                return Err(EngineError::damaged(format!("pack {} fails verification", &*pack)));
            }
            consume(&self.content, value)?;
        }
        Ok(())
    }

    fn decode(&mut self, blob: Blob, message: &[u8]) -> Option<Blob> {
        let plain = self.cipher.decrypt(message)?;
        if let Some(length) = blob.uncompressed {
            self.content.clear();
            self.content.reserve(length.get() as usize);
            self.zstd.decompress_to_buffer(&plain, &mut self.content).ok()?;
        } else {
            self.content = plain;
        }
        (self.content.len() as u64 == blob.size() && sha256(&self.content) == *blob.id)
            .then_some(blob)
    }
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
        let (index, node, _) = self.find(snapshot, path)?;
        let invalid = |reason: String| {
            EngineError::new(Failure::Invalid, format!("failed to read `{path}`: {reason}"))
        };
        if !node.is_file() {
            return Err(invalid("it is not a regular file".to_owned()));
        }
        let blobs = node.content.iter().flatten().map(|id| Ok((Blob::locate(&index, *id)?, ())));
        let blobs = blobs.collect::<Result<Vec<_>>>()?;
        let size = blobs.iter().map(|(blob, ())| blob.size()).sum();
        if size > limit {
            return Err(invalid(format!("it has {size} bytes, and the limit is {limit}")));
        }
        self.meter.start(size);
        let cipher = Cipher::new(&self.master_key)?;
        let mut fetcher = Fetcher::new(&self.store, &cipher)?;
        for range in ranges(blobs) {
            fetcher.fetch(range, |content, ()| {
                output(content);
                self.meter.add(content.len() as u64);
                Ok(())
            })?;
        }
        Ok(size)
    }
}
