//! Finds the task events that explain why a task fails.
//!
//! Pure: no I/O, clock or randomness.

use super::TaskEvent;

/// Returns the events that indicate a failure of the task itself.
pub fn failures(events: &[TaskEvent]) -> impl Iterator<Item = &TaskEvent> {
    let previous = std::iter::once("").chain(events.iter().map(|event| event.kind.as_str()));
    // Later events were caused by the sibling's failure.
    let own = events.iter().take_while(|event| event.kind != "Sibling Task Failed");
    own.zip(previous).filter_map(|(event, previous)| {
        let is_failure = match event.kind.as_str() {
            "Driver Failure"
            | "Setup Failure"
            | "Failed Validation"
            | "Failed Artifact Download"
            | "Failed Restoring Task"
            | "Alloc Unhealthy" => true,
            "Template" => event.display_message.contains("Missing: "),
            "Terminated" => event.exit_code != 0 && previous != "Killing",
            _ => false,
        };
        is_failure.then_some(event)
    })
}

/// Extracts the path of the variable that a template is blocked on from an event message.
pub fn missing_variable(description: &str) -> Option<&str> {
    let (_, rest) = description.split_once("nomad.var.block(")?;
    rest.split_once('@').map(|(path, _)| path)
}

/// Returns the cause if the task did not get its image, and so has no output.
pub fn image_error(event: &TaskEvent) -> Option<String> {
    let is_before_start = matches!(event.kind.as_str(), "Driver Failure" | "Setup Failure");
    (is_before_start && event.display_message.contains("image"))
        .then(|| event.display_message.clone())
}
