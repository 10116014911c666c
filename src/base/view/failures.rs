//! Recognizes causes in the messages of task events.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;

use stead_model::notice;

use super::status::TaskStatus;
use super::{Allocation, TaskEvent};

/// See [`stead_model::reason::missing_variable`].
pub fn missing_variable(description: &str) -> Option<&str> {
    stead_model::reason::missing_variable(description)
}

/// Returns the cause if the task did not get its image, and so has no output.
pub fn image_error(event: &TaskEvent) -> Option<String> {
    let is_before_start = matches!(event.kind.as_str(), "Driver Failure" | "Setup Failure");
    (is_before_start && event.display_message.contains("image"))
        .then(|| event.display_message.clone())
}

/// Returns the type and the text of each distinct notice of the running tasks.
pub fn notices(allocs: &[Allocation]) -> BTreeSet<(&'static str, String)> {
    let live = allocs.iter().filter(|alloc| alloc.desired_status == "run");
    let tasks = live.flat_map(|alloc| &alloc.task_states);
    let mut found = BTreeSet::new();
    for (name, task) in tasks.filter(|(_, task)| task.state() == TaskStatus::Running) {
        for kind in notice::KINDS {
            let text = notice::latest(&task.events, kind).map(|event| &event.display_message);
            let text = text.filter(|text| *text != notice::ENDED);
            found.extend(text.map(|text| (kind, format!("Task {name:?}: {text}"))));
        }
    }
    found
}
