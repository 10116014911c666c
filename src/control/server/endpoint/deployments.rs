//! Deployment endpoints: promote, pause, resume, fail and set allocation health.

use std::sync::Arc;

use stead_model::plan::DeploymentStatusUpdate;
use stead_model::reason::DeploymentCause;
use stead_model::{
    AllocId, Deployment, DeploymentId, DeploymentStatus, EvalId, EvalTrigger, Evaluation, Index,
};
use stead_state::Operation;

use crate::leader::deployment_watcher::rollback;
use crate::propose::Proposed;
use crate::{Server, ServerError};

/// The result of a deployment change.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DeploymentChanged {
    /// The state's index after the change.
    pub index: Index,
    /// The resulting evaluation, or empty.
    pub eval_id: EvalId,
    /// Create index of that evaluation.
    pub eval_create_index: Index,
    /// The version that the job was reverted to.
    pub reverted_to: Option<u64>,
}

/// Operator-supplied health of a deployment's allocations.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SetAllocHealth {
    /// Allocations to mark healthy.
    pub healthy: Vec<AllocId>,
    /// Allocations to mark unhealthy.
    pub unhealthy: Vec<AllocId>,
}

impl Server {
    /// Promotes the canaries of `groups`, or of all groups.
    pub async fn promote_deployment(
        &self,
        id: &DeploymentId,
        groups: Option<Vec<String>>,
    ) -> Result<DeploymentChanged, ServerError> {
        let deployment = self.active_deployment(id, "promote")?;
        let is_unknown = |group: &&String| !deployment.task_groups.contains_key(*group);
        if let Some(unknown) = groups.iter().flatten().find(is_unknown) {
            let known: Vec<&str> = deployment.task_groups.keys().map(String::as_str).collect();
            let known = known.join(", ");
            let text =
                format!("the deployment has no group \"{unknown}\": expected one of {known}");
            return Err(ServerError::Invalid(text));
        }
        let eval = self.deployment_eval(&deployment);
        let intent = Operation::PromoteDeployment { id: id.clone(), groups, eval };
        self.propose(intent).await.map(|proposed| changed(&proposed, None))
    }

    /// Pauses or resumes a deployment.
    pub async fn pause_deployment(
        &self,
        id: &DeploymentId,
        pause: bool,
    ) -> Result<DeploymentChanged, ServerError> {
        let deployment = self.active_deployment(id, if pause { "pause" } else { "resume" })?;
        let (status, text) = match pause {
            true => (DeploymentStatus::Paused, "Deployment is paused"),
            false if deployment.requires_promotion() => {
                (DeploymentStatus::Running, DeploymentCause::ManualPromotion.text())
            }
            false => (DeploymentStatus::Running, "Deployment is running"),
        };
        let update = update(&deployment, status, text);
        // A paused deployment needs no evaluation.
        let eval = if pause { None } else { self.deployment_eval(&deployment) };
        let intent = Operation::UpdateDeployment { update, revert: None, eval };
        self.propose(intent).await.map(|proposed| changed(&proposed, None))
    }

    /// Fails a deployment, and reverts the job to its last stable version if a group has
    /// `auto_revert`.
    pub async fn fail_deployment(
        &self,
        id: &DeploymentId,
    ) -> Result<DeploymentChanged, ServerError> {
        let deployment = self.active_deployment(id, "fail")?;
        let text = DeploymentCause::MarkedFailed.text();
        let reverts = deployment.task_groups.values().any(|group| group.auto_revert);
        let state = self.state();
        let versions: Vec<_> =
            state.job_versions(&deployment.job_key()).into_iter().cloned().collect();
        let (text, revert) =
            if reverts { rollback(&deployment, &versions, text) } else { (text.to_owned(), None) };
        let stable = versions.iter().find(|job| job.stable && job.version < deployment.job_version);
        let reverted = revert.as_ref().and(stable).map(|job| job.version);
        let update = update(&deployment, DeploymentStatus::Failed, &text);
        let eval = self.deployment_eval(&deployment);
        let intent = Operation::UpdateDeployment { update, revert: revert.map(Box::new), eval };
        self.propose(intent).await.map(|proposed| changed(&proposed, reverted))
    }

    /// Sets the health of allocations manually.
    pub async fn set_deployment_health(
        &self,
        id: &DeploymentId,
        health: SetAllocHealth,
    ) -> Result<DeploymentChanged, ServerError> {
        let SetAllocHealth { healthy, unhealthy } = health;
        if healthy.is_empty() && unhealthy.is_empty() {
            let text = "must specify at least one healthy/unhealthy allocation ID";
            return Err(ServerError::Invalid(text.to_owned()));
        }
        let deployment = self.active_deployment(id, "set health of allocations for a")?;
        let eval = self.deployment_eval(&deployment);
        let intent = Operation::UpdateDeploymentAllocHealth {
            id: id.clone(),
            healthy,
            unhealthy,
            update: None,
            revert: None,
            eval,
        };
        self.propose(intent).await.map(|proposed| changed(&proposed, None))
    }

    fn active_deployment(
        &self,
        id: &DeploymentId,
        verb: &str,
    ) -> Result<Arc<Deployment>, ServerError> {
        let state = self.state();
        let Some(deployment) = state.deployment(id).cloned() else {
            return Err(ServerError::NotFound("deployment not found".to_owned()));
        };
        if !deployment.is_active() {
            return Err(ServerError::Conflict(format!("can't {verb} terminal deployment")));
        }
        self.check_job_lease(&deployment.job_key())?;
        Ok(deployment)
    }

    /// Creates the evaluation for a deployment change, with the priority of the one that started
    /// the deployment.
    pub(crate) fn deployment_eval(&self, deployment: &Deployment) -> Option<Box<Evaluation>> {
        let eval = self.job_eval(&deployment.job_key(), EvalTrigger::DeploymentWatcher)?;
        let initial = Some(deployment.eval_priority).filter(|priority| *priority > 0);
        let priority = initial.unwrap_or(eval.priority);
        Some(Box::new(Evaluation { deployment_id: deployment.id.clone(), priority, ..eval }))
    }
}

fn update(deployment: &Deployment, status: DeploymentStatus, text: &str) -> DeploymentStatusUpdate {
    DeploymentStatusUpdate {
        deployment_id: deployment.id.clone(),
        status,
        status_description: text.to_owned(),
    }
}

fn changed(proposed: &Proposed, reverted_to: Option<u64>) -> DeploymentChanged {
    let (_, _, eval_id) = proposed.job();
    DeploymentChanged {
        index: proposed.index,
        eval_create_index: if eval_id.is_some() { proposed.index } else { 0 },
        eval_id: eval_id.unwrap_or_default(),
        reverted_to,
    }
}
