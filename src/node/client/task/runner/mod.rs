//! Event loop of one task. It feeds commands, process exits and timers to the `Lifecycle`, and
//! performs the resulting actions.
//!
//! The process outlives this loop and keeps running when the agent stops. The next agent reattaches
//! through the journal row, which is written before the driver starts anything.

mod container;
mod requests;
mod sleep;
mod start;
mod suspend;

use std::sync::Arc;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use stead_driver::TaskHandle;
use stead_image::Image;
use stead_model::allocation::TaskPhase;
use stead_model::container::{Hold, keeps_containers, push_event};
use stead_model::{Allocation, MonotonicTime, Timestamp};
use stead_sys::error;
use stead_sys::tasks::{CancellationToken, TaskSet};
use tokio::sync::{Notify, mpsc, watch};

use super::background::{
    Completion, clean_up, force_kill, reattach, wait_for_exit, wait_for_recovered_exit,
};
use super::event::{Exit, TaskEventKind};
use super::handle::{TaskCommand, TaskRunnerHandle, TaskSnapshot, send_reply};
use super::lifecycle::{Action, Event, Lifecycle};
use super::policy::{lifecycle_config, restart_drain};
use super::prepare::{PreparedTask, TaskSandbox};
use super::{built_in, failure};
use crate::alloc::lifecycle::{TaskReport, TaskStatus};
use crate::context::{self, ClientContext};
use crate::error::ClientError;
use crate::journal::{Entry, TaskRow};
use crate::node;
use crate::template::handle::TemplateHandle;
use crate::template::runner as template;
use crate::volume::access::StartPermit;
use crate::volume::{csi, guard};
use crate::workload::runner::CredentialsHandle;

const MAILBOX_CAPACITY: usize = 64;

/// Arguments of a task runner.
pub(crate) struct TaskRunnerConfig {
    pub client: Arc<ClientContext>,
    pub alloc: Arc<Allocation>,
    pub task: String,
    /// Row recovered from the journal, or `None` for a new task.
    pub row: Option<TaskRow>,
    /// The allocation's shared resources. Set before the task is released.
    pub sandbox: watch::Receiver<Arc<TaskSandbox>>,
    /// Notified when the task's status changes.
    pub changed: Arc<Notify>,
}

struct Runner {
    client: Arc<ClientContext>,
    alloc: Arc<Allocation>,
    task: String,
    credentials: Arc<CredentialsHandle>,
    changed: Arc<Notify>,
    lifecycle: Lifecycle,
    row: TaskRow,
    /// Set for a project's container, until its allocation stops.
    kept: Option<container::Kept>,
    sleep: sleep::Sleep,
    /// Templates that are rendered before the start and watched while the task runs.
    templates: Option<TemplateHandle>,
    prepared: Option<Box<PreparedTask>>,
    /// Kept from the start until the handle is published.
    permit: Option<StartPermit>,
    handle: Option<TaskHandle>,
    /// Protects the image from garbage collection while the task may run.
    image: Option<Image>,
    /// Lets background operations send progress events to this runner.
    mailbox: mpsc::WeakSender<TaskCommand>,
    wake: Option<MonotonicTime>,
    /// Monotonic time of the last start.
    started: Option<MonotonicTime>,
    /// Whether a force-kill loop is already running.
    is_force_killing: bool,
    /// Exit time of the process, which may fall into agent downtime.
    ended_at: Option<Timestamp>,
    oom_kills: u64,
    preparing: CancellationToken,
    background: FuturesUnordered<BoxFuture<'static, Completion>>,
    out: watch::Sender<TaskSnapshot>,
}

/// Spawns the runner and returns its handle. A new task waits to be released, and a recovered task
/// is reattached.
pub(crate) async fn run(start: TaskRunnerConfig, tasks: &TaskSet) -> TaskRunnerHandle {
    let (commands, mailbox) = mpsc::channel(MAILBOX_CAPACITY);
    let (client, sandbox) = (&start.client, start.sandbox.clone());
    let credentials = CredentialsHandle::new(client, &start.alloc, &start.task, &sandbox, tasks);
    let mut runner = Runner::new(start, Arc::clone(&credentials), commands.downgrade()).await;
    runner.resume();
    Box::pin(runner.resume_container()).await;
    runner.publish();
    let snapshot = runner.out.subscribe();
    csi::follow_task(&runner.client, &runner.alloc, &runner.task, &snapshot, &commands, tasks);
    runner.templates = runner.watch_templates(&commands, tasks);
    let templates = runner.templates.as_ref().map(TemplateHandle::health);
    let name = format!("{}/{}", runner.alloc.id.short(), runner.task);
    tasks.spawn(&name, Arc::clone(&credentials).run(snapshot.clone(), commands.downgrade()));
    let renderer = runner.templates.clone();
    tasks.spawn(&name, runner.run(mailbox, tasks.stop_token()));
    TaskRunnerHandle { commands, snapshot, templates, renderer, credentials, sandbox }
}

impl Runner {
    async fn new(
        start: TaskRunnerConfig,
        credentials: Arc<CredentialsHandle>,
        mailbox: mpsc::WeakSender<TaskCommand>,
    ) -> Self {
        let TaskRunnerConfig { client, alloc, task, row, changed, .. } = start;
        let config = lifecycle_config(&client, &alloc, &task);
        let (is_new, row) = (row.is_none(), row.unwrap_or_default());
        let mut background = FuturesUnordered::<BoxFuture<'static, Completion>>::new();
        let recovered = if is_new { None } else { reattach(&client, &alloc, &task, &row).await };
        let image = super::image::recover(&client, &row);
        let tracker = row.tracker.clone();
        let (lifecycle, handle) = match (row.state.state, recovered) {
            (TaskPhase::Dead, recovered) => {
                background.extend(recovered.map(|recovered| -> BoxFuture<'static, Completion> {
                    Box::pin(clean_up(recovered))
                }));
                (Lifecycle::ended(config, tracker, row.state.failed), None)
            }
            // The handle is kept so that its remains are destroyed before the next start.
            (TaskPhase::Pending | TaskPhase::Running, recovered) if row.is_over => {
                (Lifecycle::new(config, tracker), recovered)
            }
            (TaskPhase::Pending | TaskPhase::Running, Some(recovered)) => {
                let recorded = guard::record_recovered(&client, &alloc, &task, &recovered);
                background.push(Box::pin(recorded.map(|()| Completion::Nothing)));
                let (client, alloc) = (Arc::clone(&client), Arc::clone(&alloc));
                let exit =
                    wait_for_recovered_exit(client, alloc, recovered.clone(), mailbox.clone());
                background.push(Box::pin(exit));
                let signaled = context::past_to_monotonic(row.asked_at);
                (Lifecycle::taken_over(config, tracker, row.purpose, signaled), Some(recovered))
            }
            (TaskPhase::Running, None) if built_in::is(&alloc, &task) => {
                (Lifecycle::taken_over(config, tracker, row.purpose, None), None)
            }
            (TaskPhase::Pending | TaskPhase::Running, None) => {
                (Lifecycle::new(config, tracker), None)
            }
        };
        let snapshot = TaskSnapshot::waiting(row.state.clone());
        let mut runner = Self {
            kept: keeps_containers(&alloc).then(container::Kept::default),
            client,
            alloc,
            task,
            credentials,
            changed,
            lifecycle,
            row,
            templates: None,
            sleep: sleep::Sleep::default(),
            prepared: None,
            permit: None,
            handle,
            image,
            mailbox,
            wake: None,
            started: None,
            is_force_killing: false,
            ended_at: None,
            oom_kills: 0,
            preparing: CancellationToken::new(),
            background,
            out: watch::channel(snapshot).0,
        };
        if is_new {
            runner.create_container();
            runner.emit(&TaskEventKind::Received);
            // Recovery ignores this row without the allocation's, so both share a transaction.
            runner.save_later();
        }
        runner
    }

    /// Resumes a stop that the previous agent began, and records a start that it did not live to
    /// record.
    fn resume(&mut self) {
        self.stop_for_sleep();
        self.lifecycle.set_restart_drain(restart_drain(&self.alloc, &self.task));
        for action in self.lifecycle.resume(context::step_clock()) {
            self.perform(action);
        }
        let running = self.handle.as_ref().filter(|_| !self.row.is_over);
        let started = running.and_then(TaskHandle::started_at).map(Timestamp);
        if let Some(at) = started.filter(|_| self.row.state.state == TaskPhase::Pending) {
            let at = context::to_cluster_time(at);
            self.record(&TaskEventKind::Started, at);
            self.row.state.started_at = at;
            self.row.state.state = TaskPhase::Running;
            self.save();
        }
        self.started = context::past_to_monotonic(started.unwrap_or(self.row.state.started_at));
    }

    /// Returns whether a kill or cleanup is in progress. Agent shutdown waits for it within its
    /// grace period, because no later agent may come to finish it.
    fn is_ending(&self) -> bool {
        self.lifecycle.is_ending()
            || (self.lifecycle.phase() == TaskPhase::Dead && self.handle.is_some())
    }

    async fn run(mut self, mut mailbox: mpsc::Receiver<TaskCommand>, stop: CancellationToken) {
        loop {
            if self.is_sleeping() {
                Box::pin(self.advance_sleep()).await;
            }
            let event = tokio::select! {
                biased;
                // The process keeps running. The next agent reattaches.
                () = stop.cancelled(), if !self.is_ending() => return,
                command = mailbox.recv() => match command {
                    Some(TaskCommand::Suspend { reply, release }) => {
                        if !Box::pin(self.suspend(reply, &release, &stop)).await {
                            return;
                        }
                        None
                    }
                    Some(TaskCommand::Control { request, reply }) => {
                        Box::pin(self.control(&request, reply)).await;
                        None
                    }
                    Some(TaskCommand::Sleep { step, reply }) => {
                        Box::pin(self.on_sleep_step(step)).await;
                        reply.send(()).unwrap_or_default();
                        continue;
                    }
                    Some(command) => self.on_command(command),
                    None => return,
                },
                // Cancel safe: `FuturesUnordered` keeps its pending futures.
                Some(completion) = self.background.next() => self.on_completion(completion),
                () = context::sleep_until_monotonic(self.wake) => {
                    self.wake = None;
                    Some(Event::Tick)
                }
            };
            if let Some(event) = event {
                // A stop or restart thaws the container, which a backup relies on staying frozen.
                if self.hold() == Some(Hold::Paused) {
                    self.client.volume_access.resumed().await;
                }
                self.step(event);
            }
            self.publish();
        }
    }

    fn watch_templates(
        &self,
        commands: &mpsc::Sender<TaskCommand>,
        tasks: &TaskSet,
    ) -> Option<TemplateHandle> {
        let start = template::TemplateRunnerConfig {
            client: Arc::clone(&self.client),
            alloc: Arc::clone(&self.alloc),
            task: self.task.clone(),
            sandbox: self.credentials.sandbox(),
            snapshot: self.out.subscribe(),
            commands: commands.downgrade(),
            changed: Arc::clone(&self.changed),
            digests: self.row.templates.clone(),
        };
        template::run(start, tasks)
    }

    fn on_command(&mut self, command: TaskCommand) -> Option<Event> {
        match command {
            // The event loop handles these commands.
            TaskCommand::Suspend { .. }
            | TaskCommand::Control { .. }
            | TaskCommand::Sleep { .. } => None,
            TaskCommand::Release => (!self.is_sleeping()).then_some(Event::Open),
            TaskCommand::Kill(delay) => self.on_kill(delay),
            TaskCommand::Fail(reason) => Some(Event::Fail(reason)),
            TaskCommand::StartOver(reason) => {
                self.end_sleep();
                Some(Event::StartOver { reason })
            }
            // Ignore template events, such as missing dependencies, once the task is dead.
            TaskCommand::Emit(TaskEventKind::Source { source: "Template", .. })
                if self.row.state.state == TaskPhase::Dead =>
            {
                None
            }
            TaskCommand::Emit(task_event) if task_event.repeats_notice(&self.row.state.events) => {
                None
            }
            TaskCommand::Emit(task_event) => {
                self.emit(&task_event);
                self.save();
                None
            }
            TaskCommand::Restart { reason, counted_as, reply } => {
                let running = self.lifecycle.is_running();
                send_reply(reply, if running { Ok(()) } else { Err(ClientError::NotRunning) });
                running.then_some(Event::Restart { reason, counted_as })
            }
            TaskCommand::Deregistered => {
                let actions = self.lifecycle.on_deregistered(context::step_clock());
                self.perform_all(actions);
                None
            }
            TaskCommand::Signal { name, number, reply } => {
                let sent = self.signal(&name, number);
                send_reply(reply, sent);
                None
            }
            TaskCommand::Rendered(templates) => {
                self.row.templates = templates;
                self.save();
                None
            }
            TaskCommand::Fetched(at) => {
                self.row.artifacts.insert(at);
                self.save();
                None
            }
            TaskCommand::Update(alloc) => {
                self.lifecycle.set_terms(lifecycle_config(&self.client, &alloc, &self.task));
                self.lifecycle.set_restart_drain(restart_drain(&alloc, &self.task));
                if let Some(templates) = &self.templates {
                    templates.update(&alloc);
                }
                self.alloc = alloc;
                None
            }
        }
    }

    fn signal(&mut self, name: &str, number: i32) -> Result<(), ClientError> {
        let handle = self.handle.as_ref().filter(|_| self.lifecycle.phase() == TaskPhase::Running);
        let handle = handle.ok_or(ClientError::NotRunning)?.clone();
        self.emit(&TaskEventKind::Signaling(name.to_owned()));
        self.save();
        handle.signal(number).map_err(ClientError::Driver)
    }

    fn on_completion(&mut self, completion: Completion) -> Option<Event> {
        match completion {
            Completion::Prepared(prepared) => {
                (self.prepared, self.handle) = (Some(prepared), None);
                self.on_prepared()
            }
            Completion::NotPrepared { event: told, fatal: hopeless } => {
                Some(Event::NotPrepared { told, hopeless })
            }
            Completion::Started(handle) => {
                let (client, mailbox) = (Arc::clone(&self.client), self.mailbox.clone());
                self.background.push(Box::pin(wait_for_exit(
                    client,
                    Arc::clone(&self.alloc),
                    handle.clone(),
                    mailbox,
                )));
                self.handle = Some(handle);
                let sources = self.permit.as_deref().cloned().unwrap_or_default();
                let recorded = guard::record(&self.client, &self.alloc, &self.task, sources);
                self.background.push(Box::pin(recorded.map(|()| Completion::Nothing)));
                self.client.crowd_changed.notify_one();
                self.client.networks.task_started(self.alloc.id.as_str());
                self.run_post_start();
                Some(Event::Started)
            }
            Completion::NotStarted { reason, fatal: hopeless } => {
                self.permit = None;
                Some(Event::NotStarted { reason, hopeless })
            }
            Completion::Exited(exit) => {
                self.on_exit(Some(exit.exit_code));
                self.row.is_over = true;
                self.ended_at = Some(context::to_cluster_time(Timestamp(exit.finished_at)));
                self.oom_kills += u64::from(exit.oom_killed);
                Some(Event::Exited(Exit {
                    code: exit.exit_code,
                    signal: exit.signal,
                    oom_killed: exit.oom_killed,
                    message: exit.err.unwrap_or_default(),
                }))
            }
            Completion::Lost(reason) => {
                self.on_exit(None);
                self.row.is_over = true;
                // The command of `compose run` must not run a second time after a reboot.
                if self.alloc.job.as_deref().is_some_and(stead_model::project::is_one_off) {
                    let exit = Exit { code: 255, signal: 0, oom_killed: false, message: reason };
                    return Some(Event::Exited(exit));
                }
                Some(Event::Lost(reason))
            }
            Completion::Cleaned => {
                (self.handle, self.row.handle, self.permit) = (None, None, None);
                if self.kept.is_none() {
                    (self.image, self.row.image) = (None, None);
                }
                self.save();
                None
            }
            Completion::PostStart { run, failure } => {
                self.on_post_start(run, failure);
                None
            }
            Completion::BuiltIn(event) => Some(event),
            Completion::Nothing => None,
        }
    }

    fn perform_all(&mut self, mut actions: Vec<Action>) {
        self.review_for_sleep(&mut actions);
        failure::log_step(&self.alloc, &self.task, &self.row.state, &actions);
        // The first release only adds an event, which the next agent would add again.
        let is_first_release = matches!(actions.as_slice(), [Action::Prepare])
            && self.row.state.state == TaskPhase::Pending
            && self.row.state.started_at.is_never()
            && self.row.handle.is_none()
            && self.kept.is_none();
        for action in actions {
            self.perform(action);
        }
        self.sync_row();
        if is_first_release {
            self.save_later();
        } else {
            self.save();
        }
    }

    fn perform(&mut self, action: Action) {
        let Self { client, alloc, task, mailbox, .. } = &*self;
        if let Some(operation) = built_in::perform(&action, client, alloc, task, mailbox) {
            return self.background.push(operation);
        }
        match action {
            Action::Prepare => self.prepare(),
            Action::Abandon => self.preparing.cancel(),
            Action::Start => self.start(),
            Action::Signal => self.send_kill_signal(),
            Action::ForceKill => {
                if let Some(handle) = self.handle.clone().filter(|_| !self.is_force_killing) {
                    self.is_force_killing = true;
                    self.background.push(Box::pin(force_kill(handle)));
                }
            }
            Action::Tell(task_event) => self.emit(&task_event),
            Action::CountRestart => {
                self.row.state.restarts += 1;
                self.row.state.last_restart = context::cluster_now();
            }
            Action::WakeAt(time) => self.wake = Some(time),
        }
    }

    fn send_kill_signal(&mut self) {
        let Some(handle) = &self.handle else { return };
        let limit = self.lifecycle.kill_timeout().to_std();
        let signaled = handle
            .request_stop(self.row.kill_signal)
            .inspect(|()| self.row.asked_at = context::now());
        // The task has just exited or is unreachable. The runner's own timer sends SIGKILL if
        // needed.
        if let Err(error) = signaled.and_then(|()| handle.kill_after(limit)) {
            tracing::debug!(alloc = %self.alloc.id, task = %self.task, error = %error::chain(&error), "failed to send the kill signal");
        }
    }

    /// Copies the lifecycle state into the row, and starts the cleanup of a dead task.
    fn sync_row(&mut self) {
        let (phase, now) = (self.lifecycle.phase(), context::cluster_now());
        let state = &mut self.row.state;
        if phase == TaskPhase::Running && state.state != TaskPhase::Running {
            (state.started_at, self.started) = (now, Some(context::monotonic_now()));
        }
        if phase == TaskPhase::Dead && state.state != TaskPhase::Dead {
            state.finished_at = self.ended_at.unwrap_or(now);
            self.credentials.close();
            if let Some(handle) = self.handle.clone() {
                self.background.push(Box::pin(clean_up(handle)));
            }
        }
        if phase != TaskPhase::Dead {
            state.finished_at = Timestamp::NEVER;
        }
        self.prepared.take_if(|_| phase == TaskPhase::Dead);
        state.state = phase;
        state.failed = self.lifecycle.has_failed();
        self.row.tracker = self.lifecycle.tracker().clone();
        self.row.purpose = self.lifecycle.purpose();
    }

    fn emit(&mut self, task_event: &TaskEventKind) {
        if let TaskEventKind::DriverFailure(reason) = task_event
            && let Some(resource) = node::exhausted_resource(reason)
        {
            self.client.emit_node_event(&format!(
                "Tasks are failing to start: the host is out of {resource}"
            ));
        }
        failure::log_event(&self.alloc, &self.task, &self.row.state, task_event);
        let ended = self.ended_at.filter(|_| matches!(task_event, TaskEventKind::Terminated(_)));
        self.record(task_event, ended.unwrap_or_else(context::cluster_now));
    }

    fn record(&mut self, kind: &TaskEventKind, time: Timestamp) {
        let mut event = kind.at(time);
        for text in
            event.details.values_mut().chain([&mut event.message, &mut event.display_message])
        {
            crate::mask::in_alloc(&self.alloc.id, text);
        }
        let started = self.handle.as_ref().filter(|_| matches!(kind, TaskEventKind::Started));
        if let Some(status) = started.and_then(|handle| handle.stored().user_namespace()) {
            status.record(&mut event);
        }
        push_event(&mut self.row.state, event);
    }

    fn save(&self) {
        let entry = Entry::Task(&self.alloc.id, &self.task, &self.row);
        if let Err(error) = self.client.journal.note(vec![entry]) {
            tracing::warn!(alloc = %self.alloc.id, task = %self.task, error = %error::chain(&error), "failed to journal the task state");
        }
    }

    /// Like [`Self::save`], for a change that recovery does not need.
    fn save_later(&self) {
        let entry = Entry::Task(&self.alloc.id, &self.task, &self.row);
        // The next `save` logs a row that cannot be encoded.
        drop(self.client.journal.defer(&entry));
    }

    fn publish(&mut self) {
        let cleaning = self.lifecycle.phase() == TaskPhase::Dead && self.handle.is_some();
        if cleaning {
            return;
        }
        let status = match self.lifecycle.phase() {
            _ if self.is_sleeping() => TaskStatus::Pending,
            TaskPhase::Pending if self.lifecycle.is_waiting() => TaskStatus::Waiting,
            TaskPhase::Pending => TaskStatus::Pending,
            TaskPhase::Running => TaskStatus::Running,
            TaskPhase::Dead => TaskStatus::Dead { failed: self.lifecycle.has_failed() },
        };
        let snapshot = TaskSnapshot {
            state: self.row.state.clone(),
            started: self.started,
            report: TaskReport { stand: status, rounds: self.lifecycle.rounds() },
            handle: self.handle.clone(),
            running: self.lifecycle.is_running(),
            is_deregistering: self.lifecycle.is_deregistering(),
            image: self.image.as_ref().map(|image| image.id),
            oom_kills: self.oom_kills,
            wake_failure: self.sleep.failure(),
        };
        self.out.send_replace(snapshot);
        self.permit.take_if(|_| self.handle.is_some());
        self.changed.notify_one();
    }
}
