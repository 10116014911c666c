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
//! ```
//!
//! The next tasks to start are derived from the task states alone, so nothing here is persisted.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use stead_model::task::Task;
use stead_model::{Nanos, Steady, TaskGroup};

use crate::task::event::Happening;
use crate::task::lifecycle::Delay;

/// Position of a task in the group's lifecycle.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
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

impl Role {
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
}

/// Status that a task runner reports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Report {
    /// Current status.
    pub stand: Stand,
    /// Number of [`Action::StartOver`] commands that the task has processed.
    pub rounds: u64,
}

/// Status of a task within the group's lifecycle.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stand {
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
        report: Report,
    },
    /// Stop all tasks.
    Stop(Delay),
    /// Stop all tasks and skip the poststop tasks.
    Expire(Delay),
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
        delay: Delay,
    },
    /// Record a task event.
    Tell {
        /// Name of the task.
        task: String,
        /// Event to record.
        happening: Happening,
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
    WakeAt(Steady),
    /// All tasks are dead. Release the shared resources.
    Finish,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Stage {
    SettingUp,
    Running,
    StartingOver,
    /// `linger` is the delay between deregistration and the first kill.
    Leaving {
        delay: Delay,
        linger: Nanos,
    },
    Lingering {
        until: Steady,
    },
    Stopping {
        delay: Delay,
    },
    Done,
}

#[derive(Debug, Clone)]
#[expect(clippy::struct_excessive_bools, reason = "independent flags")]
struct Entry {
    role: Role,
    leader: bool,
    report: Report,
    opened: bool,
    killed: bool,
}

impl Entry {
    fn is_dead(&self) -> bool {
        matches!(self.report.stand, Stand::Dead { .. })
    }

    fn failed(&self) -> bool {
        self.report.stand == Stand::Dead { failed: true }
    }

    fn has_begun(&self) -> bool {
        matches!(self.report.stand, Stand::Running | Stand::Dead { .. })
    }
}

/// Lifecycle state of the tasks of one allocation.
#[derive(Debug, Clone)]
#[expect(clippy::struct_excessive_bools, reason = "independent flags")]
pub struct Lifecycle {
    stage: Stage,
    tasks: BTreeMap<String, Entry>,
    shutdown_delay: Nanos,
    rounds: u64,
    ready: bool,
    /// Whether any of its services are registered.
    listed: bool,
    /// Whether poststop tasks are skipped.
    expired: bool,
}

impl Lifecycle {
    /// Creates the state from the group's tasks and their current reports.
    pub fn new<'a>(
        tasks: impl IntoIterator<Item = (&'a Task, Report)>,
        shutdown_delay: Option<Nanos>,
    ) -> Self {
        let entry = |(task, report): (&Task, Report)| {
            let entry = Entry {
                role: Role::of(task),
                leader: task.leader,
                report,
                opened: false,
                killed: false,
            };
            (task.name.clone(), entry)
        };
        Self {
            stage: Stage::SettingUp,
            tasks: tasks.into_iter().map(entry).collect(),
            shutdown_delay: shutdown_delay.unwrap_or_default(),
            rounds: 0,
            ready: false,
            listed: false,
            expired: false,
        }
    }

    /// Applies an in-place update of the group.
    pub fn renew(&mut self, group: &TaskGroup) {
        self.shutdown_delay = group.shutdown_delay.unwrap_or_default();
        for task in &group.tasks {
            if let Some(entry) = self.tasks.get_mut(&task.name) {
                (entry.role, entry.leader) = (Role::of(task), task.leader);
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
            Stage::Leaving { .. }
            | Stage::Lingering { .. }
            | Stage::Stopping { .. }
            | Stage::Done => true,
            Stage::SettingUp | Stage::Running | Stage::StartingOver => false,
        }
    }

    /// Applies `event` and returns the actions to perform.
    pub fn step(&mut self, event: Event, now: Steady) -> Vec<Action> {
        let mut actions = Vec::new();
        match event {
            Event::Ready => {
                self.ready = true;
                if self.stage == Stage::SettingUp {
                    self.stage = Stage::Running;
                }
            }
            Event::NotReady(reason) => self.give_up(&reason, &mut actions),
            Event::Report { task, report } => {
                if let Some(entry) = self.tasks.get_mut(&task) {
                    entry.report = report;
                }
            }
            Event::Stop(delay) => self.stop(delay, now, &mut actions),
            Event::Expire(delay) => {
                self.expired = true;
                self.stop(delay, now, &mut actions);
            }
            Event::StartOver { reason } => self.start_over(&reason, &mut actions),
            Event::Listed => self.listed = true,
            Event::Left => {
                self.listed = false;
                if let Stage::Leaving { delay, linger } = self.stage {
                    self.linger(delay, linger, now, &mut actions);
                }
            }
            Event::Tick => self.tick(now, &mut actions),
        }
        self.settle(now, &mut actions);
        actions
    }

    fn give_up(&mut self, reason: &str, actions: &mut Vec<Action>) {
        if self.stage != Stage::SettingUp {
            return;
        }
        self.stage = Stage::Stopping { delay: Delay::Skip };
        for (task, entry) in self.tasks.iter_mut().filter(|(_, entry)| !entry.is_dead()) {
            entry.killed = true;
            actions.push(Action::Fail { task: task.clone(), reason: reason.to_owned() });
        }
    }

    fn stop(&mut self, delay: Delay, now: Steady, actions: &mut Vec<Action>) {
        match self.stage {
            Stage::SettingUp | Stage::Running | Stage::StartingOver => {
                self.leave(delay, self.shutdown_delay, now, actions);
            }
            Stage::Leaving { linger, .. } if delay == Delay::Skip => {
                self.stage = Stage::Leaving { delay, linger };
            }
            Stage::Lingering { .. } if delay == Delay::Skip => {
                self.stage = Stage::Stopping { delay };
            }
            Stage::Stopping { delay: Delay::Observe } if delay == Delay::Skip => {
                self.stage = Stage::Stopping { delay };
                for entry in self.tasks.values_mut().filter(|entry| !entry.is_dead()) {
                    // Send the kill again, this time without the delay.
                    entry.killed = false;
                }
            }
            Stage::Leaving { .. }
            | Stage::Lingering { .. }
            | Stage::Stopping { .. }
            | Stage::Done => {}
        }
    }

    /// Begins stopping, with deregistration first if there are services.
    fn leave(&mut self, delay: Delay, linger: Nanos, now: Steady, actions: &mut Vec<Action>) {
        if self.listed {
            self.stage = Stage::Leaving { delay, linger };
            actions.push(Action::Leave);
        } else {
            self.linger(delay, linger, now, actions);
        }
    }

    fn linger(&mut self, delay: Delay, linger: Nanos, now: Steady, actions: &mut Vec<Action>) {
        let live = self.tasks.values().any(|entry| entry.has_begun() && !entry.is_dead());
        if delay == Delay::Observe && linger.0 > 0 && live {
            let until = now.plus(linger);
            self.stage = Stage::Lingering { until };
            let happening = Happening::WaitingForShutdownDelay(linger);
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

    fn start_over(&mut self, reason: &str, actions: &mut Vec<Action>) {
        if self.stage != Stage::Running {
            return;
        }
        self.stage = Stage::StartingOver;
        self.rounds += 1;
        for (task, entry) in &mut self.tasks {
            (entry.opened, entry.killed) = (false, false);
            actions.push(Action::StartOver { task: task.clone(), reason: reason.to_owned() });
        }
    }

    fn tick(&mut self, now: Steady, actions: &mut Vec<Action>) {
        if let Stage::Lingering { until } = self.stage {
            if now >= until {
                self.stage = Stage::Stopping { delay: Delay::Observe };
            } else {
                actions.push(Action::WakeAt(until));
            }
        }
    }

    fn live(&self) -> impl Iterator<Item = &str> {
        self.tasks
            .iter()
            .filter(|(_, entry)| !entry.is_dead() && entry.role != Role::Poststop)
            .map(|(task, _)| task.as_str())
    }

    /// Performs every transition that the current task states allow.
    fn settle(&mut self, now: Steady, actions: &mut Vec<Action>) {
        if self.stage == Stage::StartingOver {
            let back = |entry: &Entry| {
                entry.report.rounds >= self.rounds && entry.report.stand == Stand::Waiting
            };
            if self.tasks.values().all(back) {
                self.stage = Stage::Running;
            }
        }
        if self.stage == Stage::Running {
            self.look_for_an_end(now, actions);
        }
        if self.stage == Stage::Running {
            self.open_gates(actions);
        }
        if let Stage::Stopping { delay } = self.stage {
            self.kill_next(delay, actions);
        }
        let all_dead = self.tasks.values().all(Entry::is_dead);
        let may_end = match self.stage {
            Stage::Running | Stage::Leaving { .. } | Stage::Stopping { .. } => true,
            Stage::SettingUp | Stage::StartingOver | Stage::Lingering { .. } | Stage::Done => false,
        };
        if all_dead && may_end {
            self.stage = Stage::Done;
            actions.push(Action::Finish);
        }
    }

    fn look_for_an_end(&mut self, now: Steady, actions: &mut Vec<Action>) {
        let Some(cause) = self.end() else { return };
        let live: Vec<String> = self.live().map(str::to_owned).collect();
        actions
            .extend(live.into_iter().map(|task| Action::Tell { task, happening: cause.clone() }));
        self.leave(Delay::Observe, Nanos::ZERO, now, actions);
    }

    /// Returns the event that requires the remaining tasks to stop, if any.
    fn end(&self) -> Option<Happening> {
        self.live().next()?;
        let before_poststop = || self.tasks.iter().filter(|(_, e)| e.role != Role::Poststop);
        if let Some((task, _)) = before_poststop().find(|(_, entry)| entry.failed()) {
            return Some(Happening::SiblingFailed(task.clone()));
        }
        if before_poststop().any(|(_, entry)| entry.leader && entry.is_dead()) {
            return Some(Happening::LeaderDead);
        }
        let mains_dead = before_poststop().all(|(_, e)| e.role.is_sidecar() || e.is_dead());
        mains_dead.then_some(Happening::MainDead)
    }

    fn open_gates(&mut self, actions: &mut Vec<Action>) {
        let main_began =
            self.tasks.values().any(|entry| entry.role == Role::Main && entry.has_begun());
        let prestarted = self.tasks.values().all(|entry| match entry.role {
            Role::Prestart => main_began || entry.report.stand == Stand::Dead { failed: false },
            Role::PrestartSidecar => main_began || entry.has_begun(),
            Role::Main | Role::Poststart | Role::PoststartSidecar | Role::Poststop => true,
        });
        let main_up = prestarted
            && self.tasks.values().all(|entry| entry.role != Role::Main || entry.has_begun());
        let others_dead =
            self.tasks.values().all(|entry| entry.role == Role::Poststop || entry.is_dead());
        for (task, entry) in &mut self.tasks {
            let open = match entry.role {
                Role::Prestart | Role::PrestartSidecar => true,
                Role::Main => prestarted,
                Role::Poststart | Role::PoststartSidecar => main_up,
                Role::Poststop => others_dead,
            };
            if !open || entry.opened || entry.report.stand != Stand::Waiting {
                continue;
            }
            entry.opened = true;
            // A prestart task whose exit was missed during agent downtime must not run again
            // alongside the main tasks.
            if entry.role == Role::Prestart && main_began {
                actions.push(Action::Kill { task: task.clone(), delay: Delay::Skip });
            } else {
                actions.push(Action::Open(task.clone()));
            }
        }
    }

    fn kill_next(&mut self, delay: Delay, actions: &mut Vec<Action>) {
        let rank = |entry: &Entry| match entry.role {
            Role::Poststop => 3,
            Role::PrestartSidecar | Role::PoststartSidecar => 2,
            Role::Prestart | Role::Main | Role::Poststart if entry.leader => 0,
            Role::Prestart | Role::Main | Role::Poststart => 1,
        };
        let Some(next) = self.tasks.values().filter(|e| !e.is_dead()).map(rank).min() else {
            return;
        };
        let ready = self.ready && !self.expired;
        for (task, entry) in &mut self.tasks {
            if entry.is_dead() || rank(entry) != next {
                continue;
            }
            let runs_poststop = next == 3 && ready;
            if runs_poststop && !entry.opened {
                entry.opened = true;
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
