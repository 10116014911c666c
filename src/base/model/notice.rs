//! Task events that stay true while the task runs, and that the status of its job repeats.
//! Pure: no I/O, clock or randomness.

use super::fault::Event;

/// Event type: the task listens on undeclared ports that are closed to the internet.
pub const CLOSED_PORTS: &str = "Closed Ports";
/// Event type: the task's data hides files of its image.
pub const HIDDEN_FILES: &str = "Hidden Files";
/// All types of notices.
pub const KINDS: [&str; 2] = [CLOSED_PORTS, HIDDEN_FILES];
/// The message that ends the previous notice of its type.
pub const ENDED: &str = "No longer applies";

/// Returns the last notice of this type since the task started.
pub fn latest<'a, E: Event>(events: &'a [E], kind: &str) -> Option<&'a E> {
    events.iter().rev().take_while(|it| it.kind() != "Started").find(|it| it.kind() == kind)
}
