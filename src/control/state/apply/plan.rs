//! Applies plans. Each node's part is checked again against the current state, and only valid parts
//! are applied.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use stead_model::hash::HashSet;
use stead_model::node::Eligibility;
use stead_model::reason::Exhaustion;
use stead_model::usage::Capacity;
use stead_model::{
    AllocId, Allocation, ClientStatus, DesiredStatus, Job, JobKey, Node, NodeId, NodeStatus, Plan,
    PlanResult,
};
use stead_sys::sort::CollectMap as _;

use super::transaction::Transaction;
use super::{deployment, evaluation, host_volume, status, summary, volume_claim};
use crate::command::FirstPlan;
use crate::tables::State;

/// Applies the valid parts of `plan`.
pub(super) fn apply(tx: &mut Transaction<'_>, plan: &Plan) -> Arc<PlanResult> {
    let mut result =
        if is_outdated(tx.state, plan) { reject_all(plan) } else { evaluate(tx.state, plan) };
    result.alloc_index = tx.index;
    if !result.is_full() {
        result.refresh_index = tx.index;
        if plan.all_at_once {
            result.node_update.clear();
            result.node_allocation.clear();
            result.node_preemptions.clear();
            result.deployment = None;
            result.deployment_updates.clear();
        }
        drop_unplaced_canaries(tx.state, &mut result);
    }
    let mut jobs = BTreeSet::new();
    if let Some(planned) = &result.deployment {
        deployment::put_planned(tx, planned.clone());
        jobs.insert(planned.job_key());
    }
    for update in &result.deployment_updates {
        // A deployment that has become terminal since keeps its status.
        if let Ok(changed) = deployment::set_status(tx, update) {
            jobs.insert(changed.job_key());
        }
    }
    for stopped in result.node_update.values().chain(result.node_preemptions.values()).flatten() {
        jobs.extend(stop(tx, stopped));
    }
    for placed in result.node_allocation.values().flatten() {
        jobs.insert(place(tx, placed));
    }
    evaluation::touch(tx, &plan.eval_id);
    for key in jobs {
        status::refresh(tx, &key);
    }
    Arc::new(result)
}

/// Applies the plan computed before `job` was registered, completely or not at all. Returns whether
/// it was applied.
pub(super) fn apply_first(tx: &mut Transaction<'_>, job: &Job, first: &FirstPlan) -> bool {
    if !first.plan.is_no_op() && !apply(tx, &first.plan).is_full() {
        return false;
    }
    for eval in &first.evals {
        evaluation::put_for_job_change(tx, Some(eval), job.job_modify_index);
    }
    status::refresh(tx, &job.key());
    true
}

/// Whether the plan's evaluation was processed after the plan's snapshot. A worker that learns too
/// late that its earlier plan was applied submits another, and applying both would place everything
/// twice.
fn is_outdated(state: &State, plan: &Plan) -> bool {
    let eval = state.eval(&plan.eval_id);
    eval.is_some_and(|eval| eval.is_terminal() || eval.modify_index > plan.snapshot_index)
}

fn reject_all(plan: &Plan) -> PlanResult {
    let parts = [&plan.node_update, &plan.node_allocation, &plan.node_preemptions];
    let nodes = parts.into_iter().flat_map(|part| part.keys());
    let reason = "the evaluation was already processed";
    let mut rejected_nodes: BTreeMap<_, _> =
        nodes.map(|node| (node.clone(), reason.to_owned())).collect_map();
    if rejected_nodes.is_empty() {
        // A plan with only deployment changes has no nodes, but its worker must still see the
        // rejection.
        rejected_nodes.insert(NodeId::default(), reason.to_owned());
    }
    PlanResult { rejected_nodes, ..PlanResult::default() }
}

/// Returns the valid parts of a plan, and the reason for each rejected node.
fn evaluate(state: &State, plan: &Plan) -> PlanResult {
    let mut result = PlanResult {
        deployment: plan.deployment.clone(),
        deployment_updates: plan.deployment_updates.clone(),
        ..PlanResult::default()
    };
    let nodes: BTreeSet<&NodeId> = plan
        .node_update
        .keys()
        .chain(plan.node_allocation.keys())
        .chain(plan.node_preemptions.keys())
        .collect();
    for id in nodes {
        let placed: Vec<Allocation> = plan
            .node_allocation
            .get(id)
            .into_iter()
            .flatten()
            .map(|alloc| with_job(state, plan, alloc.clone()))
            .collect();
        if let Err(reason) = check_node(state, plan, id, &placed) {
            result.rejected_nodes.insert(id.clone(), reason);
            continue;
        }
        if let Some(stops) = plan.node_update.get(id) {
            result.node_update.insert(id.clone(), stops.clone());
        }
        if let Some(evicted) = plan.node_preemptions.get(id) {
            result.node_preemptions.insert(id.clone(), evicted.clone());
        }
        if !placed.is_empty() {
            result.node_allocation.insert(id.clone(), placed);
        }
    }
    result
}

/// Attaches the allocation's job: the one it embeds, the plan's, or the version it references.
fn with_job(state: &State, plan: &Plan, mut alloc: Allocation) -> Allocation {
    if alloc.job.is_none() && alloc.job_version.is_none() {
        alloc.job = plan
            .job
            .clone()
            .or_else(|| state.alloc(&alloc.id).and_then(|existing| existing.job.clone()))
            .or_else(|| state.job(&alloc.job_key()).cloned());
    }
    // Prefer the state's copy of the version, which all its allocations share.
    if let Some(job) = alloc.job.take() {
        alloc.job_version = Some(job.version);
        alloc.job_create_index = Some(job.create_index);
        let own = state.attach(alloc);
        return if own.job.is_some() { own } else { own.attached(job) };
    }
    state.attach(alloc)
}

/// Checks whether a node can accept its part of a plan.
fn check_node(
    state: &State,
    plan: &Plan,
    id: &NodeId,
    placed: &[Allocation],
) -> Result<(), String> {
    if placed.iter().all(Allocation::is_client_terminal) {
        // Stops and updates of terminal allocations are always valid.
        return Ok(());
    }
    if let Some(alloc) = placed.iter().find(|alloc| alloc.job.is_none()) {
        return Err(format!("job `{}` was purged", alloc.job_id));
    }
    let Some(node) = state.node(id) else { return Err("node does not exist".to_owned()) };
    let only_unknown = || {
        let mut live = placed.iter().filter(|alloc| !alloc.is_client_terminal());
        live.all(|alloc| alloc.client_status == ClientStatus::Unknown)
    };
    match node.status {
        NodeStatus::Ready => {}
        NodeStatus::Disconnected if only_unknown() => return Ok(()),
        NodeStatus::Disconnected => {
            return Err("node is disconnected and contains invalid updates".to_owned());
        }
        NodeStatus::Down if only_unknown() => return Ok(()),
        NodeStatus::Down | NodeStatus::Initializing => {
            return Err("node is not ready for placements".to_owned());
        }
    }
    let lives_here = |alloc: &Allocation| {
        state.alloc(&alloc.id).is_some_and(|stored| stored.node_id == *id && !stored.is_terminal())
    };
    if placed.iter().all(lives_here) {
        // In-place updates are allowed even on a node that accepts no new placements.
        return Ok(());
    }
    if node.scheduling_eligibility == Eligibility::Ineligible || node.drain_strategy.is_some() {
        return Err("node is not eligible".to_owned());
    }
    host_volume::check_plan(state, plan, node, placed)?;
    check_capacity(state, plan, node, placed)
}

/// Checks capacity against the node's running usage total. Allocations that the plan stops free
/// their resources for its placements.
fn check_capacity(
    state: &State,
    plan: &Plan,
    node: &Node,
    placed: &[Allocation],
) -> Result<(), String> {
    let mut usage = state.node_use(&node.id).into_owned();
    let removed: BTreeSet<&AllocId> = [&plan.node_update, &plan.node_preemptions]
        .into_iter()
        .filter_map(|part| part.get(&node.id))
        .flatten()
        .chain(placed)
        .map(|alloc| &alloc.id)
        .collect();
    let stored = removed.iter().filter_map(|id| state.alloc(id));
    stored.filter(|alloc| alloc.node_id == node.id).for_each(|alloc| usage.remove(alloc));
    for alloc in placed {
        usage.add(alloc);
    }
    let is_new =
        |id: &AllocId| placed.iter().any(|alloc| alloc.id == *id) && state.alloc(id).is_none();
    for alloc in placed.iter().filter(|alloc| state.alloc(&alloc.id).is_none()) {
        let live = state.allocs_by_node_non_terminal(&node.id).map(|other| &**other);
        let others = live.filter(|other| !removed.contains(&other.id)).chain(placed);
        stead_model::device::check_available(node, alloc, others)?;
    }
    Capacity::of(node).holds(&usage, is_new).map_err(|shortage| {
        let holder = shortage.holder().and_then(|id| state.alloc(id));
        holder.map_or_else(
            || shortage.to_string(),
            |alloc| Exhaustion::held(&shortage.to_string(), &alloc.job_id),
        )
    })
}

/// Removes canaries on rejected nodes from the deployment.
fn drop_unplaced_canaries(state: &State, result: &mut PlanResult) {
    let Some(planned) = &mut result.deployment else { return };
    let placed: HashSet<&AllocId> =
        result.node_allocation.values().flatten().map(|alloc| &alloc.id).collect();
    for group in planned.task_groups.values_mut() {
        group.placed_canaries.retain(|id| placed.contains(id) || state.alloc(id).is_some());
    }
}

/// Marks an allocation as stopped or evicted. Of the client status, only `lost` and `unknown` are
/// taken from the plan.
fn stop(tx: &mut Transaction<'_>, planned: &Allocation) -> Option<JobKey> {
    let existing = tx.state.alloc(&planned.id).cloned()?;
    let is_evicted = !planned.preempted_by_allocation.is_empty();
    let mut stopped = Allocation {
        desired_status: match planned.desired_status {
            DesiredStatus::Run if is_evicted => DesiredStatus::Evict,
            DesiredStatus::Run => existing.desired_status,
            DesiredStatus::Stop | DesiredStatus::Evict => planned.desired_status,
        },
        desired_description: planned.desired_description.clone(),
        ..Allocation::clone(&existing)
    };
    if is_evicted {
        stopped.preempted_by_allocation = planned.preempted_by_allocation.clone();
        if stopped.desired_description.is_empty() {
            stopped.desired_description =
                format!("Preempted by alloc ID {}", planned.preempted_by_allocation);
        }
    }
    if !planned.followup_eval_id.is_empty() {
        stopped.followup_eval_id = planned.followup_eval_id.clone();
    }
    take_server_status(&mut stopped, planned);
    Some(write(tx, stopped, planned, Some(&existing)))
}

/// Creates an allocation or updates it in place.
fn place(tx: &mut Transaction<'_>, planned: &Allocation) -> JobKey {
    let existing = tx.state.alloc(&planned.id).cloned();
    let mut placed = planned.clone();
    if let Some(existing) = &existing {
        placed.create_time = existing.create_time;
        placed.client_status = existing.client_status;
        placed.client_description.clone_from(&existing.client_description);
        placed.task_states.clone_from(&existing.task_states);
        placed.network_status.clone_from(&existing.network_status);
        placed.services.clone_from(&existing.services);
        placed.service_details.clone_from(&existing.service_details);
        placed.alloc_states.clone_from(&existing.alloc_states);
        placed.desired_transition = existing.desired_transition.clone();
        placed.next_allocation = existing.next_allocation.clone();
        if placed.deployment_id == existing.deployment_id {
            placed.deployment_status.clone_from(&existing.deployment_status);
        }
        take_server_status(&mut placed, planned);
    }
    // A handover links the two allocations only when it completes.
    if existing.as_ref().is_none_or(|old| old.previous_allocation != planned.previous_allocation) {
        link_previous(tx, planned);
    }
    write(tx, placed, planned, existing.as_deref())
}

/// Copies the client statuses that servers decide: `lost` and `unknown`.
fn take_server_status(alloc: &mut Allocation, planned: &Allocation) {
    // Servers also record reconnects, in the state history.
    if planned.alloc_states.len() > alloc.alloc_states.len() {
        alloc.alloc_states.clone_from(&planned.alloc_states);
    }
    match planned.client_status {
        ClientStatus::Lost | ClientStatus::Unknown => {
            alloc.client_status = planned.client_status;
            alloc.client_description.clone_from(&planned.client_description);
        }
        ClientStatus::Pending
        | ClientStatus::Running
        | ClientStatus::Complete
        | ClientStatus::Failed => {}
    }
}

fn link_previous(tx: &mut Transaction<'_>, planned: &Allocation) {
    if let Some(previous) = tx.state.alloc(&planned.previous_allocation).cloned() {
        tx.put_alloc(Allocation {
            next_allocation: planned.id.clone(),
            ..Allocation::clone(&previous)
        });
    }
}

fn write(
    tx: &mut Transaction<'_>,
    mut alloc: Allocation,
    planned: &Allocation,
    existing: Option<&Allocation>,
) -> JobKey {
    alloc.create_index = existing.map_or(tx.index, |existing| existing.create_index);
    alloc.alloc_modify_index = tx.index;
    alloc.modify_time = if planned.modify_time.is_never() { tx.time } else { planned.modify_time };
    if alloc.create_time.is_never() {
        alloc.create_time = alloc.modify_time;
    }
    summary::count_alloc(tx, &alloc, existing);
    deployment::count_alloc(tx, &alloc, existing);
    volume_claim::record(tx, &alloc);
    if existing.is_none() {
        host_volume::claim(tx, &alloc);
    }
    let key = alloc.job_key();
    tx.put_alloc(alloc);
    key
}
