//! The deployment of a system job.
//!
//! A node runs one allocation of a group, so a canary replaces the old allocation on its node, and
//! `update.canary` is a percentage of the nodes to update. Nodes come and go during a deployment,
//! so every evaluation recomputes the desired totals.
//!
//! ```text
//! new version ──▶ canaries ──promotion──▶ the other nodes ──all healthy──▶ successful
//!                    └── one unhealthy allocation ──┴──▶ failed (by the deployment watcher)
//! ```
//!
//! Pure: no I/O, clock or randomness.

use std::sync::Arc;

use stead_model::deployment::DeploymentState;
use stead_model::job::JobType;
use stead_model::{
    Allocation, ClientStatus, Deployment, DeploymentId, DeploymentStatus, EvalTrigger, Job,
    TaskGroup,
};

use super::generic::PlanBuilder;
use super::reconcile::deployment::{
    NEWER_JOB, STOPPED, SUCCESSFUL, describe_new, initial_state, new_deployment,
};
use super::reconcile::status_update;

/// The deployment of the current job version during one evaluation.
#[derive(Debug, Default)]
pub(crate) struct SystemDeployment {
    /// The stored deployment of this version, in any status.
    stored: Option<Arc<Deployment>>,
    /// The active or new deployment, with this evaluation's changes.
    planned: Option<Deployment>,
    /// Whether any group still has work to do.
    pub(crate) is_unfinished: bool,
    /// Whether any allocation of the deployment has become healthy.
    has_healthy: bool,
}

/// One group's part of the deployment.
#[derive(Debug)]
pub(crate) struct GroupRollout {
    /// The deployment that the group's placements belong to.
    pub(crate) id: DeploymentId,
    state: DeploymentState,
    /// Percentage of the nodes that get a canary. `None` if none is needed, or after promotion.
    canary_percent: Option<usize>,
    is_paused: bool,
    healthy: usize,
    /// Allocations that are neither healthy nor unhealthy yet, including this plan's.
    undecided: usize,
    unhealthy: usize,
    canaries: usize,
    /// Updates that may start in this evaluation.
    budget: usize,
}

/// The differences between a group's allocations and the current job version.
#[derive(Debug)]
pub(crate) struct GroupChanges<'a> {
    /// Allocations that this plan leaves unchanged.
    pub(crate) kept: &'a [Arc<Allocation>],
    /// Number of allocations that need a destructive update.
    pub(crate) outdated: usize,
    /// Number of in-place updates.
    pub(crate) in_place: usize,
    /// Whether the group has, or had, an allocation of this version.
    pub(crate) has_run: bool,
}

impl SystemDeployment {
    /// Adopts the job's latest deployment, or cancels it if it is active and obsolete.
    pub(crate) fn adopt(builder: &mut PlanBuilder<'_>) -> Self {
        let input = builder.input;
        let Some(latest) = &input.deployment else { return Self::default() };
        let job = input.job.as_ref().filter(|job| !job.is_stopped());
        let is_current = job.is_some_and(|job| {
            (latest.job_create_index, latest.job_version) == (job.create_index, job.version)
        });
        if is_current {
            let planned = latest.is_active().then(|| Deployment::clone(latest));
            return Self { stored: Some(Arc::clone(latest)), planned, ..Self::default() };
        }
        if latest.is_active() {
            let text = if job.is_some() { NEWER_JOB } else { STOPPED };
            let update = status_update(latest, DeploymentStatus::Cancelled, text);
            builder.outcome.plan.deployment_updates.push(update);
        }
        Self::default()
    }

    fn has_status(&self, status: DeploymentStatus) -> bool {
        self.stored.as_ref().is_some_and(|stored| stored.status == status)
    }

    /// Whether the deployment of this version has failed. Old allocations then stay as they are.
    pub(crate) fn has_failed(&self) -> bool {
        self.has_status(DeploymentStatus::Failed)
    }

    /// Whether `alloc` failed its deployment and must not be replaced by this evaluation. System
    /// jobs have no reschedule delay, so a replacement would start a crash loop.
    pub(crate) fn holds(&self, alloc: &Allocation, trigger: EvalTrigger) -> bool {
        let stored = self.stored.as_ref().filter(|stored| stored.id == alloc.deployment_id);
        alloc.client_status == ClientStatus::Failed
            && health(alloc) != Some(true)
            && stored.is_some_and(|stored| {
                stored.is_active() || trigger == EvalTrigger::DeploymentWatcher
            })
    }

    /// Starts the group's part of this evaluation. Returns `None` if its changes need no
    /// deployment.
    pub(crate) fn group(
        &mut self,
        builder: &mut PlanBuilder<'_>,
        job: &Job,
        group: &TaskGroup,
        changes: &GroupChanges<'_>,
    ) -> Option<GroupRollout> {
        let update = group.update.as_ref().filter(|update| update.max_parallel > 0)?;
        let is_proven = job.stable || self.has_status(DeploymentStatus::Successful);
        let is_active = self.stored.as_ref().is_some_and(|stored| stored.is_active());
        let is_first = !is_proven && !changes.has_run;
        let is_needed = is_active || is_first || changes.outdated + changes.in_place > 0;
        if job.kind != JobType::System || self.has_failed() || !is_needed {
            return None;
        }
        let is_paused = self.has_status(DeploymentStatus::Paused);
        let deployment = self.planned.get_or_insert_with(|| {
            let id = DeploymentId::from(builder.placer.fresh_id());
            new_deployment(id, job, builder.input.eval.priority, builder.now)
        });
        let known = deployment.task_groups.get(&group.name);
        let needs_canaries = known.map_or(changes.outdated > 0 && !is_proven, |state| {
            state.desired_canaries > 0 && !state.promoted
        });
        let percent = usize::try_from(update.canary.clamp(0, 100)).unwrap_or(0);
        let mut rollout = GroupRollout {
            id: deployment.id.clone(),
            state: known.cloned().unwrap_or_else(|| initial_state(group)),
            canary_percent: (needs_canaries && percent > 0).then_some(percent),
            is_paused,
            healthy: 0,
            undecided: 0,
            unhealthy: 0,
            canaries: 0,
            budget: 0,
        };
        for alloc in changes.kept.iter().filter(|alloc| alloc.deployment_id == deployment.id) {
            rollout.count_existing(alloc);
        }
        if !is_paused && rollout.unhealthy == 0 {
            let max_parallel = usize::try_from(update.max_parallel).unwrap_or(usize::MAX);
            rollout.budget = max_parallel.saturating_sub(rollout.undecided);
        }
        Some(rollout)
    }

    /// Records the group's result. `waiting` is the number of updates that were postponed, and
    /// `fitting` the number of those that fit on their node.
    pub(crate) fn finish_group(
        &mut self,
        name: &str,
        rollout: GroupRollout,
        waiting: usize,
        fitting: usize,
    ) {
        let Some(deployment) = &mut self.planned else { return };
        let members = rollout.healthy + rollout.undecided + rollout.unhealthy;
        let awaits_promotion = rollout.is_canarying();
        let mut state = rollout.state;
        if members + fitting == 0 && !deployment.task_groups.contains_key(name) {
            return;
        }
        // A group that lost all its nodes keeps its total, and with it its progress deadline.
        if members + fitting > 0 {
            state.desired_total = i64::try_from(members + fitting).unwrap_or(i64::MAX);
        }
        self.is_unfinished |= waiting > 0 || members > rollout.healthy || awaits_promotion;
        self.has_healthy |= state.healthy_allocs > 0 || state.desired_total == 0;
        deployment.task_groups.insert(name.to_owned(), state);
    }

    /// Adds the new, changed or completed deployment to the plan.
    pub(crate) fn finish(self, builder: &mut PlanBuilder<'_>) {
        let outcome = &mut builder.outcome;
        outcome.deployment_id = self.stored.as_ref().map(|d| d.id.clone()).unwrap_or_default();
        let Some(mut planned) = self.planned.filter(|planned| !planned.task_groups.is_empty())
        else {
            return;
        };
        outcome.deployment_id = planned.id.clone();
        let Some(stored) = self.stored.filter(|stored| stored.id == planned.id) else {
            describe_new(&mut planned);
            outcome.plan.deployment = Some(planned);
            return;
        };
        if !self.is_unfinished && self.has_healthy {
            let update = status_update(&stored, DeploymentStatus::Successful, SUCCESSFUL);
            outcome.plan.deployment_updates.push(update);
        }
        if planned != *stored {
            outcome.plan.deployment = Some(planned);
        }
    }
}

impl GroupRollout {
    fn count_existing(&mut self, alloc: &Allocation) {
        match health(alloc) {
            Some(true) => self.healthy += 1,
            None if !alloc.is_terminal() => self.undecided += 1,
            Some(false) | None => self.unhealthy += 1,
        }
        let is_canary = alloc.deployment_status.as_ref().is_some_and(|status| status.canary);
        self.canaries += usize::from(is_canary);
    }

    /// Whether new allocations are canaries.
    pub(crate) fn is_canarying(&self) -> bool {
        self.canary_percent.is_some()
    }

    /// Whether the rollout waits for an operator or for its canaries.
    pub(crate) fn is_held(&self) -> bool {
        self.is_paused || self.is_canarying()
    }

    /// Counts an allocation that this plan adds to the deployment.
    pub(crate) fn count_new(&mut self, is_canary: bool) {
        self.undecided += 1;
        self.canaries += usize::from(is_canary);
    }

    /// Sets the desired number of canaries, and returns how many allocations may be replaced now.
    /// `fitting` is the number of outdated allocations whose update fits on their node.
    pub(crate) fn plan_updates(&mut self, fitting: usize) -> usize {
        let Some(percent) = self.canary_percent else { return self.budget };
        let desired = ((fitting + self.canaries) * percent).div_ceil(100).max(1);
        self.state.desired_canaries = i64::try_from(desired).unwrap_or(i64::MAX);
        self.budget.min(desired.saturating_sub(self.canaries))
    }
}

fn health(alloc: &Allocation) -> Option<bool> {
    alloc.deployment_status.as_ref()?.healthy
}
