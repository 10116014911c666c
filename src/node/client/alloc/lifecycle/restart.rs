//! Restarts several tasks of an allocation: stops them in the order of a stop, and then lets them
//! start in the usual order. Pure: no I/O, clock or randomness.

use stead_model::{MonotonicTime, Task};

use super::{Action, Entry, Lifecycle, LifecycleHook, Stage, TaskStatus};

/// A task's part in the restart in progress.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Progress {
    None,
    /// It waits for its turn. Holds the reason of the restart.
    Queued(String),
    /// It has stopped once it reports `Waiting` with this number of rounds.
    Stopping(u64),
}

/// Returns the position of `task` in a stop or a restart.
pub(crate) fn stop_rank(task: &Task) -> u8 {
    LifecycleHook::of(task).stop_rank(task.leader)
}

impl Lifecycle {
    /// Restarts the tasks that are running.
    pub(crate) fn restart_running(&mut self, reason: &str, now: MonotonicTime) -> Vec<Action> {
        let mut actions = Vec::new();
        self.begin_restart(reason, |it| it.report.stand == TaskStatus::Running, &mut actions);
        self.advance(now, &mut actions);
        actions
    }

    pub(crate) fn is_restarting(&self) -> bool {
        self.stage == Stage::Restarting
    }

    pub(super) fn begin_restart(
        &mut self,
        reason: &str,
        is_selected: fn(&Entry) -> bool,
        actions: &mut Vec<Action>,
    ) {
        if self.stage != Stage::Running {
            return;
        }
        for (task, entry) in self.tasks.iter_mut().filter(|(_, entry)| is_selected(entry)) {
            (entry.released, entry.killed) = (false, false);
            if self.keeps_tasks {
                actions.push(Action::StartOver { task: task.clone(), reason: reason.to_owned() });
            } else {
                entry.restart = Progress::Queued(reason.to_owned());
                self.stage = Stage::Restarting;
            }
        }
    }

    /// Stops the tasks whose turn it is, or ends the stage.
    pub(super) fn restart_next(&mut self, actions: &mut Vec<Action>) {
        for Entry { restart, report, .. } in self.tasks.values_mut() {
            let has_processed = matches!(restart, Progress::Stopping(it) if report.rounds >= *it);
            if has_processed && report.stand == TaskStatus::Waiting {
                *restart = Progress::None;
            }
        }
        let unfinished = self.tasks.values().filter(|entry| entry.restart != Progress::None);
        let Some(next) = unfinished.map(Entry::rank).min() else {
            self.stage = Stage::Running;
            return;
        };
        for (task, entry) in &mut self.tasks {
            let is_due = entry.rank() == next || entry.report.stand != TaskStatus::Running;
            if is_due && let Progress::Queued(reason) = &entry.restart {
                actions.push(Action::StartOver { task: task.clone(), reason: reason.clone() });
                entry.restart = Progress::Stopping(entry.report.rounds + 1);
            }
        }
    }
}
