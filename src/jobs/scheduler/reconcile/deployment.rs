//! Deployment handling in the reconciler: adopts, cancels, creates and completes deployments.
//! Pure: no I/O, clock or randomness.

use std::sync::Arc;

use stead_model::deployment::DeploymentState;
use stead_model::reason::DeploymentCause;
use stead_model::{Deployment, DeploymentId, DeploymentStatus, Job, TaskGroup, Timestamp};

use super::{AllocSet, Reconciler, status_update};
use crate::hold;

pub(crate) const STOPPED: &str = "Cancelled because job is stopped";
pub(crate) const NEWER_JOB: &str = "Cancelled due to newer version of job";
pub(super) const RUNNING: &str = "Deployment is running";
pub(super) const NEEDS_PROMOTION: &str = DeploymentCause::ManualPromotion.text();
pub(super) const AUTO_PROMOTION: &str = "Deployment is running pending automatic promotion";
pub(crate) const SUCCESSFUL: &str = "Deployment completed successfully";

impl Reconciler<'_, '_> {
    /// Adopts the existing deployment if it belongs to this job version, and cancels it otherwise.
    pub(super) fn adopt_deployment(&mut self) {
        let Some(deployment) = self.input.deployment.clone() else { return };
        let Some(job) = self.input.job.as_ref().filter(|job| !job.is_stopped()) else {
            if deployment.is_active() {
                let update = status_update(&deployment, DeploymentStatus::Cancelled, STOPPED);
                self.changes.deployment_updates.push(update);
            }
            return;
        };
        let same = deployment.job_create_index == job.create_index
            && deployment.job_version == job.version;
        if !same {
            if deployment.is_active() {
                let update = status_update(&deployment, DeploymentStatus::Cancelled, NEWER_JOB);
                self.changes.deployment_updates.push(update);
            }
            self.old_deployment = Some(deployment);
            return;
        }
        if deployment.status == DeploymentStatus::Successful {
            self.old_deployment = Some(deployment);
            return;
        }
        self.paused =
            matches!(deployment.status, DeploymentStatus::Paused | DeploymentStatus::Pending);
        self.deployment = Some(Arc::unwrap_or_clone(deployment));
    }

    /// Returns the group's deployment state, and whether it existed before this evaluation.
    pub(super) fn group_state(&self, group: &TaskGroup) -> (DeploymentState, bool) {
        let known = self.deployment.as_ref().and_then(|d| d.task_groups.get(&group.name));
        if let Some(state) = known {
            return (state.clone(), true);
        }
        (initial_state(group), false)
    }

    /// Whether the group's update has failed. `state` is its part of the deployment.
    pub(super) fn has_failed(&self, job: &Job, group: &TaskGroup, state: &DeploymentState) -> bool {
        let is_failed =
            self.deployment.as_ref().is_some_and(|it| it.status == DeploymentStatus::Failed);
        if !fails_alone(job, group) {
            return is_failed;
        }
        state.unhealthy_allocs > 0 || (is_failed && !self.group_is_complete(group))
    }

    /// Whether a group with the allocations `all` follows its reschedule policy although its
    /// deployment has failed. That is so unless another version still runs, or a user failed it.
    pub(super) fn retries_failed(&self, job: &Job, all: &AllocSet) -> bool {
        let cause = self.deployment.as_ref().and_then(|it| it.reason().cause);
        self.failed
            && matches!(cause, Some(DeploymentCause::ProgressDeadline | DeploymentCause::Unhealthy))
            && !stead_model::project::is_project(job)
            && all.iter().all(|alloc| alloc.is_terminal() || alloc.version() == job.version)
    }

    /// Adds the group to the deployment, creating the deployment if necessary.
    pub(super) fn extend_deployment(
        &mut self,
        job: &Job,
        group: &TaskGroup,
        mut state: DeploymentState,
        all: &AllocSet,
        updates: usize,
    ) {
        let is_rolling = group.update.as_ref().is_some_and(|update| update.max_parallel > 0);
        // The held groups could not join the deployment later.
        if !is_rolling || state.desired_total == 0 || !self.held.is_empty() {
            return;
        }
        let of_version = |alloc: &&Arc<stead_model::Allocation>| {
            alloc
                .job
                .as_ref()
                .is_some_and(|j| j.version == job.version && j.create_index == job.create_index)
        };
        if updates == 0 && all.iter().any(|alloc| of_version(&alloc)) {
            if !hold::resumes(all) {
                return;
            }
            // This version has written the data, which an earlier one must not get.
            state.auto_revert = false;
        }
        if self.deployment.is_none() {
            let id = DeploymentId::from(self.placer.fresh_id());
            self.deployment = Some(new_deployment(id, job, self.input.eval.priority, self.now));
            self.deployment_is_new = true;
        }
        if let Some(deployment) = &mut self.deployment {
            // The progress deadline starts at the first placement, so waiting for capacity does not
            // fail the deployment.
            deployment.task_groups.insert(group.name.clone(), state);
        }
    }

    /// Returns the deployment ID for this evaluation's placements.
    pub(super) fn deployment_id(&self) -> DeploymentId {
        let active = self.deployment.as_ref().filter(|deployment| deployment.is_active());
        active.map(|deployment| deployment.id.clone()).unwrap_or_default()
    }

    /// Whether the group's part of the deployment is complete, assuming it has no pending changes.
    pub(super) fn group_is_complete(&self, group: &TaskGroup) -> bool {
        let state = self.deployment.as_ref().and_then(|d| d.task_groups.get(&group.name));
        state.is_none_or(|state| {
            state.healthy_allocs >= state.desired_total.max(state.desired_canaries)
                && (state.desired_canaries == 0 || state.promoted)
        })
    }

    /// Adds a new or changed deployment to the changes, or marks it successful if it is complete.
    pub(super) fn finish_deployment(&mut self, complete: bool) {
        let Some(mut deployment) = self.deployment.take() else { return };
        if self.deployment_is_new {
            describe_new(&mut deployment);
            self.changes.deployment = Some(deployment);
        } else if complete && deployment.is_active() {
            let update = status_update(&deployment, DeploymentStatus::Successful, SUCCESSFUL);
            self.changes.deployment_updates.push(update);
        } else if self.canaries_changed {
            self.changes.deployment = Some(deployment);
        }
    }
}

/// Whether the group is a service of a project, whose first unhealthy allocation ends its own update
/// and no other. Canaries and `auto_revert` concern the whole job.
pub fn fails_alone(job: &Job, group: &TaskGroup) -> bool {
    stead_model::project::is_project(job)
        && group.reschedule_policy.as_ref().is_some_and(|it| it.attempts == 0 && !it.unlimited)
        && group.update.as_ref().is_some_and(|it| it.canary == 0 && !it.auto_revert)
}

/// Returns a running deployment of `job` that has no groups yet.
pub(crate) fn new_deployment(
    id: DeploymentId,
    job: &Job,
    eval_priority: i64,
    now: Timestamp,
) -> Deployment {
    Deployment {
        id,
        namespace: job.namespace.clone(),
        job_id: job.id.clone(),
        job_version: job.version,
        job_modify_index: job.modify_index,
        job_spec_modify_index: job.job_modify_index,
        job_create_index: job.create_index,
        status: DeploymentStatus::Running,
        status_description: RUNNING.to_owned(),
        eval_priority,
        create_time: now,
        modify_time: now,
        ..Deployment::default()
    }
}

/// Returns the state of a group that enters a deployment.
pub(crate) fn initial_state(group: &TaskGroup) -> DeploymentState {
    let mut state = DeploymentState::default();
    if let Some(update) = &group.update {
        state.auto_revert = update.auto_revert;
        state.auto_promote = update.auto_promote;
        state.progress_deadline = update.progress_deadline;
    }
    state
}

/// Notes in the description of a new deployment whether it will wait for a promotion.
pub fn describe_new(deployment: &mut Deployment) {
    if deployment.requires_promotion() {
        let auto = deployment
            .task_groups
            .values()
            .filter(|state| state.desired_canaries > 0)
            .all(|state| state.auto_promote);
        let text = if auto { AUTO_PROMOTION } else { NEEDS_PROMOTION };
        text.clone_into(&mut deployment.status_description);
    }
}
