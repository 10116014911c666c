//! Keeps a rebooted node from starting a task that a failover has replaced meanwhile.
//!
//! Other tasks start from the journal before any server responds. The wait is limited, so that a
//! cluster without a quorum still runs its jobs. Only a fencing lease excludes a second writer.

use std::time::Duration;

use stead_model::standby::Settings;

use crate::context::ClientContext;
use crate::task::event::TaskEventKind;
use crate::task::prepare::TaskRef;
use crate::upstream::DesiredAllocs;

const MAX_WAIT: Duration = Duration::from_mins(2);

/// Waits until the servers confirm the allocation of a job with a standby copy. If they have stopped
/// it, that stop cancels the wait.
pub(super) async fn confirm(
    client: &ClientContext,
    task_ref: TaskRef<'_>,
    emit: &impl Fn(TaskEventKind),
) {
    let TaskRef { alloc, job, task, .. } = task_ref;
    let is_poststop = task.lifecycle.as_ref().is_some_and(|it| it.hook == "poststop");
    if is_poststop || Settings::of(job).is_none() {
        return;
    }
    let Some(mut desired) = client.projects.desired() else { return };
    if desired.borrow().is_none() {
        tracing::info!(alloc = %alloc.id, "task waits for the servers to confirm its allocation");
        let text = "Waiting for the servers, because the job may have failed over";
        emit(TaskEventKind::Driver(text.to_owned()));
    }
    let is_wanted = |all: &DesiredAllocs| {
        all.allocs.iter().any(|it| it.id == alloc.id && !it.is_server_terminal())
    };
    let confirmed =
        async { drop(desired.wait_for(|all| all.as_deref().is_some_and(is_wanted)).await) };
    if tokio::time::timeout(MAX_WAIT, confirmed).await.is_err() {
        tracing::warn!(alloc = %alloc.id, "task with a standby copy starts without the servers");
    }
}
