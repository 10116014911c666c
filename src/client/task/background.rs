//! Operations on a task's process that the task runner polls alongside its mailbox.

use std::time::Duration;

use stead_driver::{ExitResult, StoredHandle, TaskHandle};
use stead_model::Allocation;
use stead_sys::error;

use super::event::Happening;
use super::prepare::{Place, Prepared};
use crate::context::Site;
use crate::journal::TaskRow;

/// Delay between attempts to kill a task that does not exit.
const AGAIN: Duration = Duration::from_secs(1);

/// Result of a background operation.
pub(super) enum Done {
    Prepared(Box<Prepared>),
    NotPrepared {
        told: Happening,
        hopeless: bool,
    },
    Started(TaskHandle),
    NotStarted {
        reason: String,
        hopeless: bool,
    },
    Exited(ExitResult),
    Lost(String),
    /// The dead task's driver state has been removed.
    Cleaned,
    Nothing,
}

/// Reattaches to a task of the previous agent. Returns `None` if it was never started.
pub(super) async fn find(
    site: &Site,
    alloc: &Allocation,
    task: &str,
    row: &TaskRow,
) -> Option<TaskHandle> {
    let stored = row.handle.clone().or_else(|| {
        let state = site.task_state_dir(alloc.id.as_str(), task);
        let place = Place::find(alloc, task).ok().filter(|_| state.exists())?;
        Some(StoredHandle {
            driver: place.task.driver.clone(),
            alloc_id: alloc.id.to_string(),
            task: task.to_owned(),
            state,
            cgroup_parent: site.settings.cgroup_parent.clone(),
        })
    })?;
    let driver = site.drivers.any(&stored.driver).ok()?;
    Some(driver.recover(stored).await)
}

pub(super) async fn ended(handle: TaskHandle) -> Done {
    Done::Exited(handle.wait().await)
}

/// Like [`wait_for_exit`], for a recovered task. An exit with unknown status is reported as lost,
/// not as a failure.
pub(super) async fn taken_over(handle: TaskHandle) -> Done {
    let exit = handle.wait().await;
    match exit.err {
        Some(reason) => Done::Lost(reason),
        None => Done::Exited(exit),
    }
}

/// Sends SIGKILL until the task exits. One attempt may not suffice: an exec process that joined the
/// container at the last moment can block the exit, and is killable only after its parent gives up.
pub(super) async fn force(handle: TaskHandle) -> Done {
    loop {
        if let Err(error) = handle.kill().await {
            tracing::warn!(error = %error::chain(&error), "failed to kill the task; retrying");
        }
        if tokio::time::timeout(AGAIN, handle.wait()).await.is_ok() {
            return Done::Nothing;
        }
    }
}

/// Removes the driver's state of a dead task. After a failure, removing the allocation tries again.
pub(super) async fn clean(handle: TaskHandle) -> Done {
    if let Err(error) = handle.destroy().await {
        tracing::warn!(error = %error::chain(&error), "failed to clean up the task");
    }
    Done::Cleaned
}
