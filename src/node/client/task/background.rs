//! Operations on a task's process that the task runner polls alongside its mailbox.

use std::sync::Arc;
use std::time::Duration;

use stead_driver::{ExitResult, StoredHandle, TaskHandle};
use stead_model::{Allocation, notice};
use stead_sys::error;
use tokio::sync::mpsc;

use super::event::TaskEventKind;
use super::handle::TaskCommand;
use super::lifecycle::Event;
use super::prepare::{PreparedTask, TaskRef};
use crate::context::ClientContext;
use crate::journal::TaskRow;
use crate::{closed_ports, halt, volume};

/// Delay between attempts to kill a task that does not exit.
const KILL_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Result of a background operation.
pub(super) enum Completion {
    Prepared(Box<PreparedTask>),
    NotPrepared {
        event: TaskEventKind,
        fatal: bool,
    },
    Started(TaskHandle),
    NotStarted {
        reason: String,
        fatal: bool,
    },
    Exited(ExitResult),
    Lost(String),
    /// The dead task's driver state has been removed.
    Cleaned,
    /// The hooks of the process that started at `run` have finished.
    PostStart {
        run: Option<stead_model::Timestamp>,
        failure: Option<String>,
    },
    /// A step of a built-in task, or the kill that follows the `pre_stop` hooks.
    BuiltIn(Event),
    Nothing,
}

/// Reattaches to a task of the previous agent. Returns `None` if it was never started.
pub(crate) async fn reattach(
    client: &ClientContext,
    alloc: &Allocation,
    task: &str,
    row: &TaskRow,
) -> Option<TaskHandle> {
    let stored = row.handle.clone().or_else(|| {
        let state = client.task_state_dir(alloc.id.as_str(), task);
        let task_ref = TaskRef::find(alloc, task).ok().filter(|_| state.exists())?;
        Some(StoredHandle {
            driver: task_ref.task.driver.clone(),
            alloc_id: alloc.id.to_string(),
            task: task.to_owned(),
            state,
            cgroup_parent: client.settings.cgroup_parent.clone(),
        })
    })?;
    let driver = client.drivers.any(&stored.driver).ok()?;
    Some(driver.recover(stored).await)
}

/// The task runner's mailbox.
type Mailbox = mpsc::WeakSender<TaskCommand>;

pub(super) async fn wait_for_exit(
    client: Arc<ClientContext>,
    alloc: Arc<Allocation>,
    handle: TaskHandle,
    mailbox: Mailbox,
) -> Completion {
    let exit = wait_with_events(&client, &alloc, &handle, &mailbox).await;
    match exit.err {
        // The task is not at fault, so its restart policy does not apply.
        Some(reason) if reason == stead_driver::fence::FENCED => Completion::Lost(reason),
        _ => Completion::Exited(exit),
    }
}

/// Waits for the exit, and turns notices and full volumes into task events.
async fn wait_with_events(
    client: &ClientContext,
    alloc: &Allocation,
    handle: &TaskHandle,
    mailbox: &Mailbox,
) -> ExitResult {
    let send = |event| {
        if let Some(mailbox) = mailbox.upgrade() {
            // With a full mailbox, the event is lost.
            drop(mailbox.try_send(TaskCommand::Emit(event)));
        }
    };
    let emit = |message| send(TaskEventKind::Driver(message));
    let report = |source| move |message| send(TaskEventKind::Source { source, message });
    let notices = async {
        let task = handle.stored();
        Box::pin(volume::host::image_content::on_start(
            client,
            alloc,
            &task,
            report(notice::HIDDEN_FILES),
        ))
        .await;
        Box::pin(closed_ports::watch(client, alloc, &task, report(notice::CLOSED_PORTS))).await;
        std::future::pending().await
    };
    let exit = tokio::select! {
        biased;
        exit = volume::host::watch_task(client, handle, emit, handle.wait_with_notices(emit)) => exit,
        never = notices => never,
    };
    // The runner reads its mailbox first, so the last notices precede the exit event.
    tokio::task::yield_now().await;
    exit
}

/// Like [`wait_for_exit`], for a recovered task. An exit with unknown status is reported as lost,
/// not as a failure.
pub(super) async fn wait_for_recovered_exit(
    client: Arc<ClientContext>,
    alloc: Arc<Allocation>,
    handle: TaskHandle,
    mailbox: Mailbox,
) -> Completion {
    let exit = wait_with_events(&client, &alloc, &handle, &mailbox).await;
    if halt::was_halted(&handle) {
        return Completion::Lost("the task was stopped for a shutdown of the host".to_owned());
    }
    match exit.err {
        Some(reason) => Completion::Lost(reason),
        None => Completion::Exited(exit),
    }
}

pub(super) async fn force_kill(handle: TaskHandle) -> Completion {
    kill_until_exit(handle).await;
    Completion::Nothing
}

/// Sends SIGKILL until the task exits. One attempt may not suffice: an exec process that joined the
/// container at the last moment can block the exit, and is killable only after its parent gives up.
pub(crate) async fn kill_until_exit(handle: TaskHandle) {
    loop {
        if let Err(error) = handle.kill().await {
            tracing::warn!(error = %error::chain(&error), "failed to kill the task; retrying");
        }
        if tokio::time::timeout(KILL_RETRY_INTERVAL, handle.wait()).await.is_ok() {
            return;
        }
    }
}

/// Removes the driver's state of a dead task. After a failure, removing the allocation tries again.
pub(super) async fn clean_up(handle: TaskHandle) -> Completion {
    if let Err(error) = handle.destroy().await {
        tracing::warn!(error = %error::chain(&error), "failed to clean up the task");
    }
    Completion::Cleaned
}
