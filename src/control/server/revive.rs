//! Revives a failed service or system job when its unchanged specification is registered again.
//!
//! The registration creates no version, so the scheduler would see a failed deployment or an
//! exhausted reschedule policy, and place nothing. A plan that precedes the registration clears
//! both: it stops the failed allocations, which the next evaluation then places afresh, and starts
//! a new deployment of the same version. Running allocations are never restarted. Those that were
//! not healthy join the new deployment, and their health is decided again.
//!
//! Pure: no I/O, clock or randomness.

use std::sync::Arc;

use stead_model::allocation::AllocDeploymentStatus;
use stead_model::deployment::DeploymentState;
use stead_model::job::JobType;
use stead_model::project::has_completed;
use stead_model::{
    Allocation, ClientStatus, Deployment, DeploymentId, DeploymentStatus, DesiredStatus, Job, Plan,
    Timestamp,
};
use stead_state::{Operation, State};
use uuid::Uuid;

/// Status description of the allocations that a revival stops.
const REPLACED: &str = "alloc was replaced because the job was run again";

/// Returns the operation that revives the stored `job`, or `None` if nothing of it has failed.
pub(crate) fn revival(state: &State, job: &Job, now: Timestamp) -> Option<Operation> {
    let key = job.key();
    let latest = state.latest_deployment(&key);
    if job.is_stopped() || latest.is_some_and(|deployment| deployment.is_active()) {
        return None;
    }
    let failed = latest.filter(|deployment| {
        deployment.status == DeploymentStatus::Failed
            && (deployment.job_create_index, deployment.job_version)
                == (job.create_index, job.version)
    });
    match job.kind {
        JobType::Service => {}
        // Without a failed deployment, any evaluation replaces a failed system allocation.
        JobType::System if failed.is_some() => {}
        JobType::System | JobType::Batch | JobType::Sysbatch => return None,
    }
    let is_wanted = |alloc: &&Arc<Allocation>| {
        !alloc.is_server_terminal()
            && alloc.next_allocation.is_empty()
            && alloc.job.as_ref().is_some_and(|own| own.create_index == job.create_index)
    };
    let allocs: Vec<&Allocation> =
        state.allocs_by_job(&key).filter(is_wanted).map(|a| &**a).collect();
    let deployment = failed.map(|failed| retry(failed, job, &allocs, now));
    let mut plan = Plan { snapshot_index: state.index(), ..Plan::default() };
    for alloc in allocs {
        add_change(&mut plan, job, deployment.as_ref(), alloc, now);
    }
    plan.deployment = deployment;
    (!plan.is_no_op()).then(|| Operation::ApplyPlan {
        plan: Box::new(plan),
        preemption_evals: Vec::new(),
        on_full: Vec::new(),
    })
}

/// Stops `alloc`, moves it into `deployment` or leaves it alone.
fn add_change(
    plan: &mut Plan,
    job: &Job,
    deployment: Option<&Deployment>,
    alloc: &Allocation,
    now: Timestamp,
) {
    let group = deployment.and_then(|deployment| deployment.task_groups.get(&alloc.task_group));
    let is_current = alloc.version() == job.version;
    let is_unproven = group.is_some() && is_current && !is_proven(alloc);
    let must_stop = match alloc.client_status {
        // Until the canaries are promoted, nothing would replace an allocation of an old version.
        ClientStatus::Failed => is_current || group.is_none_or(|group| group.desired_canaries == 0),
        // It may be waiting for a long restart delay.
        ClientStatus::Pending => is_unproven,
        ClientStatus::Running if stead_model::container::has_failed(alloc) => {
            is_unproven && stead_model::container::is_idle(alloc)
        }
        ClientStatus::Running
        | ClientStatus::Complete
        | ClientStatus::Lost
        | ClientStatus::Unknown => false,
    };
    let changed = || Allocation { modify_time: now, ..alloc.detached() };
    if must_stop {
        let desired_description = REPLACED.to_owned();
        let stopped =
            Allocation { desired_status: DesiredStatus::Stop, desired_description, ..changed() };
        plan.node_update.entry(alloc.node_id.clone()).or_default().push(stopped);
    } else if let Some(deployment) = deployment.filter(|_| is_unproven && !alloc.is_terminal()) {
        let canary = AllocDeploymentStatus { canary: true, ..AllocDeploymentStatus::default() };
        let moved = Allocation {
            deployment_id: deployment.id.clone(),
            deployment_status: is_canary(alloc).then_some(canary),
            ..changed()
        };
        plan.node_allocation.entry(alloc.node_id.clone()).or_default().push(moved);
    }
}

/// Returns the deployment that continues where `failed` stopped.
fn retry(failed: &Deployment, job: &Job, allocs: &[&Allocation], now: Timestamp) -> Deployment {
    let group_state = |(name, before): (&String, &DeploymentState)| {
        let live =
            || allocs.iter().filter(|alloc| alloc.task_group == *name && !alloc.is_terminal());
        let completed =
            allocs.iter().filter(|alloc| alloc.task_group == *name && has_completed(alloc));
        let done = live().chain(completed);
        let done = done.filter(|alloc| alloc.version() == job.version && is_proven(alloc)).count();
        let total = match job.group(name) {
            Some(group) if job.kind == JobType::Service => group.count,
            Some(_) | None => before.desired_total,
        };
        let needs_canaries = !before.promoted
            && live().any(|alloc| alloc.version() != job.version || is_canary(alloc));
        let state = DeploymentState {
            auto_revert: before.auto_revert,
            auto_promote: before.auto_promote,
            progress_deadline: before.progress_deadline,
            promoted: before.promoted,
            desired_canaries: if needs_canaries { before.desired_canaries } else { 0 },
            desired_total: total.saturating_sub(i64::try_from(done).unwrap_or(i64::MAX)).max(0),
            ..DeploymentState::default()
        };
        (name.clone(), state)
    };
    // A derived ID makes two concurrent revivals write the same deployment.
    let id = Uuid::new_v5(&Uuid::NAMESPACE_OID, failed.id.as_str().as_bytes());
    let mut deployment = Deployment {
        id: DeploymentId::from(id.to_string()),
        task_groups: failed.task_groups.iter().map(group_state).collect(),
        status: DeploymentStatus::Running,
        status_description: "Deployment is running".to_owned(),
        create_time: now,
        modify_time: now,
        ..failed.clone()
    };
    stead_scheduler::reconcile::describe_new(&mut deployment);
    deployment
}

fn is_canary(alloc: &Allocation) -> bool {
    alloc.deployment_status.as_ref().is_some_and(|status| status.canary)
}

/// Whether the allocation has become healthy and needs no promotion.
fn is_proven(alloc: &Allocation) -> bool {
    alloc.deployment_status.as_ref().is_some_and(|status| status.healthy == Some(true))
        && !is_canary(alloc)
}

/// Whether `job` is a system job that runs everywhere although it never had a deployment, because
/// an earlier release placed it. It must be marked stable for `auto_revert` to return to it.
pub(crate) fn is_stable_without_deployment(state: &State, job: &Job) -> bool {
    let key = job.key();
    let is_rolling = job
        .task_groups
        .iter()
        .any(|group| group.update.as_ref().is_some_and(|update| update.max_parallel > 0));
    if job.kind != JobType::System || job.stable || job.is_stopped() || !is_rolling {
        return false;
    }
    let mut live = state.allocs_by_job_non_terminal(&key).peekable();
    state.latest_deployment(&key).is_none()
        && live.peek().is_some()
        && live.all(|alloc| {
            alloc.version() == job.version && alloc.client_status == ClientStatus::Running
        })
}
