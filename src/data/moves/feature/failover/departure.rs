//! Hands over the sets with automatic failover of a node that is stopping or drained, without a loss.
//!
//! The agent and the drain wait for it. A set that cannot leave stays with its node, which
//! [`fence::is_lost`] then waits for.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use stead_alert::{Alert, Event};
use stead_feature::{Store, fail};
use stead_http::node_api::NodeApiResult;
use stead_model::fencing::LEAVING;
use stead_model::{JobKey, JobType, NodeId};
use stead_operation::Lease;
use stead_operation::phases::{FailoverPhase, Phase as _};
use stead_state::State;
use stead_sys::clock::uptime;
use stead_sys::error::ErrorKind;
use stead_sys::escape::ShellWord;

use super::plan::{self, Occasion};
use super::{is_up, routes, trigger};
use crate::feature::standby::record::Set;
use crate::feature::{Moves, conflict, fence};

/// Time for which an obstacle is expected to pass, such as a copy that follows a recent change.
const RETRY_TIME: Duration = Duration::from_secs(30);
/// The same while an operation, a deployment or the pass to a new standby is in progress.
const BUSY_TIME: Duration = Duration::from_mins(4);
/// Time for which a stopping agent, and a drain, let a backup or the verdict on a change finish.
const STOP_PATIENCE: Duration = Duration::from_mins(2);
const DRAIN_PATIENCE: Duration = Duration::from_mins(30);

/// The handovers of the current departures, by the ID of their set. Never held across an await.
pub(crate) type Attempts = Mutex<BTreeMap<String, Attempt>>;

#[derive(Debug, Clone)]
pub(crate) struct Attempt {
    source: NodeId,
    /// The start of the departure, and of the tries that follow the wait for other work.
    noticed: Duration,
    started: Duration,
    /// Each failover stops the jobs, so one that was undone is repeated only while they are down.
    is_submitted: bool,
    /// The agent no longer waits. A drain does.
    has_failed: bool,
}

fn attempts(cx: &Moves) -> MutexGuard<'_, BTreeMap<String, Attempt>> {
    cx.departures.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns the jobs that a drain waits for, with their nodes.
pub(super) fn possible(sets: &[Set]) -> BTreeSet<(NodeId, JobKey)> {
    let able = sets.iter().filter(|set| set.error.is_empty() && set.blocker.is_empty());
    able.flat_map(|set| set.jobs.iter().map(|it| (set.source.clone(), it.clone()))).collect()
}

/// Returns whether a set must leave its source now.
pub(super) fn is_due(cx: &Moves, state: &State, set: &Set) -> bool {
    let is_departing = state.node(&set.source).is_some_and(|node| {
        // A forced drain has ended before the next poll.
        let was_drained = |key| {
            let own = state.allocs_by_job(key).filter(|it| it.node_id == node.id);
            own.max_by_key(|it| it.create_index)
                .is_some_and(|it| it.is_server_terminal() && it.desired_transition.should_migrate())
        };
        node.attributes.contains_key(LEAVING)
            || node.drain_strategy.is_some()
            || (!node.is_ready() && set.jobs.iter().any(was_drained))
    });
    attempts(cx).retain(|id, it| *id != set.id || (is_departing && it.source == set.source));
    is_departing && is_up(state, &set.source)
}

/// Returns whether a stopping agent has nothing left to wait for.
pub(crate) fn may_leave(cx: &Moves, state: &State, node: &NodeId) -> bool {
    let has_failed = |set: &Set| attempts(cx).get(&set.id).is_some_and(|it| it.has_failed);

    fence::has_flag(state, node, LEAVING)
        && trigger::watched(state).iter().all(|set| set.source != *node || has_failed(set))
}

/// A drained node cannot start the jobs again after an undo.
fn is_down(state: &State, set: &Set) -> bool {
    set.jobs.iter().any(|key| {
        state.job(key).is_some_and(|it| !it.stop && it.kind == JobType::Service)
            && state.allocs_by_job_non_terminal(key).next().is_none()
    })
}

fn is_busy(state: &State, set: &Set) -> bool {
    let is_changing = |key| {
        Lease::of_job(state, key).is_some()
            || state.latest_deployment(key).is_some_and(|it| it.is_active())
    };
    (set.next.is_some() && set.error.is_empty()) || set.jobs.iter().any(is_changing)
}

/// Starts the handover of a set, or records that it is impossible.
pub(super) async fn attempt(cx: &Moves, store: &Store, set: &Set) {
    let new = Attempt {
        source: set.source.clone(),
        noticed: uptime(),
        started: uptime(),
        is_submitted: false,
        has_failed: false,
    };
    let mut attempt = attempts(cx).get(&set.id).cloned().unwrap_or(new);
    let (state, job) = (store.0.state(), &set.owner.id);
    let is_stopping = fence::has_flag(&state, &set.source, LEAVING);
    if attempt.has_failed && is_stopping {
        return;
    }
    if !is_stopping
        && is_down(&state, set)
        && uptime() > attempt.started + RETRY_TIME
        && attempt.is_submitted
    {
        (attempt.is_submitted, attempt.started) = (false, uptime());
    }
    let patience = if is_stopping { STOP_PATIENCE } else { DRAIN_PATIENCE };
    let would_overtake = set.jobs.iter().any(|key| cx.backups.engine.would_overtake(store, key));
    if would_overtake && uptime() < attempt.noticed + patience && !is_down(&state, set) {
        attempts(cx).insert(set.id.clone(), Attempt { started: uptime(), ..attempt });
        return;
    }
    let limit = if is_busy(&state, set) { BUSY_TIME } else { RETRY_TIME };
    let result = if attempt.is_submitted {
        Err(conflict("the failover was undone"))
    } else {
        start(cx, store, set).await
    };
    attempt.is_submitted |= result.is_ok();
    attempt.has_failed &= result.is_err();
    let failure = result.err().filter(|it| {
        !attempt.has_failed
            && (it.kind != ErrorKind::Unavailable || uptime() > attempt.started + limit)
    });
    attempt.has_failed |= failure.is_some();
    let id = format!("{}-{}", set.id, attempt.started.as_secs());
    attempts(cx).insert(set.id.clone(), attempt);
    let Some(error) = failure else { return };
    tracing::warn!(%job, node = %set.source_name, %error, "failed to hand over a job");
    // A restart of the agent needs no action. If it stays away, the copy's status raises an alert.
    if !is_stopping {
        let title = format!("{job} cannot leave the drained node {}", set.source_name);
        let detail =
            format!("Run `stead job failover {}` for the cause and the options.", ShellWord(job));
        let alert =
            Alert::new(Event::PlacementFailed, &format!("standby {}", set.id), &title, &detail);
        cx.backups.engine.alerts().notify(alert, &id).await;
    }
}

/// An `Unavailable` error may pass.
async fn start(cx: &Moves, store: &Store, set: &Set) -> NodeApiResult<()> {
    let state = store.0.state();
    let can_take = |id: &NodeId| {
        *id != set.source
            && state.node(id).is_some_and(|it| it.is_ready())
            && !fence::has_flag(&state, id, LEAVING)
    };
    if !state.nodes().any(|it| can_take(&it.id)) {
        return Err(conflict("no other node is ready"));
    }

    let delayed = |text: &str| fail(ErrorKind::Unavailable, text);
    // A failover ends the wait of an earlier one by itself.
    let lease = |key| Lease::of_job(&state, key).filter(|it| it.kind != FailoverPhase::KIND);
    if let Some(lease) = set.jobs.iter().find_map(lease) {
        return Err(delayed(&format!("{} is in progress", lease.holder())));
    }
    let lacks_copy = || delayed("no ready node has a standby copy");
    set.standby().filter(|it| can_take(it)).ok_or_else(lacks_copy)?;
    let entry = Box::pin(plan::prepare(cx, store, set, Occasion::Planned)).await;
    let mut entry = entry.map_err(|it| delayed(&it.text))?.ok_or_else(lacks_copy)?;
    entry.view.automatic = true;
    tracing::info!(job = %set.owner.id, to = %entry.view.to, "handing over a job");
    routes::submit(cx, store, entry).await.map(drop)
}
