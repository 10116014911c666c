//! Publishes the progress and the names of an allocation that belongs to a project.

use std::collections::BTreeMap;
use std::sync::Arc;

use stead_model::allocation::TaskPhase;
use stead_model::{Allocation, project};

use super::{CleanupState, Runner};
use crate::discovery::dns::project::Rank;
use crate::project::{Progress, announce, rank};
use crate::task::handle::TaskRunnerHandle;

/// The inputs of the last announcement to the DNS server.
pub(super) struct Announced {
    alloc: Arc<Allocation>,
    rank: Rank,
    /// Whether the setup was in progress, and whether the allocation had ended.
    stage: (bool, bool),
}

impl Runner {
    fn progress(&self, task: &str, handle: &TaskRunnerHandle) -> Progress {
        let snapshot = handle.snapshot.borrow();
        match snapshot.state.state {
            TaskPhase::Dead if snapshot.state.failed => Progress::Failed,
            TaskPhase::Dead if !snapshot.state.was_ended() => Progress::Completed,
            // After a reboot, a task seems to run until its runner finds it lost.
            _ if !snapshot.running || self.is_setting_up => Progress::Pending,
            _ if self.services.is_passing(task, self.task_runners.len() == 1) => Progress::Healthy,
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
            runners.map(|(task, handle)| (task.clone(), self.progress(task, handle))).collect();
        let is_healthy =
            tasks.values().all(|task| matches!(task, Progress::Healthy | Progress::Completed));
        let rank =
            if self.lifecycle.is_stopping() { Rank::Leaving } else { rank(&self.row, is_healthy) };
        let stage = (self.is_setting_up, self.row.ended);
        let is_current = |last: &Announced| {
            Arc::ptr_eq(&last.alloc, alloc) && (last.rank, last.stage) == (rank, stage)
        };
        // The name must resolve before a dependent starts.
        if !self.announced.as_ref().is_some_and(is_current) {
            announce(&self.client, &self.row, rank);
            self.announced = Some(Announced { alloc: Arc::clone(alloc), rank, stage });
        }
        if self.cleanup == CleanupState::Finished {
            self.client.projects.remove(&alloc.id);
        } else {
            self.client.projects.publish(alloc, tasks);
        }
    }
}
