//! The instances of a table that may sleep, and the proxy's calls to its agent about them.
//!
//! A table never says whether an instance sleeps, because that changes without a leader. The proxy
//! forwards to such an instance under a lease, which the instance's node grants.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};
pub use stead_model::sleep::{WAKE_TIMEOUT, is_ignored};

/// The agent's socket in the proxy's working directory. A connection carries one [`Call`] and one
/// [`Reply`] as JSON, and each side then shuts down its writing half.
pub const WAKE_SOCKET: &str = "wake.sock";
/// Maximum size of either message.
pub const MAX_MESSAGE_BYTES: u64 = 4096;

/// The part of a table that concerns jobs that may sleep.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Sleepers {
    /// By the address that the proxy dials.
    pub instances: BTreeMap<SocketAddr, Sleeper>,
    /// Names of their routes, which have no instance after a failed start.
    pub routes: BTreeSet<String>,
    /// The routes of the jobs with a stopped service.
    pub stopped: BTreeSet<String>,
    /// The routes of the jobs that move to another node. Their requests wait for an instance.
    #[doc(hidden)]
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub moving: BTreeSet<String>,
}

/// An allocation that may sleep.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Sleeper {
    /// ID of its node.
    pub node: String,
    /// Its ID.
    pub alloc: String,
    /// The time without requests after which it sleeps.
    pub after: Duration,
    /// The paths of monitors. See [`is_ignored`].
    pub ignore_paths: Vec<String>,
}

impl Sleeper {
    /// Returns a call about this allocation.
    pub fn call(&self, action: Action) -> Call {
        Call { action, node: self.node.clone(), alloc: self.alloc.clone() }
    }
}

/// A request of the proxy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Call {
    /// The requested effect.
    pub action: Action,
    /// See [`Sleeper::node`].
    pub node: String,
    /// See [`Sleeper::alloc`].
    pub alloc: String,
}

/// The effect of a [`Call`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Action {
    /// Wakes the allocation, and grants a lease once it is ready.
    Wake,
    /// Grants a lease only if the allocation is awake.
    Renew,
    /// Has no effect.
    Query,
}

/// The state of the allocation after a [`Call`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Reply {
    /// It is ready, and stays awake for this time.
    Lease(Duration),
    /// It is awake, and may fall asleep at any moment.
    Awake,
    /// It sleeps.
    Sleeping,
    /// It sleeps, and a service of its app is stopped.
    Stopped,
    /// It is starting after its sleep.
    Waking,
    /// Its last start failed.
    Failed,
    /// It has stopped, or its job no longer sleeps.
    Gone,
    /// Its node does not respond.
    Unreachable,
}
