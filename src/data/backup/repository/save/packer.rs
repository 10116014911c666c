//! Compresses and encrypts blobs, and uploads them in packs with their index.
//!
//! A blob counts as stored once a thread has claimed it. A failure after that point is recorded in
//! the store, which then refuses to write a snapshot.

use std::collections::HashSet;
use std::num::NonZeroU32;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use rustic_core::repofile::{BlobType, ConfigFile};
use rustic_core::{FileType, Id};
use serde::Serialize;
use stead_sys::clock;
use zstd::bulk::{Compressor, Decompressor};

use super::chunker::Chunker;
use super::parallel;
use crate::error::{EngineError, Failure, Result};
use crate::lock;
use crate::repository::cipher::Cipher;
use crate::repository::index::Index;
use crate::repository::pack::{Builder, Pack};
use crate::repository::store::Store;
use crate::repository::{MIB, Meter, Repository};

/// Each thread also waits for its own reads and uploads.
pub(super) const THREADS: usize = 4;
const MAX_PACK_BYTES: u32 = 32 * MIB;
const MAX_PACK_BLOBS: usize = 10_000;
const MAX_INDEX_BLOBS: usize = 20_000;
/// An interrupted backup uploads again the packs that are in no index.
const INDEX_INTERVAL: Duration = Duration::from_mins(5);
/// First byte of a compressed index or snapshot.
const COMPRESSED_FILE: u8 = 2;

#[derive(Default, Serialize)]
struct IndexFile {
    packs: Vec<Pack>,
    #[serde(skip)]
    started: Option<Instant>,
}

/// The state of one thread. With a pack for each, the chunks of a small file stay together.
pub(super) struct Lane {
    /// `None` in a repository without compression.
    zstd: Option<(Compressor<'static>, Decompressor<'static>)>,
    data: Builder,
    trees: Builder,
}

impl Lane {
    fn pack(&mut self, kind: BlobType) -> &mut Builder {
        if kind == BlobType::Tree { &mut self.trees } else { &mut self.data }
    }
}

pub(super) struct Packer {
    pub store: Arc<Store>,
    pub meter: Arc<Meter>,
    pub chunker: Chunker,
    /// Without it, blobs that the repository has are stored again.
    pub index: Option<Arc<Index>>,
    cipher: Cipher,
    config: ConfigFile,
    level: Option<i32>,
    written: Mutex<HashSet<(BlobType, Id)>>,
    unindexed: Mutex<IndexFile>,
    /// Estimate of the repository's size.
    size: AtomicU64,
}

impl Packer {
    pub(super) fn new(
        repository: &Repository,
        index: Option<Arc<Index>>,
    ) -> Result<(Self, Vec<Lane>)> {
        let (store, config) = (&repository.store, repository.plain.config());
        let level = config.zstd().map_err(|error| store.explain(&error))?;
        let sizes = repository.known.values().filter_map(|file| file.summary.as_ref());
        let packer = Self {
            store: Arc::clone(store),
            meter: Arc::clone(&repository.meter),
            chunker: Chunker::new(config).map_err(|error| store.explain(&error))?,
            index,
            cipher: Cipher::new(&repository.master_key)?,
            config: config.clone(),
            level,
            written: Mutex::default(),
            unindexed: Mutex::default(),
            size: sizes.map(|it| it.total_bytes_processed).max().unwrap_or(0).into(),
        };
        let lane = |_| {
            let zstd =
                level.map(|it| std::io::Result::Ok((Compressor::new(it)?, Decompressor::new()?)));
            let zstd = zstd.transpose().map_err(failed)?;
            Ok(Lane { zstd, data: Builder::default(), trees: Builder::default() })
        };
        Ok((packer, (0..THREADS).map(lane).collect::<Result<_>>()?))
    }

    /// Returns a number that grows by the stored size of each new blob.
    pub(super) fn size(&self) -> u64 {
        self.size.load(Ordering::Relaxed)
    }

    pub(super) fn is_indexed(&self, kind: BlobType, id: Id) -> bool {
        self.index.as_ref().is_some_and(|index| index.reusable(kind, id).is_some())
    }

    pub(super) fn has_data(&self, id: Id) -> bool {
        self.is_indexed(BlobType::Data, id) || lock(&self.written).contains(&(BlobType::Data, id))
    }

    /// Stores a blob with the hash `id`, unless the repository has it.
    pub(super) fn add(
        &self,
        lane: &mut Lane,
        kind: BlobType,
        id: Id,
        content: &[u8],
    ) -> Result<()> {
        if self.is_indexed(kind, id) || !lock(&self.written).insert((kind, id)) {
            return Ok(());
        }
        self.append(lane, kind, id, content).inspect_err(|error| self.store.fail(error.clone()))
    }

    fn append(&self, lane: &mut Lane, kind: BlobType, id: Id, content: &[u8]) -> Result<()> {
        let message = self.encode(lane, content)?;
        let uncompressed = NonZeroU32::new(narrow(content.len())?).filter(|_| lane.zstd.is_some());
        self.size.fetch_add(message.len() as u64, Ordering::Relaxed);
        let pack = lane.pack(kind);
        pack.add(kind, id, uncompressed, &message)?;
        if self.is_full(pack, kind) { self.upload(std::mem::take(pack)) } else { Ok(()) }
    }

    /// Decodes the result again, as restic does, so that faulty memory cannot store a damaged blob.
    fn encode(&self, lane: &mut Lane, content: &[u8]) -> Result<Vec<u8>> {
        let compressed = lane.zstd.as_mut().map(|(zstd, _)| zstd.compress(content));
        let message = self
            .cipher
            .encrypt(compressed.transpose().map_err(failed)?.as_deref().unwrap_or(content))?;
        let mut decoded = self.cipher.decrypt(&message).unwrap_or_default();
        if let Some((_, zstd)) = &mut lane.zstd {
            decoded = zstd.decompress(&decoded, content.len()).map_err(failed)?;
        }
        if decoded != content {
            return Err(failed("it changed in memory").with_hint("test this host's memory"));
        }
        Ok(message)
    }

    /// Packs grow with the square root of the repository's size, as a prune expects.
    fn is_full(&self, pack: &Builder, kind: BlobType) -> bool {
        let (base, factor, limit) = self.config.packsize(kind);
        let target = u64::from(base) + u64::from(factor) * self.size().isqrt();
        pack.count() >= MAX_PACK_BLOBS
            || pack.bytes() as u64 >= target.min(limit.min(MAX_PACK_BYTES).into())
    }

    fn upload(&self, pack: Builder) -> Result<()> {
        let pack = pack.store(&self.store, &self.cipher)?;
        let mut index = lock(&self.unindexed);
        index.packs.extend(pack);
        let is_due = index.started.get_or_insert_with(clock::monotonic).elapsed() > INDEX_INTERVAL
            || index.packs.iter().map(|pack| pack.blobs.len()).sum::<usize>() >= MAX_INDEX_BLOBS;
        drop(index);
        if is_due { self.write_index() } else { Ok(()) }
    }

    fn write_index(&self) -> Result<()> {
        let index = std::mem::take(&mut *lock(&self.unindexed));
        if !index.packs.is_empty() {
            self.put(FileType::Index, &index)?;
        }
        Ok(())
    }

    /// Writes an index or a snapshot.
    pub(super) fn put(&self, kind: FileType, value: &impl Serialize) -> Result<Id> {
        let mut plain = serde_json::to_vec(value).map_err(failed)?;
        if let Some(level) = self.level {
            plain = zstd::bulk::compress(&plain, level).map_err(failed)?;
            plain.insert(0, COMPRESSED_FILE);
        }
        self.store.put(kind, self.cipher.encrypt(&plain)?)
    }

    /// Uploads all remaining blobs in as few packs as possible, and then their index.
    pub(super) fn flush(&self, lanes: &mut [Lane]) -> Result<()> {
        self.store.status()?;
        let mut packs = Vec::new();
        for kind in [BlobType::Data, BlobType::Tree] {
            let mut merged = Builder::default();
            for lane in &mut *lanes {
                merged.append(std::mem::take(lane.pack(kind)))?;
                if self.is_full(&merged, kind) {
                    packs.push(std::mem::take(&mut merged));
                }
            }
            packs.push(merged);
        }
        packs.retain(|pack| pack.count() > 0);
        parallel::map(lanes, packs.into_iter(), |_, pack| self.upload(pack))
            .and_then(|_| self.write_index())
            .inspect_err(|error| self.store.fail(error.clone()))
    }
}

fn narrow(length: usize) -> Result<u32> {
    length.try_into().map_err(|_| failed("it exceeds 4 GiB"))
}

pub(super) fn failed(cause: impl std::fmt::Display) -> EngineError {
    EngineError::new(Failure::Other, format!("failed to pack a blob: {cause}"))
}
