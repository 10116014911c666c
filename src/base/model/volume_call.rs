//! Calls about storage between the leader and a node.
//!
//! Nodes dial the servers, so a node fetches the leader's calls with a blocking query:
//!
//! ```text
//! node ── Poll { running } ──▶ leader     blocks until a call is pending that is not in `running`
//! node ◀──── [(id, call)] ──── leader
//! node ── Respond { id } ────▶ leader     wakes the caller
//! ```
//!
//! A call stays pending until its response arrives or its caller gives up. A node that restarts
//! therefore receives it again, so every call must be idempotent. Pending calls are not stored, and a
//! call that timed out may still take effect.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;
use std::fmt;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{csi, ephemeral_disk, host_volume};

/// A call from the leader to a node.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum NodeCall {
    /// An operation on a host volume.
    Host(Box<host_volume::NodeCall>),
    /// An operation of a CSI plugin.
    Csi(Box<csi::NodeCall>),
    /// An operation on the ephemeral disk of a stopped allocation.
    Disk(ephemeral_disk::NodeCall),
}

/// A call from a node to the leader.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum ServerCall {
    /// Waits for calls to this node. Returns their IDs, each with a [`NodeCall`] as JSON.
    Poll {
        /// IDs of the calls that the node is already running.
        running: BTreeSet<String>,
    },
    /// Delivers the result of a call.
    Respond {
        /// ID of the call.
        id: String,
        /// Its result.
        result: Result<Value, CallError>,
    },
    /// An operation on a host volume.
    Host(Box<host_volume::ServerCall>),
    /// An operation on a CSI volume.
    Csi(Box<csi::ServerCall>),
    /// A request for the ephemeral disk of a predecessor.
    Disk(ephemeral_disk::ServerCall),
}

impl From<host_volume::NodeCall> for NodeCall {
    fn from(call: host_volume::NodeCall) -> Self {
        Self::Host(Box::new(call))
    }
}

impl From<csi::NodeCall> for NodeCall {
    fn from(call: csi::NodeCall) -> Self {
        Self::Csi(Box::new(call))
    }
}

impl From<host_volume::ServerCall> for ServerCall {
    fn from(call: host_volume::ServerCall) -> Self {
        Self::Host(Box::new(call))
    }
}

impl From<csi::ServerCall> for ServerCall {
    fn from(call: csi::ServerCall) -> Self {
        Self::Csi(Box::new(call))
    }
}

impl From<ephemeral_disk::NodeCall> for NodeCall {
    fn from(call: ephemeral_disk::NodeCall) -> Self {
        Self::Disk(call)
    }
}

impl From<ephemeral_disk::ServerCall> for ServerCall {
    fn from(call: ephemeral_disk::ServerCall) -> Self {
        Self::Disk(call)
    }
}

/// Failure of a call to a node. The text is shown to the user.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum CallError {
    /// The request is invalid; a retry will not help.
    Invalid(String),
    /// The object does not exist.
    NotFound(String),
    /// The object is not in the state that the call requires.
    Conflict(String),
    /// The operation failed.
    Failed(String),
    /// The node or its plugin did not respond. The call may have taken effect.
    Unavailable(String),
}

impl fmt::Display for CallError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self::Invalid(text)
        | Self::NotFound(text)
        | Self::Conflict(text)
        | Self::Failed(text)
        | Self::Unavailable(text)) = self;
        f.write_str(text)
    }
}

impl std::error::Error for CallError {}

/// Encodes a request or response.
pub fn encode(message: &impl Serialize) -> Result<Value, CallError> {
    serde_json::to_value(message)
        .map_err(|error| CallError::Failed(format!("failed to encode a volume call: {error}")))
}

/// Decodes a request or response.
pub fn decode<T: DeserializeOwned>(message: Value) -> Result<T, CallError> {
    // The parser's error can quote the message, which may hold secrets.
    stead_sys::json::from_value(message).map_err(|_| {
        let text = "failed to decode a volume call; hint: run the same version on all agents";
        CallError::Invalid(text.to_owned())
    })
}
