//! State machine that starts and stops the tasks of an allocation in order.
//!
//! ```text
//!             Ready                      all tasks are dead
//!   SettingUp ─────▶ Running ──────────────────────────────────▶ Done
//!       │               │  ▲ all tasks are waiting again
//!       │     StartOver ▼  │
//!       │            Restarting
//!       │               │
//!       │   Stop · a task failed · the leader exited · only sidecars are left
//!       │               ▼
//!       │         Deregistering ──▶ Delaying ── group shutdown_delay (Stop only) ──▶ Stopping ──▶ Done
//!       │                                                                              ▲
//!       └──── Stop, NotReady ──────────────────────────────────────────────────────────┘
//!
//!   Deregistering:    removes the services from the catalog and from rendered templates
//!   Running starts:   prestart ▶ main ▶ poststart           (poststop when all others are dead)
//!   Stopping kills:   leader ▶ other tasks ▶ sidecars, waiting for each, then starts poststop
//!   Restarting stops the tasks in the same order
//! ```
//!
//! The next tasks to start are derived from the task states alone, so nothing here is persisted.
//!
//! Pure: no I/O, clock or randomness.

mod restart;

use std::collections::BTreeMap;

use stead_model::task::Task;
use stead_model::{MonotonicTime, Nanos, TaskGroup};

pub(crate) use self::restart::stop_rank;
use crate::task::event::TaskEventKind;
use crate::task::lifecycle::ShutdownDelay;

/// Position of a task in the group's lifecycle.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LifecycleHook {
    /// Must complete successfully before the main tasks start.
    Prestart,
    /// Starts before the main tasks and runs alongside them.
    PrestartSidecar,
    /// A main task.
    Main,
    /// Starts once the main tasks are running.
    Poststart,
    /// Starts once the main tasks are running, and runs alongside them.
    PoststartSidecar,
    /// Starts when all other tasks are dead.
    Poststop,
}

impl LifecycleHook {
    /// Reads the task's `lifecycle` block.
    pub fn of(task: &Task) -> Self {
        let Some(lifecycle) = &task.lifecycle else { return Self::Main };
        match (lifecycle.hook.as_str(), lifecycle.sidecar) {
            ("prestart", false) => Self::Prestart,
            ("prestart", true) => Self::PrestartSidecar,
            ("poststart", false) => Self::Poststart,
            ("poststart", true) => Self::PoststartSidecar,
            ("poststop", _) => Self::Poststop,
            (_, _) => Self::Main,
        }
    }

    /// Returns whether the task runs alongside the main tasks and stops with them.
    pub fn is_sidecar(self) -> bool {
        match self {
            Self::PrestartSidecar | Self::PoststartSidecar => true,
            Self::Prestart | Self::Main | Self::Poststart | Self::Poststop => false,
        }
    }

    /// Returns the position of a task in a stop or a restart. Equal positions stop together.
    fn stop_rank(self, is_leader: bool) -> u8 {
        match self {
            Self::Prestart | Self::Main | Self::Poststart => u8::from(!is_leader),
            Self::PrestartSidecar | Self::PoststartSidecar => 2,
            Self::Poststop => 3,
        }
    }
}

/// Status that a task runner reports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TaskReport {
    /// Current status.
    pub stand: TaskStatus,
    /// Number of [`Action::StartOver`] commands that the task has processed.
    pub rounds: u64,
}

/// Status of a task within the group's lifecycle.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TaskStatus {
    /// Not yet allowed to start.
    Waiting,
    /// Starting or restarting.
    Pending,
    /// The process is running.
    Running,
    /// Stopped and not restarting.
    Dead {
        /// Whether the task failed.
        failed: bool,
    },
}

/// Input of [`Lifecycle::step`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// The directory and network are set up.
    Ready,
    /// Setup failed, with a human-readable reason.
    NotReady(String),
    /// A task reported its status.
    Report {
        /// Name of the task.
        task: String,
        /// New status.
        report: TaskReport,
    },
    /// Stop all tasks.
    Stop(ShutdownDelay),
    /// Stop all tasks and skip the poststop tasks.
    Expire(ShutdownDelay),
    /// Stop all tasks and start them again in order.
    StartOver {
        /// Human-readable reason.
        reason: String,
    },
    /// The allocation has registered services.
    Listed,
    /// The services are deregistered, or the wait timed out.
    Left,
    /// The timer fired.
    Tick,
}

/// Output of [`Lifecycle::step`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Allow the task to start.
    Open(String),
    /// Stop the task.
    Kill {
        /// Name of the task.
        task: String,
        /// Whether its `shutdown_delay` applies.
        delay: ShutdownDelay,
    },
    /// Record a task event.
    Tell {
        /// Name of the task.
        task: String,
        /// Event to record.
        happening: TaskEventKind,
    },
    /// Mark the task as failed without starting it.
    Fail {
        /// Name of the task.
        task: String,
        /// Human-readable reason.
        reason: String,
    },
    /// Stop the task if it is running, and return it to `Waiting`.
    StartOver {
        /// Name of the task.
        task: String,
        /// Human-readable reason.
        reason: String,
    },
    /// Deregister the services, then send [`Event::Left`].
    Leave,
    /// Send `Tick` at this time.
    WakeAt(MonotonicTime),
    /// All tasks are dead. Release the shared resources.
    Finish,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Stage {
    SettingUp,
    Running,
    Restarting,
    /// `linger` is the delay between deregistration and the first kill.
    Deregistering {
        delay: ShutdownDelay,
        linger: Nanos,
    },
    Delaying {
        until: MonotonicTime,
    },
    Stopping {
        delay: ShutdownDelay,
    },
    Done,
}

#[derive(Debug, Clone)]
#[expect(clippy::struct_excessive_bools, reason = "independent flags")]
struct Entry {
    hook: LifecycleHook,
    leader: bool,
    report: TaskReport,
    released: bool,
    killed: bool,
    restart: restart::Progress,
}

impl Entry {
    fn rank(&self) -> u8 {
        self.hook.stop_rank(self.leader)
    }

    fn is_dead(&self) -> bool {
        matches!(self.report.stand, TaskStatus::Dead { .. })
    }

    fn failed(&self) -> bool {
        self.report.stand == TaskStatus::Dead { failed: true }
    }

    fn has_started(&self) -> bool {
        matches!(self.report.stand, TaskStatus::Running | TaskStatus::Dead { .. })
    }
}

/// Lifecycle state of the tasks of one allocation.
#[derive(Debug, Clone)]
#[expect(clippy::struct_excessive_bools, reason = "independent flags")]
pub struct Lifecycle {
    stage: Stage,
    tasks: BTreeMap<String, Entry>,
    shutdown_delay: Nanos,
    ready: bool,
    /// Whether any of its services are registered.
    registered: bool,
    /// Whether poststop tasks are skipped.
    expired: bool,
    /// Whether the tasks exit and start on their own, and the allocation runs until it is stopped.
    pub(crate) keeps_tasks: bool,
    /// Pairs of tasks of which the first must have exited before the second is stopped.
    pub(crate) stop_order: Vec<(String, String)>,
}

impl Lifecycle {
    /// Creates the state from the group's tasks and their current reports.
    pub fn new<'a>(
        tasks: impl IntoIterator<Item = (&'a Task, TaskReport)>,
        shutdown_delay: Option<Nanos>,
    ) -> Self {
        let entry = |(task, report): (&Task, TaskReport)| {
            let entry = Entry {
                hook: LifecycleHook::of(task),
                leader: task.leader,
                report,
                released: false,
                killed: false,
                restart: restart::Progress::None,
            };
            (task.name.clone(), entry)
        };
        Self {
            stage: Stage::SettingUp,
            tasks: tasks.into_iter().map(entry).collect(),
            shutdown_delay: shutdown_delay.unwrap_or_default(),

            ready: false,
            registered: false,
            expired: false,
            keeps_tasks: false,
            stop_order: Vec::new(),
        }
    }

    /// Applies an in-place update of the group.
    pub fn renew(&mut self, group: &TaskGroup) {
        self.shutdown_delay = group.shutdown_delay.unwrap_or_default();
        for task in &group.tasks {
            if let Some(entry) = self.tasks.get_mut(&task.name) {
                (entry.hook, entry.leader) = (LifecycleHook::of(task), task.leader);
            }
        }
    }

    /// Returns whether all tasks have finished.
    pub fn is_done(&self) -> bool {
        self.stage == Stage::Done
    }

    /// Returns whether the allocation is stopping or has stopped.
    pub fn is_stopping(&self) -> bool {
        match self.stage {
            Stage::Deregistering { .. }
            | Stage::Delaying { .. }
            | Stage::Stopping { .. }
            | Stage::Done => true,
            Stage::SettingUp | Stage::Running | Stage::Restarting => false,
        }
    }

    /// Applies `event` and returns the actions to perform.
    pub fn step(&mut self, event: Event, now: MonotonicTime) -> Vec<Action> {
        let mut actions = Vec::new();
        match event {
            Event::Ready => {
                self.ready = true;
                if self.stage == Stage::SettingUp {
                    self.stage = Stage::Running;
                }
            }
            Event::NotReady(reason) => self.fail_all(&reason, &mut actions),
            Event::Report { task, report } => {
                if let Some(entry) = self.tasks.get_mut(&task) {
                    // A task that wakes from its sleep needs another release.
                    entry.released &= report.stand != TaskStatus::Waiting
                        || entry.report.stand == TaskStatus::Waiting;
                    entry.report = report;
                }
            }
            Event::Stop(delay) => self.stop(delay, now, &mut actions),
            Event::Expire(delay) => {
                self.expired = true;
                self.stop(delay, now, &mut actions);
            }
            Event::StartOver { reason } => self.begin_restart(&reason, |_| true, &mut actions),
            Event::Listed => self.registered = true,
            Event::Left => {
                self.registered = false;
                if let Stage::Deregistering { delay, linger } = self.stage {
                    self.linger(delay, linger, now, &mut actions);
                }
            }
            Event::Tick => self.tick(now, &mut actions),
        }
        self.advance(now, &mut actions);
        actions
    }

    fn fail_all(&mut self, reason: &str, actions: &mut Vec<Action>) {
        if self.stage != Stage::SettingUp {
            return;
        }
        self.stage = Stage::Stopping { delay: ShutdownDelay::Skip };
        for (task, entry) in self.tasks.iter_mut().filter(|(_, entry)| !entry.is_dead()) {
            entry.killed = true;
            actions.push(Action::Fail { task: task.clone(), reason: reason.to_owned() });
        }
    }

    fn stop(&mut self, delay: ShutdownDelay, now: MonotonicTime, actions: &mut Vec<Action>) {
        match self.stage {
            Stage::SettingUp | Stage::Running | Stage::Restarting => {
                self.deregister(delay, self.shutdown_delay, now, actions);
            }
            Stage::Deregistering { linger, .. } if delay == ShutdownDelay::Skip => {
                self.stage = Stage::Deregistering { delay, linger };
            }
            Stage::Delaying { .. } if delay == ShutdownDelay::Skip => {
                self.stage = Stage::Stopping { delay };
            }
            Stage::Stopping { delay: ShutdownDelay::Observe } if delay == ShutdownDelay::Skip => {
                self.stage = Stage::Stopping { delay };
                for entry in self.tasks.values_mut().filter(|entry| !entry.is_dead()) {
                    // Send the kill again, this time without the delay.
                    entry.killed = false;
                }
            }
            Stage::Deregistering { .. }
            | Stage::Delaying { .. }
            | Stage::Stopping { .. }
            | Stage::Done => {}
        }
    }

    /// Begins stopping, with deregistration first if there are services.
    fn deregister(
        &mut self,
        delay: ShutdownDelay,
        linger: Nanos,
        now: MonotonicTime,
        actions: &mut Vec<Action>,
    ) {
        if self.registered {
            self.stage = Stage::Deregistering { delay, linger };
            actions.push(Action::Leave);
        } else {
            self.linger(delay, linger, now, actions);
        }
    }

    fn linger(
        &mut self,
        delay: ShutdownDelay,
        linger: Nanos,
        now: MonotonicTime,
        actions: &mut Vec<Action>,
    ) {
        let live = self.tasks.values().any(|entry| entry.has_started() && !entry.is_dead());
        if delay == ShutdownDelay::Observe && linger.0 > 0 && live {
            let until = now.plus(linger);
            self.stage = Stage::Delaying { until };
            let happening = TaskEventKind::WaitingForShutdownDelay(linger);
            actions.extend(
                self.live().map(|task| Action::Tell {
                    task: task.to_owned(),
                    happening: happening.clone(),
                }),
            );
            actions.push(Action::WakeAt(until));
        } else {
            self.stage = Stage::Stopping { delay };
        }
    }

    fn tick(&mut self, now: MonotonicTime, actions: &mut Vec<Action>) {
        if let Stage::Delaying { until } = self.stage {
            if now >= until {
                self.stage = Stage::Stopping { delay: ShutdownDelay::Observe };
            } else {
                actions.push(Action::WakeAt(until));
            }
        }
    }

    fn live(&self) -> impl Iterator<Item = &str> {
        self.tasks
            .iter()
            .filter(|(_, entry)| !entry.is_dead() && entry.hook != LifecycleHook::Poststop)
            .map(|(task, _)| task.as_str())
    }

    /// Performs every transition that the current task states allow.
    fn advance(&mut self, now: MonotonicTime, actions: &mut Vec<Action>) {
        if self.stage == Stage::Restarting {
            self.restart_next(actions);
        }
        if self.stage == Stage::Running && !self.keeps_tasks {
            self.stop_if_finished(now, actions);
        }
        if self.stage == Stage::Running {
            self.release_tasks(actions);
        }
        if let Stage::Stopping { delay } = self.stage {
            self.kill_next(delay, actions);
        }
        let all_dead = self.tasks.values().all(Entry::is_dead);
        let can_finish = match self.stage {
            Stage::Running => !self.keeps_tasks,
            Stage::Deregistering { .. } | Stage::Stopping { .. } => true,
            Stage::SettingUp | Stage::Restarting | Stage::Delaying { .. } | Stage::Done => false,
        };
        if all_dead && can_finish {
            self.stage = Stage::Done;
            actions.push(Action::Finish);
        }
    }

    fn stop_if_finished(&mut self, now: MonotonicTime, actions: &mut Vec<Action>) {
        let Some(cause) = self.stop_cause() else { return };
        let live: Vec<String> = self.live().map(str::to_owned).collect();
        actions
            .extend(live.into_iter().map(|task| Action::Tell { task, happening: cause.clone() }));
        self.deregister(ShutdownDelay::Observe, Nanos::ZERO, now, actions);
    }

    /// Returns the event that requires the remaining tasks to stop, if any.
    fn stop_cause(&self) -> Option<TaskEventKind> {
        self.live().next()?;
        let before_poststop =
            || self.tasks.iter().filter(|(_, e)| e.hook != LifecycleHook::Poststop);
        if let Some((task, _)) = before_poststop().find(|(_, entry)| entry.failed()) {
            return Some(TaskEventKind::SiblingFailed(task.clone()));
        }
        if before_poststop().any(|(_, entry)| entry.leader && entry.is_dead()) {
            return Some(TaskEventKind::LeaderDead);
        }
        let mains_dead = before_poststop().all(|(_, e)| e.hook.is_sidecar() || e.is_dead());
        mains_dead.then_some(TaskEventKind::MainDead)
    }

    fn release_tasks(&mut self, actions: &mut Vec<Action>) {
        let main_started = self
            .tasks
            .values()
            .any(|entry| entry.hook == LifecycleHook::Main && entry.has_started());
        let prestarted = self.tasks.values().all(|entry| match entry.hook {
            LifecycleHook::Prestart => {
                main_started || entry.report.stand == TaskStatus::Dead { failed: false }
            }
            LifecycleHook::PrestartSidecar => main_started || entry.has_started(),
            LifecycleHook::Main
            | LifecycleHook::Poststart
            | LifecycleHook::PoststartSidecar
            | LifecycleHook::Poststop => true,
        });
        let main_up = prestarted
            && self
                .tasks
                .values()
                .all(|entry| entry.hook != LifecycleHook::Main || entry.has_started());
        let others_dead = self
            .tasks
            .values()
            .all(|entry| entry.hook == LifecycleHook::Poststop || entry.is_dead());
        for (task, entry) in &mut self.tasks {
            let open = match entry.hook {
                LifecycleHook::Prestart | LifecycleHook::PrestartSidecar => true,
                LifecycleHook::Main => prestarted,
                LifecycleHook::Poststart | LifecycleHook::PoststartSidecar => main_up,
                LifecycleHook::Poststop => others_dead,
            };
            let is_released = entry.released && !self.keeps_tasks;
            if !open || is_released || entry.report.stand != TaskStatus::Waiting {
                continue;
            }
            entry.released = true;
            // A prestart task whose exit was missed during agent downtime must not run again
            // alongside the main tasks.
            if entry.hook == LifecycleHook::Prestart && main_started {
                actions.push(Action::Kill { task: task.clone(), delay: ShutdownDelay::Skip });
            } else {
                actions.push(Action::Open(task.clone()));
            }
        }
    }

    fn kill_next(&mut self, delay: ShutdownDelay, actions: &mut Vec<Action>) {
        let rank = Entry::rank;
        let Some(next) = self.tasks.values().filter(|e| !e.is_dead()).map(rank).min() else {
            return;
        };
        let ready = self.ready && !self.expired;
        let is_due = |task: &String| {
            self.tasks.get(task).is_some_and(|it| !it.is_dead() && rank(it) == next)
        };
        let needed: Vec<_> = self
            .stop_order
            .iter()
            .filter(|(first, _)| is_due(first))
            .map(|(_, then)| then)
            .collect();
        for (task, entry) in &mut self.tasks {
            if entry.is_dead() || rank(entry) != next || needed.contains(&task) {
                continue;
            }
            let runs_poststop = next == 3 && ready;
            if runs_poststop && !entry.released {
                entry.released = true;
                actions.push(Action::Open(task.clone()));
            } else if !runs_poststop && !entry.killed {
                entry.killed = true;
                actions.push(Action::Kill { task: task.clone(), delay });
            }
        }
    }
}

#[cfg(test)]
mod tests;
