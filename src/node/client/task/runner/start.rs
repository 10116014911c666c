//! Prepares and starts a task in the background.

use std::sync::Arc;

use futures::future::BoxFuture;
use stead_model::Timestamp;
use stead_model::container::{self, Record};
use stead_model::reason::EventReason;
use stead_sys::error;
use stead_sys::tasks::CancellationToken;

use super::{Completion, Runner};
use crate::context::ClientContext;
use crate::project::Start;
use crate::task::event::TaskEventKind;
use crate::task::handle::TaskCommand;
use crate::task::prepare::{self, PrepareError, PreparedTask};
use crate::task::{artifacts, built_in, hooks, kept_layer};
use crate::undeclared_ports;

/// Waits for the task's data and its fencing lease. The lease comes first, so that a fenced task
/// does not count as starting on the data, and last, because it can expire meanwhile.
async fn admit(
    client: &ClientContext,
    task_ref: prepare::TaskRef<'_>,
    ready: &mut PreparedTask,
    emit: impl Fn(TaskEventKind) + Copy,
) -> Result<(), PrepareError> {
    crate::sleep::wake_for_one_off(client, task_ref.alloc).await;
    client.fences.admit(task_ref, emit).await?;
    ready.admit(client, task_ref, emit).await;
    client.fences.admit(task_ref, emit).await
}

/// With a full or closed mailbox, a progress event is lost or an artifact is downloaded again.
fn offer(mailbox: &tokio::sync::mpsc::WeakSender<TaskCommand>, command: TaskCommand) {
    if let Some(mailbox) = mailbox.upgrade() {
        drop(mailbox.try_send(command));
    }
}

impl Runner {
    pub(super) fn prepare(&mut self) {
        if self.row.state.started_at.is_never() {
            self.emit(&TaskEventKind::Setup(EventReason::BUILDING_TASK_DIR));
        }
        let (client, alloc) = (Arc::clone(&self.client), Arc::clone(&self.alloc));
        // Keep the old handle until it is destroyed, because preparation may fail or be cancelled.
        let (task, old) = (self.task.clone(), self.handle.clone());
        let credentials = Arc::clone(&self.credentials);
        let (mailbox, templates) = (self.mailbox.clone(), self.templates.clone());
        let (fetched, has_run) = (self.row.artifacts.clone(), self.started.is_some());
        let (is_kept, is_held) = (self.kept.is_some(), container::is_held_down(&self.row.state));
        let is_requested = self.kept.as_ref().is_some_and(|kept| kept.is_requested);
        let needs_pre_start = Record::of(&self.row.state).needs_pre_start;
        let (send, is_waking) = (move |command| offer(&mailbox, command), self.is_waking());
        let preparation = async move {
            if let Some(old) = old
                && let Err(error) = old.destroy().await
            {
                let told = TaskEventKind::SetupFailure(error::chain(&error));
                return Completion::NotPrepared { event: told, fatal: false };
            }
            let emit = |task_event| send(TaskCommand::Emit(task_event));
            if let Err(cause) = client.sidecars.wait(&alloc, &task, emit).await {
                return built_in::failure(cause);
            }
            let prepared = async {
                let sandbox = credentials.ready_to_start(is_waking, emit).await?;
                artifacts::fetch(&client, &alloc, &task, &sandbox, &fetched, &send).await?;
                let task_ref = prepare::TaskRef::find(&alloc, &task)?;
                if is_kept && !has_run {
                    kept_layer::inherit(&client, task_ref, None).await?;
                } else if has_run && !is_kept && !is_waking {
                    kept_layer::discard_after_sleep(&client, task_ref).await?;
                }
                let templates = templates.as_ref();
                let mut ready =
                    prepare::prepare(&client, &alloc, &task, &sandbox, templates, emit).await?;
                if is_kept {
                    kept_layer::inherit(&client, task_ref, ready.image.as_ref()).await?;
                    kept_layer::keep(&ready.context.dirs.state, ready.image.as_ref())?;
                    kept_layer::adopt_restored(&client, &alloc, &task).await?;
                    kept_layer::retire_predecessor(&client, &alloc, &task).await;
                }
                if is_held {
                    return Ok(ready);
                }
                if is_waking {
                    client.projects.wait(&alloc, &task, Start::Resumed, emit).await;
                } else if !is_requested {
                    client.projects.wait_for_dependencies(&alloc, &task, has_run, emit).await;
                }
                Box::pin(admit(&client, task_ref, &mut ready, emit)).await?;
                crate::task::project::locate_peers(&client, task_ref, &mut ready.plan)?;
                crate::task::network::join_service(&client, task_ref, &mut ready.context)?;
                if needs_pre_start {
                    Box::pin(hooks::pre_start(&client, task_ref, &ready, &credentials, emit))
                        .await?;
                }
                Ok::<_, PrepareError>(ready)
            };
            match prepared.await {
                Ok(prepared) => Completion::Prepared(Box::new(prepared)),
                Err(error) => {
                    Completion::NotPrepared { event: error.happening(), fatal: error.is_hopeless() }
                }
            }
        };
        self.run_preparation(Box::pin(preparation), needs_pre_start);
    }

    /// Runs `preparation` until it is abandoned.
    fn run_preparation(&mut self, preparation: BoxFuture<'static, Completion>, has_hooks: bool) {
        self.preparing = CancellationToken::new();
        let cancelled = self.preparing.clone();
        let preparation = async move {
            tokio::select! {
                biased;
                // Cancel safe: the store keeps completed layers, and a partial artifact is
                // overwritten.
                () = cancelled.cancelled() => Completion::Nothing,
                completion = preparation => completion,
            }
        };
        let Some(kept) = self.kept.as_ref().filter(|_| has_hooks) else {
            return self.background.push(Box::pin(preparation));
        };
        let (lock, task) = (Arc::clone(&kept.preparation), self.task.clone());
        let (client, alloc) = (Arc::clone(&self.client), Arc::clone(&self.alloc));
        self.background.push(Box::pin(async move {
            let _turn = lock.lock().await;
            hooks::remove_leftover(&client, &alloc, &task).await;
            let completion = preparation.await;
            hooks::remove_leftover(&client, &alloc, &task).await;
            completion
        }));
    }

    /// Starts the prepared task. No journal commit is needed first: the allocation's row is
    /// durable, and the driver's state directory is derived from the allocation ID.
    pub(super) fn start(&mut self) {
        let Some(prepared) = self.prepared.take() else { return };
        (self.is_force_killing, self.row.is_over, self.ended_at) = (false, false, None);
        self.row.kill_signal = prepared.kill_signal;
        self.row.asked_at = Timestamp::default();
        self.row.image = prepared.image.as_ref().map(|image| image.id.to_string());
        let PreparedTask { driver, plan, context, image, permit, .. } = *prepared;
        (self.image, self.permit) = (image, Some(permit));
        let driver = match self.client.drivers.get(&driver) {
            Ok(driver) => driver,
            Err(error) => {
                let reason = error::chain(&error);
                let failed = async move { Completion::NotStarted { reason, fatal: true } };
                self.background.push(Box::pin(failed));
                return;
            }
        };
        self.row.handle = Some(driver.handle_of(&context));
        let client = Arc::clone(&self.client);
        self.background.push(Box::pin(async move {
            match undeclared_ports::start_task(&client, &driver, plan, context).await {
                Ok(handle) => Completion::Started(handle),
                Err(error) => Completion::NotStarted {
                    fatal: !error.is_recoverable(),
                    reason: error::chain(&error),
                },
            }
        }));
    }
}
