//! Event loop of one task. It feeds commands, process exits and timers to the `Lifecycle`, and
//! performs the resulting actions.
//!
//! The process outlives this loop and keeps running when the agent stops. The next agent reattaches
//! through the journal row, which is written before the driver starts anything.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use stead_driver::TaskHandle;
use stead_image::Image;
use stead_model::allocation::TaskPhase;
use stead_model::{Allocation, JobType, Steady, Timestamp};
use stead_sys::error;
use stead_sys::tasks::{Stop, Tasks};
use tokio::sync::{Notify, mpsc, watch};
use tokio_util::sync::CancellationToken;

use super::artifacts;
use super::background::{Done, clean, ended, find, force, taken_over};
use super::event::{Exit, Happening};
use super::handle::{Order, Reply, TaskLine, View};
use super::lifecycle::{Action, Event, Lifecycle, Terms};
use super::prepare::{self, Attached, Place, Prepared};
use super::restart::OnSuccess;
use crate::alloc::lifecycle::{Report, Role, Stand};
use crate::context::{self, Site};
use crate::error::ClientError;
use crate::journal::{Entry, TaskRow};
use crate::node;
use crate::template::handle::Templates;
use crate::template::runner as template;
use crate::workload::runner::Workload;

const MAILBOX: usize = 64;

/// Arguments of a task runner.
pub(crate) struct Start {
    pub site: Arc<Site>,
    pub alloc: Arc<Allocation>,
    pub task: String,
    /// Row recovered from the journal, or `None` for a new task.
    pub row: Option<TaskRow>,
    /// The allocation's shared resources. Set before the task is released.
    pub attached: watch::Receiver<Arc<Attached>>,
    /// Notified when the task's status changes.
    pub changed: Arc<Notify>,
}

struct Runner {
    site: Arc<Site>,
    alloc: Arc<Allocation>,
    task: String,
    workload: Arc<Workload>,
    changed: Arc<Notify>,
    life: Lifecycle,
    row: TaskRow,
    /// Templates that are rendered before the start and watched while the task runs.
    templates: Option<Templates>,
    prepared: Option<Box<Prepared>>,
    handle: Option<TaskHandle>,
    /// Protects the image from garbage collection while the task may run.
    image: Option<Image>,
    /// Lets background operations send progress events to this runner.
    mailbox: mpsc::WeakSender<Order>,
    wake: Option<Steady>,
    /// Monotonic time of the last start.
    started: Option<Steady>,
    /// Whether a force-kill loop is already running.
    is_forced: bool,
    /// Exit time of the process, which may fall into agent downtime.
    ended_at: Option<Timestamp>,
    preparing: CancellationToken,
    work: FuturesUnordered<BoxFuture<'static, Done>>,
    out: watch::Sender<View>,
}

/// Spawns the runner and returns its handle. A new task waits to be released, and a recovered task
/// is reattached.
pub(crate) async fn run(start: Start, tasks: &Tasks) -> TaskLine {
    let (orders, mailbox) = mpsc::channel(MAILBOX);
    let (site, attached) = (&start.site, &start.attached);
    let workload = Workload::new(site, &start.alloc, &start.task, attached, tasks);
    let mut runner = Runner::new(start, Arc::clone(&workload), orders.downgrade()).await;
    runner.catch_up();
    runner.publish();
    let view = runner.out.subscribe();
    runner.templates = runner.watch_templates(&orders, tasks);
    let templates = runner.templates.as_ref().map(Templates::health);
    let name = format!("{}/{}", runner.alloc.id.short(), runner.task);
    tasks.spawn(&name, workload.run(view.clone(), orders.downgrade()));
    tasks.spawn(&name, runner.run(mailbox, tasks.stop_token()));
    TaskLine { orders, view, templates }
}

/// Reads the task's restart and kill settings from the job.
fn terms(site: &Site, alloc: &Allocation, task: &str) -> Terms {
    let Ok(place) = Place::find(alloc, task) else {
        return Terms {
            policy: stead_model::policy::RestartPolicy::default(),
            on_success: OnSuccess::Complete,
            kill_timeout: site.settings.max_kill_timeout,
            shutdown_delay: stead_model::Nanos::ZERO,
        };
    };
    let role = Role::of(place.task);
    let goes_on = role == Role::Main || role.is_sidecar();
    let on_success = match place.job.kind {
        JobType::Service | JobType::System if goes_on => OnSuccess::Restart,
        JobType::Service | JobType::System | JobType::Batch | JobType::Sysbatch => {
            OnSuccess::Complete
        }
    };
    Terms {
        policy: place.task.restart_policy.clone(),
        on_success,
        kill_timeout: place.task.kill_timeout.min(site.settings.max_kill_timeout),
        shutdown_delay: place.task.shutdown_delay,
    }
}

impl Runner {
    async fn new(start: Start, workload: Arc<Workload>, mailbox: mpsc::WeakSender<Order>) -> Self {
        let Start { site, alloc, task, row, changed, .. } = start;
        let terms = terms(&site, &alloc, &task);
        let is_new = row.is_none();
        let row = row.unwrap_or_default();
        let mut work: FuturesUnordered<BoxFuture<'static, Done>> = FuturesUnordered::new();
        let found = if is_new { None } else { find(&site, &alloc, &task, &row).await };
        let image = row.image.as_ref().and_then(|id| {
            let store = site.images.as_ref()?;
            store.get(&id.parse().ok()?).inspect(|image| store.note_task(image))
        });
        let tracker = row.tracker.clone();
        let (life, handle) = match (row.state.state, found) {
            (TaskPhase::Dead, found) => {
                work.extend(
                    found.map(|found| -> BoxFuture<'static, Done> { Box::pin(clean(found)) }),
                );
                (Lifecycle::ended(terms, tracker, row.state.failed), None)
            }
            // The handle is kept so that its remains are destroyed before the next start.
            (TaskPhase::Pending | TaskPhase::Running, found) if row.is_over => {
                (Lifecycle::new(terms, tracker), found)
            }
            (TaskPhase::Pending | TaskPhase::Running, Some(found)) => {
                work.push(Box::pin(taken_over(found.clone())));
                let asked = context::recalled(row.asked_at);
                (Lifecycle::taken_over(terms, tracker, row.purpose, asked), Some(found))
            }
            (TaskPhase::Pending | TaskPhase::Running, None) => {
                (Lifecycle::new(terms, tracker), None)
            }
        };
        let view = View {
            state: row.state.clone(),
            started: None,
            report: Report { stand: Stand::Waiting, rounds: 0 },
            handle: None,
            running: false,
            image: None,
        };
        let mut runner = Self {
            site,
            alloc,
            task,
            workload,
            changed,
            life,
            row,
            templates: None,
            prepared: None,
            handle,
            image,
            mailbox,
            wake: None,
            started: None,
            is_forced: false,
            ended_at: None,
            preparing: CancellationToken::new(),
            work,
            out: watch::channel(view).0,
        };
        if is_new {
            runner.tell(&Happening::Received);
            // Persist now, because the task may wait a long time to be released.
            runner.save();
        }
        runner
    }

    /// Resumes a stop that the previous agent began, and records a start that it did not live to
    /// record.
    fn catch_up(&mut self) {
        for action in self.life.resume(context::moment()) {
            self.act(action);
        }
        let running = self.handle.as_ref().filter(|_| !self.row.is_over);
        let started = running.and_then(TaskHandle::started_at).map(Timestamp);
        if let Some(at) = started.filter(|_| self.row.state.state == TaskPhase::Pending) {
            self.row.state.push(Happening::Started.at(at));
            self.row.state.started_at = at;
            self.row.state.state = TaskPhase::Running;
            self.save();
        }
        self.started = context::recalled(self.row.state.started_at);
    }

    /// Returns whether a kill or cleanup is in progress. Agent shutdown waits for it within its
    /// grace period, because no later agent may come to finish it.
    fn is_ending(&self) -> bool {
        self.life.is_ending() || (self.life.phase() == TaskPhase::Dead && self.handle.is_some())
    }

    async fn run(mut self, mut mailbox: mpsc::Receiver<Order>, stop: Stop) {
        loop {
            let event = tokio::select! {
                biased;
                // The process keeps running. The next agent reattaches.
                () = stop.cancelled(), if !self.is_ending() => {
                    if self.site.halts.load(Ordering::Acquire) {
                        self.halt().await;
                    }
                    return;
                }
                order = mailbox.recv() => match order {
                    Some(order) => self.obey(order),
                    None => return,
                },
                // Cancel safe: `FuturesUnordered` keeps its pending futures.
                Some(done) = self.work.next() => self.completed(done),
                () = context::until_steady(self.wake) => {
                    self.wake = None;
                    Some(Event::Tick)
                }
            };
            if let Some(event) = event {
                let actions = self.life.step(event, context::moment());
                for action in actions {
                    self.act(action);
                }
                self.settle();
            }
            self.publish();
        }
    }

    /// Stops the process gracefully for a host shutdown. The exit is not recorded, so the next
    /// agent starts the task again.
    async fn halt(mut self) {
        // Only one caller can wait for the exit at a time, so drop the existing waiter.
        self.work.clear();
        let handle = self.handle.as_ref().filter(|_| self.life.is_running());
        // If the task has just exited on its own, keep that exit.
        let Some(handle) = handle.filter(|one| one.signal(self.row.kill_signal).is_ok()) else {
            return;
        };
        let limit = self.life.kill_timeout().to_std();
        if tokio::time::timeout(limit, handle.wait()).await.is_err() {
            drop(force(handle.clone()).await);
        }
        handle.forget_end();
    }

    fn watch_templates(&self, orders: &mpsc::Sender<Order>, tasks: &Tasks) -> Option<Templates> {
        let start = template::Start {
            site: Arc::clone(&self.site),
            alloc: Arc::clone(&self.alloc),
            task: self.task.clone(),
            attached: self.workload.attached(),
            view: self.out.subscribe(),
            orders: orders.downgrade(),
            changed: Arc::clone(&self.changed),
            told: self.row.templates.clone(),
        };
        template::run(start, tasks)
    }

    fn obey(&mut self, order: Order) -> Option<Event> {
        match order {
            Order::Open => Some(Event::Open),
            Order::Kill(delay) => Some(Event::Kill { because: None, delay }),
            Order::Fail(reason) => Some(Event::Fail(reason)),
            Order::StartOver(reason) => Some(Event::StartOver { reason }),
            // Ignore template events, such as missing dependencies, once the task is dead.
            Order::Tell(Happening::Source { source: "Template", .. })
                if self.row.state.state == TaskPhase::Dead =>
            {
                None
            }
            Order::Tell(happening) => {
                self.tell(&happening);
                self.save();
                None
            }
            Order::Restart { reason, counted_as, reply } => {
                let running = self.life.is_running();
                answer(reply, if running { Ok(()) } else { Err(ClientError::NotRunning) });
                running.then_some(Event::Restart { reason, counted_as })
            }
            Order::Signal { name, number, reply } => {
                let sent = self.signal(&name, number);
                answer(reply, sent);
                None
            }
            Order::Rendered(templates) => {
                self.row.templates = templates;
                self.save();
                None
            }
            Order::Fetched(at) => {
                self.row.artifacts.insert(at);
                self.save();
                None
            }
            Order::Update(alloc) => {
                self.life.set_terms(terms(&self.site, &alloc, &self.task));
                if let Some(templates) = &self.templates {
                    templates.update(&alloc);
                }
                self.alloc = alloc;
                None
            }
        }
    }

    fn signal(&mut self, name: &str, number: i32) -> Result<(), ClientError> {
        let handle = self.handle.as_ref().filter(|_| self.life.is_running());
        let handle = handle.ok_or(ClientError::NotRunning)?.clone();
        self.tell(&Happening::Signaling(name.to_owned()));
        self.save();
        handle.signal(number).map_err(ClientError::Driver)
    }

    fn completed(&mut self, done: Done) -> Option<Event> {
        match done {
            Done::Prepared(prepared) => {
                (self.prepared, self.handle) = (Some(prepared), None);
                Some(Event::Prepared)
            }
            Done::NotPrepared { told, hopeless } => Some(Event::NotPrepared { told, hopeless }),
            Done::Started(handle) => {
                self.work.push(Box::pin(ended(handle.clone())));
                self.handle = Some(handle);
                self.site.crowd_changed.notify_one();
                Some(Event::Started)
            }
            Done::NotStarted { reason, hopeless } => Some(Event::NotStarted { reason, hopeless }),
            Done::Exited(exit) => {
                self.row.is_over = true;
                self.ended_at = Some(Timestamp(exit.finished_at));
                Some(Event::Exited(Exit {
                    code: exit.exit_code,
                    signal: exit.signal,
                    oom_killed: exit.oom_killed,
                    message: exit.err.unwrap_or_default(),
                }))
            }
            Done::Lost(reason) => {
                self.row.is_over = true;
                Some(Event::Lost(reason))
            }
            Done::Cleaned => {
                (self.handle, self.image) = (None, None);
                (self.row.handle, self.row.image) = (None, None);
                self.save();
                None
            }
            Done::Nothing => None,
        }
    }

    fn act(&mut self, action: Action) {
        match action {
            Action::Prepare => self.prepare(),
            Action::Abandon => self.preparing.cancel(),
            Action::Start => self.start(),
            Action::Signal => self.send_kill_signal(),
            Action::ForceKill => {
                if let Some(handle) = self.handle.clone().filter(|_| !self.is_forced) {
                    self.is_forced = true;
                    self.work.push(Box::pin(force(handle)));
                }
            }
            Action::Tell(happening) => self.tell(&happening),
            Action::CountRestart => {
                self.row.state.restarts += 1;
                self.row.state.last_restart = context::now();
            }
            Action::WakeAt(time) => self.wake = Some(time),
        }
    }

    fn prepare(&mut self) {
        if self.row.state.started_at.is_never() {
            self.tell(&Happening::Setup("Building Task Directory"));
        }
        self.preparing = CancellationToken::new();
        let cancelled = self.preparing.clone();
        let (site, alloc) = (Arc::clone(&self.site), Arc::clone(&self.alloc));
        // Keep the old handle until it is destroyed, because preparation may fail or be cancelled.
        let (task, old) = (self.task.clone(), self.handle.clone());
        let workload = Arc::clone(&self.workload);
        let (mailbox, templates) = (self.mailbox.clone(), self.templates.clone());
        let fetched = self.row.artifacts.clone();
        let note = move |order| {
            // With a full or closed mailbox, a progress event is lost or an artifact is downloaded
            // again.
            if let Some(mailbox) = mailbox.upgrade() {
                drop(mailbox.try_send(order));
            }
        };
        let made = async move {
            if let Some(old) = old
                && let Err(error) = old.destroy().await
            {
                let told = Happening::SetupFailure(error::chain(&error));
                return Done::NotPrepared { told, hopeless: false };
            }
            let prepared = async {
                let tell = |happening| note(Order::Tell(happening));
                let attached = workload.ready(tell).await?;
                artifacts::fetch(&site, &alloc, &task, &attached, &fetched, &note).await?;
                prepare::prepare(&site, &alloc, &task, &attached, templates.as_ref(), tell).await
            };
            match prepared.await {
                Ok(prepared) => Done::Prepared(Box::new(prepared)),
                Err(error) => {
                    Done::NotPrepared { told: error.happening(), hopeless: error.is_hopeless() }
                }
            }
        };
        self.work.push(Box::pin(async move {
            tokio::select! {
                biased;
                // Cancel safe: the store keeps completed layers, and a partial artifact is
                // overwritten.
                () = cancelled.cancelled() => Done::Nothing,
                done = made => done,
            }
        }));
    }

    /// Starts the prepared task. No journal commit is needed first: the allocation's row is
    /// durable, and the driver's state directory is derived from the allocation ID.
    fn start(&mut self) {
        let Some(prepared) = self.prepared.take() else { return };
        (self.is_forced, self.row.is_over, self.ended_at) = (false, false, None);
        self.row.kill_signal = prepared.kill_signal;
        self.row.asked_at = Timestamp::default();
        self.row.image = prepared.image.as_ref().map(|image| image.id.to_string());
        let Prepared { driver, plan, context, image, .. } = *prepared;
        self.image = image;
        let driver = match self.site.drivers.get(&driver) {
            Ok(driver) => driver,
            Err(error) => {
                let reason = error::chain(&error);
                let failed = async move { Done::NotStarted { reason, hopeless: true } };
                self.work.push(Box::pin(failed));
                return;
            }
        };
        self.row.handle = Some(driver.handle_of(&context));
        self.work.push(Box::pin(async move {
            match driver.start(plan, context).await {
                Ok(handle) => Done::Started(handle),
                Err(error) => Done::NotStarted {
                    hopeless: !error.is_recoverable(),
                    reason: error::chain(&error),
                },
            }
        }));
    }

    fn send_kill_signal(&mut self) {
        let Some(handle) = &self.handle else { return };
        let limit = self.life.kill_timeout().to_std();
        let asked =
            handle.signal(self.row.kill_signal).inspect(|()| self.row.asked_at = context::now());
        // The task has just exited or is unreachable. The runner's own timer sends SIGKILL if
        // needed.
        if let Err(error) = asked.and_then(|()| handle.kill_after(limit)) {
            tracing::debug!(alloc = %self.alloc.id, task = %self.task, error = %error::chain(&error), "failed to send the kill signal");
        }
    }

    /// Copies the lifecycle state into the row, and starts the cleanup of a dead task.
    fn settle(&mut self) {
        let (phase, now) = (self.life.phase(), context::now());
        let state = &mut self.row.state;
        if phase == TaskPhase::Running && state.state != TaskPhase::Running {
            (state.started_at, self.started) = (now, Some(context::steady()));
        }
        if phase == TaskPhase::Dead && state.state != TaskPhase::Dead {
            state.finished_at = self.ended_at.unwrap_or(now);
            self.workload.close();
            if let Some(handle) = self.handle.clone() {
                self.work.push(Box::pin(clean(handle)));
            }
        }
        if phase != TaskPhase::Dead {
            state.finished_at = Timestamp::NEVER;
        }
        state.state = phase;
        state.failed = self.life.has_failed();
        self.row.tracker = self.life.tracker().clone();
        self.row.purpose = self.life.purpose();
        self.save();
    }

    fn tell(&mut self, happening: &Happening) {
        if let Happening::DriverFailure(reason) = happening
            && let Some(what) = node::shortage(reason)
        {
            self.site.tell(&format!("Tasks are failing to start: the host is out of {what}"));
        }
        let ended = self.ended_at.filter(|_| matches!(happening, Happening::Terminated(_)));
        self.row.state.push(happening.at(ended.unwrap_or_else(context::now)));
    }

    fn save(&self) {
        let entry = Entry::Task(&self.alloc.id, &self.task, &self.row);
        if let Err(error) = self.site.journal.note(vec![entry]) {
            tracing::warn!(alloc = %self.alloc.id, task = %self.task, error = %error::chain(&error), "failed to journal the task state");
        }
    }

    fn publish(&mut self) {
        let cleaning = self.life.phase() == TaskPhase::Dead && self.handle.is_some();
        if cleaning {
            return;
        }
        let stand = match self.life.phase() {
            TaskPhase::Pending if self.life.is_waiting() => Stand::Waiting,
            TaskPhase::Pending => Stand::Pending,
            TaskPhase::Running => Stand::Running,
            TaskPhase::Dead => Stand::Dead { failed: self.life.has_failed() },
        };
        let view = View {
            state: self.row.state.clone(),
            started: self.started,
            report: Report { stand, rounds: self.life.rounds() },
            handle: self.handle.clone(),
            running: self.life.is_running(),
            image: self.image.as_ref().map(|image| image.id),
        };
        self.out.send_replace(view);
        self.changed.notify_one();
    }
}

fn answer(reply: Reply, result: Result<(), ClientError>) {
    // The caller may have been cancelled.
    drop(reply.send(result));
}
