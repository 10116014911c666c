//! Event loop of one allocation. It feeds commands, task changes and timers to the `Lifecycle`,
//! performs the resulting actions, and reports the status to the servers.
//!
//! A terminal status is reported only after the shared resources are released, so that the next
//! allocation finds the ports and addresses free.

mod consul;
mod containers;
mod deadlines;
mod handover;
mod project;
mod removal;
mod report;
mod requested;
mod restart;
mod waking;

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use stead_model::{Allocation, MonotonicTime, TaskState};
use stead_sys::error;
use stead_sys::sort::CollectMap as _;
use stead_sys::tasks::{CancellationToken, TaskSet};
use tokio::sync::{Notify, mpsc, watch};

use super::background::{Completion, SetupArgs, deregister, retry_set_up, set_up};
use super::dir::AllocDir;
use super::handle::{AllocCommand, AllocHandle, AllocSnapshot};
use super::handover::{for_tasks, is_listed};
use super::lifecycle::{Action, Event, Lifecycle};
use super::registration::RegistrationContext;
use super::services::{self, CheckActions, Services, TaskAvailabilities};
use super::{network, retain};
use crate::context::{self, ClientContext};

use crate::journal::{AllocRow, Entry, TaskRow};
use crate::node;
use crate::status::PendingUpdates;
use crate::task::event::TaskEventKind;
use crate::task::handle::{TaskCommand as TaskOrder, TaskRunnerHandle, TaskSnapshot as TaskView};
use crate::task::lifecycle::ShutdownDelay;
use crate::task::prepare::TaskSandbox;

use crate::task::runner as task_runner;

const MAILBOX_CAPACITY: usize = 16;

/// Arguments of an allocation runner.
pub(crate) struct AllocRunnerConfig {
    pub client: Arc<ClientContext>,
    pub updates: Arc<PendingUpdates>,
    pub row: AllocRow,
    /// Task rows recovered from the journal, or `None` for a new allocation.
    pub tasks: Option<BTreeMap<String, TaskRow>>,
    /// Notified when the allocation has ended or been removed.
    pub changed: Arc<Notify>,
}

struct Runner {
    client: Arc<ClientContext>,
    updates: Arc<PendingUpdates>,
    row: AllocRow,
    dir: AllocDir,
    lifecycle: Lifecycle,
    task_runners: BTreeMap<String, TaskRunnerHandle>,
    sandbox: watch::Sender<Arc<TaskSandbox>>,
    services: Services,
    changed: Arc<Notify>,
    tasks_changed: Arc<Notify>,
    wake: Option<MonotonicTime>,
    /// Start of health tracking. It is reset by an agent restart, because the allocation was
    /// unobserved and its checks start over.
    health_since: MonotonicTime,
    /// `AllocRow::began` in monotonic time.
    began: Option<MonotonicTime>,
    background: FuturesUnordered<BoxFuture<'static, Completion>>,
    last_reported: Option<Arc<Allocation>>,
    /// Whether setup is in progress.
    is_setting_up: bool,
    /// Whether the row was saved during setup, and therefore without the result of setup.
    saved_during_setup: bool,
    cleanup: CleanupState,
    /// Restart count of each task at its last deregistration for a restart.
    deregistered: BTreeMap<String, u64>,
    handover: handover::HandoverState,
    requests: requested::Requests,
    waking: waking::Waking,
    announced: Option<project::Announced>,
    out: watch::Sender<AllocSnapshot>,
}

/// Spawns the runner. Returns once all tasks are reattached or waiting to start.
pub(crate) async fn run(config: AllocRunnerConfig, tasks: &TaskSet) -> AllocHandle {
    let (commands, mailbox) = mpsc::channel(MAILBOX_CAPACITY);
    let is_journaled = config.tasks.is_some();
    let mut runner = Runner::new(config, tasks).await;
    runner.begin(is_journaled);
    runner.publish_to_consul();
    let handle = AllocHandle {
        commands,
        snapshot: runner.out.subscribe(),
        tasks: runner.task_runners.clone(),
    };
    let name = runner.row.alloc.id.short().to_owned();
    tasks.spawn(&name, runner.run(mailbox, tasks.stop_token()));
    handle
}

/// Progress of removing the allocation's files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CleanupState {
    /// The files still exist.
    Pending,
    /// Removal is in progress.
    Removing,
    /// Removal has finished or failed.
    Finished,
}

impl Runner {
    async fn new(config: AllocRunnerConfig, tasks: &TaskSet) -> Self {
        let AllocRunnerConfig { client, updates, row, tasks: mut rows, changed } = config;
        retain::unmark(&client, &row).await;
        if !row.ended {
            crate::volume::host::image::track(&client, &row.alloc);
            client.sidecars.expect(&row.alloc);
        }
        let tasks_changed = Arc::new(Notify::new());
        let sandbox = watch::channel(Arc::new(TaskSandbox::default())).0;
        let mut task_runners = BTreeMap::new();
        let group = row.alloc.group().cloned().unwrap_or_default();
        for task in &group.tasks {
            let row_of_task = rows.as_mut().map(|rows| rows.remove(&task.name).unwrap_or_default());
            let config = task_runner::TaskRunnerConfig {
                client: Arc::clone(&client),
                alloc: for_tasks(&row.alloc),
                task: task.name.clone(),
                row: row_of_task,
                sandbox: sandbox.subscribe(),
                changed: Arc::clone(&tasks_changed),
            };
            task_runners.insert(task.name.clone(), task_runner::run(config, tasks).await);
        }
        let reports = group.tasks.iter().filter_map(|task| {
            task_runners
                .get(&task.name)
                .map(|handle: &TaskRunnerHandle| (task, handle.snapshot.borrow().report))
        });
        let mut lifecycle = Lifecycle::new(reports, group.shutdown_delay);
        lifecycle.keeps_tasks = stead_model::container::keeps_containers(&row.alloc);
        let snapshot = AllocSnapshot {
            alloc: Arc::clone(&row.alloc),
            reported: None,
            cluster: Arc::clone(&row.cluster),
            ended: row.ended,
            stopping: row.ended,
            gone: false,
            has_switched: false,
            checks: Arc::default(),
        };
        Self {
            dir: AllocDir::new(&client.settings.alloc_dir, &row.alloc.id),
            updates,
            health_since: context::monotonic_now(),
            began: context::past_to_monotonic(row.began),
            row,
            lifecycle,
            task_runners,
            sandbox,
            services: Services::new(&client),
            client,
            changed,
            tasks_changed,
            wake: None,
            background: FuturesUnordered::new(),
            last_reported: None,
            is_setting_up: false,
            saved_during_setup: false,
            cleanup: CleanupState::Pending,
            deregistered: BTreeMap::new(),
            handover: handover::HandoverState::default(),
            requests: requested::Requests::default(),
            waking: waking::Waking::default(),
            announced: None,
            out: watch::channel(snapshot).0,
        }
    }

    /// Starts the first background operation. `is_journaled` is set for a recovered allocation.
    fn begin(&mut self, is_journaled: bool) {
        // The previous agent may have exited before the tasks stopped.
        if self.row.doomed
            && (self.row.ended || self.task_runners.is_empty() || self.all_tasks_dead())
        {
            self.destroy();
        } else if self.row.ended || (self.all_tasks_dead() && !self.keeps_containers()) {
            // No setup is needed. Teardown is idempotent.
            self.finish();
        } else if self.row.alloc.is_prefetching() && !self.should_stop() {
            self.begin_prefetch();
        } else {
            self.is_setting_up = true;
            self.background.push(Box::pin(set_up(self.setup_args(), is_journaled)));
        }
    }

    fn setup_args(&self) -> SetupArgs {
        SetupArgs { client: Arc::clone(&self.client), row: self.row.clone(), dir: self.dir.clone() }
    }

    async fn run(mut self, mut mailbox: mpsc::Receiver<AllocCommand>, stop: CancellationToken) {
        self.publish();
        let snapshots = self.task_runners.values().map(|handle| handle.snapshot.clone()).collect();
        let mut tasks_detached = std::pin::pin!(tasks_detached(snapshots, stop));
        let mut is_exiting = false;
        while self.cleanup != CleanupState::Finished && (!is_exiting || self.is_tearing_down()) {
            let actions = tokio::select! {
                biased;
                // Running tasks keep running. The next agent reattaches to them.
                () = &mut tasks_detached, if !is_exiting => {
                    is_exiting = true;
                    self.poll_tasks()
                }
                command = mailbox.recv() => match command {
                    Some(command) => self.on_command(command).await,
                    None => return,
                },
                // Cancel safe: `FuturesUnordered` keeps its pending futures.
                Some(completion) = self.background.next() => self.on_completion(completion),
                () = self.tasks_changed.notified() => self.poll_tasks(),
                result = self.handover.next() => self.on_handover_step(result),
                Some(step) = self.requests.steps.next() => self.on_request_step(step),
                Some(task) = self.waking.probes.next() => {
                    self.waking.active.remove(&task);
                    Vec::new()
                }
                result = self.services.next() => {
                    let requests = self.services.on_result(result, &self.row.alloc.name, context::monotonic_now());
                    self.on_check_actions(requests);
                    Vec::new()
                }
                () = context::sleep_until_monotonic(self.wake) => {
                    self.wake = None;
                    self.lifecycle.step(Event::Tick, context::monotonic_now())
                }
            };
            self.perform_all(actions).await;
            if self.read_images() {
                let actions = self.resolve_services();
                self.perform_all(actions).await;
            }
            let requests = self.services.poll_checks(
                &self.availabilities(),
                &self.task_runners,
                context::monotonic_now(),
            );
            self.on_check_actions(requests);
            let mut actions = self.enforce_stop_on_client_after();
            actions.extend(self.enforce_max_run_duration());
            self.perform_all(actions).await;
            self.advance_handover();
            self.accept_requests();
            self.probe_waking_tasks();
            self.update_health().await;
            self.deregister_restarting_tasks();
            self.publish();
        }
    }

    /// Returns whether shutdown must wait for a teardown in progress. A setup for tasks that should
    /// keep running is left to the next agent.
    fn is_tearing_down(&self) -> bool {
        !self.background.is_empty() && (!self.is_setting_up || self.lifecycle.is_stopping())
    }

    fn delay(&self) -> ShutdownDelay {
        let skip = self.row.alloc.desired_transition.no_shutdown_delay == Some(true);
        let skip = skip || self.row.doomed;
        if skip { ShutdownDelay::Skip } else { ShutdownDelay::Observe }
    }

    async fn on_command(&mut self, command: AllocCommand) -> Vec<Action> {
        match command {
            AllocCommand::Update(alloc) => self.update(alloc).await,
            AllocCommand::AddressesChanged if self.row.ended => Vec::new(),
            AllocCommand::AddressesChanged => {
                let node = Arc::clone(&self.client.node.borrow());
                let alloc = network::with_node_addresses(Arc::clone(&self.row.alloc), &node);
                self.update(alloc).await
            }
            AllocCommand::Report(reply) => self.report_now(reply),
            AllocCommand::NodeRemoved => self.forsake("The node was removed from the cluster"),
            AllocCommand::Destroy => self.begin_removal(),
            AllocCommand::Uninstall => self.uninstall(),
            AllocCommand::Restart { only_running, reply } => self.restart(only_running, reply),
        }
    }

    async fn update(&mut self, alloc: Arc<Allocation>) -> Vec<Action> {
        if alloc.deployment_id != self.row.alloc.deployment_id {
            // Templates changed by the previous deployment may not have proven healthy yet.
            let is_unproven = self.row.rewritten && self.row.health.is_none();
            let groups = alloc.group().zip(self.row.alloc.group());
            let differ = groups.is_some_and(|(new, old)| !new.has_templates_of(old));
            self.row.rewritten = is_unproven || differ;
            self.row.health = None;
            (self.row.since, self.health_since) =
                (context::cluster_now(), context::monotonic_now());
        }
        // After a snapshot restore, the servers may consider a stopped allocation to be running.
        let was_unwanted = self.row.alloc.is_server_terminal();
        self.row.recalled |= self.row.ended && was_unwanted && !alloc.is_server_terminal();
        self.last_reported
            .take_if(|last_reported| last_reported.client_status != alloc.client_status);
        self.row.alloc = Arc::clone(&alloc);
        self.save();
        if let Some(group) = alloc.group() {
            self.lifecycle.renew(group);
            self.lifecycle.keeps_tasks &= stead_model::container::keeps_containers(&alloc);
        }
        for handle in self.task_runners.values() {
            handle.send(TaskOrder::Update(for_tasks(&alloc))).await;
        }
        if alloc.is_server_terminal() {
            return self.stop(self.delay());
        }
        let lacks_network = self.is_setting_up || self.handover.defers_setup;
        if lacks_network { Vec::new() } else { self.resolve_services() }
    }

    /// Stops all tasks.
    fn stop(&mut self, delay: ShutdownDelay) -> Vec<Action> {
        self.lifecycle.stop_order = crate::halt::order_within(&self.row.alloc);
        let mut actions = Vec::new();
        if !self.row.services.is_empty() {
            actions.extend(self.lifecycle.step(Event::Listed, context::monotonic_now()));
        }
        let event = if self.row.expired { Event::Expire(delay) } else { Event::Stop(delay) };
        actions.extend(self.lifecycle.step(event, context::monotonic_now()));
        actions
    }

    /// Resolves the services, and records a task event for each error.
    fn resolve_services(&mut self) -> Vec<Action> {
        self.read_images();
        let node = Arc::clone(&self.client.node.borrow());
        let sandbox = Arc::clone(&self.sandbox.borrow());
        crate::connect::update(&self.client, for_tasks(&self.row.alloc), &sandbox);
        let registration_context = RegistrationContext {
            alloc: &self.row.alloc,
            node: &node,
            region: &self.client.settings.region,
            inside: sandbox.status.as_ref(),
        };
        self.services.own_network = crate::cni::own_network(&self.row.alloc, &sandbox);
        let errors = self.services.resolve(registration_context, &self.row.services);
        errors.iter().flat_map(|message| self.event_for_all_tasks("Service", message)).collect()
    }

    fn event_for_all_tasks(&self, source: &'static str, message: &str) -> Vec<Action> {
        let emit = |task: &String| {
            let happening = TaskEventKind::Source { source, message: message.to_owned() };
            Action::Tell { task: task.clone(), happening }
        };
        self.task_runners.keys().map(emit).collect()
    }

    fn on_completion(&mut self, completion: Completion) -> Vec<Action> {
        match completion {
            Completion::SetUp(result) => self.on_set_up(result),
            Completion::Deregistered => self.lifecycle.step(Event::Left, context::monotonic_now()),
            Completion::Nothing => Vec::new(),
            Completion::TornDown(failures) => {
                self.log_cleanup_errors(&failures);
                self.row.ended = true;
                self.save();
                if self.row.doomed {
                    self.destroy();
                }
                Vec::new()
            }
            Completion::Removed(failures) => {
                self.log_cleanup_errors(&failures);
                if failures.is_empty() {
                    self.remove_from_journal();
                } else {
                    // Keep the journal row, so that the next agent retries.
                    self.cleanup = CleanupState::Finished;
                }
                Vec::new()
            }
        }
    }

    fn on_set_up(&mut self, result: Result<Box<(TaskSandbox, AllocRow)>, String>) -> Vec<Action> {
        let has_process = |task: &TaskView| task.running && task.handle.is_some();
        let runs = self.task_runners.values().any(|task| has_process(&task.snapshot.borrow()));
        if let Err(reason) = &result
            && (runs || self.has_container_files())
            && !self.lifecycle.is_stopping()
        {
            // The tasks were started by a previous agent. A failed recovery, such as on a full
            // disk, is no reason to stop them.
            tracing::warn!(alloc = %self.row.alloc.id, %reason, "failed to recover the allocation; its tasks keep running, retrying");
            self.background.push(Box::pin(retry_set_up(self.setup_args())));
            return if self.should_stop() {
                self.stop(self.delay())
            } else {
                self.report_setup_failure(reason)
            };
        }
        self.is_setting_up = false;
        let mut actions = match result {
            Ok(output) => {
                let (sandbox, written) = *output;
                self.row.network.clone_from(&written.network);
                if std::mem::take(&mut self.saved_during_setup) || self.row != written {
                    self.save();
                }
                let is_severed = runs && sandbox.is_new_network;
                self.sandbox.send_replace(Arc::new(sandbox));
                let mut actions = self.resolve_services();
                actions.extend(self.lifecycle.step(Event::Ready, context::monotonic_now()));
                if is_severed {
                    let reason = "The allocation's network was recreated".to_owned();
                    actions.extend(
                        self.lifecycle.step(Event::StartOver { reason }, context::monotonic_now()),
                    );
                }
                actions
            }
            Err(reason) => {
                if let Some(resource) = node::exhausted_resource(&reason) {
                    self.client.emit_node_event(&format!(
                        "Allocations are failing: the host is out of {resource}"
                    ));
                }
                self.lifecycle.step(Event::NotReady(reason), context::monotonic_now())
            }
        };
        if self.lifecycle.is_done() {
            actions.push(Action::Finish);
        } else if self.should_stop() {
            // Resume the stop that the previous agent did not finish.
            actions.extend(self.stop(self.delay()));
        }
        actions
    }

    /// Returns whether the allocation should be stopped.
    fn should_stop(&self) -> bool {
        let AllocRow { alloc, doomed, forsaken, expired, .. } = &self.row;
        alloc.is_server_terminal() || *doomed || *forsaken || *expired
    }

    fn poll_tasks(&mut self) -> Vec<Action> {
        let mut actions = Vec::new();
        if !self.row.services.is_empty() {
            actions.extend(self.lifecycle.step(Event::Listed, context::monotonic_now()));
        }
        for (task, handle) in &self.task_runners {
            let report = handle.snapshot.borrow().report;
            let event = Event::Report { task: task.clone(), report };
            actions.extend(self.lifecycle.step(event, context::monotonic_now()));
        }
        actions
    }

    async fn perform_all(&mut self, actions: Vec<Action>) {
        for action in actions {
            self.perform(action).await;
        }
    }

    async fn perform(&mut self, action: Action) {
        let (task, command) = match action {
            Action::Open(task) => (task, TaskOrder::Release),
            Action::Kill { task, delay } => (task, TaskOrder::Kill(delay)),
            Action::Tell { task, happening } => (task, TaskOrder::Emit(happening)),
            Action::Fail { task, reason } => (task, TaskOrder::Fail(reason)),
            Action::StartOver { task, reason } => (task, TaskOrder::StartOver(reason)),
            Action::Leave => {
                self.publish();
                // If the servers stopped the allocation, the same command already deregistered its
                // services.
                let is_deregistered = self.row.alloc.is_server_terminal();
                let updates = (!is_deregistered).then(|| Arc::clone(&self.updates));
                let alloc = Arc::clone(&self.row.alloc);
                self.background.push(Box::pin(deregister(
                    updates,
                    Arc::clone(&self.client),
                    alloc,
                    self.services.in_consul(),
                )));
                return;
            }
            Action::WakeAt(time) => {
                self.wake_at(time);
                return;
            }
            // Teardown follows when the setup in progress completes.
            Action::Finish if self.is_setting_up => return,
            Action::Finish => {
                self.finish();
                return;
            }
        };
        if let Some(handle) = self.task_runners.get(&task) {
            handle.send(command).await;
        }
    }

    fn wake_at(&mut self, time: MonotonicTime) {
        context::wake_by(&mut self.wake, time);
    }

    fn task_states(&self) -> BTreeMap<String, TaskState> {
        self.task_runners
            .iter()
            .map(|(task, handle)| (task.clone(), handle.snapshot.borrow().state.clone()))
            .collect_map()
    }

    /// Performs the actions that the checks requested.
    fn on_check_actions(&mut self, requests: CheckActions) {
        if let Some(time) = requests.wake {
            self.wake_at(time);
        }
        for (name, reason) in requests.restarts {
            self.restart_unhealthy(&name, reason);
        }
    }

    /// Returns the availability of each task, or nothing while the allocation stops or restarts.
    fn availabilities(&self) -> TaskAvailabilities {
        if self.lifecycle.is_stopping() || self.lifecycle.is_restarting() {
            return TaskAvailabilities::new();
        }
        services::availabilities(&self.row.alloc, &self.task_runners)
    }

    /// Updates the service registrations in the row.
    fn update_registrations(&mut self) {
        let mut services = self.services.registrations(&self.availabilities(), &self.row.services);
        services.retain(|_| is_listed(&self.row.alloc, self.row.health.as_ref()));
        if services != self.row.services {
            self.row.services = services;
            self.save();
        }
    }

    fn save(&mut self) {
        self.saved_during_setup |= self.is_setting_up;
        if let Err(error) = self.client.journal.note(vec![Entry::Alloc(&self.row)]) {
            tracing::warn!(alloc = %self.row.alloc.id, error = %error::chain(&error), "failed to journal the allocation");
        }
    }
}

/// Completes once the agent is stopping and all task runners have exited.
async fn tasks_detached(snapshots: Vec<watch::Receiver<TaskView>>, stop: CancellationToken) {
    stop.cancelled().await;
    for mut snapshot in snapshots {
        // `changed` fails when the task runner exits.
        while snapshot.changed().await.is_ok() {}
    }
}
