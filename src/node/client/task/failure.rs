//! Writes each failure of a task to the agent's log, as one line with the job, the task, the cause
//! and what happens next. Requested stops and restarts are not failures.

use stead_model::allocation::TaskPhase;
use stead_model::{Allocation, TaskState};

use super::event::TaskEventKind;
use super::lifecycle::Action;

/// Logs the failure that one step of the lifecycle reports, if any. `state` precedes the step.
pub(super) fn log_step(alloc: &Allocation, task: &str, state: &TaskState, actions: &[Action]) {
    if let Some((cause, next)) = failure(state, actions) {
        let (job, namespace) = (&alloc.job_id, &alloc.namespace);
        tracing::warn!(job, namespace, task, alloc = %alloc.id, cause, next, "task failed");
    }
}

/// Logs an event that reports a problem without ending the task. The failure of a dead task is
/// already logged.
pub(super) fn log_event(alloc: &Allocation, task: &str, state: &TaskState, event: &TaskEventKind) {
    let TaskEventKind::Source { source, message: cause } = event else { return };
    let is_problem =
        matches!(*source, "Template" | "Secret" | "Vault" | "Service" | "Alloc Unhealthy");
    if is_problem && state.state != TaskPhase::Dead {
        let (job, namespace) = (&alloc.job_id, &alloc.namespace);
        tracing::warn!(job, namespace, task, alloc = %alloc.id, source, cause, "task has a problem");
    }
}

/// Returns the cause of a failure and its consequence.
fn failure(state: &TaskState, actions: &[Action]) -> Option<(String, String)> {
    let mut events = actions.iter().filter_map(|action| match action {
        Action::Tell(event) => Some(event),
        _ => None,
    });
    let cause = events.next()?;
    let next = match (cause, events.next()) {
        // Only the restart policy gives a reason.
        (_, Some(next @ TaskEventKind::Restarting { reason, .. })) if !reason.is_empty() => {
            next.sentence()
        }
        (_, Some(TaskEventKind::NotRestarting(reason))) => format!("Not restarting: {reason}"),
        (TaskEventKind::SetupFailure(_), None | Some(TaskEventKind::Killing { .. })) => {
            "Not restarting: the allocation's setup failed".to_owned()
        }
        _ => return None,
    };
    // After a failed check or script, the exit code only reflects the kill signal.
    let this_run = state.events.iter().rev().take_while(|event| event.kind != "Started");
    let request = this_run.into_iter().find(|event| event.kind == "Restart Signaled");
    let request = request.filter(|_| matches!(cause, TaskEventKind::Terminated(_)));
    Some((request.map_or_else(|| cause.sentence(), |event| event.display_message.clone()), next))
}

#[cfg(test)]
mod tests {
    use stead_model::{Nanos, Timestamp};

    use super::*;
    use crate::task::event::Exit;
    use crate::task::restart::WITHIN_POLICY;

    #[test]
    fn only_exits_that_the_restart_policy_counts_are_failures() {
        let exit = || Action::Tell(TaskEventKind::Terminated(Exit { code: 3, ..Exit::default() }));
        let restart =
            |reason| Action::Tell(TaskEventKind::Restarting { reason, delay: Nanos::ZERO });
        let mut state = TaskState::default();
        let counted = [exit(), restart(WITHIN_POLICY)];
        let expected = ("Exit Code: 3".to_owned(), "Task restarting in 0s".to_owned());
        assert_eq!(failure(&state, &counted), Some(expected));
        assert_eq!(failure(&state, &[exit()]), None);
        assert_eq!(failure(&state, &[exit(), restart("")]), None);
        assert_eq!(failure(&state, &[exit(), Action::Tell(TaskEventKind::Killed(None))]), None);
        state.push(TaskEventKind::RestartSignaled("unhealthy".to_owned()).at(Timestamp(1)));
        assert_eq!(failure(&state, &counted).unwrap().0, "unhealthy");
    }
}
