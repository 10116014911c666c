//! Compares the actual allocations of a service or batch job with the desired state.
//!
//! ```text
//! allocations of a group
//!   ├ in a handover        → wait, complete, abort                        (handover.rs)
//!   ├ stale canaries       → stop
//!   ├ by node status       → migrate, lost, disconnecting, reconnecting   (set.rs)
//!   ├ failed               → reschedule now, later or never               (reschedule.rs)
//!   ├ above the count      → stop, highest indices first                  (stop.rs)
//!   ├ of an older version  → ignore, in place, destructive                (inplace.rs)
//!   └ below the count      → place, lowest free indices first
//! ```
//!
//! The deployment limits how many are replaced at a time (`deployment.rs`). This module selects no
//! nodes: it returns placement requests.
//!
//! Pure: no I/O, clock or randomness.

pub(crate) mod deployment;
mod group;
pub(crate) mod handover;
mod names;
mod requeue;
mod set;
mod stop;

use std::collections::BTreeMap;
use std::sync::Arc;

pub use deployment::{describe_new, fails_alone};
pub use set::{AllocSet, by_node, has_unconfirmed_stop, ran_successfully};
use stead_model::container::{JOB_STOPPED, keeps_containers};
use stead_model::hash::HashSet;
use stead_model::plan::{DeploymentStatusUpdate, DesiredUpdates};
use stead_model::{
    Allocation, ClientStatus, Deployment, DeploymentId, DeploymentStatus, EvalId, Evaluation, Job,
    Timestamp,
};

use super::hold::Held;
use super::input::Input;
use super::placer::Placer;

/// Status descriptions for stopped allocations. The texts are Nomad's.
pub mod reason {
    /// The job changed, or the group has too many allocations.
    pub const NOT_NEEDED: &str = "alloc not needed due to job update";
    /// Replaced by a newer job version.
    pub const UPDATING: &str = "alloc is being updated due to job update";
    /// Migrating to another node.
    pub const MIGRATING: &str = "alloc is being migrated";
    /// Failed and rescheduled.
    pub const RESCHEDULED: &str = "alloc was rescheduled because it failed";
    /// Stopped on request, to be replaced under its reschedule policy. Not a text of Nomad.
    pub(crate) const REQUEUED: &str = "alloc was stopped to be rescheduled";
    /// The node is down.
    pub const LOST: &str = "alloc is lost since its node is down";
    /// The node is disconnected.
    pub const UNKNOWN: &str = "alloc is unknown since its node is disconnected";
    /// The node reconnected, and the other of the original and its replacement was kept.
    pub const RECONNECTED: &str = "alloc not needed due to disconnected client reconnect";
    /// The job may no longer run on the node.
    pub const TAINTED: &str = "alloc not needed as node is tainted";
}

/// Result of reconciliation.
#[derive(Debug, Default)]
pub struct Changes {
    /// Allocations to place.
    pub place: Vec<PlaceRequest>,
    /// Allocations that need a destructive update.
    pub replace: Vec<Arc<Allocation>>,
    /// Allocations updated in place, in their new form.
    pub in_place: Vec<Allocation>,
    /// Allocations to stop.
    pub stop: Vec<StopRequest>,
    /// Allocations with only bookkeeping changes, such as a follow-up evaluation ID or the
    /// `unknown` status.
    pub notes: Vec<Allocation>,
    /// The job's deployment, if it is new or changed.
    pub deployment: Option<Deployment>,
    /// The deployment that placements of this job version belong to.
    pub deployment_id: DeploymentId,
    /// Status changes of deployments that are cancelled or complete.
    pub deployment_updates: Vec<DeploymentStatusUpdate>,
    /// Counts per group, for the plan annotations.
    pub desired: BTreeMap<String, DesiredUpdates>,
    /// Delayed evaluations to create.
    pub follow_ups: Vec<Evaluation>,
}

/// A request to place one allocation.
#[derive(Debug, Clone)]
pub struct PlaceRequest {
    /// Allocation name.
    pub name: String,
    /// Task group name.
    pub group: String,
    /// The job version to run, which may be an older one.
    pub job: Arc<Job>,
    /// The allocation being replaced.
    pub previous: Option<Arc<Allocation>>,
    /// If set, `previous` is stopped with this reason, but only if the placement succeeds.
    pub stops: Option<&'static str>,
    /// Whether this reschedules a failed allocation.
    pub reschedule: bool,
    /// Whether the allocation is a canary.
    pub canary: bool,
}

/// A request to stop one allocation.
#[derive(Debug, Clone)]
pub struct StopRequest {
    /// The allocation to stop.
    pub alloc: Arc<Allocation>,
    /// Client status to set when the node cannot report one.
    pub client_status: Option<ClientStatus>,
    /// Status description, one of the constants in [`reason`].
    pub reason: &'static str,
    /// The follow-up evaluation, if any.
    pub follow_up: EvalId,
}

/// Reconciles one evaluation.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent flags of the deployment")]
pub struct Reconciler<'p, 'a> {
    input: &'a Input<'a>,
    placer: &'p mut Placer<'a>,
    now: Timestamp,
    is_batch: bool,
    held: Held,
    /// The unfinished deployment of this job version.
    deployment: Option<Deployment>,
    /// The previous or already successful deployment.
    old_deployment: Option<Arc<Deployment>>,
    deployment_is_new: bool,
    canaries_changed: bool,
    paused: bool,
    /// Whether the update of the current group has failed.
    failed: bool,
    changes: Changes,
}

impl<'p, 'a> Reconciler<'p, 'a> {
    /// Creates a reconciler for `input`.
    pub fn new(input: &'a Input<'a>, placer: &'p mut Placer<'a>, now: Timestamp) -> Self {
        Self {
            input,
            placer,
            now,
            is_batch: input.kind() == stead_model::JobType::Batch,
            held: Held::of(input),
            deployment: None,
            old_deployment: None,
            deployment_is_new: false,
            canaries_changed: false,
            paused: false,
            failed: false,
            changes: Changes::default(),
        }
    }

    /// Computes the changes.
    pub fn reconcile(mut self) -> Changes {
        self.adopt_deployment();
        for alloc in self.input.allocs.iter().filter(|a| has_unconfirmed_stop(a, self.input.lookup))
        {
            self.stop_lost(Arc::clone(alloc));
        }
        let job = self.input.job.clone().filter(|job| !job.is_stopped());
        let Some(job) = job else {
            self.stop_all(&self.input.allocs.clone());
            return self.changes;
        };
        let mut groups: BTreeMap<&str, AllocSet> =
            job.task_groups.iter().map(|group| (group.name.as_str(), AllocSet::new())).collect();
        let mut orphans = AllocSet::new();
        for alloc in &self.input.allocs {
            match groups.get_mut(alloc.task_group.as_str()) {
                Some(set) => set.push(Arc::clone(alloc)),
                None => orphans.push(Arc::clone(alloc)),
            }
        }
        self.stop_all(&orphans);
        self.repeat_early_timeout();
        let mut complete = true;
        for group in &job.task_groups {
            let mut allocs = groups.remove(group.name.as_str()).unwrap_or_default();
            if self.held.contains(&group.name) {
                self.stop_all(&allocs);
                continue;
            }
            allocs.sort_by(|a, b| {
                (a.index(), a.create_index, &a.id).cmp(&(b.index(), b.create_index, &b.id))
            });
            complete &= self.group(&job, group, allocs);
        }
        self.changes.deployment_id = self.deployment_id();
        self.finish_deployment(complete);
        self.drop_redundant_notes();
        self.changes
    }

    /// Drops bookkeeping updates of allocations that are stopped or replaced, so that no allocation
    /// is in the plan twice.
    fn drop_redundant_notes(&mut self) {
        let Changes { notes, stop, replace, in_place, .. } = &mut self.changes;
        // Merge the bookkeeping update into the in-place update, if there is one.
        notes.retain(|note| {
            let changed = in_place.iter_mut().find(|alloc| alloc.id == note.id);
            let is_standalone = changed.is_none();
            if let Some(changed) = changed {
                changed.client_status = note.client_status;
                changed.client_description.clone_from(&note.client_description);
                changed.followup_eval_id = note.followup_eval_id.clone();
                changed.alloc_states.clone_from(&note.alloc_states);
            }
            is_standalone
        });
        let stopped = stop.iter().map(|stop| &stop.alloc.id);
        let removed: HashSet<_> = stopped.chain(replace.iter().map(|alloc| &alloc.id)).collect();
        notes.retain(|note| !removed.contains(&note.id));
    }

    /// Stops all of `allocs`. That includes failed ones, which would otherwise be rescheduled
    /// later, and completed services, which would not run again.
    fn stop_all(&mut self, allocs: &[Arc<Allocation>]) {
        let sorted = by_node(allocs.to_vec(), self.input.lookup, self.now);
        let needs_stop = |alloc: &Arc<Allocation>| {
            let failed = alloc.client_status == ClientStatus::Failed;
            !alloc.is_terminal()
                || (failed && !alloc.is_server_terminal())
                || stead_model::project::has_completed(alloc)
        };
        let running = |set: AllocSet| set.into_iter().filter(needs_stop);
        let alive = [sorted.untainted, sorted.migrate, sorted.reconnecting, sorted.disconnecting];
        for alloc in alive.into_iter().flat_map(running) {
            self.count(&alloc.task_group, |d| d.stop += 1);
            let may_return =
                self.input.job.as_ref().is_some_and(|job| job.stop) && keeps_containers(&alloc);
            let otherwise = if may_return { JOB_STOPPED } else { reason::NOT_NEEDED };
            let reason = self.held.reason(&alloc).unwrap_or(otherwise);
            self.stop(alloc, reason);
        }
        for alloc in running(sorted.lost) {
            self.count(&alloc.task_group, |d| d.stop += 1);
            self.stop_lost(alloc);
        }
        for alloc in &sorted.ignore {
            self.count(&alloc.task_group, |d| d.ignore += 1);
        }
    }

    fn count(&mut self, group: &str, change: impl FnOnce(&mut DesiredUpdates)) {
        if let Some(desired) = self.changes.desired.get_mut(group) {
            change(desired);
        } else {
            change(self.changes.desired.entry(group.to_owned()).or_default());
        }
    }

    fn stop(&mut self, alloc: Arc<Allocation>, reason: &'static str) {
        let follow_up = EvalId::default();
        self.changes.stop.push(StopRequest { alloc, client_status: None, reason, follow_up });
    }

    fn stop_lost(&mut self, alloc: Arc<Allocation>) {
        let client_status = Some(ClientStatus::Lost);
        let follow_up = EvalId::default();
        self.changes.stop.push(StopRequest {
            alloc,
            client_status,
            reason: reason::LOST,
            follow_up,
        });
    }

    /// Repeats a disconnect timeout that appears early because the clock was set back. No other
    /// evaluation would mark its allocations as lost.
    fn repeat_early_timeout(&mut self) {
        let eval = &self.input.eval;
        if eval.triggered_by != stead_model::EvalTrigger::MaxDisconnectTimeout {
            return;
        }
        let delay = eval.wait_until.since(eval.create_time);
        let due = self.input.lookup.corrected(eval.create_time).plus(delay);
        if due > self.now {
            self.follow_up(due, FollowUp::Disconnect);
        }
    }

    /// Creates an evaluation of this job that is delayed until `at`.
    fn follow_up(&mut self, at: Timestamp, kind: FollowUp) -> EvalId {
        let id = EvalId::from(self.placer.fresh_id());
        let (triggered_by, text) = match kind {
            FollowUp::Reschedule => {
                (stead_model::EvalTrigger::AllocReschedule, "created for delayed rescheduling")
            }
            FollowUp::Disconnect => (
                stead_model::EvalTrigger::MaxDisconnectTimeout,
                "created for delayed disconnect timeout",
            ),
        };
        self.changes.follow_ups.push(Evaluation {
            status_description: text.to_owned(),
            wait_until: at,
            ..self.input.next_eval(id.clone(), triggered_by, self.now)
        });
        id
    }
}

#[derive(Debug, Clone, Copy)]
enum FollowUp {
    Reschedule,
    Disconnect,
}

pub(crate) fn status_update(
    deployment: &Deployment,
    status: DeploymentStatus,
    text: &str,
) -> DeploymentStatusUpdate {
    DeploymentStatusUpdate {
        deployment_id: deployment.id.clone(),
        status,
        status_description: text.to_owned(),
    }
}
