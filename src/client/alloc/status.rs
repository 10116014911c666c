//! ◆ What a node says of an allocation, from how its tasks are.

use std::collections::BTreeMap;

use stead_model::allocation::TaskPhase;
use stead_model::{Allocation, ClientStatus, Nanos, TaskState};

use crate::journal::AllocRow;

/// The status, and Nomad's sentence about it.
pub fn derive(tasks: &BTreeMap<String, TaskState>) -> (ClientStatus, &'static str) {
    let any = |wanted: TaskPhase| tasks.values().any(|task| task.state == wanted);
    if tasks.values().any(|task| task.state == TaskPhase::Dead && task.failed) {
        (ClientStatus::Failed, "Failed tasks")
    } else if any(TaskPhase::Running) {
        (ClientStatus::Running, "Tasks are running")
    } else if any(TaskPhase::Pending) || tasks.is_empty() {
        (ClientStatus::Pending, "No tasks have started")
    } else {
        (ClientStatus::Complete, "All tasks have completed")
    }
}

/// The same, as the servers are told: an end only when all that was shared is undone.
pub fn told(tasks: &BTreeMap<String, TaskState>, row: &AllocRow) -> (ClientStatus, &'static str) {
    let (status, text) = derive(tasks);
    if status.is_terminal() && !row.ended {
        let began = tasks.values().any(|state| !state.started_at.is_never());
        return if began {
            (ClientStatus::Running, "Tasks are running")
        } else {
            (ClientStatus::Pending, "No tasks have started")
        };
    }
    if row.forsaken && status == ClientStatus::Complete {
        // They may still want it, and have it run elsewhere.
        return (ClientStatus::Failed, "No server answered in time");
    }
    if row.recalled && tasks.values().any(TaskState::was_ended) {
        return (ClientStatus::Lost, "It was stopped after the snapshot that the servers restored");
    }
    if row.expired && status.is_terminal() {
        return (ClientStatus::Complete, "Ran for its max_run_duration");
    }
    (status, text)
}

/// How long an allocation may run while no server answers; none where it goes on.
pub fn alone_for_at_most(alloc: &Allocation) -> Option<Nanos> {
    alloc.group()?.disconnect.as_ref()?.stop_on_client_after
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_beats_running_beats_pending_beats_complete() {
        use TaskPhase::{Dead, Pending, Running};
        let status = |states: &[(TaskPhase, bool)]| {
            let tasks = states
                .iter()
                .enumerate()
                .map(|(n, (state, failed))| {
                    (
                        n.to_string(),
                        TaskState { state: *state, failed: *failed, ..TaskState::default() },
                    )
                })
                .collect();
            derive(&tasks).0
        };
        assert_eq!(status(&[(Running, false), (Dead, true)]), ClientStatus::Failed);
        assert_eq!(status(&[(Running, false), (Pending, false)]), ClientStatus::Running);
        assert_eq!(status(&[(Dead, false), (Pending, false)]), ClientStatus::Pending);
        assert_eq!(status(&[(Dead, false), (Dead, false)]), ClientStatus::Complete);
        assert_eq!(status(&[]), ClientStatus::Pending);
    }
}
