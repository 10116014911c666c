//! Fails an allocation without running its job.
//!
//! The job is replaced by one that holds only names, and the tasks are journaled as dead. An
//! ordinary runner then cleans up, reports the failure and serves the logs.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use stead_driver::TaskHandle;
use stead_model::allocation::{AllocDeploymentStatus, TaskPhase};
use stead_model::{Allocation, Job, Task, TaskGroup};
use stead_sys::error;

use crate::alloc::handle::AllocHandle;
use crate::context::{self, ClientContext};
use crate::journal::{AllocRow, Entry, TaskRow};
use crate::task::event::TaskEventKind;
use crate::task::handle::TaskRunnerHandle;
use crate::task::{reattach, signal};

/// Upper limit on the `kill_timeout`, because the supervisor waits for the tasks.
const MAX_KILL_TIMEOUT: Duration = Duration::from_secs(10);

/// Status description of a stripped job. Admission rejects the empty name that goes with it.
const STRIPPED: &str = "set aside";

/// Returns whether the job of `alloc` is the result of [`strip`].
pub(crate) fn is_stripped(alloc: &Allocation) -> bool {
    alloc.job.as_ref().is_some_and(|job| job.name.is_empty() && job.status_description == STRIPPED)
}

/// Returns `alloc` with a job that holds only what the cleanup needs.
pub(crate) fn strip(alloc: &Allocation) -> Arc<Allocation> {
    let task = |task: &Task| Task {
        name: task.name.clone(),
        driver: task.driver.clone(),
        ..Task::default()
    };
    let group = alloc.group().map(|group| TaskGroup {
        name: group.name.clone(),
        tasks: group.tasks.iter().map(task).collect(),
        ..TaskGroup::default()
    });
    let job = Job {
        id: alloc.job_id.clone(),
        namespace: alloc.namespace.clone(),
        version: alloc.version(),
        status_description: STRIPPED.to_owned(),
        task_groups: Vec::from_iter(group).into(),
        ..Job::default()
    };
    Arc::new(Allocation { job: Some(Arc::new(job)), ..alloc.clone() })
}

/// Rebuilds the journal rows of an allocation from the last status of its crashed runners.
pub(crate) fn last_rows(handle: &AllocHandle) -> (AllocRow, BTreeMap<String, TaskRow>) {
    let task = |(name, runner): (&String, &TaskRunnerHandle)| {
        let snapshot = runner.snapshot.borrow();
        let handle = snapshot.handle.as_ref().map(TaskHandle::stored);
        (name.clone(), TaskRow { state: snapshot.state.clone(), handle, ..TaskRow::default() })
    };
    let snapshot = handle.snapshot.borrow().clone();
    let row = AllocRow {
        alloc: snapshot.alloc,
        cluster: snapshot.cluster,
        ended: snapshot.ended,
        ..AllocRow::default()
    };
    (row, handle.tasks.iter().map(task).collect())
}

/// Stops the tasks of an allocation, and journals them as failed with `reason`.
pub(crate) async fn fail(
    client: &ClientContext,
    row: &mut AllocRow,
    tasks: &mut BTreeMap<String, TaskRow>,
    reason: &str,
) {
    let alloc = Arc::clone(&row.alloc);
    tracing::error!(job = alloc.job_id, alloc = %alloc.id, cause = reason, "allocation set aside");
    let specs = alloc.group().map(|group| group.tasks.as_slice()).unwrap_or_default();
    for spec in specs {
        tasks.entry(spec.name.clone()).or_default();
    }
    let stops = specs.iter().map(|spec| stop(client, &alloc, spec, &tasks[&spec.name]));
    futures::future::join_all(stops).await;
    for task in tasks.values_mut().filter(|task| task.state.state != TaskPhase::Dead) {
        let now = context::cluster_now();
        task.state.push(TaskEventKind::SetupFailure(reason.to_owned()).at(now));
        (task.state.state, task.state.failed) = (TaskPhase::Dead, true);
        (task.state.finished_at, task.is_over) = (now, true);
    }
    let status = alloc.deployment_status.clone().unwrap_or_default();
    if !alloc.deployment_id.is_empty() && status.healthy.is_none() {
        let (healthy, timestamp) = (Some(false), context::cluster_now());
        row.health.get_or_insert(AllocDeploymentStatus { healthy, timestamp, ..status });
    }
    row.alloc = strip(&alloc);
    row.services.clear();
    let entries = tasks.iter().map(|(name, task)| Entry::Task(&alloc.id, name, task));
    let entries = entries.chain([Entry::Alloc(row)]).collect();
    if let Err(error) = client.journal.note(entries) {
        tracing::warn!(alloc = %alloc.id, error = %error::chain(&error), "failed to journal the allocation");
    }
}

/// Sends the task its kill signal, and SIGKILL after its `kill_timeout`.
async fn stop(client: &ClientContext, alloc: &Allocation, spec: &Task, row: &TaskRow) {
    let Some(handle) = reattach(client, alloc, &spec.name, row).await else { return };
    let number = Some(row.kill_signal)
        .filter(|number| *number != 0)
        .or_else(|| signal::number(&spec.kill_signal))
        .or_else(|| signal::number(client.drivers.any(&spec.driver).ok()?.stop_signal()));
    if number.is_some_and(|number| handle.request_stop(number).is_ok()) {
        let timeout = spec.kill_timeout.to_std().min(MAX_KILL_TIMEOUT);
        drop(tokio::time::timeout(timeout, handle.wait()).await);
    }
    // After a failure, the cleanup of the dead task tries again.
    drop(handle.kill().await);
}
