//! Converts a task's state, events and checks to Docker's. Pure: no I/O, clock or randomness.

use std::sync::Arc;

use stead_docker::{Action, Container, Event, Health, SLEEPING_LABEL, Spec, State};
use stead_model::allocation::TaskPhase;
use stead_model::container::{self, Record};
use stead_model::{AllocCheck, CheckStatus, TaskEvent, TaskState, sleep};

use crate::alloc::handle::AllocSnapshot;

/// Returns the result of a task's checks. As under Docker, only the `healthcheck` of a project's
/// container counts, and not the check of a route.
pub(super) fn health(snapshot: &AllocSnapshot, task: &str) -> Option<Health> {
    if container::keeps_containers(&snapshot.alloc) {
        let state = snapshot.reported.as_ref().unwrap_or(&snapshot.alloc).task_states.get(task)?;
        return Some(match Record::of(state).health? {
            container::Health::Healthy => Health::Healthy,
            container::Health::Starting => Health::Starting,
            container::Health::Unhealthy => Health::Unhealthy,
        });
    }
    let is_main = snapshot.alloc.group()?.task(task)?.is_main();
    let own =
        snapshot.checks.values().filter(|it| it.task == task || (it.task.is_empty() && is_main));
    let result = |check: &AllocCheck| match check.status {
        CheckStatus::Success => Health::Healthy,
        CheckStatus::Pending => Health::Starting,
        CheckStatus::Failure => Health::Unhealthy,
    };
    own.map(result).max()
}

/// `pid` is that of the task's last process.
pub(super) fn container(
    mut spec: Arc<Spec>,
    task: &TaskState,
    health: Option<Health>,
    pid: i32,
) -> Container {
    let is_sleeping = task.paused == sleep::SLEEPING;
    if is_sleeping {
        Arc::make_mut(&mut spec).labels.insert(SLEEPING_LABEL.to_owned(), "true".to_owned());
    }
    let state = match task.state {
        _ if is_sleeping => State::Exited,
        TaskPhase::Running => State::Running,
        TaskPhase::Pending => State::Restarting,
        TaskPhase::Dead => State::Exited,
    };
    let is_running = state == State::Running;
    let exit = task.events.iter().rfind(|event| matches!(&*event.kind, "Terminated" | "Sleeping"));
    Container {
        spec,
        state,
        health: health.filter(|_| is_running),
        started: task.started_at,
        finished: exit.map_or(task.finished_at, |exit| exit.time),
        exit_code: exit.filter(|_| !is_running).map_or(0, exit_code),
        is_oom_killed: !is_running && exit.is_some_and(is_oom_kill),
        pid: if is_running { pid } else { 0 },
        restarts: task.restarts,
        events: events(task),
    }
}

fn exit_code(exit: &TaskEvent) -> i64 {
    exit.details.get("exit_code").and_then(|code| code.parse().ok()).unwrap_or(0)
}

fn is_oom_kill(exit: &TaskEvent) -> bool {
    exit.details.get("oom_killed").is_some_and(|killed| killed == "true")
}

fn events(task: &TaskState) -> Vec<Event> {
    let (mut events, mut has_slept) = (Vec::new(), false);
    for event in &task.events {
        has_slept |= event.kind == "Waking";
        let actions = match event.kind.as_str() {
            "Started" if task.restarts == 0 && !has_slept => vec![Action::Create, Action::Start],
            "Started" => vec![Action::Start],
            "Killing" | "Signaling" | "Restart Signaled" => vec![Action::Kill],
            "Terminated" if is_oom_kill(event) => vec![Action::Oom, Action::Die(exit_code(event))],
            "Terminated" => vec![Action::Die(exit_code(event))],
            "Sleeping" => vec![Action::Die(0), Action::Stop],
            "Killed" => vec![Action::Stop],
            _ => continue,
        };
        events.extend(actions.into_iter().map(|action| Event { time: event.time, action }));
    }
    events
}

#[cfg(test)]
mod tests {
    use stead_model::Timestamp;

    use super::*;
    use crate::task::event::{Exit, TaskEventKind};

    #[test]
    fn exit_and_worst_check_are_reported_for_the_matching_state() {
        let mut task = TaskState { state: TaskPhase::Pending, restarts: 1, ..TaskState::default() };
        task.push(TaskEventKind::Started.at(Timestamp(1)));
        let exit = Exit { code: 137, oom_killed: true, ..Exit::default() };
        task.push(TaskEventKind::Terminated(exit).at(Timestamp(2)));
        let worst = [Health::Healthy, Health::Unhealthy].into_iter().max();
        let found = container(Arc::default(), &task, worst, 7);
        assert_eq!((found.state, found.exit_code, found.health), (State::Restarting, 137, None));
        let actions: Vec<Action> = found.events.iter().map(|event| event.action).collect();
        assert_eq!(actions, [Action::Start, Action::Oom, Action::Die(137)]);
        task.state = TaskPhase::Running;
        let found = container(Arc::default(), &task, worst, 7);
        assert_eq!((found.exit_code, found.health, found.pid), (0, Some(Health::Unhealthy), 7));
    }
}
