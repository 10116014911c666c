//! Describes the state of an allocation and the cause of its failure in plain words.
//!
//! Pure: no I/O, clock or randomness.

use maud::{Markup, html};
use stead_model::reason::{EventReason, Symptom};
use stead_view::failures::missing_variable;
use stead_view::status::{ClientStatus, DesiredStatus, TaskStatus};
use stead_view::{Allocation, TaskEvent, TaskState};

use crate::html::{Tone, badge, format};

/// The event that explains why an allocation failed or does not start.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Cause<'a> {
    pub(crate) task: &'a str,
    pub(crate) event: &'a TaskEvent,
}

impl Cause<'_> {
    /// Returns a sentence without the task's name, such as `Exited with code 1`.
    pub(crate) fn text(&self) -> String {
        describe(self.event)
    }
}

/// Returns whether the task has stopped and waits for its next start.
fn is_restarting(task: &TaskState) -> bool {
    task.state() == TaskStatus::Pending
        && task.events.iter().any(|event| event.kind == "Restarting")
}

/// Returns the tone and the label of an allocation's state.
pub(crate) fn state(alloc: &Allocation) -> (Tone, &'static str) {
    let is_wanted = alloc.desired_status() == DesiredStatus::Run;
    match alloc.shown_status() {
        "failed" => return (Tone::Bad, "Failed"),
        "exited" => return (Tone::Neutral, "Exited"),
        "stopped" => return (Tone::Neutral, "Stopped"),
        "created" => return (Tone::Neutral, "Created"),
        "removed" => return (Tone::Neutral, "Removed"),
        "sleeping" => return (Tone::Neutral, "Sleeping"),
        "paused" => return (Tone::Warning, "Paused"),
        _ => {}
    }
    match alloc.client_status() {
        ClientStatus::Failed => (Tone::Bad, "Failed"),
        ClientStatus::Lost => (Tone::Bad, "Lost"),
        ClientStatus::Disconnected => (Tone::Warning, "Disconnected"),
        ClientStatus::Complete if is_wanted => (Tone::Neutral, "Completed"),
        ClientStatus::Complete => (Tone::Neutral, "Stopped"),
        _ if !is_wanted => (Tone::Info, "Stopping"),
        _ if alloc.task_states.values().any(is_restarting) => (Tone::Warning, "Restarting"),
        _ if alloc.deployment_status.healthy == Some(false) => (Tone::Bad, "Unhealthy"),
        ClientStatus::Running => (Tone::Good, "Running"),
        _ if cause(alloc).is_some() => (Tone::Warning, "Waiting"),
        _ => (Tone::Info, "Starting"),
    }
}

/// Returns the tone and the label of a task's state.
pub(crate) fn task_state(task: &TaskState) -> (Tone, &'static str) {
    let mut kinds = task.events.iter().map(|event| event.kind.as_str());
    let last = kinds.rfind(|kind| {
        matches!(*kind, "Started" | "Paused" | "Unpaused" | "Created" | "Terminated")
    });
    match task.state() {
        TaskStatus::Running if last == Some("Paused") => (Tone::Warning, "Paused"),
        TaskStatus::Dead if last == Some("Created") && !task.failed => (Tone::Neutral, "Created"),
        TaskStatus::Running => (Tone::Good, "Running"),
        TaskStatus::Dead if task.failed => (Tone::Bad, "Failed"),
        TaskStatus::Dead if task.events.iter().any(|event| event.kind == "Killed") => {
            (Tone::Neutral, "Stopped")
        }
        TaskStatus::Dead => (Tone::Neutral, "Completed"),
        _ if task.is_sleeping() => (Tone::Neutral, "Sleeping"),
        _ if is_restarting(task) => (Tone::Warning, "Restarting"),
        _ => (Tone::Info, "Starting"),
    }
}

/// Returns the badge of the state, and one for a canary.
pub(crate) fn badges(alloc: &Allocation) -> Markup {
    let (tone, label) = state(alloc);
    html! {
        (badge(tone, label))
        @if alloc.deployment_status.canary { span.tag { "Canary" } }
    }
}

/// Returns the latest failure of a task that has not recovered from it.
pub(crate) fn cause(alloc: &Allocation) -> Option<Cause<'_>> {
    let is_unhealthy = alloc.deployment_status.healthy == Some(false);
    let is_affected = |task: &TaskState| {
        task.failed || (task.state() == TaskStatus::Pending && !alloc.is_sleeping()) || is_unhealthy
    };
    let tasks = alloc.task_states.iter().filter(|(_, task)| is_affected(task));
    let causes = tasks.flat_map(|(task, state)| {
        let restart = state.events.iter().rfind(|event| event.kind == "Restart Signaled");
        let since = restart.map_or(0, |event| event.time);
        let current = state.failures().filter(move |event| event.time >= since);
        current.map(move |event| Cause { task: task.as_str(), event })
    });
    // These two events give only the consequence.
    causes.max_by_key(|Cause { event, .. }| {
        (!matches!(event.kind.as_str(), "Alloc Unhealthy" | "Failed Restoring Task"), event.time)
    })
}

/// Returns whether the event is an exit by the OOM killer.
pub(super) fn is_out_of_memory(event: &TaskEvent) -> bool {
    event.details.get("oom_killed").is_some_and(|value| value == "true")
}

/// Returns a hint for an image error.
pub(crate) fn image_advice(error: &str) -> &'static str {
    if Symptom::RegistryUnreachable.is_in(error) {
        "Check the registry's name, and the node's DNS and internet connection."
    } else {
        "Check the image's name and tag, and the registry's credentials."
    }
}

/// Returns the nanoseconds from a `Restarting` event to the next start.
pub(super) fn restart_delay(event: &TaskEvent) -> i64 {
    event.details.get("start_delay").and_then(|delay| delay.parse().ok()).unwrap_or(0)
}

/// Describes an event in one sentence.
pub(super) fn describe(event: &TaskEvent) -> String {
    let detail = |name: &str| event.details.get(name).map_or("", String::as_str);
    let message = &event.display_message;
    match event.kind.as_str() {
        "Received" => "Assigned to the node".to_owned(),
        "Task Setup" if event.reason() == Some(EventReason::BuildingTaskDir) => {
            "Preparing its files".to_owned()
        }
        "Started" => "Started".to_owned(),
        "Restarting" => match restart_delay(event) {
            ..1_000_000_000 => "Restarting".to_owned(),
            delay => format!("Restarting after a delay of {}", format::duration(delay)),
        },
        "Terminated" if is_out_of_memory(event) => "Ran out of memory and was killed".to_owned(),
        "Terminated" => {
            let exit = match detail("signal") {
                "" | "0" => format!("Exited with code {}", event.exit_code),
                signal => format!("Killed by signal {signal}"),
            };
            match detail("exit_message") {
                "" => exit,
                text => format!("{exit}: {text}"),
            }
        }
        "Signaling" if !detail("signal").is_empty() => format!("Sent {}", detail("signal")),
        "Killed" if detail("kill_error").is_empty() => "Stopped".to_owned(),
        "Driver Failure" | "Setup Failure" => format!("Failed to start: {message}"),
        "Failed Validation" => format!("Invalid configuration: {message}"),
        "Not Restarting" => format!("Not restarted: {message}"),
        "Restart Signaled" => format!("Restart requested: {message}"),
        kind @ ("Template" | "Secret") => match missing_variable(message) {
            Some(path) => format!("Waiting for the variable {path}"),
            None => format!("{kind}: {message}"),
        },
        _ if message.is_empty() => event.kind.clone(),
        _ => message.clone(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn cause_of(events: &[(&str, &str, Value)]) -> Option<String> {
        let event = |((kind, message, details), time): (&(&str, &str, Value), i64)| {
            json!({
                "Type": kind, "DisplayMessage": message, "Details": details, "Time": time,
                "ExitCode": 137,
            })
        };
        let events: Vec<_> = events.iter().zip(1..).map(event).collect();
        let alloc = json!({ "TaskStates": { "web": { "State": "pending", "Events": events } } });
        cause(&crate::api::decode(alloc).unwrap()).map(|cause| cause.text())
    }

    #[test]
    fn a_requested_restart_is_a_failure_only_if_a_check_requested_it() {
        let killed = || ("Terminated", "", json!({ "oom_killed": "true" }));
        let restart = |reason| ("Restart Signaled", reason, Value::Null);
        assert_eq!(cause_of(&[killed()]).unwrap(), "Ran out of memory and was killed");
        assert_eq!(cause_of(&[killed(), restart("User requested"), killed()]), None);
        let cause = cause_of(&[restart("healthcheck: check up unhealthy"), killed()]);
        assert_eq!(cause.unwrap(), "Restart requested: healthcheck: check up unhealthy");
    }
}
