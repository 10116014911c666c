//! Reads the failures of a task from its events.
//!
//! Pure: no I/O, clock or randomness.

use stead_model::reason::EventReason;
use stead_model::{TaskEvent, fault};

use super::seconds;

/// A failure of a task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Incident {
    pub time: i64,
    /// A predicate such as `exited with code 1`.
    pub cause: String,
}

/// Returns whether an event is an exit that the kernel forced for lack of memory.
pub(super) fn is_oom_kill(event: &TaskEvent) -> bool {
    event.details.get("oom_killed").is_some_and(|value| value == "true")
}

/// Returns the failures, oldest first. A requested restart or stop is not a failure, and neither
/// is the exit of a task that runs to completion.
pub(super) fn incidents(events: &[TaskEvent]) -> Vec<Incident> {
    let mut incidents = Vec::new();
    for (position, event) in events.iter().enumerate() {
        let code = event.details.get("exit_code").and_then(|it| it.parse().ok()).unwrap_or(0);
        let cause = match event.kind.as_str() {
            "Restart Signaled" => {
                let reason = event.details.get("restart_reason").and_then(|it| EventReason::of(it));
                if !matches!(reason, Some(EventReason::HealthCheck(_))) {
                    continue;
                }
                "failed its health check".to_owned()
            }
            "Terminated" if fault::is_crash(events, position, code) => exit(event),
            "Driver Failure" | "Setup Failure" | "Failed Validation" => {
                "failed to start".to_owned()
            }
            "Failed Artifact Download" => "failed to download an artifact".to_owned(),
            _ => continue,
        };
        incidents.push(Incident { time: seconds(event.time), cause });
    }
    incidents
}

fn exit(event: &TaskEvent) -> String {
    let number = |key: &str| event.details.get(key).and_then(|it| it.parse::<i64>().ok());
    match number("signal") {
        _ if is_oom_kill(event) => "ran out of memory".to_owned(),
        Some(signal) if signal > 0 => format!("was killed by signal {signal}"),
        _ => format!("exited with code {}", number("exit_code").unwrap_or_default()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each event is a type, optionally followed by `,key=value`.
    fn causes(events: &[&str]) -> Vec<String> {
        let event = |text: &&str| {
            let (kind, detail) = text.split_once(',').unwrap_or((*text, ""));
            let detail = detail.split_once('=').map(|(key, it)| (key.to_owned(), it.to_owned()));
            let details = detail.into_iter().collect();
            TaskEvent { kind: kind.to_owned(), details, ..TaskEvent::default() }
        };
        let events: Vec<_> = events.iter().map(event).collect();
        incidents(&events).into_iter().map(|incident| incident.cause).collect()
    }

    #[test]
    fn requested_restarts_and_stops_are_not_failures() {
        let restart =
            ["Restart Signaled", "Terminated,signal=15", "Restarting,restart_reason=", "Started"];
        assert!(causes(&restart).is_empty() && causes(&restart[1..]).is_empty());
        assert!(causes(&["Started", "Killing", "Terminated,signal=15", "Killed"]).is_empty());
        assert!(causes(&["Started", "Terminated,exit_code=0"]).is_empty());
    }

    #[test]
    fn failures_are_described_without_their_messages() {
        let events = [
            "Driver Failure,driver_error=s3cret",
            "Started",
            "Restart Signaled,restart_reason=healthcheck: s3cret",
            "Terminated",
            "Restarting",
            "Started",
            "Terminated,exit_code=3",
            "Not Restarting",
        ];
        let expected = ["failed to start", "failed its health check", "exited with code 3"];
        assert_eq!(causes(&events), expected);
    }
}
