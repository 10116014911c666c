//! Finds the tasks of a service that are down without having failed.
//!
//! Pure: no I/O, clock or randomness.

use stead_model::allocation::{TaskPhase, TaskState};
use stead_model::project::{self, Completion};
use stead_model::{Allocation, Task, TaskGroup, sleep};

/// The reason why a task does not run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outage {
    /// It waits for something, such as a dependency, a template or a disk.
    Waiting,
    /// It has failed to wake. It may have no check that would fail.
    Unready,
    /// It has a port or a check, has exited with code 0, and is not restarted.
    Stopped,
    /// The same without a port or a check, so it may have been meant to run once.
    Exited,
}

/// Returns the main tasks of an allocation that are down.
pub(super) fn outages(alloc: &Allocation) -> Vec<(&str, Outage)> {
    let is_wanted = !alloc.is_server_terminal() && alloc.next_allocation.is_empty();
    let Some(group) = alloc.group().filter(|_| is_wanted) else { return Vec::new() };
    let outage = |task: &Task| match alloc.task_states.get(&task.name) {
        Some(state) if is_unready(state) && !alloc.is_terminal() => Some(Outage::Unready),
        Some(state) if !state.paused.is_empty() && state.paused != sleep::WAKING => None,
        Some(state) if state.state != TaskPhase::Pending => exit(group, task, state),
        Some(_) | None => (!alloc.is_terminal()).then_some(Outage::Waiting),
    };
    let main = group.tasks.iter().filter(|task| task.lifecycle.is_none() && !task.is_built_in());
    main.filter_map(|task| Some((task.name.as_str(), outage(task)?))).collect()
}

fn is_unready(state: &TaskState) -> bool {
    // The failure stands during the next attempt.
    let is_asleep = sleep::is_task_sleeping(state);
    let mut kinds = state.events.iter().map(|it| it.kind.as_str());
    let last = kinds.rfind(|kind| !is_asleep || matches!(*kind, "Sleeping" | "Wake Failure"));
    state.state != TaskPhase::Dead && last == Some("Wake Failure")
}

fn exit(group: &TaskGroup, task: &Task, state: &TaskState) -> Option<Outage> {
    let is_final = project::completion(group, task) == Some(Completion::Optional);
    if !is_final || !state.is_successful() || state.was_ended() {
        return None;
    }
    let has_port =
        group.networks.iter().any(|it| it.reserved_ports.len() + it.dynamic_ports.len() > 0);
    // The ports of a group with several tasks may belong to another one.
    if !task.services.is_empty() || (has_port && group.tasks.len() == 1) {
        return Some(Outage::Stopped);
    }
    let min_healthy_time = group.update.as_ref().map(|it| it.min_healthy_time).unwrap_or_default();
    (state.finished_at.since(state.started_at) >= min_healthy_time).then_some(Outage::Exited)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::{Value, json};

    use super::*;

    fn outage(completion: &str, services: &Value, state: &Value) -> Option<Outage> {
        let meta = json!({ project::COMPLETION_META: completion });
        let tasks = json!([{ "Name": "t", "Meta": meta, "Services": services }]);
        let update = json!({ "MinHealthyTime": 3_000_000_000_i64 });
        let job = json!({ "TaskGroups": [{ "Name": "g", "Tasks": tasks, "Update": update }] });
        let alloc = json!({ "TaskGroup": "g", "TaskStates": { "t": state } });
        let alloc: Allocation = serde_json::from_value(alloc).unwrap();
        let alloc = alloc.attached(Arc::new(serde_json::from_value(job).unwrap()));
        outages(&alloc).pop().map(|(_, outage)| outage)
    }

    #[test]
    fn tasks_that_run_once_or_were_stopped_are_not_down() {
        let (none, one) = (json!([]), json!([{ "Name": "web" }]));
        let ran = |seconds: u8| {
            let end = format!("2026-01-01T00:00:0{seconds}Z");
            json!({ "State": "dead", "StartedAt": "2026-01-01T00:00:00Z", "FinishedAt": end })
        };
        let unready = json!({ "State": "running", "Events": [{ "Type": "Wake Failure" }] });
        let asleep = json!({ "Paused": "sleeping", "Events": unready["Events"] });
        for (completion, services, state, expected) in [
            ("optional", &one, ran(1), Some(Outage::Stopped)),
            ("optional", &none, ran(9), Some(Outage::Exited)),
            ("optional", &none, ran(1), None),
            ("required", &one, ran(9), None),
            ("optional", &one, json!({ "State": "dead", "Events": [{ "Type": "Killing" }] }), None),
            ("optional", &one, json!({ "State": "dead", "Paused": "stopped" }), None),
            ("", &one, json!({ "State": "running" }), None),
            ("", &one, json!({ "State": "pending", "Paused": "sleeping" }), None),
            ("", &one, json!({ "State": "pending", "Paused": "waking" }), Some(Outage::Waiting)),
            ("", &none, unready, Some(Outage::Unready)),
            ("", &none, asleep, Some(Outage::Unready)),
            ("", &none, json!({ "State": "pending" }), Some(Outage::Waiting)),
        ] {
            assert_eq!(outage(completion, services, &state), expected, "{completion} {state}");
        }
    }
}
