//! The node's report of a task's user namespace, which is a detail of the `Started` event.
//! Pure: no I/O, clock or randomness.

use serde::{Deserialize, Serialize};

use crate::{TaskEvent, TaskState};

const DETAIL: &str = "user_namespace";
const STARTED: &str = "Started";

/// The outcome of a start for which a namespace was requested.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Status {
    /// The task is in the namespace.
    Active {
        /// The host's ID of the container's root.
        first_id: u32,
    },
    /// The task has the host's users.
    Unavailable {
        /// The cause, which can contain paths from the job.
        reason: String,
    },
}

impl Status {
    /// Reads the outcome of the last start. With `None`, the task has not started or has the host's
    /// users.
    pub fn of(state: &TaskState) -> Option<Self> {
        let event = state.events.iter().rev().find(|event| is_report(event))?;
        stead_sys::json::from_str(event.details.get(DETAIL)?).ok()
    }

    /// Whether the task's last start was in a namespace.
    pub fn is_active(state: &TaskState) -> bool {
        matches!(Self::of(state), Some(Self::Active { .. }))
    }

    /// Adds the outcome to a `Started` event.
    pub fn record(&self, event: &mut TaskEvent) {
        event.details.insert(DETAIL.to_owned(), serde_json::to_string(self).unwrap_or_default());
        event.display_message = match self {
            Self::Active { .. } => "Task started in a user namespace".to_owned(),
            Self::Unavailable { reason } => {
                format!("Task started without a user namespace: {reason}")
            }
        };
    }
}

fn is_report(event: &TaskEvent) -> bool {
    event.kind == STARTED || event.details.contains_key(DETAIL)
}

/// Moves the outcome of the last start from a `dropped` event to the oldest of the `kept` ones.
pub(crate) fn keep_status(mut dropped: TaskEvent, kept: &mut [TaskEvent]) {
    if let Some(status) = dropped.details.remove(DETAIL)
        && !kept.iter().any(is_report)
        && let Some(oldest) = kept.first_mut()
    {
        oldest.details.insert(DETAIL.to_owned(), status);
    }
}
