//! Reads a task's restart and kill settings from its job.

use stead_model::policy::RestartPolicy;
use stead_model::{Allocation, JobType, Nanos};

use super::lifecycle::{LifecycleConfig, RestartDrain};
use super::prepare::TaskRef;
use super::restart::OnSuccess;
use crate::alloc::lifecycle::LifecycleHook;
use crate::context::ClientContext;
use crate::restrictions::kill_timeout;

pub(super) fn lifecycle_config(
    client: &ClientContext,
    alloc: &Allocation,
    task: &str,
) -> LifecycleConfig {
    let Ok(task_ref) = TaskRef::find(alloc, task) else {
        return LifecycleConfig {
            policy: RestartPolicy::default(),
            on_success: OnSuccess::Complete,
            kill_timeout: client.settings.max_kill_timeout,
            shutdown_delay: Nanos::ZERO,
        };
    };
    let hook = LifecycleHook::of(task_ref.task);
    let may_complete = task_ref.job.kind == JobType::Service
        && stead_model::project::completion(task_ref.group, task_ref.task).is_some();
    let is_long_running = (hook == LifecycleHook::Main && !may_complete) || hook.is_sidecar();
    let on_success = match task_ref.job.kind {
        JobType::Service | JobType::System if is_long_running => OnSuccess::Restart,
        JobType::Service | JobType::System | JobType::Batch | JobType::Sysbatch => {
            OnSuccess::Complete
        }
    };
    let is_built_in = task_ref.task.is_built_in();
    LifecycleConfig {
        policy: task_ref.task.restart_policy.clone(),
        on_success,
        kill_timeout: kill_timeout(task_ref.job, task_ref.task, client.settings.max_kill_timeout),
        // The proxy serves the allocation until its teardown, so its task has nothing to wait for.
        shutdown_delay: if is_built_in { Nanos::ZERO } else { task_ref.task.shutdown_delay },
    }
}

pub(super) fn restart_drain(alloc: &Allocation, task: &str) -> RestartDrain {
    let found = TaskRef::find(alloc, task);
    found.map(|found| RestartDrain::of(found.group, found.task)).unwrap_or_default()
}
