//! Carries out a [`Control`] request, and waits for its result.
//!
//! The task runner changes the state in one step, so a caller that is cancelled leaves no change
//! half done.

use std::time::Duration;

use stead_model::allocation::TaskPhase;
use stead_model::container::{self, Action, Control, Hold, Hook, Record};
use stead_model::{Allocation, TaskState};
use stead_sys::error::ErrorKind;
use stead_sys::node_api_error::NodeApiError;
use tokio::sync::oneshot;

use super::handle::{TaskCommand, TaskRunnerHandle, TaskSnapshot};
use super::hooks;
use crate::context::ClientContext;
use crate::volume::guard::WAIT_EVENT;

/// Maximum wait for a start, which may pull an image and run hooks.
const START_TIMEOUT: Duration = Duration::from_hours(1);

pub(crate) type Outcome = Result<(), NodeApiError>;

pub(crate) fn conflict(text: impl Into<String>) -> NodeApiError {
    NodeApiError { kind: ErrorKind::Conflict, text: text.into() }
}

fn interrupted() -> NodeApiError {
    NodeApiError { kind: ErrorKind::Unavailable, text: "the agent is stopping".to_owned() }
}

pub(crate) async fn apply(
    client: &ClientContext,
    alloc: &Allocation,
    runner: &TaskRunnerHandle,
    request: &Control,
) -> Outcome {
    let action = request.action;
    if matches!(action, Action::Start | Action::Restart | Action::Remove) {
        wait(runner, |task| task.state.state != TaskPhase::Running || !is_stopping(task)).await?;
    }
    // A backup thaws the tasks that it has frozen, and relies on the others staying frozen.
    client.volume_access.resumed().await;
    let before = runner.snapshot.borrow().clone();
    if matches!(action, Action::Stop | Action::Restart)
        && let Some(handle) = before.handle.as_ref().filter(|it| before.running && !it.is_paused())
    {
        let commands = hooks::of(alloc, &request.task).pre_stop;
        let ran = Box::pin(hooks::exec_all(handle, &runner.credentials, &commands)).await;
        // A hook may shut the service down, and then dies with it.
        if let Some(cause) = ran.err().filter(|_| handle.is_alive()) {
            let hint = "`stead compose kill` stops the container without its hooks";
            return Err(conflict(format!("pre_stop: {cause}; hint: {hint}")));
        }
    }
    let (reply, response) = oneshot::channel();
    runner.send(TaskCommand::Control { request: request.clone(), reply }).await;
    response.await.map_err(|_| interrupted())??;
    match action {
        Action::Start if before.running => Ok(()),
        Action::Start | Action::Restart => {
            let has_result =
                |task: &TaskSnapshot| start_result(&before.state, &task.state).is_some();
            let after = tokio::time::timeout(START_TIMEOUT, wait(runner, has_result)).await;
            let after =
                after.map_err(|_| conflict("the container has not started in an hour"))??;
            start_result(&before.state, &after).unwrap_or(Ok(()))
        }
        Action::Stop | Action::Kill | Action::Create => {
            let after = wait(runner, |task| !is_stopping(task)).await?;
            let failed = after.failed.then(|| start_result(&before.state, &after)).flatten();
            failed.filter(|_| action == Action::Create && before.state != after).unwrap_or(Ok(()))
        }
        Action::Pause | Action::Unpause | Action::Remove => Ok(()),
    }
}

fn is_stopping(task: &TaskSnapshot) -> bool {
    container::is_held_down(&task.state) && task.state.state != TaskPhase::Dead
}

async fn wait(
    runner: &TaskRunnerHandle,
    is_done: impl FnMut(&TaskSnapshot) -> bool,
) -> Result<TaskState, NodeApiError> {
    let mut snapshot = runner.snapshot.clone();
    let found = snapshot.wait_for(is_done).await.map(|task| task.state.clone());
    found.map_err(|_| interrupted())
}

/// Returns the result of the first start after `before`, once it has one.
fn start_result(before: &TaskState, now: &TaskState) -> Option<Outcome> {
    if now.started_at != before.started_at {
        return match Record::of(now).hook {
            Some(Hook::Running) if now.state == TaskPhase::Running => None,
            Some(Hook::Failed(cause)) => Some(Err(conflict(cause))),
            Some(Hook::Running) | None => Some(Ok(())),
        };
    }
    let mut new = now.events.iter().rev().take_while(|it| before.events.last() != Some(*it));
    let failure = new.find(|it| it.kind.ends_with(" Failure"));
    let failure = failure.or_else(|| now.events.last().filter(|it| it.kind == WAIT_EVENT));
    let cause = match failure {
        Some(event) => event.display_message.as_str(),
        None if now.state != TaskPhase::Dead => return None,
        None if Hold::of(now).is_some() => "another request stopped the container",
        None => "the container's allocation was stopped",
    };
    Some(Err(conflict(cause)))
}
