//! Derives the client status of an allocation from its task states.
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use stead_model::allocation::TaskPhase;
use stead_model::{Allocation, ClientStatus, Nanos, TaskState, sleep};

use crate::journal::AllocRow;

/// Returns the status and Nomad's description of it.
pub fn derive(tasks: &BTreeMap<String, TaskState>) -> (ClientStatus, &'static str) {
    let any = |expected: TaskPhase| tasks.values().any(|task| task.state == expected);
    if tasks.values().any(|task| task.state == TaskPhase::Dead && task.failed) {
        (ClientStatus::Failed, "Failed tasks")
    } else if tasks.values().any(sleep::is_task_sleeping) {
        (ClientStatus::Running, sleep::DESCRIPTION)
    } else if any(TaskPhase::Running) {
        (ClientStatus::Running, "Tasks are running")
    } else if any(TaskPhase::Pending) || tasks.is_empty() {
        (ClientStatus::Pending, "No tasks have started")
    } else {
        (ClientStatus::Complete, "All tasks have completed")
    }
}

/// Returns the status to report to the servers. A terminal status is withheld until the shared
/// resources are released.
pub fn reported(
    tasks: &BTreeMap<String, TaskState>,
    row: &AllocRow,
) -> (ClientStatus, &'static str) {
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
        // Report a failure, so that the servers reschedule it if it is still needed.
        return (ClientStatus::Failed, "Stopped after losing contact with the servers");
    }
    if row.recalled && tasks.values().any(TaskState::was_ended) {
        return (ClientStatus::Lost, "Stopped after the restored snapshot was taken");
    }
    if row.expired && status.is_terminal() {
        return (ClientStatus::Complete, "Reached max_run_duration");
    }
    (status, text)
}

/// Returns the group's `stop_on_client_after`, if set.
pub fn stop_on_client_after(alloc: &Allocation) -> Option<Nanos> {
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
