//! Scheduler for service and batch jobs: reconciles, then places each requested allocation.
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;
use std::sync::Arc;

use stead_model::allocation::AllocDeploymentStatus;
use stead_model::plan::PlanAnnotations;
use stead_model::reason::Exhaustion;
use stead_model::volume_claim::VolumeClaims;
use stead_model::{
    AllocId, AllocMetric, Allocation, ClientStatus, DesiredStatus, EvalId, EvalStatus, EvalTrigger,
    Evaluation, Job, NodeId, Plan, Timestamp,
};

use super::input::Input;
use super::outcome::Outcome;
use super::placer::{Placement, Placer, SelectOptions};
use super::reconcile::{Changes, PlaceRequest, Reconciler, StopRequest, reason};
use super::replace::Successor;
use super::{absence, csi, reschedule, volume_claims};

/// Schedules an evaluation of a service or batch job.
pub fn schedule(input: &Input<'_>, seed: u64, now: Timestamp) -> Outcome {
    let mut placer = Placer::new(input, seed);
    let changes = Reconciler::new(input, &mut placer, now).reconcile();
    let mut builder = PlanBuilder::new(input, placer, now);
    builder.apply_changes(changes);
    builder.finish()
}

/// Builds the plan and outcome of one evaluation.
#[derive(Debug)]
pub(crate) struct PlanBuilder<'a> {
    pub(crate) input: &'a Input<'a>,
    pub(crate) placer: Placer<'a>,
    pub(crate) now: Timestamp,
    pub(crate) outcome: Outcome,
    /// Number of preempted allocations, by the group that preempted them.
    preemptions: BTreeMap<String, u64>,
    claims: VolumeClaims,
    /// Whether a change of any node must retry the blocked evaluation.
    waits_for_any_node: bool,
}

impl<'a> PlanBuilder<'a> {
    pub(crate) fn new(input: &'a Input<'a>, placer: Placer<'a>, now: Timestamp) -> Self {
        let plan = Plan {
            eval_id: input.eval.id.clone(),
            priority: input.job.as_ref().map_or(input.eval.priority, |job| job.priority),
            all_at_once: input.job.as_ref().is_some_and(|job| job.all_at_once),
            job: input.job.clone(),
            snapshot_index: input.snapshot_index,
            ..Plan::default()
        };
        let outcome = Outcome { plan, ..Outcome::default() };
        let (preemptions, claims) = (BTreeMap::new(), volume_claims::of_job(input));
        Self { input, placer, now, outcome, preemptions, claims, waits_for_any_node: false }
    }

    fn apply_changes(&mut self, changes: Changes) {
        let Changes {
            place,
            replace,
            in_place,
            stop,
            notes,
            deployment,
            deployment_id,
            deployment_updates,
            desired,
            follow_ups,
        } = changes;
        self.outcome.queued = desired.keys().map(|group| (group.clone(), 0)).collect();
        self.outcome.plan.annotations =
            Some(PlanAnnotations { desired_tg_updates: desired, preempted_allocs: Vec::new() });
        self.outcome.deployment_id = match (&deployment, &self.input.deployment) {
            (Some(new), _) => new.id.clone(),
            (None, Some(old)) => old.id.clone(),
            (None, None) => deployment_id.clone(),
        };
        self.outcome.plan.deployment = deployment;
        self.outcome.plan.deployment_updates = deployment_updates;
        self.outcome.follow_ups = follow_ups;
        for stop in stop {
            self.placer.leave(&stop.alloc);
            self.stop(&stop);
        }
        for mut alloc in in_place {
            if alloc.deployment_id != deployment_id {
                alloc.deployment_id = deployment_id.clone();
                alloc.deployment_status = None;
            }
            self.update(alloc);
        }
        for note in notes {
            self.update(note.detached());
        }
        let replacements = replace.into_iter().filter_map(|alloc| {
            Some(PlaceRequest {
                name: alloc.name.clone(),
                group: alloc.task_group.clone(),
                job: self.input.job.clone()?,
                canary: false,
                reschedule: false,
                stops: Some(reason::UPDATING),
                previous: Some(alloc),
            })
        });
        let all: Vec<PlaceRequest> = replacements.chain(place).collect();
        for place in all {
            self.place(&place, &deployment_id);
        }
    }

    /// Adds a new or updated allocation to the plan.
    pub(crate) fn update(&mut self, alloc: Allocation) {
        let node = alloc.node_id.clone();
        self.outcome.plan.node_allocation.entry(node).or_default().push(alloc);
    }

    /// Adds a stop to the plan. The caller must already have released its resources with
    /// `Placer::leave`.
    pub(crate) fn stop(&mut self, stop: &StopRequest) {
        let mut stopped = stop.alloc.detached();
        stopped.desired_status = DesiredStatus::Stop;
        stop.reason.clone_into(&mut stopped.desired_description);
        if let Some(status) = stop.client_status {
            stopped.client_status = status;
        }
        if !stop.follow_up.is_empty() {
            stopped.followup_eval_id = stop.follow_up.clone();
        }
        stopped.modify_time = self.now;
        let node = stopped.node_id.clone();
        self.outcome.plan.node_update.entry(node).or_default().push(stopped);
    }

    fn place(&mut self, place: &PlaceRequest, deployment: &stead_model::DeploymentId) {
        if let Some(failed) = self.outcome.failed.get_mut(&place.group) {
            failed.coalesced_failures += 1;
            self.queue(&place.group);
            return;
        }
        let Some(group) = place.job.group(&place.group) else { return };
        let previous = place.previous.as_deref();
        let replaced = self.replaced(place);
        let stops = place.stops.zip(place.previous.clone());
        let stops = stops.filter(|(reason, _)| *reason != reason::UPDATING);
        let holder = self.address_holder(place, group, replaced.as_ref());
        let resource = if holder.is_some() { "CNI address" } else { "shared host volume" };
        let writer = holder.or_else(|| self.shared_volume_writer(place, group, replaced.as_ref()));
        let penalised = penalised(previous);
        let sticky = previous.filter(|_| stead_model::ephemeral_disk::is_sticky(group));
        let preferred = writer.as_deref().or(sticky).map(|alloc| &alloc.node_id);
        let attached = previous.filter(|old| csi::keeps_attachment(old));
        let linked = self.input.lookup.linked_node(&place.job, group);
        let preferred = preferred.or_else(|| attached.map(|old| &old.node_id).or(linked.as_ref()));
        let options = SelectOptions { penalised: &penalised, preferred };
        self.placer.csi.select(&place.name);
        self.placer.select_volumes(&place.job, group, &place.name, previous);
        if let Some((_, alloc)) = &stops {
            self.placer.leave(alloc);
        }
        self.placer.required_nodes =
            volume_claims::required_nodes(self.input, &self.claims, &place.job, group, &place.name);
        if self.placer.required_nodes.is_empty() {
            let awaited = absence::required_node(self.input, &place.job, &place.name);
            self.placer.required_nodes.extend(awaited);
        }
        let selected = match &replaced {
            Some(old) => {
                self.select_successor(&place.job, group, old, &options, !deployment.is_empty())
            }
            None if place.canary => self.select_canary(place, group, &options),
            None => self.placer.place(&place.job, group, &options).map(Successor::at_once),
        };
        self.placer.required_nodes.clear();
        let metrics = match selected {
            Ok(new) if writer.as_ref().is_some_and(|old| old.node_id != new.placed.node.id) => {
                self.wait_for_writer(resource, replaced, new.placed.metrics)
            }
            Ok(new) => {
                if let Some((reason, alloc)) = stops {
                    self.stop_for(alloc, reason);
                }
                match (&new.handover, replaced) {
                    (Some(handover), _) => self.keep_until_handover(handover),
                    (None, Some(old)) => self.stop_for(old, reason::UPDATING),
                    (None, None) => {}
                }
                return self.add_placement(place, new, deployment);
            }
            Err(metrics) => *metrics,
        };
        if let Some((_, alloc)) = &stops {
            self.placer.stay(alloc);
        }
        self.fail(&place.group, metrics);
    }

    /// Returns the outdated allocation that `place` replaces, directly or as another attempt after a
    /// successor has failed.
    fn replaced(&self, place: &PlaceRequest) -> Option<Arc<Allocation>> {
        let previous = place.previous.as_ref().filter(|_| !place.canary)?;
        if place.stops == Some(reason::UPDATING) {
            return Some(Arc::clone(previous));
        }
        let old = self.input.lookup.alloc(previous.standby_for()?)?;
        (!old.is_terminal() && !self.placer.has_left(&old.id)).then_some(old)
    }

    /// Postpones a placement until its predecessor on another node has stopped using a shared
    /// `resource`. Returns the metrics of the failure.
    fn wait_for_writer(
        &mut self,
        resource: &str,
        replaced: Option<Arc<Allocation>>,
        mut metrics: AllocMetric,
    ) -> AllocMetric {
        if let Some(old) = replaced {
            if !self.placer.has_left(&old.id) {
                self.placer.leave(&old);
            }
            self.stop_for(old, reason::UPDATING);
        }
        // The predecessor's node may be of a class that the job can no longer use.
        self.waits_for_any_node = true;
        let dimension = Exhaustion::held_by_predecessor(resource);
        metrics.dimension_exhausted.insert(dimension, 1);
        metrics
    }

    pub(crate) fn stop_for(&mut self, alloc: Arc<Allocation>, reason: &'static str) {
        let follow_up = EvalId::default();
        self.stop(&StopRequest { alloc, client_status: None, reason, follow_up });
    }

    pub(crate) fn fail(&mut self, group: &str, metrics: AllocMetric) {
        self.queue(group);
        self.outcome.failed.insert(group.to_owned(), metrics);
    }

    fn queue(&mut self, group: &str) {
        *self.outcome.queued.entry(group.to_owned()).or_default() += 1;
    }

    fn add_placement(
        &mut self,
        place: &PlaceRequest,
        Successor { placed, handover }: Successor,
        deployment: &stead_model::DeploymentId,
    ) {
        let is_current =
            self.input.job.as_ref().is_some_and(|job| job.version == place.job.version);
        let mut alloc = self.allocation(&place.job, &place.group, place.name.clone(), placed);
        if is_current {
            alloc.deployment_id = deployment.clone();
        }
        if place.canary {
            alloc.deployment_status =
                Some(AllocDeploymentStatus { canary: true, ..AllocDeploymentStatus::default() });
        }
        alloc.handover = handover;
        let others = self.input.allocs.iter().map(Arc::as_ref);
        alloc.task_states =
            stead_model::container::initial_states(&place.job, &place.group, &place.name, others);
        // The handover may be aborted, so its two allocations are not linked yet.
        let previous = place.previous.as_ref().filter(|one| alloc.standby_for() != Some(&one.id));
        if let Some(previous) = previous {
            alloc.previous_allocation = previous.id.clone();
            if place.reschedule {
                alloc.reschedule_tracker = Some(reschedule::tracker(previous, self.now));
            } else if place.stops.is_none() {
                alloc.reschedule_tracker.clone_from(&previous.reschedule_tracker);
            }
        }
        self.update(alloc);
    }

    /// Builds a new allocation and reserves its resources in the placer.
    pub(crate) fn allocation(
        &mut self,
        job: &Arc<Job>,
        group: &str,
        name: String,
        placed: Placement,
    ) -> Allocation {
        let id = AllocId::from(self.placer.fresh_id());
        self.placer.take(&placed.node, group, &id, &placed.resources);
        self.placer.csi.take(job.group(group), &name, &placed.node.id);
        self.placer.take_volumes(&placed.node.id);
        let preempted_allocations = self.evict(group, &id, &placed);
        Allocation {
            id,
            namespace: job.namespace.clone(),
            eval_id: self.input.eval.id.clone(),
            name,
            node_id: placed.node.id.clone(),
            node_name: placed.node.name.clone(),
            job_id: job.id.clone(),
            job: None,
            job_version: Some(job.version),
            job_create_index: Some(job.create_index),
            task_group: group.to_owned(),
            allocated_resources: placed.resources,
            metrics: placed.metrics,
            preempted_allocations,
            desired_status: DesiredStatus::Run,
            client_status: ClientStatus::Pending,
            create_time: self.now,
            modify_time: self.now,
            ..Allocation::default()
        }
    }

    /// Adds the evictions that a placement requires to the plan. Returns the evicted IDs.
    fn evict(&mut self, group: &str, by: &AllocId, placed: &Placement) -> Vec<AllocId> {
        for victim in &placed.preempted {
            let mut evicted = victim.detached();
            evicted.desired_status = DesiredStatus::Evict;
            evicted.desired_description = format!("Preempted by alloc ID {by}");
            evicted.preempted_by_allocation = by.clone();
            evicted.modify_time = self.now;
            let node = evicted.node_id.clone();
            self.outcome.plan.node_preemptions.entry(node).or_default().push(evicted);
            *self.preemptions.entry(group.to_owned()).or_default() += 1;
        }
        placed.preempted.iter().map(|victim| victim.id.clone()).collect()
    }

    pub(crate) fn finish(mut self) -> Outcome {
        if !self.outcome.failed.is_empty() {
            let (class_eligibility, escaped) = self.placer.eligibility();
            let waiting = self.blocked(class_eligibility, escaped || self.waits_for_any_node);
            self.outcome.blocked = Some(waiting);
        }
        if let Some(annotations) = &mut self.outcome.plan.annotations {
            for (group, count) in self.preemptions {
                annotations.desired_tg_updates.entry(group).or_default().preemptions += count;
            }
            let preempted = self.outcome.plan.node_preemptions.values().flatten();
            annotations.preempted_allocs = preempted.map(stub).collect();
        }
        self.outcome
    }

    /// Returns the blocked evaluation that waits for capacity. If the current evaluation is already
    /// blocked, it is reused.
    pub(crate) fn blocked(
        &mut self,
        class_eligibility: BTreeMap<String, bool>,
        escaped_computed_class: bool,
    ) -> Evaluation {
        let eval = self.input.eval;
        let failed_tg_allocs = self.outcome.failed.clone();
        let snapshot_index = self.input.snapshot_index;
        if eval.status == EvalStatus::Blocked {
            return Evaluation {
                class_eligibility,
                escaped_computed_class,
                failed_tg_allocs,
                queued_allocations: self.outcome.queued.clone(),
                snapshot_index,
                modify_time: self.now,
                ..eval.clone()
            };
        }
        let id = EvalId::from(self.placer.fresh_id());
        Evaluation {
            status: EvalStatus::Blocked,
            status_description: "created to place remaining allocations".to_owned(),
            class_eligibility,
            escaped_computed_class,
            failed_tg_allocs,
            snapshot_index,
            ..self.input.next_eval(id, EvalTrigger::QueuedAllocs, self.now)
        }
    }
}

/// Summarizes a preempted allocation for the plan annotations.
fn stub(alloc: &Allocation) -> serde_json::Value {
    serde_json::json!({
        "ID": alloc.id,
        "Namespace": alloc.namespace,
        "JobID": alloc.job_id,
        "TaskGroup": alloc.task_group,
        "Name": alloc.name,
        "NodeID": alloc.node_id,
        "NodeName": alloc.node_name,
        "PreemptedByAllocation": alloc.preempted_by_allocation,
    })
}

/// Returns the nodes on which `previous` and its predecessors failed.
fn penalised(previous: Option<&Allocation>) -> Vec<NodeId> {
    let Some(alloc) = previous.filter(|alloc| alloc.client_status == ClientStatus::Failed) else {
        return Vec::new();
    };
    let events = alloc.reschedule_tracker.iter().flat_map(|tracker| &tracker.events);
    let mut nodes: Vec<NodeId> = events.map(|event| event.prev_node_id.clone()).collect();
    nodes.push(alloc.node_id.clone());
    nodes
}
