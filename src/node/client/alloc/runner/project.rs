//! Publishes the progress and the names of an allocation that belongs to a project.

use std::collections::BTreeMap;
use std::sync::Arc;

use stead_model::allocation::TaskPhase;
use stead_model::{Allocation, container, project, sleep};
use stead_sys::sort::CollectMap as _;

use super::{CleanupState, Runner};
use crate::discovery::dns::project::Rank;
use crate::project::{Presence, Progress, announce, rank};
use crate::task::handle::TaskRunnerHandle;

/// The inputs of the last announcement to the DNS server.
pub(super) struct Announced {
    alloc: Arc<Allocation>,
    rank: Rank,
    has_ended: bool,
    presence: Presence,
}

impl Runner {
    fn progress(&self, task: &str, handle: &TaskRunnerHandle) -> Progress {
        let snapshot = handle.snapshot.borrow();
        let (state, is_alone) = (&snapshot.state, self.task_runners.len() == 1);
        let has_started = snapshot.started.is_some();
        let is_rejected =
            is_alone && self.row.health.as_ref().is_some_and(|it| it.healthy == Some(false));
        match state.state {
            // After a reboot, a task seems to run until its runner finds it lost.
            _ if self.is_setting_up || self.requests.is_active(task) => Progress::Pending,
            _ if state.paused == sleep::WAKING
                && snapshot.running
                && self.services.checks_of(task).next().is_some() =>
            {
                Progress::Running
            }
            _ if crate::sleep::has_failed(&snapshot) => Progress::Failed,
            // Without a check, the dependents of a waking task wait for its port.
            _ if sleep::is_task_sleeping(state) => Progress::Pending,
            _ if !snapshot.running && self.client.projects.is_blocked(&self.row.alloc, task) => {
                Progress::Unstarted
            }
            TaskPhase::Dead if state.failed && has_started => Progress::Failed,
            TaskPhase::Dead if state.failed => Progress::Unstarted,
            _ if container::is_held_down(state) => Progress::Held,
            TaskPhase::Dead if !state.was_ended() => Progress::Completed,
            _ if !has_started => Progress::Pending,
            _ if !snapshot.running && is_rejected => Progress::Failed,
            _ if !snapshot.running => Progress::Restarting,
            _ if container::Record::of(state).hook == Some(container::Hook::Running) => {
                Progress::Pending
            }
            _ if self.services.is_passing(task, is_alone) => Progress::Healthy,
            _ if is_rejected || self.services.is_unhealthy(task) => Progress::Unhealthy,
            _ => Progress::Running,
        }
    }

    pub(super) fn publish_to_project(&mut self) {
        let alloc = &self.row.alloc;
        let found = alloc.job.as_deref().zip(alloc.group());
        if found.is_none_or(|(job, group)| project::networks(job, group).is_empty()) {
            return self.client.projects.remove(&alloc.id);
        }
        let runners = self.task_runners.iter();
        let tasks: BTreeMap<String, Progress> =
            runners.map(|(task, handle)| (task.clone(), self.progress(task, handle))).collect_map();
        let is_healthy = tasks
            .values()
            .all(|task| matches!(task, Progress::Healthy | Progress::Completed | Progress::Held));
        let rank =
            if self.lifecycle.is_stopping() { Rank::Leaving } else { rank(&self.row, is_healthy) };
        let is_dead =
            |task: &TaskRunnerHandle| task.snapshot.borrow().state.state == TaskPhase::Dead;
        let is_stopped = !tasks.is_empty() && self.task_runners.values().all(is_dead);
        let container_id = alloc.group().and_then(|group| {
            let task = &group.tasks.first()?.name;
            let snapshot = self.task_runners.get(task)?.snapshot.borrow();
            Some(container::id(alloc, task, &snapshot.state).chars().take(12).collect())
        });
        let presence = Presence { is_stopped, container_id };
        let has_ended = self.row.ended;
        let is_current = |last: &Announced| {
            Arc::ptr_eq(&last.alloc, alloc)
                && (last.rank, last.has_ended, &last.presence) == (rank, has_ended, &presence)
        };
        // The name must resolve before a dependent starts.
        // During the setup, the row may lack the network that the setup has announced.
        if !self.is_setting_up && !self.announced.as_ref().is_some_and(is_current) {
            announce(&self.client, &self.row, rank, presence.clone());
            self.announced =
                Some(Announced { alloc: Arc::clone(alloc), rank, has_ended, presence });
        }
        if self.cleanup == CleanupState::Finished {
            self.client.projects.remove(&alloc.id);
        } else {
            self.client.projects.publish(alloc, tasks);
        }
    }
}
