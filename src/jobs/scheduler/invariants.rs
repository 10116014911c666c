//! Invariants of every plan. The scheduler tests check them on each plan they produce.
//! Pure: no I/O, clock or randomness.

use std::collections::{BTreeMap, BTreeSet};

use stead_model::usage::Capacity;
use stead_model::{AllocId, Allocation, ClientStatus};

use super::input::Input;
use super::outcome::Outcome;

/// Returns the invariants that `outcome` violates for `input`.
pub fn problems(input: &Input<'_>, outcome: &Outcome) -> Vec<String> {
    let mut problems = Vec::new();
    check_node_capacity(input, outcome, &mut problems);
    check_unique_ids(input, outcome, &mut problems);
    check_group_counts(input, outcome, &mut problems);
    check_follow_ups(outcome, &mut problems);
    if !outcome.failed.is_empty() && outcome.blocked.is_none() {
        problems.push("a placement failed, but there is no blocked evaluation".to_owned());
    }
    for (group, queued) in &outcome.queued {
        if (*queued > 0) != outcome.failed.contains_key(group) {
            problems.push(format!(
                "group `{group}` has {queued} queued allocations, which contradicts its failure \
             metrics"
            ));
        }
    }
    problems
}

fn placed(outcome: &Outcome) -> impl Iterator<Item = &Allocation> {
    outcome.plan.node_allocation.values().flatten()
}

fn stopped(outcome: &Outcome) -> impl Iterator<Item = &Allocation> {
    let plan = &outcome.plan;
    plan.node_update.values().chain(plan.node_preemptions.values()).flatten()
}

fn is_new(input: &Input<'_>, id: &AllocId) -> bool {
    input.allocs.iter().all(|alloc| alloc.id != *id)
}

fn check_node_capacity(input: &Input<'_>, outcome: &Outcome, problems: &mut Vec<String>) {
    for (id, allocs) in &outcome.plan.node_allocation {
        let Some(node) = input.lookup.node(id) else {
            problems.push(format!("node {id} does not exist"));
            continue;
        };
        let fresh = |alloc: &&Allocation| is_new(input, &alloc.id);
        if allocs.iter().any(|alloc| fresh(&alloc)) && input.nodes.place(id).is_none() {
            problems.push(format!("node {id} is not ready for this job"));
        }
        let mut usage = input.lookup.usage(id).into_owned();
        let on_node = |alloc: &&Allocation| alloc.node_id == *id;
        let before = |wanted: &AllocId| input.lookup.alloc(wanted);
        for removed in stopped(outcome).filter(on_node).chain(allocs) {
            if let Some(known) = before(&removed.id) {
                usage.remove(&known);
            }
        }
        for alloc in allocs {
            usage.add(alloc);
        }
        if allocs.iter().any(|alloc| fresh(&alloc))
            && let Err(shortage) = Capacity::of(&node).holds(&usage, |id| is_new(input, id))
        {
            problems.push(format!("node {id} lacks {shortage}"));
        }
        let mut remaining = input.lookup.allocs_on(id);
        remaining.retain(|alloc| stopped(outcome).all(|removed| removed.id != alloc.id));
        let attach = |alloc: &Allocation| Allocation {
            job: input.lookup.job_version(&alloc.job_key(), alloc.version()),
            ..alloc.clone()
        };
        let new: Vec<Allocation> = allocs.iter().filter(fresh).map(attach).collect();
        for alloc in &new {
            let others = remaining.iter().map(|other| &**other).chain(&new);
            problems.extend(stead_model::device::check_available(&node, alloc, others).err());
        }
        for alloc in allocs.iter().filter(|alloc| alloc.node_id != *id) {
            problems.push(format!("alloc {} is listed under the wrong node {id}", alloc.id));
        }
    }
}

fn check_unique_ids(input: &Input<'_>, outcome: &Outcome, problems: &mut Vec<String>) {
    let mut seen = BTreeSet::new();
    for alloc in placed(outcome).chain(stopped(outcome)) {
        if !seen.insert(&alloc.id) {
            problems.push(format!("alloc {} is in the plan twice", alloc.id));
        }
        if alloc.job.is_some() || alloc.job_version.is_none() {
            problems.push(format!("alloc {} does not reference its job by version", alloc.id));
        }
    }
    for alloc in stopped(outcome).filter(|alloc| is_new(input, &alloc.id)) {
        let preempted = outcome.plan.node_preemptions.values().flatten().any(|a| a.id == alloc.id);
        if !preempted {
            problems.push(format!("stopped alloc {} does not belong to this job", alloc.id));
        }
    }
}

/// Checks that no group exceeds its count after the plan, ignoring canaries and allocations on
/// disconnected nodes.
fn check_group_counts(input: &Input<'_>, outcome: &Outcome, problems: &mut Vec<String>) {
    let Some(job) = input.job.as_ref().filter(|job| !job.is_stopped()) else {
        if placed(outcome).any(|alloc| is_new(input, &alloc.id)) {
            problems.push("an allocation is placed for a stopped job".to_owned());
        }
        return;
    };
    // An allocation shares its slot with the successor that waits for it.
    let successors = input.allocs.iter().filter(|alloc| !alloc.is_server_terminal());
    let handing_over = successors.filter_map(|alloc| alloc.standby_for());
    let removed: BTreeSet<&AllocId> =
        stopped(outcome).map(|alloc| &alloc.id).chain(handing_over).collect();
    // An allocation on a disconnected node may coexist with its replacement.
    let unknown: BTreeSet<&AllocId> = placed(outcome)
        .filter(|alloc| alloc.client_status == ClientStatus::Unknown)
        .map(|alloc| &alloc.id)
        .collect();
    for group in &job.task_groups {
        let in_group = |alloc: &&Allocation| alloc.task_group == group.name;
        let is_canary = |alloc: &Allocation| {
            alloc.deployment_status.as_ref().is_some_and(|status| status.canary)
        };
        let remaining =
            input.allocs.iter().map(|alloc| &**alloc).filter(in_group).filter(|alloc| {
                !alloc.is_terminal()
                    && !removed.contains(&alloc.id)
                    && !is_canary(alloc)
                    && !unknown.contains(&alloc.id)
                    && alloc.client_status != ClientStatus::Unknown
            });
        let fresh: Vec<&Allocation> = placed(outcome)
            .filter(in_group)
            .filter(|alloc| is_new(input, &alloc.id) && !is_canary(alloc))
            .collect();
        let mut per_node: BTreeMap<_, i64> = BTreeMap::new();
        let remaining: Vec<&Allocation> = remaining.collect();
        for alloc in remaining.iter().chain(&fresh) {
            *per_node.entry(&alloc.node_id).or_default() += 1;
        }
        let per_job = i64::try_from(remaining.len() + fresh.len()).unwrap_or(i64::MAX);
        let desired = group.count;
        let is_system =
            matches!(job.kind, stead_model::JobType::System | stead_model::JobType::Sysbatch);
        if is_system && !fresh.is_empty() && per_node.values().any(|count| *count > 1) {
            problems.push(format!("group `{}` has more than one allocation on a node", group.name));
        }
        if !is_system
            && !fresh.is_empty()
            && per_job > desired
            && input.eval.status != stead_model::EvalStatus::Blocked
        {
            problems.push(format!(
                "group `{}` has {per_job} allocations, but its count is {desired}",
                group.name
            ));
        }
    }
}

fn check_follow_ups(outcome: &Outcome, problems: &mut Vec<String>) {
    let known: BTreeSet<_> = outcome.follow_ups.iter().map(|eval| &eval.id).collect();
    for alloc in placed(outcome).filter(|alloc| !alloc.followup_eval_id.is_empty()) {
        if !known.contains(&alloc.followup_eval_id)
            && outcome.plan.eval_id != alloc.followup_eval_id
        {
            problems.push(format!(
                "alloc {} references a follow-up evaluation that does not exist",
                alloc.id
            ));
        }
    }
}
