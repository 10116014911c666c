//! restic's pack files: encrypted blobs, an encrypted header that lists them, and the header's
//! length in four bytes.

use std::num::NonZeroU32;

use rustic_core::repofile::{BlobType, IndexPack};
use rustic_core::{FileType, Id, WriteBackend as _};
use serde::Serialize;

use super::cipher::{Cipher, sha256};
use super::store::Store;
use crate::error::{EngineError, Failure, Result};

/// Nonce and authentication tag.
const OVERHEAD_BYTES: u32 = 32;
const LENGTH_BYTES: u32 = 4;
/// Bits of the first byte of a header entry.
const TREE: u8 = 1;
const COMPRESSED: u8 = 2;

/// A blob in a pack, as an index file lists it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(super) struct Entry {
    pub offset: u32,
    pub length: u32,
    #[serde(rename = "uncompressed_length", skip_serializing_if = "Option::is_none")]
    pub uncompressed: Option<NonZeroU32>,
    #[serde(rename = "type")]
    pub kind: BlobType,
    pub id: Id,
}

impl Entry {
    /// Returns the size of the content.
    pub(super) fn size(&self) -> u64 {
        let stored = self.length.saturating_sub(OVERHEAD_BYTES);
        self.uncompressed.map_or(stored, NonZeroU32::get).into()
    }

    pub(super) fn end(&self) -> u64 {
        u64::from(self.offset) + u64::from(self.length)
    }

    /// Returns the encrypted blob in `data`, which is the pack from the offset `start` on.
    pub(super) fn within<'a>(&self, data: &'a [u8], start: u32) -> Option<&'a [u8]> {
        data.get(self.offset.checked_sub(start)? as usize..)?.get(..self.length as usize)
    }
}

/// A stored pack, as an index file lists it.
#[derive(Debug, Serialize)]
pub(super) struct Pack {
    pub id: Id,
    pub blobs: Vec<Entry>,
}

impl From<IndexPack> for Pack {
    fn from(pack: IndexPack) -> Self {
        let blobs = pack.blobs.iter().map(|blob| Entry {
            offset: blob.location.offset,
            length: blob.location.length,
            uncompressed: blob.location.uncompressed_length,
            kind: blob.tpe,
            id: *blob.id,
        });
        Self { id: *pack.id, blobs: blobs.collect() }
    }
}

impl Pack {
    /// Reads the header of a pack of `size` bytes. Returns `None` if the header is damaged.
    pub(super) fn read(store: &Store, cipher: &Cipher, id: Id, size: u32) -> Result<Option<Self>> {
        let before = |end: u32, length: u32| match end.checked_sub(length) {
            Some(offset) => store.range(&id, BlobType::Data, offset, length),
            None => Ok(None),
        };
        let length = before(size, LENGTH_BYTES)?.and_then(|bytes| take_number(&mut &bytes[..]));
        let Some(length) = length else { return Ok(None) };
        let header = before(size - LENGTH_BYTES, length)?;
        let blobs = header.and_then(|header| decode_header(&cipher.decrypt(&header)?));
        Ok(blobs.map(|blobs| Self { id, blobs }))
    }
}

/// A pack that is being filled. Its blobs must be of one type.
#[derive(Default)]
pub(super) struct Builder {
    data: Vec<u8>,
    blobs: Vec<Entry>,
}

impl Builder {
    /// Appends an encrypted blob. `uncompressed` is set if its content is compressed.
    pub(super) fn add(
        &mut self,
        kind: BlobType,
        id: Id,
        uncompressed: Option<NonZeroU32>,
        message: &[u8],
    ) -> Result<()> {
        let (offset, length) = (length_of(&self.data)?, length_of(message)?);
        self.blobs.push(Entry { offset, length, uncompressed, kind, id });
        self.data.extend_from_slice(message);
        Ok(())
    }

    pub(super) fn append(&mut self, other: Self) -> Result<()> {
        let start = length_of(&self.data)?;
        self.data.extend(other.data);
        let moved = |blob: Entry| Entry { offset: start.saturating_add(blob.offset), ..blob };
        self.blobs.extend(other.blobs.into_iter().map(moved));
        Ok(())
    }

    pub(super) fn count(&self) -> usize {
        self.blobs.len()
    }

    pub(super) fn bytes(&self) -> usize {
        self.data.len()
    }

    /// Uploads the pack, unless it is empty.
    pub(super) fn store(self, store: &Store, cipher: &Cipher) -> Result<Option<Pack>> {
        let Self { mut data, blobs } = self;
        let Some(first) = blobs.first() else { return Ok(None) };
        let header = cipher.encrypt(&encode_header(&blobs))?;
        data.extend_from_slice(&header);
        data.extend_from_slice(&length_of(&header)?.to_le_bytes());
        let (id, is_tree) = (sha256(&data), first.kind == BlobType::Tree);
        let written = store.write_bytes(FileType::Pack, &id, is_tree, data.into());
        written.map_err(|error| store.explain(&error))?;
        Ok(Some(Pack { id, blobs }))
    }
}

/// Writes an index file that lists `packs`, unless there are none.
pub(super) fn write_index(store: &Store, cipher: &Cipher, packs: &[Pack]) -> Result<()> {
    #[derive(Serialize)]
    struct File<'a> {
        packs: &'a [Pack],
    }
    if !packs.is_empty() {
        store.put(FileType::Index, cipher.encrypt_json(&File { packs })?)?;
    }
    Ok(())
}

fn length_of(bytes: &[u8]) -> Result<u32> {
    u32::try_from(bytes.len()).map_err(|_| EngineError::new(Failure::Other, "a pack exceeds 4 GiB"))
}

fn encode_header(blobs: &[Entry]) -> Vec<u8> {
    let mut header = Vec::new();
    for blob in blobs {
        let kind = if blob.kind == BlobType::Tree { TREE } else { 0 };
        header.push(kind | blob.uncompressed.map_or(0, |_| COMPRESSED));
        header.extend(blob.length.to_le_bytes());
        header.extend(blob.uncompressed.iter().flat_map(|it| it.get().to_le_bytes()));
        // `Id` exposes its bytes only as hexadecimal digits.
        let id = data_encoding::HEXLOWER.decode(blob.id.to_hex().as_bytes());
        header.extend(id.unwrap_or_default());
    }
    header
}

fn decode_header(mut header: &[u8]) -> Option<Vec<Entry>> {
    let (mut blobs, mut offset) = (Vec::new(), 0_u32);
    while !header.is_empty() {
        let [flags] = take(&mut header).filter(|[flags]| *flags <= (TREE | COMPRESSED))?;
        let kind = if flags & TREE == 0 { BlobType::Data } else { BlobType::Tree };
        let length = take_number(&mut header)?;
        let uncompressed = match flags & COMPRESSED {
            0 => None,
            _ => Some(NonZeroU32::new(take_number(&mut header)?)?),
        };
        blobs.push(Entry { offset, length, uncompressed, kind, id: Id::new(take(&mut header)?) });
        offset = offset.checked_add(length)?;
    }
    Some(blobs)
}

fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    let (first, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    Some(*first)
}

fn take_number(bytes: &mut &[u8]) -> Option<u32> {
    take(bytes).map(u32::from_le_bytes)
}

/// For the fuzzer: panics if a header changes when it is decoded and encoded.
pub(crate) fn fuzz_header(header: &[u8]) {
    assert!(decode_header(header).is_none_or(|blobs| encode_header(&blobs) == header));
}
