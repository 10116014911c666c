//! A restic repository, through `rustic_core`. Everything here blocks, and runs in the worker only.
//!
//! `rustic_core` opens the repository, checks and prunes. Reading and writing directory trees is
//! done here, because tasks control their content: every access is relative to an open directory,
//! no symlink is followed, and no error is skipped.

mod attributes;
mod cache;
mod census;
mod cipher;
mod compare;
mod content;
mod export;
mod index;
mod lookup;
mod maintain;
mod meter;
mod missing;
mod pack;
mod repair;
mod restore;
mod save;
mod store;
mod walk;

use std::collections::BTreeMap;
use std::sync::Arc;

pub(crate) use compare::Difference;
pub(crate) use lookup::Roots;
pub(crate) use meter::Meter;
pub(crate) use pack::fuzz_header;
pub(crate) use repair::{LOST_TAG, REPLACES_TAG};
pub(crate) use restore::Addition;
use rustic_core::repofile::{MasterKey, SnapshotFile, SnapshotId};
use rustic_core::{
    ConfigOptions, Credentials, FileType, Id, KeyOptions, OpenStatus, RepositoryBackends,
    RepositoryOptions, WriteBackend,
};
use stead_sys::http_client::HttpClientConfig;
use stead_sys::sort::Order as _;

use self::cache::Cache;
use self::cipher::Cipher;
use self::index::Index;
use self::store::Store;
use crate::error::{EngineError, Failure, Result};
use crate::worker::protocol::{Mode, Open, Opened};
use crate::{Listing, RecoveryKey, Snapshot};

const MIB: u32 = 1024 * 1024;

/// Fails if `target` is below the bare mount point of a declared disk.
fn ensure_mounted(target: &crate::target::Target) -> Result<()> {
    let Some(disk) = target.directory().and_then(crate::target::await_disk) else { return Ok(()) };
    let message = format!("no backup repository at {target}: {disk} is not mounted");
    Err(EngineError::new(Failure::NotARepository, message).with_hint(
        "mount it; if it is gone for good, remove it from /etc/fstab or disable its mount unit",
    ))
}

/// An open repository.
pub(crate) struct Repository {
    store: Arc<Store>,
    meter: Arc<Meter>,
    master_key: MasterKey,
    plain: rustic_core::Repository<OpenStatus>,
    is_append_only: bool,
    index: Option<Arc<Index>>,
    /// Whether `index` was updated after the last snapshot file was read.
    is_index_current: bool,
    /// Snapshots that have been read. Their files never change.
    known: BTreeMap<Id, SnapshotFile>,
    capture: Option<save::Capture>,
}

impl Repository {
    pub(crate) fn open(open: &Open, meter: Arc<Meter>) -> Result<(Self, Opened)> {
        let target = &open.target;
        let store = connect(open)?;
        let created = store.ids(FileType::Config)?.is_empty();
        if created && (open.mode != Mode::Create || open.repository_id.is_some()) {
            let message = format!("no backup repository at {target}");
            return Err(EngineError::new(Failure::NotARepository, message)
                .with_hint("check the target's path, and that its disk is mounted"));
        }
        let plain = if created {
            create(&store, &meter, &open.key)?
        } else {
            let password = Credentials::password(open.key.expose());
            handle(&store, &meter)?.open(&password).map_err(|error| {
                if !error.is_incorrect_password() {
                    return store.damage(&error);
                }
                let message = format!("wrong recovery key for the repository at {target}");
                EngineError::new(Failure::WrongKey, message)
                    .with_hint("use the key that was printed when this repository was created")
            })?
        };
        let repository_id = plain.config().id.to_hex().to_string();
        if open.repository_id.as_ref().is_some_and(|expected| *expected != repository_id) {
            let message = format!("{target} holds another repository than the configured one");
            return Err(EngineError::new(Failure::OtherRepository, message)
                .with_hint("attach the original storage, or run `stead backup init` again"));
        }
        let master_key = plain.key();
        let this = Self {
            store,
            meter,
            master_key,
            plain,
            is_append_only: target.is_append_only(),
            index: None,
            is_index_current: false,
            known: BTreeMap::new(),
            capture: None,
        };
        if open.mode == Mode::Create && !created {
            this.probe()?;
        }
        Ok((this, Opened { repository_id, created }))
    }

    /// Checks that the target is writable, and that the key opens its repository if it has one.
    pub(crate) fn test(open: &Open, meter: Arc<Meter>) -> Result<Opened> {
        let store = connect(open)?;
        if store.ids(FileType::Config)?.is_empty() {
            store.create().map_err(|error| store.explain(&error))?;
            return probe(&store, open.target.is_append_only()).map(|()| Opened::default());
        }
        drop(store);
        let (repository, opened) = Self::open(open, meter)?;
        repository.probe().map(|()| opened)
    }

    /// Resets the state of the previous request.
    pub(crate) fn begin(&self) {
        self.store.reset();
        self.meter.start(0);
    }

    pub(crate) fn probe(&self) -> Result<()> {
        probe(&self.store, self.is_append_only)
    }

    pub(crate) fn snapshots(&mut self) -> Result<Listing> {
        let damaged = self.load_snapshots()?;
        let mut snapshots: Vec<Snapshot> = (self.known.iter())
            .map(|(id, file)| Snapshot {
                id: id.to_hex().to_string(),
                time: i64::try_from(file.time.timestamp().as_nanosecond()).unwrap_or_default(),
                host: file.hostname.clone(),
                tags: file.tags.iter().cloned().collect(),
                paths: file.paths.iter().cloned().collect(),
                bytes: file.summary.as_ref().map_or(0, |it| it.total_bytes_processed),
                added_bytes: file.summary.as_ref().map_or(0, |it| it.data_added_packed),
            })
            .collect();
        snapshots.order_by_key(|snapshot| snapshot.time);
        Ok(Listing { snapshots, damaged })
    }

    /// Updates `known`, and returns the IDs of damaged snapshots.
    fn load_snapshots(&mut self) -> Result<Vec<String>> {
        let ids = self.store.ids(FileType::Snapshot)?;
        self.is_index_current = false;
        self.known.retain(|id, _| ids.binary_search(id).is_ok());
        let new = ids.iter().filter(|id| !self.known.contains_key(id));
        let new = new.copied().map(SnapshotId::from).collect();
        let files = self.plain.stream_files_list::<SnapshotFile>(new);
        let files = files.map_err(|error| self.store.damage(&error))?;
        for file in files {
            self.known.extend(self.store.unless_damaged(file)?.map(|(id, file)| (*id, file)));
        }
        let unread = ids.iter().filter(|id| !self.known.contains_key(id));
        Ok(unread.map(|id| id.to_hex().to_string()).collect())
    }
}

fn connect(open: &Open) -> Result<Arc<Store>> {
    let target = &open.target;
    ensure_mounted(target)?;
    let backend = target.open(&HttpClientConfig {
        ca_certificates: open.ca_certificates.clone(),
        proxy: open.proxy.clone(),
        no_proxy: open.no_proxy.clone(),
    })?;
    let cache = open.cache_dir.as_deref().and_then(Cache::open);
    Ok(Arc::new(Store::new(backend, cache.filter(|_| target.directory().is_none()))))
}

/// The probe is a pack file, so that a prune removes it after a crash.
fn probe(store: &Store, is_append_only: bool) -> Result<()> {
    let content = Id::random().to_hex().as_bytes().to_vec();
    let id = store.put(FileType::Pack, content)?;
    let read = store.get(FileType::Pack, &id);
    if !is_append_only {
        store.delete(FileType::Pack, &id)?;
    }
    read.map(drop)
}

fn parse_id(text: &str) -> Result<Id> {
    text.parse().map_err(|_| {
        let message = format!("invalid snapshot ID `{text}`: expected 64 hexadecimal digits");
        EngineError::new(Failure::Invalid, message)
    })
}

fn handle(store: &Arc<Store>, meter: &Arc<Meter>) -> Result<rustic_core::Repository<()>> {
    let backend: Arc<dyn WriteBackend> = Arc::<Store>::clone(store);
    rustic_core::Repository::new_with_progress(
        &RepositoryOptions::default().no_cache(true),
        &RepositoryBackends::new(backend, None),
        meter::Bars(Arc::clone(meter)),
    )
    .map_err(|error| store.explain(&error))
}

/// Creates a repository. The config file is written last, and makes it exist.
fn create(
    store: &Arc<Store>,
    meter: &Arc<Meter>,
    key: &RecoveryKey,
) -> Result<rustic_core::Repository<OpenStatus>> {
    if !store.ids(FileType::Snapshot)?.is_empty() || !store.ids(FileType::Index)?.is_empty() {
        return Err(EngineError::damaged("it has snapshots, but no config file"));
    }
    store.create().map_err(|error| store.explain(&error))?;
    // Keys of an interrupted attempt would open nothing.
    for id in store.ids(FileType::Key)? {
        store.delete(FileType::Key, &id).map_err(|it| it.with_hint("choose an empty target"))?;
    }
    let master_key = MasterKey::new();
    store.put(FileType::Key, Cipher::key_file(&master_key, key)?)?;
    let credentials = Credentials::Masterkey(master_key);
    handle(store, meter)?
        .init(&credentials, &KeyOptions::default(), &config_options()?)
        .map_err(|error| store.explain(&error))
}

/// Several packs and chunks are in memory at once, so both are smaller than by default. Packs grow
/// with the square root of the repository's size.
fn config_options() -> Result<ConfigOptions> {
    let size = |mib: u32| {
        let bytes = (mib * MIB).to_string();
        bytes.parse().map(Some).map_err(|error| EngineError::new(Failure::Other, error))
    };
    let mut options = ConfigOptions::default();
    options.set_chunk_max_size = size(4)?;
    options.set_datapack_size = size(4)?;
    options.set_datapack_growfactor = Some(32);
    options.set_datapack_size_limit = size(32)?;
    options.set_treepack_size = size(2)?;
    options.set_treepack_growfactor = Some(0);
    Ok(options)
}
