//! Wakes an app whose name a task looks up. Like a proxy, the task's node takes a lease.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use stead_client::ClientEndpoint;
use stead_client::sleep::Waker;
use stead_model::sleep::Settings;
use stead_model::{AllocId, Allocation, Job, JobKey, NodeId};
use stead_state::{JobClass, State};
use stead_sys::clock;
use tokio::time::timeout;

use super::calls::{BEGIN_TIMEOUT, ServerCall};
use super::policy;
use crate::feature::Ingress;

/// Longest delay of a lookup. Resolvers give up after 5 s, so the app's node holds the connections
/// for the rest of a longer start.
const HOLD_TIME: Duration = Duration::from_secs(3);
/// Time for which lookups pass after a wake that has failed or is still in progress.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// Bounds the effect of a survey that this node has missed.
const LIST_TTL: Duration = Duration::from_mins(1);

/// The node and the job of each allocation that may sleep.
type Sleepers = BTreeMap<AllocId, (NodeId, JobKey)>;

/// Never locked across an await.
#[derive(Debug, Default)]
pub(crate) struct Cache(Mutex<Cached>);

#[derive(Debug, Default)]
struct Cached {
    sleepers: Sleepers,
    listed_at: Option<Instant>,
    /// Whether a survey has named an allocation that the list lacks.
    is_incomplete: bool,
    /// The time until which lookups of an allocation need no call.
    leases: BTreeMap<AllocId, Instant>,
}

impl Cache {
    fn lock(&self) -> MutexGuard<'_, Cached> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Called for each survey, which reaches all nodes before an app falls asleep.
    pub(super) fn expect(&self, allocs: &[AllocId]) {
        let mut cached = self.lock();
        if !allocs.iter().all(|id| cached.sleepers.contains_key(id)) {
            (cached.listed_at, cached.is_incomplete) = (None, true);
        }
    }

    /// Whether the caller must fetch the list. Only one lookup waits for a routine refresh.
    fn claim_refresh(&self) -> bool {
        let mut cached = self.lock();
        let ttl = if cached.is_incomplete { RETRY_INTERVAL } else { LIST_TTL };
        let Some(at) = &mut cached.listed_at else { return true };
        let is_due = at.elapsed() > ttl;
        if is_due {
            *at = clock::monotonic();
        }
        is_due
    }
}

/// Serves [`ServerCall::Sleepers`].
pub(super) fn sleepers(state: &State) -> Sleepers {
    let mut found = Sleepers::new();
    for job in state.jobs_of_class(JobClass::WithSleep) {
        let others: Vec<&Job> = state.jobs().map(|it| &**it).collect();
        let groups = policy::plan(job, &others, true).sleeping;
        let key = JobKey::new(&job.namespace, job.id.as_str());
        for alloc in state.allocs_by_job_non_terminal(&key) {
            if groups.contains(&alloc.task_group) {
                found.insert(alloc.id.clone(), (alloc.node_id.clone(), key.clone()));
            }
        }
    }
    found
}

/// Whether an allocation of this node sleeps with its app.
fn may_sleep(node: &ClientEndpoint, alloc: &Allocation) -> bool {
    let job = alloc.job.as_deref().filter(|job| Settings::of(job).is_some());
    job.is_some_and(|job| super::monitor::sleeping_groups(node, job).contains(&alloc.task_group))
}

impl Ingress {
    async fn find_sleeper(&self, node: &ClientEndpoint, id: &AllocId) -> Option<(NodeId, JobKey)> {
        if let Ok(alloc) = node.alloc(id.as_str()) {
            return may_sleep(node, &alloc).then(|| (alloc.node_id.clone(), alloc.job_key()));
        }
        if self.lookups.claim_refresh() {
            let call = Box::pin(self.ask_server::<Sleepers>(ServerCall::Sleepers));
            let listed = timeout(BEGIN_TIMEOUT, call).await;
            let mut cached = self.lookups.lock();
            cached.listed_at = Some(clock::monotonic());
            // Without a server, nothing falls asleep either.
            if let Ok(Ok(sleepers)) = listed {
                (cached.sleepers, cached.is_incomplete) = (sleepers, false);
            }
        }
        self.lookups.lock().sleepers.get(id).cloned()
    }

    async fn wake_for(&self, caller: Option<&AllocId>, target: &AllocId) {
        let (started, lease) =
            (clock::monotonic(), self.lookups.lock().leases.get(target).copied());
        let is_due = lease.is_none_or(|until| until <= started);
        let Some(node) = self.node.as_ref().filter(|_| is_due) else { return };
        let Some((host, job)) = self.find_sleeper(node, target).await else { return };
        // The tasks that sleep together must not keep each other awake.
        let caller = caller.and_then(|id| node.alloc(id.as_str()).ok());
        if caller.is_some_and(|it| it.job_key() == job && may_sleep(node, &it)) {
            return;
        }
        let time = match timeout(HOLD_TIME, Box::pin(self.wake(&host, target.as_str()))).await {
            Ok(Ok(lease)) => lease / 4,
            Ok(Err(_)) | Err(_) => RETRY_INTERVAL,
        };
        let mut cached = self.lookups.lock();
        cached.leases.retain(|_, until| *until > started);
        cached.leases.insert(target.clone(), clock::monotonic() + time);
    }
}

impl Waker for Ingress {
    fn looked_up<'a>(
        &'a self,
        caller: Option<&'a AllocId>,
        target: &'a AllocId,
    ) -> BoxFuture<'a, ()> {
        self.wake_for(caller, target).boxed()
    }
}
