//! Requests and responses of `/v1/alerts`. The agent also encodes these types. Times are Unix
//! seconds, or 0 for none.
//!
//! Pure: no I/O, clock or randomness.

use serde::{Deserialize, Serialize};

/// The response of `GET /v1/alerts`. It contains no credentials, and of each URL only the origin.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AlertStatus {
    /// The channels, sorted by name. Without a channel, no problems are detected.
    pub channels: Vec<AlertChannel>,
    /// The heartbeat, if one is configured.
    pub heartbeat: Option<AlertHeartbeat>,
    /// The problems that have not ended, newest first.
    pub active: Vec<AlertEntry>,
    /// Ended problems and single events, newest first.
    pub recent: Vec<AlertEntry>,
}

/// An [`AlertStatus`] with the remaining fields of its response.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AlertReport {
    /// The channels and alerts.
    #[serde(flatten)]
    pub status: AlertStatus,
    /// The names of the events that a channel can select.
    pub events: Vec<String>,
}

impl AlertStatus {
    /// Returns whether a channel or a heartbeat is configured.
    pub fn is_configured(&self) -> bool {
        !self.channels.is_empty() || self.heartbeat.is_some()
    }
}

/// A problem or a single event.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AlertEntry {
    /// The name of the event, such as `crash-loop`.
    pub event: String,
    /// `critical`, `warning` or `info`.
    pub severity: String,
    /// The affected object, such as `job web` or `node server1`.
    pub subject: String,
    /// A summary in one line.
    pub title: String,
    /// The details, which may have several lines.
    pub detail: String,
    /// Time of the first occurrence.
    pub since: i64,
    /// Time at which the problem ended. Always 0 for a single event.
    pub resolved_at: i64,
    /// Number of occurrences.
    pub count: u64,
}

/// A destination of alerts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AlertChannel {
    /// Unique in the cluster.
    pub name: String,
    /// `ntfy`, `webhook` or `email`.
    #[serde(rename = "Type")]
    pub kind: String,
    /// The origin of the URL, or the recipients and the mail server.
    pub destination: String,
    /// The events that the channel receives. Empty for all.
    pub events: Vec<String>,
    /// Time of the last delivery.
    pub last_success: i64,
    /// Time of the last failed attempt.
    pub last_failure: i64,
    /// The cause of the last attempt's failure. Empty if it succeeded.
    pub error: String,
    /// Number of alerts that wait for delivery.
    pub queued: u64,
    /// Number of alerts that were discarded since the last delivery.
    pub dropped: u64,
}

/// The requests to an outside monitor.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AlertHeartbeat {
    /// The origin of the URL.
    pub destination: String,
    /// Time between requests.
    pub interval_seconds: u64,
    /// Time of this leader's last successful request.
    pub last_success: i64,
    /// The cause of the last request's failure. Empty if it succeeded.
    pub error: String,
}

/// An element of the response of `PUT /v1/alerts/test?name=`. Without a name, every channel and
/// the heartbeat are tested.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AlertTestResult {
    /// The name of the channel, or `heartbeat`.
    pub name: String,
    /// The cause of the failure. Empty if the message was delivered.
    pub error: String,
}
