//! Raft RPCs between servers. This module defines the messages, and the agent supplies the
//! transport.

mod client;
mod divergence;
mod serve;
mod snapshot;
mod wire;

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
pub(crate) use client::{Network, ReachableSince, SnapshotProgress};
pub(crate) use divergence::AckedLogIds;
use futures::future::BoxFuture;
pub(crate) use serve::{RpcHandler, serve};

stead_sys::text_enum! {
    /// Type of a Raft RPC. A transport may use a separate path or stream for each.
    #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
    pub enum RpcKind {
        /// `AppendEntries`, which also serves as the heartbeat.
        Append = "append",
        /// `RequestVote`.
        Vote = "vote",
        /// `PreVote`: checks whether an election could succeed, without raising the term.
        PreVote = "pre-vote",
        /// One chunk of `InstallSnapshot`.
        Snapshot = "snapshot",
        /// Makes the recipient start an election immediately.
        TransferLeader = "transfer-leader",
    }
    /// Returns the name used in RPC paths.
    pub fn as_str;
}

impl RpcKind {
    /// Parses a name returned by [`RpcKind::as_str`].
    pub fn named(name: &str) -> Option<Self> {
        [Self::Append, Self::Vote, Self::PreVote, Self::Snapshot, Self::TransferLeader]
            .into_iter()
            .find(|kind| kind.as_str() == name)
    }
}

/// Failure of a Raft RPC.
#[derive(Debug, thiserror::Error)]
pub enum TransportError {
    /// The target could not be reached.
    #[error("server {target} at `{address}` is unreachable: {reason}")]
    Unreachable {
        /// ID of the target.
        target: u64,
        /// Address that was dialed.
        address: String,
        /// The cause.
        reason: String,
    },
    /// The target rejected the RPC: wrong server, wrong cluster or malformed message.
    #[error("server {target} at `{address}` rejected the call: {reason}")]
    Refused {
        /// ID of the target.
        target: u64,
        /// Address that was dialed.
        address: String,
        /// The cause.
        reason: String,
    },
}

/// Carries Raft RPCs to other servers. The agent uses HTTP/2 with mutual TLS, and tests call
/// directly.
pub trait Transport: Send + Sync + fmt::Debug + 'static {
    /// Sends an RPC to `target` at `address` and returns the result of its
    /// [`super::RaftHandle::handle_rpc`]. Must fail after `timeout`.
    fn call(
        &self,
        target: u64,
        address: &str,
        kind: RpcKind,
        body: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Bytes, TransportError>>;
}

/// A transport that fails every call, for a single server.
#[derive(Debug, Clone, Copy)]
pub struct NullTransport;

impl Transport for NullTransport {
    fn call(
        &self,
        target: u64,
        address: &str,
        _kind: RpcKind,
        _body: Bytes,
        _timeout: Duration,
    ) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        let (address, reason) = (address.to_owned(), "this server has no network".to_owned());
        Box::pin(async move { Err(TransportError::Unreachable { target, address, reason }) })
    }
}
