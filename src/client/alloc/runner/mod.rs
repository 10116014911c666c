//! Event loop of one allocation. It feeds commands, task changes and timers to the `Lifecycle`,
//! performs the resulting actions, and reports the status to the servers.
//!
//! A terminal status is reported only after the shared resources are released, so that the next
//! allocation finds the ports and addresses free.

mod deadlines;
mod report;

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use stead_model::allocation::TaskPhase;
use stead_model::{Allocation, Steady, TaskState};
use stead_sys::error;
use stead_sys::tasks::{Stop, Tasks};
use tokio::sync::{Notify, mpsc, oneshot, watch};

use super::background::{Done, Parts, attached, attached_later, detached, left, removed};
use super::dir::AllocDir;
use super::handle::{AllocLine, Order, View};
use super::lifecycle::{Action, Event, Lifecycle};
use super::network;
use super::registration::Ground;
use super::services::{self, Needs, Presences, Services};
use crate::context::{self, Site};
use crate::error::ClientError;
use crate::journal::{AllocRow, Entry, TaskRow};
use crate::node;
use crate::status::StatusBoard;
use crate::task::event::Happening;
use crate::task::handle::{Order as TaskOrder, TaskLine, View as TaskView};
use crate::task::lifecycle::Delay;
use crate::task::prepare::Attached;
use crate::task::restart::Ending;
use crate::task::runner as task_runner;

const MAILBOX: usize = 16;

/// Arguments of an allocation runner.
pub(crate) struct Start {
    pub site: Arc<Site>,
    pub board: Arc<StatusBoard>,
    pub row: AllocRow,
    /// Task rows recovered from the journal, or `None` for a new allocation.
    pub tasks: Option<BTreeMap<String, TaskRow>>,
    /// Notified when the allocation has ended or been removed.
    pub changed: Arc<Notify>,
}

struct Runner {
    site: Arc<Site>,
    board: Arc<StatusBoard>,
    row: AllocRow,
    dir: AllocDir,
    life: Lifecycle,
    lines: BTreeMap<String, TaskLine>,
    attached: watch::Sender<Arc<Attached>>,
    services: Services,
    changed: Arc<Notify>,
    tasks_changed: Arc<Notify>,
    wake: Option<Steady>,
    /// Start of health tracking. It is reset by an agent restart, because the allocation was
    /// unobserved and its checks start over.
    since: Steady,
    /// `AllocRow::began` in monotonic time.
    began: Option<Steady>,
    work: FuturesUnordered<BoxFuture<'static, Done>>,
    told: Option<Allocation>,
    /// Whether setup is in progress.
    attaching: bool,
    /// Whether the row was saved during setup, and therefore without the result of setup.
    is_overtaken: bool,
    remains: Remains,
    out: watch::Sender<View>,
}

/// Spawns the runner. Returns once all tasks are reattached or waiting to start.
pub(crate) async fn run(start: Start, tasks: &Tasks) -> AllocLine {
    let (orders, mailbox) = mpsc::channel(MAILBOX);
    let is_journaled = start.tasks.is_some();
    let mut runner = Runner::new(start, tasks).await;
    runner.begin(is_journaled);
    let line = AllocLine { orders, view: runner.out.subscribe(), tasks: runner.lines.clone() };
    let name = runner.row.alloc.id.short().to_owned();
    tasks.spawn(&name, runner.run(mailbox, tasks.stop_token()));
    line
}

/// Progress of removing the allocation's files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Remains {
    /// The files still exist.
    Files,
    /// Removal is in progress.
    Going,
    /// Removal has finished or failed.
    Nothing,
}

impl Runner {
    async fn new(start: Start, tasks: &Tasks) -> Self {
        let Start { site, board, row, tasks: mut rows, changed } = start;
        let is_new = rows.is_none();
        let tasks_changed = Arc::new(Notify::new());
        let attached = watch::channel(Arc::new(Attached::default())).0;
        let mut lines = BTreeMap::new();
        let group = row.alloc.group().cloned().unwrap_or_default();
        for task in &group.tasks {
            let row_of_task = rows
                .as_mut()
                .map(|rows| rows.remove(&task.name).unwrap_or_default())
                .filter(|_| !is_new);
            let start = task_runner::Start {
                site: Arc::clone(&site),
                alloc: Arc::clone(&row.alloc),
                task: task.name.clone(),
                row: row_of_task,
                attached: attached.subscribe(),
                changed: Arc::clone(&tasks_changed),
            };
            lines.insert(task.name.clone(), task_runner::run(start, tasks).await);
        }
        let reports = group.tasks.iter().filter_map(|task| {
            lines.get(&task.name).map(|line: &TaskLine| (task, line.view.borrow().report))
        });
        let life = Lifecycle::new(reports, group.shutdown_delay);
        let view = View {
            alloc: Arc::clone(&row.alloc),
            cluster: Arc::clone(&row.cluster),
            ended: row.ended,
            stopping: row.ended,
            gone: false,
            checks: Arc::default(),
        };
        Self {
            dir: AllocDir::new(&site.settings.alloc_dir, &row.alloc.id),
            board,
            since: context::steady(),
            began: context::recalled(row.began),
            row,
            life,
            lines,
            attached,
            services: Services::new(site.trust.clone(), site.settings.lists_unhealthy),
            site,
            changed,
            tasks_changed,
            wake: None,
            work: FuturesUnordered::new(),
            told: None,
            attaching: false,
            is_overtaken: false,
            remains: Remains::Files,
            out: watch::channel(view).0,
        }
    }

    /// Starts the first background operation. `is_journaled` is set for a recovered allocation.
    fn begin(&mut self, is_journaled: bool) {
        // The previous agent may have exited before the tasks stopped.
        if self.row.doomed && (self.row.ended || self.lines.is_empty() || self.tasks_are_over()) {
            self.destroy();
        } else if self.row.ended || self.tasks_are_over() {
            // No setup is needed. Teardown is idempotent.
            self.work.push(Box::pin(detached(self.parts())));
        } else {
            self.attaching = true;
            self.work.push(Box::pin(attached(self.parts(), is_journaled)));
        }
    }

    fn tasks_are_over(&self) -> bool {
        !self.lines.is_empty()
            && self.lines.values().all(|line| line.view.borrow().state.state == TaskPhase::Dead)
    }

    fn parts(&self) -> Parts {
        (Arc::clone(&self.site), self.row.clone(), self.dir.clone())
    }

    async fn run(mut self, mut mailbox: mpsc::Receiver<Order>, stop: Stop) {
        self.publish();
        let views = self.lines.values().map(|line| line.view.clone()).collect();
        let mut at_rest = std::pin::pin!(at_rest(views, stop));
        let mut leaving = false;
        while self.remains != Remains::Nothing && (!leaving || self.is_undoing()) {
            let actions = tokio::select! {
                biased;
                // Running tasks keep running. The next agent reattaches to them.
                () = &mut at_rest, if !leaving => {
                    leaving = true;
                    self.look()
                }
                order = mailbox.recv() => match order {
                    Some(order) => self.obey(order).await,
                    None => return,
                },
                // Cancel safe: `FuturesUnordered` keeps its pending futures.
                Some(done) = self.work.next() => self.completed(done),
                () = self.tasks_changed.notified() => self.look(),
                answer = self.services.next() => {
                    let needs = self.services.judge(answer, &self.row.alloc.name, context::steady());
                    self.serve(needs).await;
                    Vec::new()
                }
                () = context::until_steady(self.wake) => {
                    self.wake = None;
                    self.life.step(Event::Tick, context::steady())
                }
            };
            self.act_all(actions).await;
            let needs = self.services.tend(&self.presences(), &self.lines, context::steady());
            self.serve(needs).await;
            let mut actions = self.watch_contact();
            actions.extend(self.watch_age());
            self.act_all(actions).await;
            self.watch_health().await;
            self.publish();
        }
    }

    /// Returns whether shutdown must wait for a teardown in progress. A setup for tasks that should
    /// keep running is left to the next agent.
    fn is_undoing(&self) -> bool {
        !self.work.is_empty() && (!self.attaching || self.life.is_stopping())
    }

    fn delay(&self) -> Delay {
        let skip = self.row.alloc.desired_transition.no_shutdown_delay == Some(true);
        let skip = skip || self.row.doomed;
        if skip { Delay::Skip } else { Delay::Observe }
    }

    async fn obey(&mut self, order: Order) -> Vec<Action> {
        match order {
            Order::Update(alloc) => self.update(alloc).await,
            Order::Moved if self.row.ended => Vec::new(),
            Order::Moved => {
                let node = Arc::clone(&self.site.node.borrow());
                let alloc = network::with_node_addresses(Arc::clone(&self.row.alloc), &node);
                self.update(alloc).await
            }
            Order::Destroy => {
                self.row.doomed = true;
                self.save();
                if self.row.ended {
                    self.destroy();
                    return Vec::new();
                }
                self.stop(Delay::Skip)
            }
            Order::StartOver { reason, reply } => {
                let refused = self.life.is_stopping() || self.row.alloc.is_server_terminal();
                // The caller may have been cancelled.
                drop(reply.send(if refused { Err(ClientError::ShouldNotRun) } else { Ok(()) }));
                if refused {
                    return Vec::new();
                }
                self.life.step(Event::StartOver { reason }, context::steady())
            }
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
            (self.row.since, self.since) = (context::now(), context::steady());
        }
        // After a snapshot restore, the servers may consider a stopped allocation to be running.
        let was_unwanted = self.row.alloc.is_server_terminal();
        self.row.recalled |= self.row.ended && was_unwanted && !alloc.is_server_terminal();
        self.told.take_if(|told| told.client_status != alloc.client_status);
        self.row.alloc = Arc::clone(&alloc);
        self.save();
        if let Some(group) = alloc.group() {
            self.life.renew(group);
        }
        for line in self.lines.values() {
            line.tell(TaskOrder::Update(Arc::clone(&alloc))).await;
        }
        if alloc.is_server_terminal() {
            return self.stop(self.delay());
        }
        if self.attaching { Vec::new() } else { self.offer() }
    }

    /// Stops all tasks.
    fn stop(&mut self, delay: Delay) -> Vec<Action> {
        let mut actions = Vec::new();
        if !self.row.services.is_empty() {
            actions.extend(self.life.step(Event::Listed, context::steady()));
        }
        let event = if self.row.expired { Event::Expire(delay) } else { Event::Stop(delay) };
        actions.extend(self.life.step(event, context::steady()));
        actions
    }

    /// Resolves the services, and records a task event for each error.
    fn offer(&mut self) -> Vec<Action> {
        let node = Arc::clone(&self.site.node.borrow());
        let attached = Arc::clone(&self.attached.borrow());
        let ground = Ground {
            alloc: &self.row.alloc,
            node: &node,
            region: &self.site.settings.region,
            inside: attached.status.as_ref(),
        };
        let problems = self.services.offer(ground, &self.row.services);
        problems.iter().flat_map(|message| self.told_to_all("Service", message)).collect()
    }

    fn told_to_all(&self, source: &'static str, message: &str) -> Vec<Action> {
        let tell = |task: &String| {
            let happening = Happening::Source { source, message: message.to_owned() };
            Action::Tell { task: task.clone(), happening }
        };
        self.lines.keys().map(tell).collect()
    }

    fn completed(&mut self, done: Done) -> Vec<Action> {
        match done {
            Done::Attached(result) => self.attached(result),
            Done::Left => self.life.step(Event::Left, context::steady()),
            Done::Detached(failures) => {
                self.tell_failures(&failures);
                self.row.ended = true;
                self.save();
                if self.row.doomed {
                    self.destroy();
                }
                Vec::new()
            }
            Done::Removed(failures) => {
                self.tell_failures(&failures);
                if failures.is_empty() {
                    self.forget();
                } else {
                    // Keep the journal row, so that the next agent retries.
                    self.remains = Remains::Nothing;
                }
                Vec::new()
            }
        }
    }

    fn attached(&mut self, result: Result<Box<(Attached, AllocRow)>, String>) -> Vec<Action> {
        let runs = self.lines.values().any(|line| line.view.borrow().running);
        if let Err(reason) = &result
            && runs
            && !self.life.is_stopping()
        {
            // The tasks were started by a previous agent. A failed recovery, such as on a full
            // disk, is no reason to stop them.
            tracing::warn!(alloc = %self.row.alloc.id, %reason, "failed to recover the allocation; its tasks keep running, retrying");
            self.work.push(Box::pin(attached_later(self.parts())));
            return if self.is_unwanted() { self.stop(self.delay()) } else { Vec::new() };
        }
        self.attaching = false;
        let mut actions = match result {
            Ok(made) => {
                let (attached, written) = *made;
                self.row.network.clone_from(&written.network);
                if std::mem::take(&mut self.is_overtaken) || self.row != written {
                    self.save();
                }
                let is_severed = runs && attached.is_new_network;
                self.attached.send_replace(Arc::new(attached));
                let mut actions = self.offer();
                actions.extend(self.life.step(Event::Ready, context::steady()));
                if is_severed {
                    let reason = "The allocation's network was recreated".to_owned();
                    actions.extend(self.life.step(Event::StartOver { reason }, context::steady()));
                }
                actions
            }
            Err(reason) => {
                tracing::warn!(alloc = %self.row.alloc.id, %reason, "failed to set up the allocation");
                if let Some(what) = node::shortage(&reason) {
                    self.site.tell(&format!("Allocations are failing: the host is out of {what}"));
                }
                self.life.step(Event::NotReady(reason), context::steady())
            }
        };
        if self.life.is_done() {
            actions.push(Action::Finish);
        } else if self.is_unwanted() {
            // Resume the stop that the previous agent did not finish.
            actions.extend(self.stop(self.delay()));
        }
        actions
    }

    /// Returns whether the allocation should be stopped.
    fn is_unwanted(&self) -> bool {
        let AllocRow { alloc, doomed, forsaken, expired, .. } = &self.row;
        alloc.is_server_terminal() || *doomed || *forsaken || *expired
    }

    fn tell_failures(&self, failures: &[String]) {
        for failure in failures {
            tracing::warn!(alloc = %self.row.alloc.id, %failure, "failed to clean up the allocation");
        }
    }

    fn forget(&mut self) {
        self.remains = Remains::Nothing;
        if let Err(error) = self.site.journal.note(vec![Entry::Forget(&self.row.alloc.id)]) {
            tracing::warn!(alloc = %self.row.alloc.id, error = %error::chain(&error), "failed to remove the allocation from the journal");
        }
    }

    fn destroy(&mut self) {
        if self.remains != Remains::Files {
            return;
        }
        self.remains = Remains::Going;
        self.work.push(Box::pin(removed(self.parts())));
    }

    fn look(&mut self) -> Vec<Action> {
        let mut actions = Vec::new();
        if !self.row.services.is_empty() {
            actions.extend(self.life.step(Event::Listed, context::steady()));
        }
        for (task, line) in &self.lines {
            let report = line.view.borrow().report;
            let event = Event::Report { task: task.clone(), report };
            actions.extend(self.life.step(event, context::steady()));
        }
        actions
    }

    async fn act_all(&mut self, actions: Vec<Action>) {
        for action in actions {
            self.act(action).await;
        }
    }

    async fn act(&mut self, action: Action) {
        let (task, order) = match action {
            Action::Open(task) => (task, TaskOrder::Open),
            Action::Kill { task, delay } => (task, TaskOrder::Kill(delay)),
            Action::Tell { task, happening } => (task, TaskOrder::Tell(happening)),
            Action::Fail { task, reason } => (task, TaskOrder::Fail(reason)),
            Action::StartOver { task, reason } => (task, TaskOrder::StartOver(reason)),
            Action::Leave => {
                self.publish();
                // If the servers stopped the allocation, the same command already deregistered its
                // services.
                let is_out = self.row.alloc.is_server_terminal();
                let board = (!is_out).then(|| Arc::clone(&self.board));
                let alloc = Arc::clone(&self.row.alloc);
                self.work.push(Box::pin(left(board, Arc::clone(&self.site), alloc)));
                return;
            }
            Action::WakeAt(time) => {
                self.wake_at(time);
                return;
            }
            // Teardown follows when the setup in progress completes.
            Action::Finish if self.attaching => return,
            Action::Finish => {
                self.work.push(Box::pin(detached(self.parts())));
                return;
            }
        };
        if let Some(line) = self.lines.get(&task) {
            line.tell(order).await;
        }
    }

    fn wake_at(&mut self, time: Steady) {
        context::sooner(&mut self.wake, time);
    }

    fn task_states(&self) -> BTreeMap<String, TaskState> {
        self.lines
            .iter()
            .map(|(task, line)| (task.clone(), line.view.borrow().state.clone()))
            .collect()
    }

    /// Performs the actions that the checks requested.
    async fn serve(&mut self, needs: Needs) {
        if let Some(time) = needs.wake {
            self.wake_at(time);
        }
        for (name, reason) in needs.restarts {
            let is_meant = |task: &String| name.is_empty() || *task == name;
            for (_, line) in self.lines.iter().filter(|(task, _)| is_meant(task)) {
                // Ignore the reply: a task that is no longer running needs no restart.
                let (reply, _) = oneshot::channel();
                let (reason, counted_as) = (reason.clone(), Ending::Unhealthy);
                line.tell(TaskOrder::Restart { reason, counted_as, reply }).await;
            }
        }
    }

    /// Returns the availability of each task, or nothing while the allocation is stopping.
    fn presences(&self) -> Presences {
        if self.life.is_stopping() {
            return Presences::new();
        }
        services::presences(&self.row.alloc, &self.lines)
    }

    /// Updates the service registrations in the row.
    fn list_services(&mut self) {
        let services = self.services.listed(&self.presences(), &self.row.services);
        if services != self.row.services {
            self.row.services = services;
            self.save();
        }
    }

    fn save(&mut self) {
        self.is_overtaken |= self.attaching;
        if let Err(error) = self.site.journal.note(vec![Entry::Alloc(&self.row)]) {
            tracing::warn!(alloc = %self.row.alloc.id, error = %error::chain(&error), "failed to journal the allocation");
        }
    }
}

/// Completes once the agent is stopping and all task runners have exited.
async fn at_rest(views: Vec<watch::Receiver<TaskView>>, stop: Stop) {
    stop.cancelled().await;
    for mut view in views {
        // `changed` fails when the task runner exits.
        while view.changed().await.is_ok() {}
    }
}
