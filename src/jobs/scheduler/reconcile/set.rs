//! Classifies a group's allocations by node status and by failure.
//! Pure: no I/O, clock or randomness.

use std::sync::Arc;

use stead_model::allocation::{AllocStateChange, ClientStatus, DesiredStatus};
use stead_model::hash::HashSet;
use stead_model::{AllocId, Allocation, Deployment, Nanos, NodeStatus, Task, Timestamp};

use crate::input::{Input, Lookup};
use crate::reschedule;

/// Allocations, sorted by name index and age.
pub type AllocSet = Vec<Arc<Allocation>>;

/// A reschedule that is due within this window happens immediately.
pub(super) const RESCHEDULE_NOW_WINDOW: Nanos = Nanos::from_secs(1);

/// Allocations classified by the status of their node.
#[derive(Debug, Default)]
pub struct ByNode {
    /// Unaffected by their node's status.
    pub untainted: AllocSet,
    /// Marked for migration.
    pub migrate: AllocSet,
    /// On a node that is down or deleted, or `unknown` for longer than `lost_after`.
    pub lost: AllocSet,
    /// On a disconnected node, in a group that tolerates disconnects.
    pub disconnecting: AllocSet,
    /// On a node that has reconnected.
    pub reconnecting: AllocSet,
    /// No action needed.
    pub ignore: AllocSet,
}

/// Removes from `set` every allocation that is in one of `others`.
pub(super) fn without(set: &mut AllocSet, others: &[&[Arc<Allocation>]]) {
    let removed: HashSet<&AllocId> =
        others.iter().flat_map(|other| other.iter()).map(|alloc| &alloc.id).collect();
    set.retain(|alloc| !removed.contains(&alloc.id));
}

/// Classifies allocations by the status of their node.
pub fn by_node(set: AllocSet, lookup: &dyn Lookup, now: Timestamp) -> ByNode {
    let mut sorted = ByNode::default();
    for alloc in set {
        let bucket = match taint_class(&alloc, lookup, now) {
            TaintClass::Untainted => &mut sorted.untainted,
            TaintClass::Migrate => &mut sorted.migrate,
            TaintClass::Lost => &mut sorted.lost,
            TaintClass::Disconnecting => &mut sorted.disconnecting,
            TaintClass::Reconnecting => &mut sorted.reconnecting,
            TaintClass::Ignore => &mut sorted.ignore,
        };
        bucket.push(alloc);
    }
    sorted
}

enum TaintClass {
    Untainted,
    Migrate,
    Lost,
    Disconnecting,
    Reconnecting,
    Ignore,
}

fn taint_class(alloc: &Allocation, lookup: &dyn Lookup, now: Timestamp) -> TaintClass {
    let tolerates_disconnect = lost_after(alloc).is_some();
    let is_reconnecting = tolerates_disconnect && needs_reconnect(alloc);
    let runs = alloc.desired_status == DesiredStatus::Run;
    if is_reconnecting && alloc.client_status == ClientStatus::Failed {
        return if runs { TaintClass::Reconnecting } else { TaintClass::Ignore };
    }
    let node = lookup.node(&alloc.node_id).map(|node| node.status);
    if tolerates_disconnect && !alloc.is_terminal() {
        match (node, alloc.client_status) {
            (Some(NodeStatus::Disconnected), ClientStatus::Running) => {
                return TaintClass::Disconnecting;
            }
            (Some(NodeStatus::Disconnected), ClientStatus::Pending) => return TaintClass::Lost,
            (Some(NodeStatus::Ready), _) if is_reconnecting => {
                return if is_expired(alloc, lookup, now) {
                    TaintClass::Lost
                } else {
                    TaintClass::Reconnecting
                };
            }
            _ => {}
        }
    }
    if alloc.is_terminal() {
        return TaintClass::Untainted;
    }
    if alloc.desired_transition.should_migrate() {
        return TaintClass::Migrate;
    }
    if tolerates_disconnect && is_expired(alloc, lookup, now) {
        return TaintClass::Lost;
    }
    if tolerates_disconnect && runs && alloc.client_status == ClientStatus::Unknown {
        // An `unknown` allocation counts towards the group only if it gets no replacement. It also
        // counts if its node has reconnected and is about to report, to avoid replacing it at the
        // last moment.
        let is_awaited = node == Some(NodeStatus::Ready) && alloc.next_allocation.is_empty();
        let counts = is_awaited || !is_replaced_on_disconnect(alloc);
        return if counts { TaintClass::Untainted } else { TaintClass::Ignore };
    }
    match node {
        None | Some(NodeStatus::Down) => TaintClass::Lost,
        Some(NodeStatus::Disconnected) => TaintClass::Lost,
        Some(NodeStatus::Ready | NodeStatus::Initializing) => TaintClass::Untainted,
    }
}

/// Returns the group's `disconnect.lost_after`, if it is set.
pub(super) fn lost_after(alloc: &Allocation) -> Option<Nanos> {
    let after = alloc.group()?.disconnect.as_ref()?.lost_after;
    (after.0 > 0).then_some(after)
}

/// Whether the allocation's node went down before it confirmed a requested stop. The client status
/// will then never become terminal by itself.
pub fn has_unconfirmed_stop(alloc: &Allocation, lookup: &dyn Lookup) -> bool {
    let is_active = matches!(alloc.client_status, ClientStatus::Pending | ClientStatus::Running);
    let node = lookup.node(&alloc.node_id).map(|node| node.status);
    alloc.is_server_terminal() && is_active && matches!(node, None | Some(NodeStatus::Down))
}

/// Appends the current client status to the allocation's state history.
pub(super) fn record_status(alloc: &mut Allocation, now: Timestamp) {
    alloc.alloc_states.push(AllocStateChange {
        field: "ClientStatus".to_owned(),
        value: alloc.client_status.as_str().to_owned(),
        time: now,
    });
}

/// Returns the latest time at which an allocation on a down node can still be running, given
/// `stop_on_client_after`. Returns `None` if that is unset, the time has passed or the node was
/// deleted.
pub(super) fn runs_until(
    alloc: &Allocation,
    lookup: &dyn Lookup,
    now: Timestamp,
) -> Option<Timestamp> {
    let group = alloc.group()?;
    let after = group.disconnect.as_ref()?.stop_on_client_after?;
    let node = lookup.node(&alloc.node_id)?;
    let stop_time = |task: &Task| Nanos(task.shutdown_delay.0.saturating_add(task.kill_timeout.0));
    // The leader, the other tasks and the sidecars stop in sequence, so add up their times.
    let add = |sum: Nanos, one: Nanos| Nanos(sum.0.saturating_add(one.0));
    let total_stop_time = group.tasks.iter().map(stop_time).fold(Nanos::ZERO, add);
    // This is an upper bound: the node counts from its last server contact, which was earlier.
    let down_at = Timestamp(node.status_updated_at.saturating_mul(1_000_000_000));
    let until = lookup.corrected(down_at).plus(after);
    let until = until.plus(group.shutdown_delay.unwrap_or_default()).plus(total_stop_time);
    (until > now).then_some(until)
}

/// Whether the replacement should be kept instead of the reconnected original, according to
/// `disconnect.reconcile`.
pub(super) fn prefers_replacement(replacement: &Allocation, original: &Allocation) -> bool {
    let disconnect = original.group().and_then(|group| group.disconnect.as_ref());
    let runs = replacement.client_status == ClientStatus::Running;
    match disconnect.map_or("", |disconnect| disconnect.reconcile.as_str()) {
        "keep_original" => false,
        "keep_replacement" => true,
        "longest_running" => {
            let since = |alloc: &Allocation| {
                let states = alloc.task_states.values().map(|task| task.started_at);
                states.filter(|time| !time.is_never()).min()
            };
            runs && since(replacement)
                .is_some_and(|new| since(original).is_none_or(|old| new < old))
        }
        // `best_score`, Nomad's default.
        _ => {
            let score = |alloc: &Allocation| {
                let scores = alloc.metrics.score_meta_data.iter();
                let own = scores.filter(|score| score.node_id == alloc.node_id);
                own.map(|score| score.norm_score).fold(0.0, f64::max)
            };
            runs && score(replacement) > score(original)
        }
    }
}

/// Whether the group replaces allocations while their node is disconnected.
pub(super) fn is_replaced_on_disconnect(alloc: &Allocation) -> bool {
    let disconnect = alloc.group().and_then(|group| group.disconnect.as_ref());
    disconnect.is_none_or(|disconnect| disconnect.replace.unwrap_or(true))
}

/// Whether the last recorded status is `unknown`, but the client has reported a status since.
fn needs_reconnect(alloc: &Allocation) -> bool {
    alloc
        .alloc_states
        .iter()
        .rfind(|change| is_client_status(&change.field))
        .is_some_and(|c| c.value == "unknown")
        && alloc.client_status != ClientStatus::Unknown
}

fn is_client_status(field: &str) -> bool {
    field.eq_ignore_ascii_case("clientstatus") || field == "client_status"
}

fn is_expired(alloc: &Allocation, lookup: &dyn Lookup, now: Timestamp) -> bool {
    let Some(after) = lost_after(alloc) else { return false };
    let since =
        alloc.alloc_states.iter().rfind(|c| is_client_status(&c.field) && c.value == "unknown");
    alloc.client_status == ClientStatus::Unknown
        && since.is_some_and(|change| now >= lookup.corrected(change.time).plus(after))
}

/// Allocations classified by whether they are rescheduled.
#[derive(Debug, Default)]
pub(super) struct ByFailure {
    /// Not rescheduled now.
    pub(super) untainted: AllocSet,
    /// Rescheduled now.
    pub(super) now: AllocSet,
    /// Rescheduled at the given time.
    pub(super) later: Vec<(Arc<Allocation>, Timestamp)>,
}

/// Classifies untainted allocations by whether and when they are rescheduled.
pub(super) fn by_failure(
    set: AllocSet,
    is_batch: bool,
    now: Timestamp,
    input: &Input<'_>,
    deployment: Option<&Deployment>,
) -> ByFailure {
    let mut sorted = ByFailure::default();
    for alloc in set {
        if !alloc.next_allocation.is_empty() && alloc.is_terminal() {
            continue;
        }
        match failure_class(&alloc, is_batch) {
            FailureClass::Live => sorted.untainted.push(alloc),
            FailureClass::Gone => {}
            FailureClass::Failed => match reschedule_timing(&alloc, now, input, deployment) {
                RescheduleTiming::Now => sorted.now.push(alloc),
                RescheduleTiming::Later(at) => {
                    sorted.later.push((Arc::clone(&alloc), at));
                    sorted.untainted.push(alloc);
                }
                RescheduleTiming::Never => sorted.untainted.push(alloc),
            },
        }
    }
    sorted
}

enum FailureClass {
    Live,
    Gone,
    Failed,
}

fn failure_class(alloc: &Allocation, is_batch: bool) -> FailureClass {
    match (is_batch, alloc.is_server_terminal(), alloc.client_status) {
        (true, true, _) if ran_successfully(alloc) => FailureClass::Live,
        (_, true, _) => FailureClass::Gone,
        _ if stead_model::project::has_completed(alloc) => FailureClass::Live,
        (_, false, ClientStatus::Failed) => FailureClass::Failed,
        (_, false, ClientStatus::Lost) | (false, false, ClientStatus::Complete) => {
            FailureClass::Gone
        }
        (true, false, _) => FailureClass::Live,
        (false, false, ClientStatus::Pending | ClientStatus::Running | ClientStatus::Unknown) => {
            FailureClass::Live
        }
    }
}

/// Whether all tasks completed successfully without being killed.
pub fn ran_successfully(alloc: &Allocation) -> bool {
    if alloc.task_states.is_empty() {
        // A node completes an allocation that is stopped before its start.
        return alloc.client_status == ClientStatus::Complete
            && alloc.desired_description != stead_model::container::HELD;
    }
    alloc.task_states.values().all(|task| task.is_successful() && !task.was_ended())
}

enum RescheduleTiming {
    Now,
    Later(Timestamp),
    Never,
}

/// Converts the time at which `alloc` is rescheduled to the current clock.
pub(super) fn corrected_due(
    alloc: &Allocation,
    due: Timestamp,
    lookup: &dyn Lookup,
    now: Timestamp,
) -> Timestamp {
    let ended = reschedule::ended_at(alloc);
    let mut start = lookup.corrected(ended);
    if ended > now && start != ended {
        // The node may not have had the leader's time, so count from the arrival of its report.
        start = lookup.corrected(alloc.modify_time);
    }
    start.plus(due.since(ended))
}

fn reschedule_timing(
    alloc: &Allocation,
    now: Timestamp,
    input: &Input<'_>,
    deployment: Option<&Deployment>,
) -> RescheduleTiming {
    let in_deployment = deployment.is_some_and(|d| d.is_active() && d.id == alloc.deployment_id);
    if in_deployment && !alloc.desired_transition.should_reschedule() {
        return RescheduleTiming::Never;
    }
    if alloc.desired_transition.should_force_reschedule() {
        return RescheduleTiming::Now;
    }
    match reschedule::due(alloc).map(|at| corrected_due(alloc, at, input.lookup, now)) {
        None => RescheduleTiming::Never,
        Some(at)
            if alloc.followup_eval_id == input.eval.id
                || at.since(now) <= RESCHEDULE_NOW_WINDOW =>
        {
            RescheduleTiming::Now
        }
        Some(at) if alloc.followup_eval_id.is_empty() => RescheduleTiming::Later(at),
        Some(_) => RescheduleTiming::Never,
    }
}
