//! Write-behind of changed rows to `state.db`. A row that changes often is written once, and
//! commits never wait for it. The Raft log holds everything that is not written yet.

use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use stead_model::hash::HashSet;
use stead_state::disk::{Disk, DiskError};
use stead_state::{RowKey, State};
use tokio::sync::oneshot;

use super::format::{MembershipRecord, StoredLogId};
use super::types::{LogId, StoredMembership};
use crate::lock;

/// Time changes are batched before they are written.
const BATCH_WINDOW: Duration = Duration::from_secs(1);
/// Delay after a failed write.
const WRITE_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Metadata keys in `state.db`.
pub(crate) const APPLIED: &str = "raft.applied";
pub(crate) const MEMBERSHIP: &str = "raft.membership";

/// Raft metadata stored with the rows.
#[derive(Debug, Clone, Default)]
pub(crate) struct AppliedMeta {
    /// Last log entry that the state includes.
    pub(crate) applied: Option<LogId>,
    pub(crate) membership: Arc<StoredMembership>,
}

impl AppliedMeta {
    fn encode(&self) -> [(&'static str, String); 2] {
        // Serializing IDs and strings cannot fail.
        let text = |value: serde_json::Result<String>| value.unwrap_or_default();
        let applied = serde_json::to_string(&self.applied.map(StoredLogId::from));
        let membership = serde_json::to_string(&MembershipRecord::from(&*self.membership));
        [(APPLIED, text(applied)), (MEMBERSHIP, text(membership))]
    }
}

/// Handle of the writer thread. Cheap to clone; clones share state.
#[derive(Debug, Clone)]
pub(crate) struct StateWriter {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    pending: Mutex<Pending>,
    changed: Condvar,
    thread: Mutex<Option<JoinHandle<()>>>,
}

#[derive(Debug, Default)]
struct Pending {
    /// The latest state, or `None` if nothing is pending.
    state: Option<Arc<State>>,
    meta: AppliedMeta,
    rows: HashSet<RowKey>,
    /// Rewrite all rows instead of only `rows`.
    is_full_rewrite: bool,
    /// Callers waiting for the write to be durable.
    waiting: Vec<oneshot::Sender<Result<(), String>>>,
    is_closing: bool,
}

impl StateWriter {
    /// Starts the writer thread.
    pub(crate) fn start(disk: Disk) -> std::io::Result<Self> {
        let shared = Arc::new(Shared {
            pending: Mutex::default(),
            changed: Condvar::new(),
            thread: Mutex::default(),
        });
        let worker = Arc::clone(&shared);
        let thread = std::thread::Builder::new()
            .name("state-writer".to_owned())
            .spawn(move || worker.work(disk))?;
        *lock(&shared.thread) = Some(thread);
        Ok(Self { shared })
    }

    /// Queues `rows` to be written from `state`.
    pub(crate) fn queue_rows(
        &self,
        state: Arc<State>,
        rows: impl IntoIterator<Item = RowKey>,
        meta: AppliedMeta,
    ) {
        let mut pending = lock(&self.shared.pending);
        let was_empty = pending.state.is_none();
        pending.state = Some(state);
        pending.meta = meta;
        pending.rows.extend(rows);
        drop(pending);
        if was_empty {
            self.shared.changed.notify_one();
        }
    }

    /// Queues a replacement of all rows with `state`.
    pub(crate) fn queue_all(&self, state: Arc<State>, meta: AppliedMeta) {
        let mut pending = lock(&self.shared.pending);
        pending.state = Some(state);
        pending.meta = meta;
        pending.rows.clear();
        pending.is_full_rewrite = true;
        drop(pending);
        self.shared.changed.notify_one();
    }

    /// Waits until everything queued so far is durable.
    pub(crate) async fn sync(&self) -> std::io::Result<()> {
        let (sender, receiver) = oneshot::channel();
        lock(&self.shared.pending).waiting.push(sender);
        self.shared.changed.notify_one();
        let result = receiver.await.unwrap_or_else(|_| Err("the writer has stopped".to_owned()));
        result.map_err(|text| std::io::Error::other(format!("state.db: {text}")))
    }

    /// Writes the pending changes and joins the thread.
    pub(crate) async fn close(&self) {
        lock(&self.shared.pending).is_closing = true;
        self.shared.changed.notify_one();
        let thread = lock(&self.shared.thread).take();
        if let Some(thread) = thread {
            // A panic has already been printed by the panic hook.
            let _ended = tokio::task::spawn_blocking(move || thread.join().is_ok()).await;
        }
    }
}

impl Shared {
    fn work(&self, mut disk: Disk) {
        let mut was_failing = false;
        loop {
            let Pending { state, meta, rows, is_full_rewrite, waiting, is_closing } = self.next();
            let mut result = match &state {
                None => Ok(()),
                Some(state) if is_full_rewrite => disk.replace(state, &meta.encode()),
                Some(state) => {
                    // Write in on-disk order.
                    let mut rows: Vec<&RowKey> = rows.iter().collect();
                    rows.sort_unstable();
                    disk.save(state, rows, &meta.encode())
                }
            };
            if result.is_ok() && !waiting.is_empty() {
                result = disk.sync();
            }
            let outcome = result.as_ref().copied().map_err(chain);
            if !std::mem::replace(&mut was_failing, outcome.is_err())
                && let Err(text) = &outcome
            {
                tracing::error!(error = %text, "failed to write state.db; the changes remain in the raft log");
            }
            if outcome.is_err() && !is_closing {
                // Retry instead of failing: an error would stop openraft, and the disk may recover.
                self.requeue(Pending { state, meta, rows, is_full_rewrite, waiting, is_closing });
                continue;
            }
            for waiter in waiting {
                // The receiver is gone if openraft has stopped.
                let _gone = waiter.send(outcome.clone()).is_err();
            }
            if is_closing {
                return;
            }
        }
    }

    /// Waits for pending changes, then batches more for up to `BATCH_WINDOW`.
    fn next(&self) -> Pending {
        let mut pending = lock(&self.pending);
        while pending.state.is_none() && pending.waiting.is_empty() && !pending.is_closing {
            pending = self.changed.wait(pending).unwrap_or_else(PoisonError::into_inner);
        }
        let is_urgent = |pending: &mut Pending| !pending.waiting.is_empty() || pending.is_closing;
        if !is_urgent(&mut pending) {
            let (batched, _) = self
                .changed
                .wait_timeout_while(pending, BATCH_WINDOW, |pending| !is_urgent(pending))
                .unwrap_or_else(PoisonError::into_inner);
            pending = batched;
        }
        let is_closing = pending.is_closing;
        std::mem::replace(&mut *pending, Pending { is_closing, ..Pending::default() })
    }

    /// Merges a failed write into the pending changes and waits before the retry.
    fn requeue(&self, failed: Pending) {
        let mut pending = lock(&self.pending);
        pending.rows.extend(failed.rows);
        pending.is_full_rewrite |= failed.is_full_rewrite;
        pending.waiting.extend(failed.waiting);
        if pending.state.is_none() {
            pending.state = failed.state;
            pending.meta = failed.meta;
        }
        drop(
            self.changed
                .wait_timeout_while(pending, WRITE_RETRY_INTERVAL, |pending| !pending.is_closing),
        );
    }
}

fn chain(error: &DiskError) -> String {
    stead_sys::error::chain(error)
}
