//! Sends allocation status updates to the servers. An update goes out immediately if no request is
//! in flight, and is coalesced with others otherwise. Two kinds are debounced:
//!
//! - Progress before an allocation's first start, so that a quick start causes one Raft commit
//!   instead of three.
//! - First starts, while many other allocations are starting. Each commit makes the watchers read
//!   all allocations again, so one commit per start would be quadratic. The delay shrinks with the
//!   number of remaining starts, and the last ones have none.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use stead_model::allocation::TaskPhase;
use stead_model::{AllocId, Allocation, ClientStatus, NodeId, TaskState};
use stead_sys::clock;
use stead_sys::error::{self, ErrorKind};
use stead_sys::tasks::CancellationToken;
use tokio::sync::{Notify, watch};

use super::upstream::{self, Upstream};

/// Maximum delay of an update that only reports the preparation of tasks.
const PREPARATION_DEBOUNCE: Duration = Duration::from_millis(100);
/// Number of starting allocations that delay no update.
const UNPACED_STARTS: usize = 8;
/// Delay of an update for each further starting allocation.
const DEBOUNCE_PER_START: Duration = Duration::from_millis(4);
const MAX_DEBOUNCE: Duration = Duration::from_millis(250);

/// Class of an update, from the least to the most urgent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Urgency {
    Preparation,
    FirstStart,
    Immediate,
}

/// Whether no task has started yet, and the update has nothing that the servers act on.
fn is_preparing(alloc: &Allocation) -> bool {
    let is_new = |task: &TaskState| task.state == TaskPhase::Pending && task.started_at.is_never();
    !alloc.task_states.is_empty()
        && alloc.task_states.values().all(is_new)
        && alloc.deployment_status.is_none()
        && alloc.handover.is_none()
        && alloc.services.is_empty()
}

/// The latest status of each allocation that the servers have not acknowledged.
#[derive(Debug, Default)]
pub struct PendingUpdates {
    /// Never held across an await.
    unsent: Mutex<Unsent>,
    wake: Notify,
    /// Sequence number of the last acknowledged update.
    delivered: watch::Sender<u64>,
}

#[derive(Debug, Default)]
struct Unsent {
    allocs: BTreeMap<AllocId, Allocation>,
    /// Allocations in the request that is in flight.
    sending: BTreeSet<AllocId>,
    /// The highest urgency in `allocs`.
    urgency: Option<Urgency>,
    /// Pending allocations whose latest update, sent or not, is a preparation.
    starting: BTreeSet<AllocId>,
    /// Sequence number of the last queued update.
    sequence: u64,
    /// Set while the node stops its tasks for a shutdown. Terminal statuses are then dropped,
    /// because the jobs are meant to keep running.
    suppress_terminal: bool,
}

impl Unsent {
    /// Returns the urgency of an update, and records whether its allocation is starting.
    fn classify(&mut self, alloc: &Allocation) -> Urgency {
        let was_starting = self.starting.remove(&alloc.id);
        if is_preparing(alloc) {
            if alloc.client_status == ClientStatus::Pending {
                self.starting.insert(alloc.id.clone());
            }
            Urgency::Preparation
        } else if was_starting
            && alloc.client_status == ClientStatus::Running
            && alloc.deployment_status.is_none()
            && alloc.handover.is_none()
        {
            Urgency::FirstStart
        } else {
            Urgency::Immediate
        }
    }

    /// Returns the time for which the queued updates may wait.
    fn delay(&self) -> Duration {
        let paced = self.starting.len().saturating_sub(UNPACED_STARTS);
        let paced = u32::try_from(paced).unwrap_or(u32::MAX);
        let delay = DEBOUNCE_PER_START.saturating_mul(paced).min(MAX_DEBOUNCE);
        match self.urgency {
            Some(Urgency::Preparation) => delay.max(PREPARATION_DEBOUNCE),
            Some(Urgency::FirstStart) => delay,
            Some(Urgency::Immediate) | None => Duration::ZERO,
        }
    }
}

impl PendingUpdates {
    /// Queues a status update, replacing any unsent update of the same allocation.
    pub fn put(&self, alloc: Allocation) {
        let mut unsent = self.lock();
        let urgency = unsent.classify(&alloc);
        if unsent.suppress_terminal && alloc.client_status.is_terminal() {
            return;
        }
        unsent.allocs.insert(alloc.id.clone(), alloc);
        unsent.urgency = unsent.urgency.max(Some(urgency));
        unsent.sequence += 1;
        drop(unsent);
        self.wake.notify_one();
    }

    /// Returns whether an update of the allocation is queued or in flight.
    pub fn is_unsent(&self, id: &AllocId) -> bool {
        let unsent = self.lock();
        unsent.allocs.contains_key(id) || unsent.sending.contains(id)
    }

    /// Drops all later terminal statuses. The servers keep the allocations assigned, so the next
    /// agent runs them again.
    pub fn hide_ends(&self) {
        self.lock().suppress_terminal = true;
    }

    /// Waits until the servers have acknowledged all updates queued so far.
    pub async fn delivered(&self) {
        let sequence = self.lock().sequence;
        // Cannot fail: `self` holds the sender.
        drop(self.delivered.subscribe().wait_for(|delivered| *delivered >= sequence).await);
    }

    fn lock(&self) -> MutexGuard<'_, Unsent> {
        self.unsent.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn take(&self) -> (Vec<Allocation>, u64) {
        let mut unsent = self.lock();
        unsent.urgency = None;
        unsent.sending = unsent.allocs.keys().cloned().collect();
        (std::mem::take(&mut unsent.allocs).into_values().collect(), unsent.sequence)
    }

    fn requeue(&self, allocs: Vec<Allocation>) {
        let mut unsent = self.lock();
        unsent.urgency = Some(Urgency::Immediate);
        for alloc in allocs {
            unsent.allocs.entry(alloc.id.clone()).or_insert(alloc);
        }
    }

    /// Waits until the queued updates are due. No request may be in flight.
    async fn debounce(&self) {
        self.lock().sending.clear();
        let began = clock::monotonic();
        loop {
            let left = self.lock().delay().saturating_sub(began.elapsed());
            if left.is_zero() || tokio::time::timeout(left, self.wake.notified()).await.is_err() {
                return;
            }
        }
    }

    /// Sends updates until stopped.
    pub async fn run(
        self: Arc<Self>,
        node: NodeId,
        upstream: Arc<dyn Upstream>,
        stop: CancellationToken,
    ) {
        let mut failures = 0;
        loop {
            self.debounce().await;
            let (allocs, sequence) = self.take();
            if allocs.is_empty() {
                tokio::select! {
                    biased;
                    () = stop.cancelled() => return,
                    () = self.wake.notified() => continue,
                }
            }
            let sent = tokio::select! {
                biased;
                () = stop.cancelled() => return,
                // Cancelled only at shutdown. The next agent reports every status again.
                sent = upstream.update(&node, allocs.clone()) => sent,
            };
            let Err(error) = sent else {
                failures = 0;
                self.delivered.send_replace(sequence);
                continue;
            };
            if error.kind == ErrorKind::Invalid {
                self.delivered.send_replace(sequence);
                // Retrying cannot succeed and would block later updates.
                tracing::error!(error = %error::chain(&error), "servers rejected allocation status updates");
                continue;
            }
            tracing::warn!(error = %error::chain(&error), "failed to send allocation status updates; retrying");
            self.requeue(allocs);
            failures += 1;
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                () = tokio::time::sleep(upstream::retry_after(failures)) => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    fn update(id: &str, state: TaskPhase) -> Allocation {
        let task_states = [("web".to_owned(), TaskState { state, ..TaskState::default() })].into();
        Allocation { id: id.into(), task_states, ..Allocation::default() }
    }

    fn started(number: usize) -> Allocation {
        let alloc = update(&number.to_string(), TaskPhase::Running);
        Allocation { client_status: ClientStatus::Running, ..alloc }
    }

    fn starting(count: usize) -> PendingUpdates {
        let updates = PendingUpdates::default();
        for number in 0..count {
            updates.put(update(&number.to_string(), TaskPhase::Pending));
        }
        updates
    }

    /// Returns the number of requests while `count` allocations start at intervals of 15 ms.
    fn requests(count: usize) -> usize {
        let (updates, mut waited, mut sent) = (starting(count), Duration::ZERO, 0);
        for number in 0..count {
            updates.put(started(number));
            waited += Duration::from_millis(15);
            if updates.lock().delay() < waited {
                updates.take();
                (waited, sent) = (Duration::ZERO, sent + 1);
            }
        }
        assert!(updates.take().0.is_empty(), "the last start was delayed");
        sent
    }

    #[test]
    fn many_starts_share_requests() {
        assert_eq!(requests(UNPACED_STARTS), UNPACED_STARTS);
        assert!(requests(200) <= 2 * requests(20), "{} and {}", requests(200), requests(20));
    }

    #[test]
    fn failures_and_changes_of_running_allocations_are_not_delayed_by_starts() {
        let failed = Allocation { client_status: ClientStatus::Failed, ..started(1) };
        for urgent in [failed, started(0)] {
            let updates = starting(200);
            updates.put(started(0));
            assert_eq!(updates.lock().delay(), MAX_DEBOUNCE);
            updates.put(urgent);
            updates.put(started(2));
            assert_eq!(updates.lock().delay(), Duration::ZERO);
        }
    }

    #[tokio::test]
    async fn preparation_is_sent_after_a_delay() {
        let updates = PendingUpdates::default();
        updates.put(update("a", TaskPhase::Pending));
        assert!(updates.debounce().now_or_never().is_none());
        updates.debounce().await;
        assert_eq!(updates.take().0.len(), 1);
    }

    #[tokio::test]
    async fn any_start_or_exit_ends_the_delay() {
        for (id, state) in [("a", TaskPhase::Running), ("b", TaskPhase::Dead)] {
            let updates = PendingUpdates::default();
            updates.put(update("a", TaskPhase::Pending));
            let mut due = std::pin::pin!(updates.debounce());
            assert!(due.as_mut().now_or_never().is_none());
            updates.put(update(id, state));
            assert!(due.now_or_never().is_some());
        }
    }
}
