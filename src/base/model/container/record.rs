//! The facts about a container that only its node has. They travel in a task event that is never
//! dropped, so the servers can list containers without a request to the node.
//!
//! Pure: no I/O, clock or randomness.

use serde::{Deserialize, Serialize};

use crate::{TaskEvent, TaskState, Timestamp};

/// Type of the task event.
pub(super) const CREATED: &str = "Created";
const DETAIL: &str = "container";

/// Status of the `post_start` hooks, unless they have succeeded.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Hook {
    /// They have not finished.
    Running,
    /// One has failed, with this message.
    Failed(String),
}

/// The node's record of a container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Record {
    /// Number of the task's earlier containers, which were removed.
    pub generation: u64,
    /// The image below its writable layer.
    pub image_id: String,
    /// Entrypoint and arguments, without the values of secrets.
    pub command: Vec<String>,
    /// The image's ports, such as `80/tcp`.
    pub exposed_ports: Vec<String>,
    /// Result of its health check.
    pub health: Option<super::Health>,
    /// Code of the last exit.
    pub exit_code: Option<i64>,
    /// Whether the `pre_start` hooks run before the next start.
    pub needs_pre_start: bool,
    /// Status of the `post_start` hooks.
    pub hook: Option<Hook>,
    /// ID of the host's boot in which it was stopped.
    pub stopped_in: Option<String>,
}

impl Record {
    /// Reads the record, which is empty before the node has written it.
    pub fn of(state: &TaskState) -> Self {
        let event = state.events.iter().find(|event| event.kind == CREATED);
        event
            .and_then(|it| stead_sys::json::from_str(it.details.get(DETAIL)?).ok())
            .unwrap_or_default()
    }

    /// Changes the record. A new one gets the time `created`.
    pub fn edit(state: &mut TaskState, created: Timestamp, change: impl FnOnce(&mut Self)) {
        let mut record = Self::of(state);
        change(&mut record);
        let json = serde_json::to_string(&record).unwrap_or_default();
        let details = [(DETAIL.to_owned(), json)].into();
        if let Some(event) = state.events.iter_mut().find(|event| event.kind == CREATED) {
            event.details = details;
            return;
        }
        let (kind, display_message) = (CREATED.to_owned(), "Container created".to_owned());
        let message = String::new();
        state
            .events
            .insert(0, TaskEvent { kind, time: created, display_message, message, details });
    }
}

/// Like [`TaskState::push`], but keeps the record in addition to the last events.
pub fn push_event(state: &mut TaskState, event: TaskEvent) {
    let has_record = state.events.first().is_some_and(|first| first.kind == CREATED);
    let record = has_record.then(|| state.events.remove(0));
    state.push(event);
    if let Some(record) = record {
        state.events.insert(0, record);
    }
}
