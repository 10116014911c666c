//! The trash of one node. The client and the features put data in. The backup feature lists the
//! entries, puts them back, and calls [`Trash::sweep`].
//!
//! ```text
//! <state_dir>/trash/<id>.json            the record
//! <state_dir>/trash/<id>                 the data, or on another file system:
//! <private directory>/.stead-backup/<id>
//! ```
//!
//! The record is written first and removed last. Data gets and loses its name by one rename, and is
//! called `<id>.partial` while it is copied or deleted. After a crash, an entry is therefore complete
//! or absent. All functions but [`Trash::run`] and [`Trash::changed`] block.

mod add;
pub mod disk;
mod evict;
mod mounted;
mod remove;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::{fs, io};

use serde::{Deserialize, Serialize};
use stead_model::host_volume::HostVolume;
use stead_model::trash::TrashEntry;
use stead_sys::fs::write_atomic;
use stead_sys::sort::Order as _;
use tokio::sync::Notify;

pub use self::evict::Worth;

/// Name of the directory for entries and local copies on other file systems. Backups skip it.
pub const PRIVATE_DIR: &str = ".stead-backup";
/// Start of the ID of an operation that deletes a volume.
pub const DELETION_PREFIX: &str = "delete-";

/// The stored form of an entry.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Record {
    pub entry: TrashEntry,
    /// The dynamic volume to create if it is missing when the entry is put back.
    pub definition: Option<HostVolume>,
    /// The operation that is using the data. Nothing else deletes the entry meanwhile.
    pub held_by: String,
    /// Whether the data was deleted early. The record stays until that is reported.
    pub is_evicted: bool,
    /// Time of the creation, in Unix nanoseconds. It orders the entries of one second.
    pub sequence: i64,
    /// Seconds for which agents must still run before the entry can expire. No wrong clock
    /// shortens them.
    pub remaining_secs: u64,
}

impl Record {
    /// Returns the path of the data.
    pub fn data(&self) -> &Path {
        Path::new(&self.entry.location)
    }

    /// Returns the path of a file that describes the data at `data`, and is deleted with it.
    pub fn attachment(data: &Path) -> PathBuf {
        data.with_extension("attachment")
    }

    /// Returns the path of the index of a snapshot at `data`, which is deleted with it. Data with an
    /// index may share files with other snapshots through hard links, so no task may write it.
    #[doc(hidden)]
    pub fn index(data: &Path) -> PathBuf {
        data.with_extension("index")
    }

    fn partial(&self) -> PathBuf {
        self.data().with_extension("partial")
    }

    fn parent(&self) -> &Path {
        self.data().parent().unwrap_or_else(|| self.data())
    }

    fn has_data(&self) -> bool {
        self.data().symlink_metadata().is_ok()
    }
}

/// The part of a record's file that decides on eviction. Version 0.3.0 has none.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
#[serde(default)]
struct Standing {
    /// Whether its worth is [`Worth::Leftover`].
    is_leftover: bool,
    /// The free space of the disk when the entry was added.
    free_bytes: Option<u64>,
}

#[derive(Serialize, Deserialize)]
struct Stored {
    #[serde(flatten)]
    record: Record,
    #[serde(default)]
    standing: Standing,
}

#[derive(Debug, Default)]
struct State {
    /// By ID.
    standings: BTreeMap<String, Standing>,
    /// By ID.
    records: BTreeMap<String, Record>,
    /// The IDs that have a [`Claim`].
    claimed: BTreeSet<String>,
    /// The IDs that the last call of [`Trash::age`] found.
    aging: BTreeSet<String>,
}

/// The trash of a node.
#[derive(Debug)]
pub struct Trash {
    dir: PathBuf,
    /// Read at the first use.
    state: OnceLock<Mutex<State>>,
    changed: Notify,
}

/// The exclusive right to change one entry.
struct Claim<'a> {
    trash: &'a Trash,
    record: Record,
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        self.trash.state().claimed.remove(&self.record.entry.id);
    }
}

impl Claim<'_> {
    fn path(&self) -> PathBuf {
        self.trash.dir.join(format!("{}.json", self.record.entry.id))
    }

    fn save(&self) -> io::Result<()> {
        let stored =
            Stored { record: self.record.clone(), standing: self.trash.standing(&self.record) };
        write_atomic(&self.path(), &serde_json::to_vec_pretty(&stored)?, 0o600)?;
        self.publish();
        Ok(())
    }

    fn publish(&self) {
        self.trash.state().records.insert(self.record.entry.id.clone(), self.record.clone());
        self.trash.changed.notify_one();
    }
}

impl Trash {
    /// Reads and creates nothing yet.
    pub fn new(state_dir: &Path) -> Arc<Self> {
        let dir = state_dir.join("trash");
        Arc::new(Self { dir, state: OnceLock::new(), changed: Notify::new() })
    }

    /// Runs `work` on the blocking pool.
    pub async fn run<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let trash = Arc::clone(self);
        stead_sys::tasks::blocking(move || work(&trash)).await
    }

    /// Waits until a record was written since the last call. Only one task may wait.
    pub async fn changed(&self) {
        self.changed.notified().await;
    }

    /// Returns whether the trash was ever used.
    pub fn exists(&self) -> bool {
        self.dir.exists()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        let load = || Mutex::new(load(&self.dir));
        self.state.get_or_init(load).lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn standing(&self, record: &Record) -> Standing {
        self.state().standings.get(&record.entry.id).copied().unwrap_or_default()
    }

    /// Returns the matching records, with or without data, oldest first.
    fn select(&self, matches: impl Fn(&Record) -> bool) -> Vec<Record> {
        let mut found: Vec<Record> =
            self.state().records.values().filter(|it| matches(it)).cloned().collect();
        found.order_by_key(|record| (record.entry.created, record.sequence));
        found
    }

    /// Returns the entries whose data is there, oldest first.
    pub fn list(&self) -> Vec<Record> {
        self.select(|_| true).into_iter().filter(Record::has_data).collect()
    }

    /// Returns the entries that an operation has created.
    pub fn created_by(&self, operation: &str) -> Vec<TrashEntry> {
        let own = self.select(|it| it.entry.operation == operation).into_iter();
        own.filter(Record::has_data).map(|record| record.entry).collect()
    }

    /// Claims an entry that no operation other than `holder` holds.
    fn claim(&self, id: &str, holder: &str) -> io::Result<Claim<'_>> {
        let mut state = self.state();
        let record = state.records.get(id).cloned().ok_or_else(|| not_found(id))?;
        let user = if !record.held_by.is_empty() && record.held_by != holder {
            format!("operation {}", record.held_by)
        } else if state.claimed.insert(id.to_owned()) {
            return Ok(Claim { trash: self, record });
        } else {
            "another request".to_owned()
        };
        let text = format!("{user} is using entry {id}; hint: retry when it has completed");
        Err(io::Error::new(io::ErrorKind::ResourceBusy, text))
    }

    /// Protects an entry until [`Self::release`], also across restarts.
    pub fn hold(&self, id: &str, holder: &str) -> io::Result<Record> {
        let mut claim = self.claim(id, holder)?;
        if !claim.record.has_data() {
            return Err(not_found(id));
        }
        holder.clone_into(&mut claim.record.held_by);
        claim.save().map(|()| claim.record.clone())
    }

    /// Ends the holds of an operation.
    pub fn release(&self, holder: &str) -> io::Result<()> {
        self.for_each_held(holder, |claim| {
            claim.record.held_by.clear();
            claim.save()
        })
    }

    fn for_each_held(
        &self,
        holder: &str,
        change: impl Fn(&mut Claim<'_>) -> io::Result<()>,
    ) -> io::Result<()> {
        let held = self.select(|it| !holder.is_empty() && it.held_by == holder);
        held.iter().try_for_each(|it| change(&mut self.claim(&it.entry.id, holder)?))
    }
}

fn not_found(id: &str) -> io::Error {
    let text = format!("the trash has no entry {id}; hint: run `stead trash list`");
    io::Error::new(io::ErrorKind::NotFound, text)
}

/// Reads the records. The data of a corrupt one stays on the disk.
fn load(dir: &Path) -> State {
    let read = |path: &Path| -> io::Result<Stored> {
        let Stored { mut record, standing } = stead_sys::json::from_slice(&fs::read(path)?)?;
        let beside = path.with_extension("");
        let id = &record.entry.id;
        if id.is_empty() || !beside.ends_with(id) || !record.data().ends_with(id) {
            return Err(io::Error::other("the file names are not the entry's ID"));
        }
        // The data directory may have been moved or copied.
        if !record.parent().ends_with(PRIVATE_DIR) {
            record.entry.location = beside.display().to_string();
        }
        Ok(Stored { record, standing })
    };
    let mut state = State::default();
    let files = dir.canonicalize().and_then(fs::read_dir).into_iter().flatten().flatten();
    let paths = files.map(|file| file.path());
    for path in paths.filter(|path| path.extension().is_some_and(|it| it == "json")) {
        match read(&path) {
            Ok(Stored { record, standing }) => {
                state.standings.insert(record.entry.id.clone(), standing);
                state.records.insert(record.entry.id.clone(), record);
            }
            Err(error) => {
                tracing::error!(path = %path.display(), %error, "ignoring a corrupt trash record");
            }
        }
    }
    state
}
