//! Applies deployment changes: status, allocation counts and canary promotion.

use std::collections::BTreeMap;
use std::sync::Arc;

use stead_model::allocation::AllocDeploymentStatus;
use stead_model::deployment::DeploymentState;
use stead_model::plan::DeploymentStatusUpdate;
use stead_model::{
    AllocId, Allocation, Deployment, DeploymentId, DeploymentStatus, Evaluation, Index, Job, Nanos,
};

use super::transaction::Transaction;
use super::{evaluation, job, status, version};
use crate::command::{ApplyError, Operation, Reply};

/// Nomad's status description of a running deployment.
const RUNNING: &str = "Deployment is running";

pub(super) fn apply(tx: &mut Transaction<'_>, operation: &Operation) -> Result<Reply, ApplyError> {
    match operation {
        Operation::UpdateDeployment { update, revert, eval } => {
            let deployment = set_status(tx, update)?;
            Ok(revert_and_evaluate(tx, &deployment, revert.as_deref(), eval.as_deref()))
        }
        Operation::PromoteDeployment { id, groups, eval } => {
            let deployment = promote(tx, id, groups.as_deref())?;
            Ok(revert_and_evaluate(tx, &deployment, None, eval.as_deref()))
        }
        Operation::UpdateDeploymentAllocHealth { id, healthy, unhealthy, update, revert, eval } => {
            let mut deployment = set_health(tx, id, healthy, unhealthy)?;
            if let Some(update) = update {
                deployment = set_status(tx, update)?;
            }
            Ok(revert_and_evaluate(tx, &deployment, revert.as_deref(), eval.as_deref()))
        }
        Operation::UpsertDeployment(deployment) => {
            let key = deployment.job_key();
            put(tx, Deployment::clone(deployment));
            status::refresh(tx, &key);
            Ok(Reply::Done)
        }
        Operation::Noop
        | Operation::RegisterJob { .. }
        | Operation::DeregisterJob { .. }
        | Operation::SetJobStability { .. }
        | Operation::TagJobVersion { .. }
        | Operation::ScaleJob { .. }
        | Operation::UpsertEvals(_)
        | Operation::Collect { .. }
        | Operation::ApplyPlan { .. }
        | Operation::UpdateAllocsFromClient { .. }
        | Operation::UpdateDesiredTransitions { .. }
        | Operation::RegisterNode(_)
        | Operation::DeregisterNodes(_)
        | Operation::UpdateNodeStatus { .. }
        | Operation::UpdateNodeDrain { .. }
        | Operation::UpdateNodeEligibility { .. }
        | Operation::ReconcileSummaries
        | Operation::PutRow { .. }
        | Operation::DeleteRow { .. }
        | Operation::DeleteService { .. }
        | Operation::SetClusterId(_)
        | Operation::RotateRootKey { .. }
        | Operation::ActivateRootKey(_)
        | Operation::RemoveRootKey(_)
        | Operation::PutVariable { .. }
        | Operation::DeleteVariable { .. }
        | Operation::LockVariable { .. }
        | Operation::SealAgain(_)
        | Operation::Acl(_)
        | Operation::Restore(_) => {
            Err(ApplyError::Invalid("not a deployment operation".to_owned()))
        }
    }
}

/// Creates or replaces a deployment. A successful deployment marks its job version stable.
pub(super) fn put(tx: &mut Transaction<'_>, mut deployment: Deployment) {
    let existing = tx.state.deployment(&deployment.id).cloned();
    deployment.create_index = existing.as_ref().map_or(tx.index, |e| e.create_index);
    if deployment.create_time.is_never() {
        deployment.create_time = existing.as_ref().map_or(tx.time, |e| e.create_time);
    }
    if deployment.job_create_index == 0
        && let Some(job) = tx.state.job(&deployment.job_key())
    {
        // The deployment was planned before its job was registered.
        deployment.job_create_index = job.create_index;
        deployment.job_modify_index = job.modify_index;
        deployment.job_spec_modify_index = job.job_modify_index;
    }
    deployment.modify_time = tx.time;
    if let Some(existing) = &existing {
        keep_counts(&mut deployment, existing);
    }
    mark_stable(tx, &deployment);
    tx.put_deployment(deployment);
}

/// Like [`put`], for a deployment from a plan. Preserves status changes, promotions and deadlines
/// that are newer than the scheduler's snapshot.
pub(super) fn put_planned(tx: &mut Transaction<'_>, mut deployment: Deployment) {
    if let Some(existing) = tx.state.deployment(&deployment.id) {
        deployment.status = existing.status;
        deployment.status_description.clone_from(&existing.status_description);
        for (name, group) in &mut deployment.task_groups {
            let Some(stored) = existing.task_groups.get(name) else { continue };
            group.promoted |= stored.promoted;
            group.require_progress_by = group.require_progress_by.max(stored.require_progress_by);
        }
    }
    put(tx, deployment);
}

/// Keeps the stored counts, because schedulers and the watcher write from an older snapshot.
fn keep_counts(deployment: &mut Deployment, existing: &Deployment) {
    for (name, group) in &mut deployment.task_groups {
        let Some(stored) = existing.task_groups.get(name) else { continue };
        group.placed_allocs = stored.placed_allocs;
        group.healthy_allocs = stored.healthy_allocs;
        group.unhealthy_allocs = stored.unhealthy_allocs;
        for id in &stored.placed_canaries {
            if !group.placed_canaries.contains(id) {
                group.placed_canaries.push(id.clone());
            }
        }
    }
}

/// Sets a deployment's status. Fails if it is already terminal.
pub(super) fn set_status(
    tx: &mut Transaction<'_>,
    update: &DeploymentStatusUpdate,
) -> Result<Deployment, ApplyError> {
    let existing = active(tx, &update.deployment_id)?;
    let mut deployment = Deployment {
        status: update.status,
        status_description: update.status_description.clone(),
        modify_time: tx.time,
        ..Deployment::clone(&existing)
    };
    if (existing.status, update.status) == (DeploymentStatus::Paused, DeploymentStatus::Running) {
        // Restart the progress deadline: no progress was expected while paused.
        let has_deadline = |group: &&mut DeploymentState| !group.require_progress_by.is_never();
        for group in deployment.task_groups.values_mut().filter(has_deadline) {
            group.require_progress_by = tx.time.plus(group.progress_deadline);
        }
    }
    mark_stable(tx, &deployment);
    tx.put_deployment(deployment.clone());
    Ok(deployment)
}

fn active(tx: &Transaction<'_>, id: &DeploymentId) -> Result<Arc<Deployment>, ApplyError> {
    let Some(existing) = tx.state.deployment(id).cloned() else {
        return Err(ApplyError::NotFound(format!("deployment \"{id}\" not found")));
    };
    if existing.is_active() {
        return Ok(existing);
    }
    let status = format!("{:?}", existing.status).to_lowercase();
    Err(ApplyError::Conflict(format!("deployment \"{id}\" has terminal status \"{status}\"")))
}

fn mark_stable(tx: &mut Transaction<'_>, deployment: &Deployment) {
    if deployment.status == DeploymentStatus::Successful {
        let key = deployment.job_key();
        // The version may have been purged since.
        let _purged = version::set_stability(tx, &key, deployment.job_version, true).is_err();
    }
}

/// Applies the consequences of a deployment change: an optional job revert and an evaluation.
fn revert_and_evaluate(
    tx: &mut Transaction<'_>,
    deployment: &Deployment,
    revert: Option<&Job>,
    eval: Option<&Evaluation>,
) -> Reply {
    let key = deployment.job_key();
    // A revert must not undo a newer registration, a stop or a purge.
    let is_current = |job: &Arc<Job>| {
        (job.version, job.create_index) == (deployment.job_version, deployment.job_create_index)
    };
    if let Some(revert) = revert.filter(|_| tx.state.job(&key).is_some_and(is_current)) {
        return job::register(tx, revert, None, eval, None);
    }
    let (job_modify_index, version) = tx
        .state
        .job(&key)
        .map_or((0, deployment.job_version), |job| (job.job_modify_index, job.version));
    let eval_id = evaluation::put_for_job_change(tx, eval, job_modify_index);
    status::refresh(tx, &key);
    Reply::Job { job_modify_index, version, eval_id }
}

/// Promotes the canaries of `groups`, or of all groups. Fails unless enough of them are healthy.
fn promote(
    tx: &mut Transaction<'_>,
    id: &DeploymentId,
    groups: Option<&[String]>,
) -> Result<Deployment, ApplyError> {
    let existing = active(tx, id)?;
    let is_selected = |name: &str| groups.is_none_or(|groups| groups.iter().any(|g| g == name));
    let canaries: Vec<Arc<Allocation>> = tx
        .state
        .allocs_by_deployment(id)
        .filter(|alloc| is_selected(&alloc.task_group) && is_healthy_canary(&existing, alloc))
        .cloned()
        .collect();
    let mut healthy: BTreeMap<&str, i64> = BTreeMap::new();
    for canary in &canaries {
        *healthy.entry(&canary.task_group).or_default() += 1;
    }
    let lacking: Vec<String> = existing
        .task_groups
        .iter()
        .filter(|(name, _)| is_selected(name))
        .filter_map(|(name, group)| {
            let (needed, got) =
                (group.desired_canaries, healthy.get(name.as_str()).copied().unwrap_or_default());
            (got < needed)
                .then(|| format!("Task group \"{name}\" has {got}/{needed} healthy allocations"))
        })
        .collect();
    if !lacking.is_empty() {
        return Err(ApplyError::Conflict(lacking.join("; ")));
    }
    let mut deployment = Deployment { modify_time: tx.time, ..Deployment::clone(&existing) };
    for (name, group) in &mut deployment.task_groups {
        if is_selected(name) {
            group.promoted = true;
            if group.progress_deadline > Nanos::ZERO && !group.require_progress_by.is_never() {
                group.require_progress_by = tx.time.plus(group.progress_deadline);
            }
        }
    }
    if !deployment.requires_promotion() && deployment.status == DeploymentStatus::Running {
        RUNNING.clone_into(&mut deployment.status_description);
    }
    tx.put_deployment(deployment.clone());
    for canary in canaries {
        let mut promoted = Allocation::clone(&canary);
        let health = promoted.deployment_status.get_or_insert_default();
        health.canary = false;
        health.modify_index = tx.index;
        promoted.alloc_modify_index = tx.index;
        promoted.modify_time = tx.time;
        tx.put_alloc(promoted);
    }
    Ok(deployment)
}

fn is_healthy_canary(deployment: &Deployment, alloc: &Allocation) -> bool {
    let is_canary = deployment
        .task_groups
        .get(&alloc.task_group)
        .is_some_and(|group| group.placed_canaries.contains(&alloc.id));
    is_canary && !alloc.is_terminal() && healthy(alloc) == Some(true)
}

/// Sets the deployment health of allocations explicitly.
fn set_health(
    tx: &mut Transaction<'_>,
    id: &DeploymentId,
    healthy: &[AllocId],
    unhealthy: &[AllocId],
) -> Result<Deployment, ApplyError> {
    active(tx, id)?;
    let updates: Vec<(&AllocId, bool)> =
        healthy.iter().map(|id| (id, true)).chain(unhealthy.iter().map(|id| (id, false))).collect();
    for (alloc, _) in &updates {
        match tx.state.alloc(alloc) {
            None => return Err(ApplyError::NotFound(format!("unknown alloc \"{alloc}\""))),
            Some(stored) if stored.deployment_id != *id => {
                return Err(ApplyError::Invalid(format!(
                    "alloc \"{alloc}\" not part of deployment \"{id}\""
                )));
            }
            Some(_) => {}
        }
    }
    for (alloc, is_healthy) in updates {
        let Some(existing) = tx.state.alloc(alloc).cloned() else { continue };
        let mut updated = Allocation::clone(&existing);
        let stored = updated.deployment_status.get_or_insert_default();
        *stored = AllocDeploymentStatus {
            healthy: Some(is_healthy),
            timestamp: tx.time,
            canary: stored.canary,
            modify_index: tx.index,
        };
        updated.modify_time = tx.time;
        count_alloc(tx, &updated, Some(&existing));
        tx.put_alloc(updated);
    }
    let stored = tx.state.deployment(id).cloned();
    stored
        .map(|deployment| Deployment::clone(&deployment))
        .ok_or_else(|| ApplyError::NotFound(format!("deployment \"{id}\" not found")))
}

fn healthy(alloc: &Allocation) -> Option<bool> {
    alloc.deployment_status.as_ref()?.healthy
}

/// Updates a deployment's counts for an allocation that was placed or whose health changed.
pub(super) fn count_alloc(
    tx: &mut Transaction<'_>,
    alloc: &Allocation,
    before: Option<&Allocation>,
) {
    if alloc.deployment_id.is_empty() {
        return;
    }
    let Some(existing) = tx.state.deployment(&alloc.deployment_id).cloned() else { return };
    let mut deployment = Deployment::clone(&existing);
    let Some(group) = deployment.task_groups.get_mut(&alloc.task_group) else { return };
    let before = before.filter(|before| before.deployment_id == alloc.deployment_id);
    count(group, alloc, before);
    if deployment != *existing {
        deployment.modify_time = tx.time;
        tx.put_deployment(deployment);
    }
}

fn count(group: &mut DeploymentState, alloc: &Allocation, before: Option<&Allocation>) {
    let is_placed = before.is_none();
    group.placed_allocs += i64::from(is_placed);
    let (was, is) = (before.and_then(healthy), healthy(alloc));
    if was != is {
        group.healthy_allocs += i64::from(is == Some(true)) - i64::from(was == Some(true));
        group.unhealthy_allocs += i64::from(is == Some(false)) - i64::from(was == Some(false));
    }
    let health = alloc.deployment_status.as_ref();
    if health.is_some_and(|health| health.canary) && !group.placed_canaries.contains(&alloc.id) {
        group.placed_canaries.push(alloc.id.clone());
    }
    if group.progress_deadline == Nanos::ZERO {
        return;
    }
    if is_placed && group.require_progress_by.is_never() {
        // Use the modify time, not the create time, because the allocation may be an in-place
        // update.
        group.require_progress_by = alloc.modify_time.plus(group.progress_deadline);
    } else if was != Some(true) && is == Some(true) {
        let since = health.map(|health| health.timestamp).unwrap_or_default();
        group.require_progress_by =
            group.require_progress_by.max(since.plus(group.progress_deadline));
    }
}

/// Whether the job has an active deployment, which blocks scaling.
pub(super) fn is_active(tx: &Transaction<'_>, job: &Job) -> bool {
    let key = job.key();
    let created: Index = job.create_index;
    let latest = tx.state.latest_deployment(&key);
    latest
        .is_some_and(|deployment| deployment.job_create_index == created && deployment.is_active())
}
