//! Events of the event stream. Pure: no I/O, clock or randomness.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::Index;

/// A state change, as delivered to subscribers.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Event {
    /// `Job`, `Evaluation`, `Allocation`, `Deployment`, `Node` and so on.
    pub topic: String,
    /// Nomad's event type, determined by the command that caused the change.
    #[serde(rename = "Type")]
    pub kind: String,
    /// ID of the changed object.
    pub key: String,
    /// Namespace of the changed object.
    pub namespace: String,
    /// Related IDs that also match a subscription.
    #[serde(with = "super::go_json")]
    pub filter_keys: Vec<String>,
    /// Raft index of the change.
    pub index: Index,
    /// `{ "<Topic>": … }`.
    pub payload: Value,
}
