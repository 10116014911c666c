//! Executes the actions of the state machine for one operation.

use std::time::Duration;

use stead_alert::Alert;
use stead_feature::{Store, now};
use stead_http::node_api::NodeApiResult;
use stead_sys::error::ErrorKind;
use stead_sys::tasks::CancellationToken;
use stead_view::DataOperation;
use tokio::sync::mpsc;

use super::jobs::steady;
use super::leases;
use crate::feature::{CancelRequest, Engine, Operation, Running};
use crate::machine::{Action, Event, Machine, Task};
use crate::phases::Phase as _;

/// The options of [`Engine::run`].
#[derive(Debug)]
pub struct Request {
    /// Whether this leader accepted the request, and has not run the operation before.
    pub is_new: bool,
    /// Cancels each phase that has an undo.
    pub cancel: CancellationToken,
    /// The event of the alert that is raised while the operation is stuck.
    pub alert: stead_alert::Event,
}

struct Runner<'a> {
    engine: &'a Engine,
    store: Store,
    id: String,
    /// The operation's name, such as `restore 1a2b3c4d`.
    holder: String,
    request: Request,
    cancellations: mpsc::Receiver<CancelRequest>,
    /// The cancellation that is being journaled.
    accepted: Option<CancelRequest>,
}

impl Drop for Runner<'_> {
    fn drop(&mut self) {
        self.engine.running.send_modify(|all| drop(all.remove(&self.id)));
    }
}

impl Engine {
    /// Runs an operation until its last phase is performed and its lease is released. Its journal
    /// must be stored before the call, and until the call has returned. Dropping the future has the
    /// effect of a crash.
    pub async fn run<O: Operation>(&self, store: &Store, operation: &mut O, request: Request) {
        let (lease, mut status) = (operation.lease(), DataOperation::default());
        let (holder, id) = (lease.holder(), lease.id);
        (status.id, status.kind) = (id.clone(), lease.kind);
        let (cancel, cancellations) = mpsc::channel(1);
        self.running.send_modify(|all| drop(all.insert(id.clone(), Running { status, cancel })));
        let mut event = Some(if request.is_new { Event::Requested } else { Event::Resumed });
        let store = Store(store.0.for_holder(&id));
        let mut runner =
            Runner { engine: self, store, id, holder, request, cancellations, accepted: None };
        let mut machine = Machine::new(operation.phase());
        while let Some(last) = event.take() {
            machine.is_unleased = !operation.needs_lease();
            for action in machine.step(last, steady()) {
                match action {
                    Action::Enter(phase, cause) => {
                        tracing::info!(operation = runner.holder, ?phase, "operation advanced");
                        let requested = runner.accepted.as_ref().map(|it| it.cause.clone());
                        operation.enter(phase, requested.or(cause));
                    }
                    Action::SetStuck(is_stuck) => runner.set_stuck(is_stuck).await,
                    Action::Run(task, delay) => {
                        event = Some(runner.supervise(operation, &machine, task, delay).await);
                    }
                    Action::Exit => return,
                }
            }
        }
    }

    async fn execute<O: Operation>(
        &self,
        store: &Store,
        operation: &mut O,
        task: Task,
    ) -> NodeApiResult<Option<O::Phase>> {
        match task {
            Task::Perform => return Box::pin(operation.perform(store)).await,
            Task::Acquire if operation.is_urgent() => {
                self.acquire_urgently(store, operation.lease()).await?;
            }
            Task::Acquire => self.acquire(store, operation.lease()).await?,
            Task::Release => {
                self.release(store, &operation.lease().id, operation.leaves_jobs_stopped()).await?;
            }
            Task::Journal => {
                // The commands of a dropped phase must not take effect after its undo.
                store.0.await_commands().await;
                operation.save(store).await?;
            }
        }
        Ok(None)
    }
}

impl Runner<'_> {
    fn publish(&self, change: impl FnOnce(&mut DataOperation)) {
        self.engine.running.send_modify(|all| {
            if let Some(running) = all.get_mut(&self.id) {
                change(&mut running.status);
            }
        });
    }

    /// Runs a task until its end, its deadline or a cancellation.
    async fn supervise<O: Operation>(
        &mut self,
        operation: &mut O,
        machine: &Machine<O::Phase>,
        task: Task,
        delay: Duration,
    ) -> Event<O::Phase> {
        let remaining = machine.deadline().since(steady()).to_std();
        self.publish(|status| {
            let waiting = "waiting for a backup or another operation";
            let phase = if task == Task::Acquire { waiting } else { operation.phase().describe() };
            phase.clone_into(&mut status.phase);
            status.deadline = now().saturating_add_unsigned(remaining.as_secs());
        });
        let (engine, store, requests) = (self.engine, &self.store, &mut self.cancellations);
        let work = async {
            tokio::time::sleep(delay).await;
            engine.execute(store, operation, task).await
        };
        let cancellation = async {
            loop {
                let request = requests.recv().await?;
                if machine.can_cancel() && !request.response.is_closed() {
                    return Some(request);
                }
            }
        };
        let event = tokio::select! {
            biased;
            () = self.request.cancel.cancelled(), if machine.can_undo() => Event::Cancelled,
            // During a write of the journal, a request waits for the next phase.
            Some(request) = cancellation, if task != Task::Journal => {
                self.accepted = Some(request);
                Event::Cancelled
            }
            () = tokio::time::sleep(remaining) => Event::TimedOut,
            result = work => result.map_or_else(
                |it| Event::Failed { is_transient: it.kind == ErrorKind::Unavailable, text: it.text },
                Event::Done,
            ),
        };
        if let Event::Failed { text, .. } = &event {
            tracing::debug!(operation = self.holder, ?task, error = text, "operation step failed");
            self.publish(|status| status.error.clone_from(text));
        } else {
            self.publish(|status| status.error.clear());
        }
        if let Some(request) = self.accepted.take_if(|_| event == Event::Done(None)) {
            // The caller may have disconnected.
            drop(request.response.send(engine.status(&self.id).unwrap_or_default()));
        }
        event
    }

    async fn set_stuck(&self, is_stuck: bool) {
        let (alerts, event, holder) = (&self.engine.alerts, self.request.alert, &self.holder);
        if let Err(error) = leases::mark(&self.store, &self.id, is_stuck).await {
            tracing::warn!(operation = holder, %error, "failed to update a lease");
        }
        if !is_stuck {
            alerts.resolve(event, holder).await;
        } else if self.engine.status(&self.id).is_some_and(|status| !status.stuck) {
            tracing::warn!(operation = holder, "operation is stuck");
            // The cause could quote a secret.
            let detail = "Its apps may be stopped.\nRun `stead operation list` for the cause.";
            alerts
                .raise(Alert::new(event, holder, &format!("The {holder} is stuck"), detail))
                .await;
        }
        self.publish(|status| status.stuck = is_stuck);
    }
}
