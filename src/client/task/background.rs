//! ◇ What a task's loop waits for beside its mailbox: pieces of work on the task's process.

use std::time::Duration;

use stead_driver::{ExitResult, StoredHandle, TaskHandle};
use stead_model::Allocation;
use stead_sys::error;

use super::event::Happening;
use super::prepare::{Place, Prepared};
use crate::context::Site;
use crate::journal::TaskRow;

/// The wait between two attempts to kill a task that does not end.
const AGAIN: Duration = Duration::from_secs(1);

/// What a finished piece of work tells the loop.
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
    /// Nothing of the dead task is left.
    Cleaned,
    Nothing,
}

/// The task as an earlier agent left it; none when that never came to starting it.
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

/// As [`ended`], for a task that an earlier agent started: an ending that nobody saw is no failure of the task.
pub(super) async fn taken_over(handle: TaskHandle) -> Done {
    let exit = handle.wait().await;
    match exit.err {
        Some(reason) => Done::Lost(reason),
        None => Done::Exited(exit),
    }
}

/// Kills it until it has ended. Once may not do: a command that joined its container in the last moment can keep it from
/// ending, and comes within reach only when whoever began it gives up.
pub(super) async fn force(handle: TaskHandle) -> Done {
    loop {
        if let Err(error) = handle.kill().await {
            tracing::warn!(error = %error::chain(&error), "task cannot be killed yet");
        }
        if tokio::time::timeout(AGAIN, handle.wait()).await.is_ok() {
            return Done::Nothing;
        }
    }
}

/// Removes what the driver kept of a dead task. What cannot be removed now is tried again with the allocation.
pub(super) async fn clean(handle: TaskHandle) -> Done {
    if let Err(error) = handle.destroy().await {
        tracing::warn!(error = %error::chain(&error), "task leaves something behind");
    }
    Done::Cleaned
}
