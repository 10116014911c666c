//! The entries of the audit log.
//!
//! Pure: no I/O, clock or randomness.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::VariableKey;
use crate::acl::MAINTENANCE_NAMESPACE;

/// Path prefix of the variables that hold the log.
pub const PREFIX: &str = "audit/";

/// Returns whether a variable holds a part of the log. Writing it wakes no blocking query.
pub fn is_page(key: &VariableKey) -> bool {
    &*key.namespace == MAINTENANCE_NAMESPACE && key.path.starts_with(PREFIX)
}

stead_sys::text_enum! {
    /// The interface through which a request arrived.
    #[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(rename_all = "kebab-case")]
    #[non_exhaustive]
    pub enum Channel {
        Ui = "web UI",
        Api = "CLI or API",
        Socket = "local socket",
        Consul = "Consul API",
        Region = "another region",
        /// A feature reported the event.
        #[default]
        #[serde(other)]
        Other = "",
    }
    /// Returns the human-readable name, which is empty for [`Self::Other`].
    pub fn label;
}

/// An extension of a request that a part of the agent passes to the API for an outside caller.
#[derive(Debug, Clone, Copy)]
pub struct Origin {
    pub channel: Channel,
    /// The caller's address, for a connection that has none.
    pub address: Option<IpAddr>,
}

stead_sys::text_enum! {
    /// The result of an action.
    #[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(rename_all = "kebab-case")]
    #[non_exhaustive]
    pub enum Outcome {
        /// The request succeeded. Work that it started may still fail.
        Accepted = "accepted",
        /// The caller lacked a valid credential or a permission.
        Refused = "refused",
        Failed = "failed",
        /// The caller disconnected before the response.
        #[default]
        #[serde(other)]
        Unknown = "unknown",
    }
    /// Returns the name in the API.
    pub fn as_str;
}

/// An action of a user. No field may contain a secret.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
#[non_exhaustive]
pub struct Event {
    /// Name of the user or token. Empty for a caller without a valid token.
    pub user: String,
    /// The start of the token's accessor ID, since names are not unique.
    pub token: String,
    /// An imperative phrase, such as `Stop job blog`.
    pub action: String,
    /// Whether the action only disclosed data.
    pub is_read: bool,
    pub channel: Channel,
    pub address: String,
    pub result: Outcome,
}

impl Event {
    /// Returns an event that has succeeded.
    pub fn new(user: impl Into<String>, action: impl Into<String>) -> Self {
        let (user, action) = (user.into(), action.into());
        Self { user, action, result: Outcome::Accepted, ..Self::default() }
    }

    #[must_use]
    pub fn address(self, address: impl Into<String>) -> Self {
        Self { address: address.into(), ..self }
    }

    #[must_use]
    pub fn refused(self) -> Self {
        Self { result: Outcome::Refused, ..self }
    }

    #[must_use]
    pub fn failed(self) -> Self {
        Self { result: Outcome::Failed, ..self }
    }

    /// Returns the user's name for display.
    pub fn who(&self) -> &str {
        if self.user.is_empty() { "anonymous" } else { &self.user }
    }
}

/// A recorded event.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Entry {
    #[serde(rename = "ID")]
    pub id: String,
    /// Unix nanoseconds.
    pub time: i64,
    /// Name of the agent that received the request.
    pub agent: String,
    /// Number of equal events in a row.
    pub count: u64,
    pub event: Event,
}

impl Entry {
    /// Returns the action with the number of its repetitions.
    pub fn what(&self) -> String {
        match self.count {
            0 | 1 => self.event.action.clone(),
            count => format!("{} ({count} times)", self.event.action),
        }
    }

    /// Describes the origin, as in `203.0.113.9, web UI, on server1`.
    pub fn source(&self) -> String {
        let agent = format!("on {}", self.agent);
        let parts = [self.event.address.as_str(), self.event.channel.label(), agent.as_str()];
        parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(", ")
    }
}

/// Response of `GET /v1/audit`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Listing {
    /// Newest first.
    pub entries: Vec<Entry>,
    /// The `next_token` of the older entries. Empty on the last page.
    pub next_token: String,
    /// The users with an accepted action in the whole log.
    pub users: Vec<String>,
}
