//! Recognizes causes in the messages of task events.
//!
//! Pure: no I/O, clock or randomness.

use stead_model::reason::EventReason;

use super::TaskEvent;

/// Extracts the path of the variable that a task is blocked on from an event message.
pub fn missing_variable(description: &str) -> Option<&str> {
    if let Some(EventReason::Missing(missing)) = EventReason::of(description)
        && let Some(key) = missing.strip_prefix("variable ")
    {
        // A `secret` block names the namespace first.
        return key.split_once('/').map(|(_, path)| path);
    }
    let (_, rest) = description.split_once("nomad.var.block(")?;
    rest.split_once('@').map(|(path, _)| path)
}

/// Returns the cause if the task did not get its image, and so has no output.
pub fn image_error(event: &TaskEvent) -> Option<String> {
    let is_before_start = matches!(event.kind.as_str(), "Driver Failure" | "Setup Failure");
    (is_before_start && event.display_message.contains("image"))
        .then(|| event.display_message.clone())
}
