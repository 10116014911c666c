//! Scheduler for system and sysbatch jobs: one allocation of each group on every feasible node.
//! Pure: no I/O, clock or randomness.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use stead_model::job::JobType;
use stead_model::plan::{DesiredUpdates, PlanAnnotations};
use stead_model::{
    Allocation, ClientStatus, EvalId, EvalTrigger, Evaluation, Job, Nanos, NodeId, TaskGroup,
    Timestamp,
};

use super::generic::PlanBuilder;
use super::input::Input;
use super::outcome::Outcome;
use super::placer::{Placer, SelectOptions};
use super::reconcile::{
    AllocSet, StopRequest, by_node, has_unconfirmed_stop, ran_successfully, reason,
};
use super::{feasible, inplace};

/// Schedules an evaluation of a system or sysbatch job.
pub fn schedule(input: &Input<'_>, seed: u64, now: Timestamp) -> Outcome {
    let placer = Placer::new(input, seed);
    let mut system = SystemScheduler {
        is_sysbatch: input.kind() == JobType::Sysbatch,
        builder: PlanBuilder::new(input, placer, now),
        desired: BTreeMap::new(),
    };
    system.reconcile();
    let SystemScheduler { mut builder, desired, .. } = system;
    builder.outcome.plan.annotations =
        Some(PlanAnnotations { desired_tg_updates: desired, preempted_allocs: Vec::new() });
    builder.finish()
}

struct SystemScheduler<'a> {
    builder: PlanBuilder<'a>,
    is_sysbatch: bool,
    desired: BTreeMap<String, DesiredUpdates>,
}

impl SystemScheduler<'_> {
    fn reconcile(&mut self) {
        let input = self.builder.input;
        let unconfirmed =
            input.allocs.iter().filter(|alloc| has_unconfirmed_stop(alloc, input.lookup));
        for alloc in unconfirmed.cloned().collect::<AllocSet>() {
            self.stop(alloc, reason::LOST, Some(ClientStatus::Lost));
        }
        let job = input.job.clone().filter(|job| !job.is_stopped());
        let groups = job.as_ref().map_or(&[][..], |job| &job.task_groups);
        for group in groups {
            self.desired.insert(group.name.clone(), DesiredUpdates::default());
            self.builder.outcome.queued.insert(group.name.clone(), 0);
        }
        let named = |alloc: &&Arc<Allocation>| groups.iter().any(|g| g.name == alloc.task_group);
        let (known, orphans): (AllocSet, AllocSet) =
            input.allocs.iter().cloned().partition(|alloc| named(&alloc));
        self.stop_all(orphans);
        let Some(job) = &job else { return };
        for group in groups {
            let group_allocs: AllocSet =
                known.iter().filter(|a| a.task_group == group.name).cloned().collect();
            self.group(job, group, &group_allocs);
        }
    }

    fn group(&mut self, job: &Arc<Job>, group: &TaskGroup, allocs: &AllocSet) {
        let input = self.builder.input;
        let wanted = group.count != 0;
        let sorted = by_node(allocs.clone(), input.lookup, self.builder.now);
        for alloc in sorted.migrate {
            self.stop(alloc, reason::MIGRATING, None);
        }
        for alloc in sorted.lost {
            self.stop(alloc, reason::LOST, Some(ClientStatus::Lost));
        }
        let mut covered: BTreeSet<NodeId> = BTreeSet::new();
        let mut outdated = AllocSet::new();
        let rest =
            sorted.untainted.into_iter().chain(sorted.reconnecting).chain(sorted.disconnecting);
        let newest = newest(allocs);
        // Ignore terminal allocations that have a successor on the same node.
        let is_superseded = |alloc: &Arc<Allocation>| {
            let last = newest.get(&alloc.node_id);
            alloc.is_client_terminal() && last.is_some_and(|last| last.id != alloc.id)
        };
        for alloc in rest.filter(|alloc| !alloc.is_server_terminal() && !is_superseded(alloc)) {
            if !wanted {
                if !alloc.is_terminal() {
                    self.stop(alloc, reason::NOT_NEEDED, None);
                }
                continue;
            }
            match self.classify(job, group, &alloc) {
                AllocClass::Finished => drop(covered.insert(alloc.node_id.clone())),
                AllocClass::NeedsReplacement => {}
                AllocClass::Misplaced => {
                    self.stop(alloc, reason::TAINTED, None);
                }
                AllocClass::Duplicate if covered.contains(&alloc.node_id) => {
                    self.stop(alloc, reason::NOT_NEEDED, None);
                }
                AllocClass::Current | AllocClass::Duplicate => {
                    covered.insert(alloc.node_id.clone());
                    self.count(&group.name, |d| d.ignore += 1);
                }
                AllocClass::InPlace(update) => {
                    covered.insert(alloc.node_id.clone());
                    self.count(&group.name, |d| d.in_place_update += 1);
                    self.builder.update(*update);
                }
                AllocClass::Outdated => {
                    covered.insert(alloc.node_id.clone());
                    outdated.push(alloc);
                }
            }
        }
        if wanted {
            let runs_somewhere = covered.len() > outdated.len();
            self.replace(job, group, outdated, allocs);
            self.place_missing(job, group, &covered, allocs);
            // A sysbatch job that waited for a node would never complete, and would block later
            // launches.
            if !runs_somewhere && !self.is_sysbatch {
                self.fail_if_no_feasible_node(job, group);
            }
        }
    }

    /// Records a placement failure if the group runs on no node. Skipping some nodes is normal, but
    /// matching none is a mistake that the user must see.
    fn fail_if_no_feasible_node(&mut self, job: &Job, group: &TaskGroup) {
        let runs = |d: &DesiredUpdates| d.place + d.destructive_update + d.ignore > 0;
        let has_failure = self.builder.outcome.failed.contains_key(&group.name);
        if has_failure || self.desired.get(&group.name).is_some_and(runs) {
            return;
        }
        if let Err(metrics) = self.builder.placer.place(job, group, &SelectOptions::default()) {
            self.builder.fail(&group.name, *metrics);
        }
    }

    /// Classifies an allocation against the current version of the job.
    fn classify(
        &mut self,
        job: &Arc<Job>,
        group: &TaskGroup,
        alloc: &Arc<Allocation>,
    ) -> AllocClass {
        let input = self.builder.input;
        let same =
            alloc.job.as_ref().is_none_or(|old| old.job_modify_index == job.job_modify_index);
        if alloc.is_client_terminal() {
            // A finished sysbatch allocation stays finished until the job changes. A system
            // allocation is placed again.
            let done = self.is_sysbatch && (same || !must_replace(job, group, alloc));
            let done =
                done && (ran_successfully(alloc) || alloc.client_status == ClientStatus::Failed);
            return if done { AllocClass::Finished } else { AllocClass::NeedsReplacement };
        }
        let here = input.nodes.place(&alloc.node_id);
        let Some(node) = input.lookup.node(&alloc.node_id) else {
            return AllocClass::NeedsReplacement;
        };
        if here.is_none() {
            // An ineligible node keeps its allocation unchanged. A node in another pool or
            // datacenter does not.
            let belongs = super::input::may_host(&node, job);
            return if belongs { AllocClass::Current } else { AllocClass::Misplaced };
        }
        if same {
            return AllocClass::Duplicate;
        }
        if must_replace(job, group, alloc) {
            return AllocClass::Outdated;
        }
        match self.builder.placer.keep(job, group, alloc) {
            None => AllocClass::Outdated,
            Some(kept) => AllocClass::InPlace(Box::new(Allocation {
                eval_id: input.eval.id.clone(),
                job: None,
                job_version: Some(job.version),
                job_create_index: Some(job.create_index),
                allocated_resources: kept.resources,
                metrics: kept.metrics,
                modify_time: self.builder.now,
                ..Allocation::clone(alloc)
            })),
        }
    }

    /// Replaces outdated allocations, at most `max_parallel` at a time. New allocations count
    /// against that limit until they have run for `min_healthy_time`. A failure of the new version
    /// halts the rollout.
    fn replace(&mut self, job: &Arc<Job>, group: &TaskGroup, outdated: AllocSet, all: &AllocSet) {
        let parallel = group.update.as_ref().map_or(0, |update| update.max_parallel);
        let mut budget = match usize::try_from(parallel) {
            Ok(0) | Err(_) => outdated.len(),
            Ok(parallel) => {
                let is_new = |alloc: &&Arc<Allocation>| alloc.version() == job.version;
                let has_failed =
                    |alloc: &Arc<Allocation>| alloc.client_status == ClientStatus::Failed;
                let fails = newest(all).into_values().filter(is_new).any(has_failed);
                let min_healthy_time =
                    group.update.as_ref().map_or(Nanos::ZERO, |u| u.min_healthy_time);
                let is_starting = |alloc: &&Arc<Allocation>| {
                    is_starting(alloc, min_healthy_time, self.builder.now)
                };
                let starting = all.iter().filter(is_new).filter(is_starting).count();
                if fails { 0 } else { parallel.saturating_sub(starting) }
            }
        };
        let mut waits = false;
        for alloc in outdated {
            if budget == 0 {
                waits = true;
                self.count(&group.name, |d| d.ignore += 1);
                continue;
            }
            self.builder.placer.leave(&alloc);
            let reason = match self.place(job, group, &alloc.node_id.clone(), Some(&alloc)) {
                PlacementResult::Placed => {
                    budget -= 1;
                    self.count(&group.name, |d| d.destructive_update += 1);
                    reason::UPDATING
                }
                // The node is infeasible for the new version, so stop the old one without a
                // replacement.
                PlacementResult::Infeasible => {
                    self.count(&group.name, |d| d.stop += 1);
                    reason::NOT_NEEDED
                }
                PlacementResult::Exhausted => {
                    self.builder.placer.stay(&alloc);
                    continue;
                }
            };
            let follow_up = EvalId::default();
            self.builder.stop(&StopRequest { alloc, client_status: None, reason, follow_up });
        }
        if waits {
            let stagger = group.update.as_ref().map_or(Nanos::ZERO, |update| update.stagger);
            self.continue_rollout_after(stagger);
        }
    }

    /// Schedules an evaluation that continues the rolling update after `wait`.
    fn continue_rollout_after(&mut self, wait: Nanos) {
        let (input, now) = (self.builder.input, self.builder.now);
        let at = now.plus(wait);
        // One follow-up serves all groups, and any evaluations of the job in the meantime.
        if let Some(first) = self.builder.outcome.follow_ups.first_mut() {
            first.wait_until = first.wait_until.min(at);
            return;
        }
        if input.lookup.will_roll(&input.eval.job_key(), now..at) {
            return;
        }
        let id = EvalId::from(self.builder.placer.fresh_id());
        let next = input.next_eval(id, EvalTrigger::RollingUpdate, now);
        self.builder.outcome.follow_ups.push(Evaluation { wait_until: at, ..next });
    }

    /// Places the group on every node that does not have it yet.
    fn place_missing(
        &mut self,
        job: &Arc<Job>,
        group: &TaskGroup,
        covered: &BTreeSet<NodeId>,
        all: &AllocSet,
    ) {
        let input = self.builder.input;
        let count = u32::try_from(input.nodes.len()).unwrap_or(u32::MAX);
        let newest = newest(all);
        for at in 0..count {
            let id = input.nodes.node(at).id.clone();
            if covered.contains(&id) {
                continue;
            }
            // Link to the previous allocation if it is terminal or marked for migration.
            let is_replaceable = |alloc: &&Arc<Allocation>| {
                alloc.is_client_terminal() || alloc.desired_transition.should_migrate()
            };
            let previous = newest.get(&id).copied().filter(is_replaceable);
            if self.place(job, group, &id, previous) == PlacementResult::Placed {
                self.count(&group.name, |d| d.place += 1);
            }
        }
    }

    fn place(
        &mut self,
        job: &Arc<Job>,
        group: &TaskGroup,
        node: &NodeId,
        previous: Option<&Arc<Allocation>>,
    ) -> PlacementResult {
        let Some(at) = self.builder.input.nodes.place(node) else {
            return PlacementResult::Exhausted;
        };
        match self.builder.placer.place_on(job, group, at) {
            Ok(placed) => {
                let name = format!("{}.{}[0]", job.id, group.name);
                let mut alloc = self.builder.allocation(job, &group.name, name, placed);
                if let Some(previous) = previous {
                    alloc.previous_allocation = previous.id.clone();
                }
                self.builder.update(alloc);
                PlacementResult::Placed
            }
            Err(metrics) => {
                // An infeasible node is skipped. Exhausted capacity, or a missing device or
                // feature, is a placement failure.
                if metrics.nodes_exhausted > 0 || feasible::needs_special_resources(group) {
                    self.record_exhaustion(&group.name, *metrics);
                    return PlacementResult::Exhausted;
                }
                if let Some(failed) = self.builder.outcome.failed.get_mut(&group.name) {
                    failed.nodes_evaluated += 1;
                    failed.nodes_filtered += 1;
                }
                PlacementResult::Infeasible
            }
        }
    }

    fn record_exhaustion(&mut self, group: &str, metrics: stead_model::AllocMetric) {
        let Some(known) = self.builder.outcome.failed.get_mut(group) else {
            self.builder.fail(group, metrics);
            return;
        };
        known.nodes_evaluated += metrics.nodes_evaluated;
        known.nodes_exhausted += metrics.nodes_exhausted;
        known.coalesced_failures += 1;
        for (dimension, count) in metrics.dimension_exhausted {
            *known.dimension_exhausted.entry(dimension).or_default() += count;
        }
        for (class, count) in metrics.class_exhausted {
            *known.class_exhausted.entry(class).or_default() += count;
        }
        *self.builder.outcome.queued.entry(group.to_owned()).or_default() += 1;
    }

    fn stop_all(&mut self, allocs: AllocSet) {
        let sorted = by_node(allocs, self.builder.input.lookup, self.builder.now);
        let alive = [sorted.untainted, sorted.migrate, sorted.reconnecting, sorted.disconnecting];
        for alloc in alive.into_iter().flatten().filter(|alloc| !alloc.is_terminal()) {
            self.stop(alloc, reason::NOT_NEEDED, None);
        }
        for alloc in sorted.lost {
            self.stop(alloc, reason::LOST, Some(ClientStatus::Lost));
        }
    }

    fn stop(&mut self, alloc: Arc<Allocation>, reason: &'static str, status: Option<ClientStatus>) {
        self.count(&alloc.task_group.clone(), |d| d.stop += 1);
        self.builder.placer.leave(&alloc);
        let follow_up = EvalId::default();
        self.builder.stop(&StopRequest { alloc, client_status: status, reason, follow_up });
    }

    fn count(&mut self, group: &str, change: impl FnOnce(&mut DesiredUpdates)) {
        change(self.desired.entry(group.to_owned()).or_default());
    }
}

fn must_replace(job: &Job, group: &TaskGroup, alloc: &Allocation) -> bool {
    alloc.job.as_ref().is_some_and(|old| inplace::must_replace(old, job, &group.name))
}

/// Returns the most recent allocation on each node.
fn newest(all: &AllocSet) -> BTreeMap<&NodeId, &Arc<Allocation>> {
    let mut newest: BTreeMap<&NodeId, &Arc<Allocation>> = BTreeMap::new();
    for alloc in all {
        let known = newest.entry(&alloc.node_id).or_insert(alloc);
        if alloc.create_index >= known.create_index {
            *known = alloc;
        }
    }
    newest
}

/// Whether an allocation is pending or has run for less than `min_healthy_time`.
fn is_starting(alloc: &Allocation, min_healthy_time: Nanos, now: Timestamp) -> bool {
    let started = alloc.task_states.values().map(|state| state.started_at).max();
    let is_new = started.is_some_and(|at| !at.is_never() && now.since(at) < min_healthy_time);
    !alloc.is_terminal() && (alloc.client_status == ClientStatus::Pending || is_new)
}

/// Result of placing the group on one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PlacementResult {
    Placed,
    /// The node lacks capacity.
    Exhausted,
    /// The node does not satisfy the group's requirements.
    Infeasible,
}

enum AllocClass {
    /// Terminal, and must not run again.
    Finished,
    /// Terminal, and needs a replacement.
    NeedsReplacement,
    /// On a node outside the job's pool or datacenters.
    Misplaced,
    /// Left unchanged, because its node accepts no placements.
    Current,
    /// Up to date. Stopped only if the node already has another one.
    Duplicate,
    /// Can be updated in place.
    InPlace(Box<Allocation>),
    /// Needs a destructive update.
    Outdated,
}
