//! The leader's loop: creates the sets, and performs the duty of each.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use stead_feature::Store;
use stead_http::node_api::NodeApiResult;
use stead_model::fencing::DISK_FAULT;
use stead_model::{AllocId, ClientStatus, Index, JobKey, NodeId, NodeStatus, colocation};
use stead_state::records::RECORD_TOPIC;
use stead_state::{JobClass, State, Table, Topic};
use stead_sys::backoff::Backoff;
use stead_sys::clock;

use super::choice::{self, History};
use super::duty::{self, Duty};
use super::record::Set;
use super::{refresh, retire, status};
use crate::feature::{Moves, fence};

/// The state that a duty depends on.
static TOPICS: [Topic; 6] = [
    RECORD_TOPIC,
    Topic::Table(Table::Jobs),
    Topic::Table(Table::Allocs),
    Topic::Table(Table::Deployments),
    Topic::Table(Table::Nodes),
    Topic::Table(Table::Variables),
];
/// Time for which changes of the state are batched, and the shortest pause between two passes.
const DEBOUNCE: Duration = Duration::from_millis(250);
const RETRY: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_mins(5));
/// Time for which the first copy after a failover waits for the old node.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(30);
const ID_LENGTH: usize = 8;
const MAX_ERROR_BYTES: usize = 2048;

/// Keeps the copies current during one term.
pub(crate) async fn lead(cx: &Moves, store: &Store) {
    loop {
        until(store, &TOPICS[..2], is_used).await;
        tokio::select! {
            () = supervise(cx, store).boxed() => {}
            () = status::watch(cx, store).boxed() => {}
            () = until(store, &TOPICS[..2], |state| !is_used(state)) => {}
        }
        status::resolve_except(cx, &BTreeSet::new()).await;
    }
}

fn is_used(state: &State) -> bool {
    state.records::<Set>("").next().is_some()
        || state.jobs_of_class(JobClass::WithStandby).next().is_some()
}

pub(super) async fn until(store: &Store, topics: &[Topic], is_met: impl Fn(&State) -> bool + Send) {
    let changes = store.0.watch().wait_for(topics);
    while !is_met(&store.0.state()) {
        changes.changed().await;
        tokio::time::sleep(DEBOUNCE).await;
    }
}

/// Never returns.
async fn supervise(cx: &Moves, store: &Store) {
    let (mut ids, mut workers) = (BTreeSet::new(), FuturesUnordered::new());
    loop {
        // Its job would get a second copy.
        if let Err(error) = store.0.state().check_records::<Set>("") {
            let error = stead_server::ServerError::from(error);
            tracing::error!(%error, "failed to read the standby copies");
            until(store, &TOPICS[..1], |state| state.check_records::<Set>("").is_ok()).await;
        }
        let sets = Set::all(&store.0.state());
        let uncovered = duty::uncovered(&store.0.state(), &sets);
        for Set { id, .. } in sets {
            if ids.insert(id.clone()) {
                workers.push(tend(cx, store, id).boxed());
            }
        }
        for (job, node) in uncovered {
            let id = stead_sys::ids::uuid().chars().take(ID_LENGTH).collect();
            let set = Set::new(id, job, node.id.clone(), node.name.clone());
            if let Err(error) = store.0.put_record(&set.id, &set, Some(0)).await {
                tracing::warn!(job = %set.owner.id, %error, "failed to record a standby copy");
                tokio::time::sleep(RETRY.first()).await;
            }
        }
        let has_work = |state: &State| {
            let sets = Set::all(state);
            sets.iter().any(|set| !ids.contains(&set.id))
                || !duty::uncovered(state, &sets).is_empty()
        };
        let ended = tokio::select! {
            () = until(store, &TOPICS, has_work) => None,
            Some(id) = workers.next() => Some(id),
        };
        if let Some(id) = ended {
            ids.remove(&id);
        }
    }
}

/// The facts whose change starts the next round before its time.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Occasion {
    duty: Duty,
    epoch: u64,
    outdated: usize,
    is_deploying: bool,
    versions: Vec<Option<Index>>,
    running: Vec<AllocId>,
    /// The other jobs on the source that must stay with those of the set.
    linked: BTreeSet<JobKey>,
    /// With whether each is eligible.
    nodes: Vec<(NodeId, NodeStatus, bool)>,
}

impl Occasion {
    fn of(state: &State, id: &str) -> Option<Self> {
        let set = Set::find(state, id)?;
        let mut running = Vec::new();
        for key in &set.jobs {
            let allocs =
                state.allocs_by_job(key).filter(|it| it.client_status == ClientStatus::Running);
            running.extend(allocs.map(|alloc| alloc.id.clone()));
        }
        let neighbours = state.allocs_by_node_non_terminal(&set.source);
        let mut linked: BTreeSet<JobKey> = neighbours.map(|alloc| alloc.job_key()).collect();
        linked.retain(|key| {
            let mut pairs = set.jobs.iter().filter_map(|own| state.job(own).zip(state.job(key)));
            !set.jobs.contains(key) && pairs.any(|(own, it)| colocation::shared(own, it).is_some())
        });
        Some(Self {
            duty: duty::of(state, &set),
            epoch: set.epoch,
            outdated: set.outdated.len(),
            is_deploying: choice::is_deploying(state, &set),
            versions: refresh::versions(state, &set),
            running,
            linked,
            nodes: state.nodes().map(|it| (it.id.clone(), it.status, it.is_ready())).collect(),
        })
    }
}

/// Performs the duties of a set. Returns its ID once the record is deleted.
async fn tend(cx: &Moves, store: &Store, id: String) -> String {
    let (mut history, mut retry, mut last) = (History::default(), Duration::ZERO, None);
    loop {
        let (state, started) = (store.0.state(), clock::monotonic());
        let Some((set, occasion)) = Set::find(&state, &id).zip(Occasion::of(&state, &id)) else {
            return id;
        };
        let interval = duty::interval(&state, &set);
        drop(state);
        if last.replace(occasion.clone()).as_ref() != Some(&occasion) {
            history.starts.clear();
        }
        let is_obsolete = |state: &State| {
            Set::find(state, &id)
                .is_none_or(|now| now.epoch != set.epoch || duty::of(state, &now) != occasion.duty)
        };
        let result = tokio::select! {
            result = perform(cx, store, &set, &occasion.duty, &mut history).boxed() => result,
            () = until(store, &TOPICS, is_obsolete) => continue,
        };
        // An owner who removes a blocker on the standby's host changes nothing in the state.
        let is_current = result.is_ok()
            && Set::find(&store.0.state(), &id).is_none_or(|it| it.blocker.is_empty());
        retry = if is_current { Duration::ZERO } else { RETRY.after(retry) };
        let is_periodic = result.is_err() || matches!(occasion.duty, Duty::Refresh(_));
        let delay = if is_current {
            interval.saturating_sub(started.elapsed())
        } else {
            retry.min(interval)
        };
        if let Err(error) = result
            && !is_obsolete(&store.0.state())
            && refresh::versions(&store.0.state(), &set) == occasion.versions
        {
            note_failure(store, &set, &error.text).await;
        }
        tokio::time::sleep(DEBOUNCE).await;
        tokio::select! {
            () = tokio::time::sleep(delay.saturating_sub(DEBOUNCE)), if is_periodic => {}
            () = until(store, &TOPICS, |state| Occasion::of(state, &id).as_ref() != Some(&occasion)) => {}
        }
    }
}

/// Returns whether a former source is about to become the standby, so that a copy on a third node
/// would go to the trash at once.
fn awaits_old_node(state: &State, id: &str) -> bool {
    Set::find(state, id).is_some_and(|set| {
        let is_clearing = |node: &NodeId| {
            set.outdated.contains(node)
                && duty::is_up(state, node)
                && !fence::has_flag(state, node, DISK_FAULT)
        };
        set.copy.is_none() && set.next.is_none() && set.preferred.as_ref().is_some_and(is_clearing)
    })
}

async fn perform(
    cx: &Moves,
    store: &Store,
    set: &Set,
    duty: &Duty,
    history: &mut History,
) -> NodeApiResult<()> {
    match duty {
        Duty::Refresh(owner) => {
            let is_settled = |state: &State| !awaits_old_node(state, &set.id);
            // After the timeout, another node takes the copy.
            tokio::select! {
                () = until(store, &TOPICS, is_settled) => {}
                () = tokio::time::sleep(HANDOVER_TIMEOUT) => {}
            }
            // If the standby fails, the refresh reports that or chooses another.
            drop(refresh::verify(cx, store, set).boxed().await);
            refresh::refresh(cx, store, set.clone(), owner, history).boxed().await
        }
        Duty::Locked { is_stuck: true, .. } if !set.is_doubtful => {
            refresh::edit(store, set, |it| it.is_doubtful = true).await.map(drop)
        }
        Duty::Paused => refresh::finish(cx, store, set).boxed().await,
        Duty::Unwanted => retire::unwanted(cx, store, set).boxed().await,
        Duty::Retired => retire::clear_holders(cx, store, set).boxed().await,
        Duty::Locked { .. } | Duty::FailingOver => Ok(()),
        Duty::Doubtful | Duty::SourceLost => refresh::verify(cx, store, set).boxed().await,
    }
}

/// Stores and logs an error, unless it is the previous one.
async fn note_failure(store: &Store, set: &Set, error: &str) {
    let error = &error[..error.floor_char_boundary(MAX_ERROR_BYTES)];
    if Set::find(&store.0.state(), &set.id).is_some_and(|now| now.error != error) {
        tracing::warn!(id = %set.id, job = %set.owner.id, error, "failed to update a standby copy");
        // The next round stores it if this write fails.
        drop(refresh::edit(store, set, |it| error.clone_into(&mut it.error)).await);
    }
}
