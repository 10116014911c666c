//! The running operation with its progress, and those that wait for it. They last for one term.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use stead_feature::{Store, fail, now};
use stead_http::node_api::NodeApiResult;
use stead_sys::error::{Error, ErrorKind};
use stead_sys::tasks::CancellationToken;
use stead_view::BackupOperation;
use tokio::sync::Notify;

use super::records::Settings;
use super::restore;
use super::upkeep::Upkeep;
use crate::{history, lock};

const MAX_QUEUED: usize = 8;
const ID_LENGTH: usize = 8;

/// The task of an operation.
#[derive(Debug, Clone)]
pub(crate) enum Work {
    Backup,
    Upkeep(Box<Upkeep>),
    Restore(restore::Source),
    /// Tests the backup with this ID.
    TestRestore(String),
}

impl Work {
    fn kind(&self) -> &'static str {
        match self {
            Self::Backup => history::BACKUP,
            Self::Upkeep(upkeep) => upkeep.task.kind(),
            Self::Restore(_) => history::RESTORE,
            Self::TestRestore(_) => history::TEST_RESTORE,
        }
    }
}

/// An operation that has not ended.
#[derive(Debug)]
pub(crate) struct Operation {
    pub id: String,
    pub cancel: CancellationToken,
    view: Mutex<BackupOperation>,
}

impl Operation {
    pub(crate) fn new(view: BackupOperation) -> Self {
        Self { id: view.id.clone(), cancel: CancellationToken::new(), view: Mutex::new(view) }
    }

    pub(crate) fn view(&self) -> BackupOperation {
        lock(&self.view).clone()
    }

    pub(super) fn update(&self, change: impl FnOnce(&mut BackupOperation)) {
        change(&mut lock(&self.view));
    }

    /// Starts a step.
    pub(crate) fn phase(&self, phase: impl Into<String>) {
        self.update(|view| view.phase = phase.into());
        self.progress(0, 0);
    }

    /// Shows that the operation waits for a lease, if another operation has one.
    pub(crate) fn note_wait(&self, store: &Store) {
        if stead_operation::Lease::all(&store.0.state()).iter().any(|lease| !lease.is_stuck) {
            self.phase("waiting for an image update or a move");
        }
    }

    pub(crate) fn progress(&self, done_bytes: u64, total_bytes: u64) {
        self.update(|view| (view.done_bytes, view.total_bytes) = (done_bytes, total_bytes));
    }

    pub(crate) fn warn(&self, warning: String) {
        self.update(|view| view.warnings.push(warning));
    }

    /// Runs `work` until it ends or the operation is cancelled.
    pub(super) async fn cancellable<T>(
        &self,
        work: impl Future<Output = NodeApiResult<T>>,
    ) -> NodeApiResult<T> {
        let result = self.cancel.run_until_cancelled(work).await;
        result.unwrap_or_else(|| Err(fail(ErrorKind::Conflict, "an operator cancelled it")))
    }
}

#[derive(Debug, Clone)]
struct Entry {
    operation: Arc<Operation>,
    /// `None` once the operation has started.
    work: Option<Work>,
    term: Option<u64>,
}

/// The operations in the order of their execution.
#[derive(Debug, Default)]
pub(crate) struct Queue {
    entries: Mutex<VecDeque<Entry>>,
    /// The result of the last operation, in case it could not be stored.
    last: Mutex<Option<BackupOperation>>,
    pub pushed: Notify,
}

impl Queue {
    /// Adds an operation. A backup that has not started yet serves the request too.
    pub(crate) fn push(
        &self,
        store: &Store,
        work: Work,
        scheduled: bool,
    ) -> NodeApiResult<BackupOperation> {
        if !matches!(work, Work::Restore(_)) {
            Settings::require(store)?;
        }
        let (term, mut entries) = (term(store), lock(&self.entries));
        let is_same = |entry: &&Entry| {
            let is_wanted = entry.term == term && !entry.operation.cancel.is_cancelled();
            is_wanted && matches!((&entry.work, &work), (Some(Work::Backup), Work::Backup))
        };
        if let Some(waiting) = entries.iter().find(is_same) {
            return Ok(waiting.operation.view());
        }
        if entries.len() >= MAX_QUEUED {
            let text = format!("{MAX_QUEUED} operations are queued");
            let hint = "see `stead backup status`";
            return Err(Error::new(ErrorKind::Busy, text).hint(hint).into());
        }
        let view = BackupOperation {
            id: stead_sys::ids::uuid().chars().take(ID_LENGTH).collect(),
            kind: work.kind().to_owned(),
            scheduled,
            status: BackupOperation::RUNNING.to_owned(),
            started: now(),
            phase: "waiting for the previous operation".to_owned(),
            ..BackupOperation::default()
        };
        let operation = Arc::new(Operation::new(view.clone()));
        entries.push_back(Entry { operation, work: Some(work), term });
        self.pushed.notify_one();
        Ok(view)
    }

    /// Shows an operation of an earlier term as the running one.
    pub(super) fn adopt(&self, store: &Store, view: BackupOperation) -> Arc<Operation> {
        let operation = Arc::new(Operation::new(view));
        let entry = Entry { operation: Arc::clone(&operation), work: None, term: term(store) };
        lock(&self.entries).push_front(entry);
        operation
    }

    /// Starts the first operation. A request that arrived as an earlier term ended is dropped.
    pub(crate) fn next(&self, store: &Store) -> Option<(Arc<Operation>, Work)> {
        let (term, mut entries) = (term(store), lock(&self.entries));
        entries.retain(|entry| entry.term == term);
        let entry = entries.front_mut()?;
        Some((Arc::clone(&entry.operation), entry.work.take()?))
    }

    /// Removes an operation that has ended.
    pub(crate) fn remove(&self, result: BackupOperation) {
        let id = result.id.clone();
        *lock(&self.last) = Some(result);
        lock(&self.entries).retain(|entry| entry.operation.id != id);
    }

    pub(crate) fn clear(&self) {
        lock(&self.entries).clear();
    }

    /// Returns the operation with this ID, or the first one if `id` is empty.
    pub(crate) fn find(&self, id: &str) -> Option<Arc<Operation>> {
        let entries = lock(&self.entries);
        let found = entries.iter().find(|entry| id.is_empty() || entry.operation.id == id);
        found.map(|entry| Arc::clone(&entry.operation))
    }

    /// Returns the first operation of a kind that has not been cancelled.
    pub(super) fn of_kind(&self, kind: &str) -> Option<BackupOperation> {
        let entries = lock(&self.entries);
        let wanted = entries.iter().filter(|entry| !entry.operation.cancel.is_cancelled());
        wanted.map(|entry| entry.operation.view()).find(|view| view.kind == kind)
    }

    /// Returns the IDs of the backups from which the waiting operations restore.
    pub(super) fn needed_backups(&self) -> Vec<String> {
        let needed = |entry: &Entry| match &entry.work {
            Some(Work::Restore(restore::Source::Backup { plan, .. })) => {
                Some(plan.backup_id.clone())
            }
            _ => None,
        };
        lock(&self.entries).iter().filter_map(needed).collect()
    }

    pub(crate) fn last(&self) -> Option<BackupOperation> {
        lock(&self.last).clone()
    }

    /// Requests the end of an operation, which is selected as in [`Self::find`].
    pub(crate) fn cancel(&self, id: &str) -> NodeApiResult<BackupOperation> {
        let operation = self.find(id);
        let operation = operation.ok_or_else(|| {
            fail(ErrorKind::NotFound, "no backup, check, prune or restore is running")
        })?;
        operation.cancel.cancel();
        Ok(operation.view())
    }
}

fn term(store: &Store) -> Option<u64> {
    store.0.raft().leadership().borrow().term()
}
