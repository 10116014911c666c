//! The Raft log: recent entries in memory, all entries in `raft.db`.
//!
//! An entry is in memory as soon as it is appended, so replication and the state machine never wait
//! for the disk. Its callback reports when it is durable. Entries are evicted from memory only
//! after they are written.

mod checkpoint;
mod file;
mod force_membership;
mod rebuild;
mod writer;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds, RangeInclusive};
use std::path::Path;
use std::sync::{Arc, Mutex};

pub use file::LogError;
use file::{LogFile, Row};
pub(crate) use force_membership::{OfflineLog, RemovedPeers};
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::{OptionalSend, RaftLogReader};
pub(crate) use rebuild::rebuild;
use stead_sys::tasks::blocking;
pub(crate) use writer::DiskState;
use writer::{Request, Writer};

use super::batch::Batch;
use super::format::encode_entry;
use super::types::{Entry, LogId, Types, Vote};
use crate::lock;

/// Maximum written entries cached for followers and the state machine.
const MAX_CACHED_ENTRIES: usize = 1024;
/// Maximum total size of the cached entries.
const MAX_CACHED_BYTES: usize = 2 << 20;

/// Size limit of the entries in one `AppendEntries` message.
const MAX_APPEND_BYTES: usize = 512 << 10;

/// A server's log. Cheap to clone; clones share state.
#[derive(Debug, Clone)]
pub(crate) struct LogStore {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    /// In-memory view of the log. Never held across an await.
    view: Mutex<View>,
    /// `None` for an in-memory log.
    disk: Option<OnDisk>,
    /// Whether a test keeps this in-memory log across server restarts.
    is_held: bool,
    node: u64,
    removed_peers: RemovedPeers,
}

#[derive(Debug)]
struct OnDisk {
    writer: Writer,
    /// Reads entries that were evicted from memory.
    reader: Mutex<LogFile>,
}

/// The log as it will be once all queued writes complete.
#[derive(Debug, Default)]
struct View {
    entries: BTreeMap<u64, Entry>,
    bytes: usize,
    last: Option<LogId>,
    purged: Option<LogId>,
    vote: Option<Vote>,
    committed: Option<LogId>,
}

impl LogStore {
    /// Returns an in-memory log with a new server ID.
    pub(crate) fn in_memory() -> Self {
        Self::without_disk(stead_sys::ids::random_u64(), false)
    }

    /// Returns an in-memory log that a test keeps across server restarts.
    #[cfg(test)]
    pub(crate) fn held(node: u64) -> Self {
        Self::without_disk(node, true)
    }

    fn without_disk(node: u64, is_held: bool) -> Self {
        let (view, removed_peers) = (Mutex::default(), RemovedPeers::default());
        Self { shared: Arc::new(Shared { view, disk: None, is_held, node, removed_peers }) }
    }

    /// Opens or creates the log at `path`.
    pub(crate) fn open(path: &Path) -> Result<Self, LogError> {
        let (file, meta) = LogFile::open(path)?;
        let reader = LogFile::reader(path)?;
        let checkpoints = LogFile::reader(path)?;
        let view = View {
            last: meta.last.or(meta.purged),
            purged: meta.purged,
            vote: meta.vote,
            committed: meta.committed,
            ..View::default()
        };
        let writer = Writer::start(file, checkpoints, meta.purge_before)?;
        let disk = Some(OnDisk { writer, reader: Mutex::new(reader) });
        let (view, node, removed_peers) = (Mutex::new(view), meta.node, meta.lost);
        let shared = Shared { view, disk, is_held: false, node, removed_peers };
        Ok(Self { shared: Arc::new(shared) })
    }

    /// Returns the ID of the server that owns the log.
    pub(crate) fn node(&self) -> u64 {
        self.shared.node
    }

    /// Returns the servers removed by a forced recovery.
    pub(crate) fn removed_peers(&self) -> &RemovedPeers {
        &self.shared.removed_peers
    }

    /// Returns whether the log outlives its server, so that it can be replicated. Its commands then
    /// need a JSON encoding.
    pub(crate) fn is_durable(&self) -> bool {
        self.shared.disk.is_some() || self.shared.is_held
    }

    /// Returns whether the log is writable.
    pub(crate) fn disk(&self) -> DiskState {
        self.shared.disk.as_ref().map_or(DiskState::Good, |disk| disk.writer.disk())
    }

    /// Completes when the log becomes unwritable.
    pub(crate) async fn failed(&self) {
        if let Some(disk) = &self.shared.disk {
            let mut state = disk.writer.subscribe_disk();
            // The sender is dropped only with the log.
            if state.wait_for(|state| *state != DiskState::Good).await.is_ok() {
                return;
            }
        }
        std::future::pending::<()>().await;
    }

    /// Flushes pending writes and closes the file.
    pub(crate) async fn close(&self) {
        if let Some(disk) = &self.shared.disk {
            let committed = lock(&self.shared.view).committed;
            disk.writer.push(Request::Committed(committed));
            disk.writer.close().await;
        }
    }

    /// Returns the transactions and entries written since startup.
    pub(crate) fn written(&self) -> (u64, u64) {
        self.shared.disk.as_ref().map(|disk| disk.writer.written()).unwrap_or_default()
    }

    /// Queues a request and waits until it is durable. Returns immediately for an in-memory log.
    async fn done(
        &self,
        request: impl FnOnce(tokio::sync::oneshot::Sender<io::Result<()>>) -> Request,
    ) -> io::Result<()> {
        let Some(disk) = &self.shared.disk else { return Ok(()) };
        let (sender, receiver) = tokio::sync::oneshot::channel();
        disk.writer.push(request(sender));
        receiver.await.map_err(|_| io::Error::other("the writer of raft.db has stopped"))?
    }

    /// Returns the ID of the last entry.
    pub(crate) fn last(&self) -> Option<LogId> {
        lock(&self.shared.view).last
    }

    /// Returns the stored vote.
    pub(crate) fn vote(&self) -> Option<Vote> {
        lock(&self.shared.view).vote
    }

    /// Returns the index and the voters of the last membership entry.
    pub(crate) fn voters(&self) -> io::Result<Option<(u64, BTreeSet<u64>)>> {
        let Some(disk) = &self.shared.disk else { return Ok(None) };
        let found = lock(&disk.reader).membership().map_err(io::Error::other)?;
        Ok(found
            .map(|(index, membership)| (index, membership.voters.into_iter().flatten().collect())))
    }

    /// Returns the ID of the entry at `index`, or `None` if it is purged or absent.
    pub(crate) async fn id_at(&self, index: u64) -> io::Result<Option<LogId>> {
        // Purged rows may still be on disk, including uncommitted ones.
        let purged = lock(&self.shared.view).purged;
        if purged.is_some_and(|purged| index <= purged.index) {
            return Ok(None);
        }
        Ok(self.read(index, index.saturating_add(1)).await?.first().map(|entry| entry.log_id))
    }

    async fn read(&self, from: u64, to: u64) -> io::Result<Vec<Entry>> {
        if from >= to {
            return Ok(Vec::new());
        }
        let (in_memory, first) = {
            let view = lock(&self.shared.view);
            let found: Vec<Entry> = view.entries.range(from..to).map(|(_, e)| e.clone()).collect();
            (found, view.entries.keys().next().copied().unwrap_or(u64::MAX))
        };
        if self.shared.disk.is_none() || from >= first {
            return Ok(in_memory);
        }
        let log = self.clone();
        let mut found = blocking(move || log.read_disk(from, to.min(first))).await?;
        found.extend(in_memory);
        Ok(found)
    }

    /// Returns the last log ID of each leader between `first` and `last`, oldest first. Each
    /// leader's entries are contiguous, so binary search finds the boundaries.
    fn leader_boundaries(&self, first: LogId, last: LogId) -> io::Result<Vec<LogId>> {
        let (mut ends, mut first) = (Vec::new(), first);
        loop {
            let (mut own, mut other) = (first, last);
            while own.leader_id != other.leader_id && other.index > own.index.saturating_add(1) {
                let middle = self.id_at_blocking(own.index.midpoint(other.index))?;
                *(if middle.leader_id == own.leader_id { &mut own } else { &mut other }) = middle;
            }
            if own.leader_id == other.leader_id {
                ends.push(other);
                return Ok(ends);
            }
            ends.push(own);
            first = other;
        }
    }

    fn id_at_blocking(&self, index: u64) -> io::Result<LogId> {
        if let Some(entry) = lock(&self.shared.view).entries.get(&index) {
            return Ok(entry.log_id);
        }
        let disk = self.shared.disk.as_ref();
        let found = disk.map(|disk| lock(&disk.reader).id_at(index)).transpose();
        let found = found.map_err(io::Error::other)?.flatten();
        found
            .map(LogId::from)
            .ok_or_else(|| io::Error::other(format!("raft log: no entry {index}")))
    }

    fn read_disk(&self, from: u64, to: u64) -> io::Result<Vec<Entry>> {
        let Some(disk) = &self.shared.disk else { return Ok(Vec::new()) };
        lock(&disk.reader).entries(from, to).map_err(io::Error::other)
    }
}

impl View {
    fn push(&mut self, entry: Entry) {
        self.bytes += estimated_size(&entry);
        self.last = Some(entry.log_id);
        if let Some(old) = self.entries.insert(entry.log_id.index, entry) {
            self.bytes -= estimated_size(&old);
        }
    }

    /// Evicts the oldest written entries until the cache is within its limits.
    fn trim(&mut self, written: u64) {
        while self.entries.len() > MAX_CACHED_ENTRIES || self.bytes > MAX_CACHED_BYTES {
            let Some(first) = self.entries.first_entry().filter(|e| *e.key() <= written) else {
                return;
            };
            self.bytes -= estimated_size(&first.remove());
        }
    }

    fn retain(&mut self, range: impl RangeBounds<u64>) {
        self.entries.retain(|index, _| range.contains(index));
        self.bytes = self.entries.values().map(estimated_size).sum();
    }
}

/// Estimates an entry's memory use until it is applied.
pub(crate) fn estimated_size(entry: &Entry) -> usize {
    match &entry.payload {
        openraft::EntryPayload::Normal(batch) => 2 * batch.text().len() + 256,
        openraft::EntryPayload::Blank | openraft::EntryPayload::Membership(_) => 256,
    }
}

fn to_row(entry: &Entry) -> Row {
    let (kind, text) = match &entry.payload {
        // Share the JSON instead of copying it, because it may be large.
        openraft::EntryPayload::Normal(batch) => {
            (super::format::EntryKind::Commands, Text::Batch(batch.clone()))
        }
        openraft::EntryPayload::Blank | openraft::EntryPayload::Membership(_) => {
            let (kind, text) = encode_entry(entry);
            (kind, Text::Own(text))
        }
    };
    Row { position: entry.log_id.into(), kind, text }
}

/// JSON body of an entry.
#[derive(Debug)]
enum Text {
    Batch(Batch),
    Own(String),
}

impl Text {
    fn as_str(&self) -> &str {
        match self {
            Self::Batch(batch) => batch.text(),
            Self::Own(text) => text,
        }
    }

    fn commands(&self) -> usize {
        match self {
            Self::Batch(batch) => batch.count(),
            Self::Own(_) => 0,
        }
    }
}

impl RaftLogReader<Types> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, io::Error> {
        let from = match range.start_bound() {
            Bound::Included(index) => *index,
            Bound::Excluded(index) => index.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let to = match range.end_bound() {
            Bound::Included(index) => index.saturating_add(1),
            Bound::Excluded(index) => *index,
            Bound::Unbounded => u64::MAX,
        };
        self.read(from, to).await
    }

    /// Returns the entries for one message to a follower, limited so that a slow link transfers
    /// them quickly.
    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<Entry>, io::Error> {
        let mut entries = self.read(start, end).await?;
        let mut bytes = 0;
        let count = entries.iter().take_while(|entry| {
            bytes += estimated_size(entry);
            bytes <= MAX_APPEND_BYTES
        });
        let count = count.count().max(1);
        entries.truncate(count);
        Ok(entries)
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(lock(&self.shared.view).vote)
    }

    async fn get_key_log_ids(
        &mut self,
        range: RangeInclusive<LogId>,
    ) -> Result<Vec<LogId>, io::Error> {
        let (log, (first, last)) = (self.clone(), range.into_inner());
        blocking(move || log.leader_boundaries(first, last)).await
    }
}

impl RaftLogStorage<Types> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<Types>, io::Error> {
        let view = lock(&self.shared.view);
        Ok(LogState { last_purged_log_id: view.purged, last_log_id: view.last })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        let stored_vote = vote.into();
        self.done(|done| Request::Vote(stored_vote, done)).await?;
        // Readers see the vote only once it is durable.
        lock(&self.shared.view).vote = Some(*vote);
        Ok(())
    }

    /// Cached in memory, and written on close or every few thousand entries. This avoids an fsync
    /// per commit, and a crash only makes the stored value slightly old.
    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        lock(&self.shared.view).committed = committed;
        if let Some(disk) = &self.shared.disk {
            disk.writer.set_committed(committed);
        }
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(lock(&self.shared.view).committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let Some(disk) = &self.shared.disk else {
            let mut view = lock(&self.shared.view);
            entries.into_iter().for_each(|entry| view.push(entry));
            drop(view);
            callback.io_completed(Ok(()));
            return Ok(());
        };
        let mut rows = Vec::new();
        {
            let mut view = lock(&self.shared.view);
            for entry in entries {
                rows.push(to_row(&entry));
                view.push(entry);
            }
            view.trim(disk.writer.last_written());
        }
        disk.writer.push(Request::Append(rows, callback));
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> Result<(), io::Error> {
        let next = last.map_or(0, |id| id.index.saturating_add(1));
        {
            let mut view = lock(&self.shared.view);
            view.retain(..next);
            // Truncating beyond the end changes nothing.
            if view.last.is_some_and(|known| known.index >= next) {
                view.last = last.or(view.purged);
            }
        }
        self.done(|done| Request::Truncate(next, done)).await
    }

    async fn purge(&mut self, upto: LogId) -> Result<(), io::Error> {
        {
            let mut view = lock(&self.shared.view);
            view.retain(upto.index.saturating_add(1)..);
            view.purged = Some(upto);
            view.last = view.last.max(Some(upto));
        }
        self.done(|done| Request::Purge(upto.into(), done)).await
    }
}
