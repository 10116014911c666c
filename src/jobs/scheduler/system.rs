//! Scheduler for system and sysbatch jobs: one allocation of each group on every feasible node.
//! The `system_deployment` module paces the updates of system jobs.
//! Pure: no I/O, clock or randomness.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use stead_model::allocation::AllocDeploymentStatus;
use stead_model::job::JobType;
use stead_model::plan::{DesiredUpdates, PlanAnnotations};
use stead_model::{Allocation, ClientStatus, EvalId, Job, NodeId, TaskGroup, Timestamp};

use super::generic::PlanBuilder;
use super::hold::Held;
use super::input::Input;
use super::outcome::Outcome;
use super::placer::{Placer, SelectOptions};
use super::reconcile::handover::{HandoverStep, awaits_ports, next_step, released};
use super::reconcile::{
    AllocSet, StopRequest, by_node, has_unconfirmed_stop, ran_successfully, reason,
};
use super::replace::Successor;
use super::system_deployment::{GroupChanges, GroupRollout, SystemDeployment};
use super::{feasible, inplace};

/// Schedules an evaluation of a system or sysbatch job.
pub fn schedule(input: &Input<'_>, seed: u64, now: Timestamp) -> Outcome {
    let placer = Placer::new(input, seed);
    let mut builder = PlanBuilder::new(input, placer, now);
    let mut system = SystemScheduler {
        is_sysbatch: input.kind() == JobType::Sysbatch,
        deployment: SystemDeployment::adopt(&mut builder),
        held: Held::of(input),
        rollout: None,
        builder,
        desired: BTreeMap::new(),
    };
    system.reconcile();
    let SystemScheduler { mut builder, desired, deployment, .. } = system;
    deployment.finish(&mut builder);
    builder.outcome.plan.annotations =
        Some(PlanAnnotations { desired_tg_updates: desired, preempted_allocs: Vec::new() });
    builder.finish()
}

struct SystemScheduler<'a> {
    builder: PlanBuilder<'a>,
    is_sysbatch: bool,
    held: Held,
    desired: BTreeMap<String, DesiredUpdates>,
    deployment: SystemDeployment,
    /// The current group's part of the deployment, if it has one.
    rollout: Option<GroupRollout>,
}

/// The allocations of a group that stay on their nodes, at least until they are replaced.
#[derive(Default)]
struct Remaining {
    /// Nodes that need no placement.
    covered: BTreeSet<NodeId>,
    unchanged: AllocSet,
    in_place: Vec<Allocation>,
    outdated: AllocSet,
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
        let all = job.as_ref().map_or(&[][..], |job| &job.task_groups);
        let groups: Vec<_> = all.iter().filter(|it| !self.held.contains(&it.name)).collect();
        for group in all {
            self.desired.insert(group.name.clone(), DesiredUpdates::default());
            self.builder.outcome.queued.insert(group.name.clone(), 0);
        }
        let named = |alloc: &&Arc<Allocation>| groups.iter().any(|g| g.name == alloc.task_group);
        let (known, orphans): (AllocSet, AllocSet) =
            input.allocs.iter().cloned().partition(|alloc| named(&alloc));
        self.stop_all(orphans);
        let Some(job) = &job else { return };
        for group in groups {
            let mut group_allocs: AllocSet =
                known.iter().filter(|a| a.task_group == group.name).cloned().collect();
            self.advance_handovers(job, &mut group_allocs);
            self.group(job, group, &group_allocs);
        }
    }

    /// Completes or aborts the handovers among `allocs`, and leaves one allocation of each pair.
    fn advance_handovers(&mut self, job: &Job, allocs: &mut AllocSet) {
        let input = self.builder.input;
        let deployment = input.deployment.as_deref().filter(|deployment| {
            (deployment.job_create_index, deployment.job_version) == (job.create_index, job.version)
        });
        let mut decided = BTreeSet::new();
        for new in allocs.iter().filter(|new| !new.is_server_terminal()) {
            let Some(from) = new.standby_for() else { continue };
            let old = input.lookup.alloc(from).filter(|old| !old.is_terminal());
            match next_step(new, old.as_deref(), deployment, input.lookup) {
                HandoverStep::Wait | HandoverStep::AwaitPromotion => {}
                HandoverStep::Abort => {
                    let sorted = by_node(vec![Arc::clone(new)], input.lookup, self.builder.now);
                    let status = (!sorted.lost.is_empty()).then_some(ClientStatus::Lost);
                    self.stop(Arc::clone(new), reason::NOT_NEEDED, status);
                    decided.insert(new.id.clone());
                    continue;
                }
                HandoverStep::Complete => {
                    if let Some(old) = old {
                        self.stop(old, reason::UPDATING, None);
                    }
                    if !new.is_terminal() {
                        self.builder.update(released(new).detached());
                    }
                }
            }
            decided.insert(from.clone());
        }
        allocs.retain(|alloc| !decided.contains(&alloc.id));
        self.deployment.is_unfinished |= allocs.iter().any(|alloc| awaits_ports(alloc));
    }

    /// Places a successor that waits while `old` keeps running. Returns whether that was possible.
    fn begin_handover(&mut self, job: &Arc<Job>, group: &TaskGroup, old: &Allocation) -> bool {
        self.builder.placer.select_volumes(job, group, &old.name, None);
        let selected = self.builder.select_system_successor(job, group, old);
        let Some(Successor { placed, handover: Some(handover) }) = selected else { return false };
        self.builder.keep_until_handover(&handover);
        let mut alloc = self.builder.allocation(job, &group.name, old.name.clone(), placed);
        alloc.handover = Some(handover);
        self.join_deployment(&mut alloc);
        self.builder.update(alloc);
        self.count(&group.name, |d| d.destructive_update += 1);
        true
    }

    fn group(&mut self, job: &Arc<Job>, group: &TaskGroup, allocs: &AllocSet) {
        let Remaining { covered, unchanged, in_place, mut outdated } =
            self.stop_unwanted(job, group, allocs);
        if group.count == 0 {
            return;
        }
        let changes = GroupChanges {
            kept: &unchanged,
            outdated: outdated.len(),
            in_place: in_place.len(),
            has_run: allocs.iter().any(|alloc| is_current(job, alloc)),
        };
        self.rollout = self.deployment.group(&mut self.builder, job, group, &changes);
        for mut alloc in in_place {
            if let Some(rollout) = &mut self.rollout {
                rollout.count_new(false);
                alloc.deployment_id = rollout.id.clone();
                alloc.deployment_status = None;
            }
            self.count(&group.name, |d| d.in_place_update += 1);
            self.builder.update(alloc);
        }
        let runs_somewhere = covered.len() > outdated.len();
        let held_back = self.held_back_version(job, &outdated);
        self.place_missing(job, group, &covered, allocs, held_back.as_ref());
        // Replace unhealthy allocations first.
        outdated.sort_by_key(|alloc| {
            alloc.deployment_status.as_ref().is_none_or(|status| status.healthy != Some(false))
        });
        self.replace(job, group, outdated);
        // A sysbatch job that waited for a node would never complete, and would block later
        // launches.
        if !runs_somewhere && !self.is_sysbatch {
            self.fail_if_no_feasible_node(job, group);
        }
    }

    /// Stops the allocations that must leave their nodes, and classifies the others.
    fn stop_unwanted(&mut self, job: &Arc<Job>, group: &TaskGroup, allocs: &AllocSet) -> Remaining {
        let input = self.builder.input;
        let wanted = group.count != 0;
        let sorted = by_node(allocs.clone(), input.lookup, self.builder.now);
        for alloc in sorted.migrate {
            self.stop(alloc, reason::MIGRATING, None);
        }
        for alloc in sorted.lost {
            self.stop(alloc, reason::LOST, Some(ClientStatus::Lost));
        }
        let mut remaining = Remaining::default();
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
            let node = alloc.node_id.clone();
            match self.classify(job, group, &alloc) {
                AllocClass::NeedsReplacement => continue,
                AllocClass::Misplaced => {
                    self.stop(alloc, reason::TAINTED, None);
                    continue;
                }
                AllocClass::Duplicate if remaining.covered.contains(&node) => {
                    self.stop(alloc, reason::NOT_NEEDED, None);
                }
                AllocClass::Finished => remaining.unchanged.push(alloc),
                AllocClass::Current | AllocClass::Duplicate => {
                    self.count(&group.name, |d| d.ignore += 1);
                    remaining.unchanged.push(alloc);
                }
                AllocClass::InPlace(update) => remaining.in_place.push(*update),
                AllocClass::Outdated => remaining.outdated.push(alloc),
            }
            remaining.covered.insert(node);
        }
        remaining
    }

    /// Returns the stable version that other nodes still run, while the current one is unpromoted,
    /// paused or failed. A node that joins meanwhile gets that version.
    fn held_back_version(&self, job: &Job, outdated: &AllocSet) -> Option<Arc<Job>> {
        if !self.deployment.has_failed() && !self.rollout.as_ref()?.is_held() {
            return None;
        }
        let running = outdated.iter().filter_map(|alloc| alloc.job.as_ref());
        let versions: BTreeSet<u64> =
            running.filter(|old| old.create_index == job.create_index).map(|j| j.version).collect();
        let lookup = self.builder.input.lookup;
        let stable = |version| lookup.job_version(&job.key(), version).filter(|old| old.stable);
        versions.into_iter().rev().find_map(stable)
    }

    /// Records a placement failure if the group runs on no node. Skipping some nodes is normal, but
    /// matching none is a mistake that the user must see.
    fn fail_if_no_feasible_node(&mut self, job: &Job, group: &TaskGroup) {
        let runs = |d: &DesiredUpdates| d.place + d.destructive_update + d.ignore > 0;
        let has_failure = self.builder.outcome.failed.contains_key(&group.name);
        if has_failure || self.desired.get(&group.name).is_some_and(runs) {
            return;
        }
        self.builder.placer.select_volumes(job, group, "", None);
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
            if self.deployment.holds(alloc, input.eval.triggered_by) {
                return AllocClass::Finished;
            }
            let is_purged =
                alloc.job.as_ref().is_some_and(|old| old.create_index != job.create_index);
            // A finished sysbatch allocation stays finished until the job changes. A system
            // allocation is placed again.
            let done = self.is_sysbatch && !is_purged && (same || !must_replace(job, group, alloc));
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

    /// Replaces as many outdated allocations as the deployment allows, or all without one.
    fn replace(&mut self, job: &Arc<Job>, group: &TaskGroup, outdated: AllocSet) {
        let has_rollout = self.rollout.is_some();
        let (fitting, others): (AllocSet, AllocSet) = outdated.into_iter().partition(|alloc| {
            has_rollout && self.builder.placer.keep(job, group, alloc).is_some()
        });
        let mut budget = match &mut self.rollout {
            Some(rollout) => rollout.plan_updates(fitting.len()),
            None if self.deployment.has_failed() => 0,
            None => usize::MAX,
        };
        let (mut waiting, fitting_left) = (0, fitting.len().saturating_sub(budget));
        for alloc in fitting.into_iter().chain(others) {
            if budget == 0 {
                waiting += 1;
                self.count(&group.name, |d| d.ignore += 1);
                continue;
            }
            if has_rollout && self.begin_handover(job, group, &alloc) {
                budget -= 1;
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
        if let Some(rollout) = self.rollout.take() {
            self.deployment.finish_group(&group.name, rollout, waiting, fitting_left);
        }
    }

    /// Places the group on every node that does not have it yet. `held_back` is the version for
    /// nodes that have not run the current one.
    fn place_missing(
        &mut self,
        job: &Arc<Job>,
        group: &TaskGroup,
        covered: &BTreeSet<NodeId>,
        all: &AllocSet,
        held_back: Option<&Arc<Job>>,
    ) {
        let input = self.builder.input;
        let count = u32::try_from(input.nodes.len()).unwrap_or(u32::MAX);
        let newest = newest(all);
        for at in 0..count {
            let id = input.nodes.node(at).id.clone();
            if covered.contains(&id) {
                continue;
            }
            // Link to the previous allocation if it is terminal or marked for migration. One of a
            // purged job is no predecessor, so its sticky disk is not inherited.
            let is_replaceable = |alloc: &&Arc<Allocation>| {
                (alloc.is_client_terminal() || alloc.desired_transition.should_migrate())
                    && alloc.job.as_ref().is_none_or(|old| old.create_index == job.create_index)
            };
            let previous = newest.get(&id).copied().filter(is_replaceable);
            let is_updated = newest.get(&id).is_some_and(|alloc| is_current(job, alloc));
            let old = held_back.filter(|_| !is_updated);
            let old = old.and_then(|old| Some((old, old.group(&group.name)?)));
            let (job, group) = old.unwrap_or((job, group));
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
        self.builder.placer.select_volumes(job, group, "", None);
        match self.builder.placer.place_on(job, group, at) {
            Ok(placed) => {
                let name = format!("{}.{}[0]", job.id, group.name);
                let mut alloc = self.builder.allocation(job, &group.name, name, placed);
                if let Some(previous) = previous {
                    alloc.previous_allocation = previous.id.clone();
                }
                self.join_deployment(&mut alloc);
                self.builder.update(alloc);
                PlacementResult::Placed
            }
            Err(metrics) => {
                // An infeasible node is skipped. Exhausted capacity, or a missing device or
                // feature, is a placement failure.
                if metrics.nodes_exhausted > 0
                    || feasible::needs_special_resources(group)
                    || crate::csi::is_placement_failure(&metrics)
                    || crate::device::are_missing_everywhere(group, &self.builder.input.nodes)
                {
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

    /// Adds a new allocation of the current version to the group's deployment, if it has one.
    fn join_deployment(&mut self, alloc: &mut Allocation) {
        let current = self.builder.input.job.as_ref().map(|job| job.version);
        let Some(rollout) = self.rollout.as_mut().filter(|_| alloc.job_version == current) else {
            return;
        };
        let canary = rollout.is_canarying();
        rollout.count_new(canary);
        alloc.deployment_id = rollout.id.clone();
        if canary {
            let status = AllocDeploymentStatus { canary, ..AllocDeploymentStatus::default() };
            alloc.deployment_status = Some(status);
            self.count(&alloc.task_group, |d| d.canary += 1);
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
            let reason = self.held.reason(&alloc).unwrap_or(reason::NOT_NEEDED);
            self.stop(alloc, reason, None);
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

/// Whether the allocation runs the current version of `job`.
fn is_current(job: &Job, alloc: &Allocation) -> bool {
    alloc.job.as_ref().is_some_and(|own| own.job_modify_index == job.job_modify_index)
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
    /// Terminal, and must not run again now.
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
