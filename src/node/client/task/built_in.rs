//! Runs a task that stands for the node's Connect proxy. It has no process: it starts once the
//! proxy serves its allocation, and exits as soon as it is signalled to stop.

use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::{BoxFuture, ready};
use stead_model::Allocation;
use tokio::sync::mpsc;

use super::background::Completion;
use super::event::{Exit, TaskEventKind};
use super::handle::TaskCommand;
use super::lifecycle::{Action, Event};
use crate::context::ClientContext;

/// Returns whether `task` is built in.
pub(crate) fn is(alloc: &Allocation, task: &str) -> bool {
    alloc.group().and_then(|group| group.task(task)).is_some_and(stead_model::Task::is_built_in)
}

/// Returns the operation that performs `action` in place of a driver, if `task` is built in. The
/// lifecycle ignores the result of a preparation that it has abandoned.
pub(super) fn perform(
    action: &Action,
    client: &Arc<ClientContext>,
    alloc: &Arc<Allocation>,
    task: &str,
    mailbox: &mpsc::WeakSender<TaskCommand>,
) -> Option<BoxFuture<'static, Completion>> {
    let event = match action {
        _ if !is(alloc, task) => return None,
        Action::Prepare => {
            let (client, alloc) = (Arc::clone(client), Arc::clone(alloc));
            return Some(prepare(client, alloc, task.to_owned(), mailbox.clone()).boxed());
        }
        Action::Start => Event::Started,
        Action::Signal => Event::Exited(Exit::default()),
        Action::Abandon
        | Action::ForceKill
        | Action::Tell(_)
        | Action::CountRestart
        | Action::WakeAt(_) => return None,
    };
    Some(ready(Completion::BuiltIn(event)).boxed())
}

async fn prepare(
    client: Arc<ClientContext>,
    alloc: Arc<Allocation>,
    task: String,
    mailbox: mpsc::WeakSender<TaskCommand>,
) -> Completion {
    let emit = |event| {
        if let Some(mailbox) = mailbox.upgrade() {
            // With a full mailbox, the event is lost.
            drop(mailbox.try_send(TaskCommand::Emit(event)));
        }
    };
    match client.sidecars.wait(&alloc, &task, emit).await {
        Ok(()) => Completion::BuiltIn(Event::Prepared),
        Err(cause) => failure(cause),
    }
}

/// Converts the cause for which the proxy cannot serve an allocation. The restart policy applies.
pub(super) fn failure(cause: String) -> Completion {
    Completion::NotPrepared { event: TaskEventKind::SetupFailure(cause), fatal: false }
}
