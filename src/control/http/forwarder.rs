//! The interface through which this agent reaches other agents. The cluster's RPC layer implements
//! it, and `middleware::forward` decides when to use it.

use std::fmt;
use std::sync::Arc;
use stead_model::reason::Refusal;

use axum::body::Body;
use axum::http::{Method, Request, Response, header};
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use stead_model::{Node, Timestamp};

use crate::node_api::NodeApiError;
use crate::region_api::RegionApi;

/// Nomad's error text, which clients match.
pub const NO_LEADER: &str = Refusal::NoLeader.text();

/// An agent's position in the forwarding chain. Requests are forwarded only to later positions.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Hop {
    /// The agent that the caller connected to.
    #[default]
    First,
    /// A server that received the request from another agent.
    Server,
    /// The leader, which received the request from another server.
    Leader,
    /// The node that the request targets.
    Node,
}

/// Destination of a forwarded request.
#[derive(Debug, Clone)]
pub enum Destination {
    /// The leader if this agent is a server, otherwise any server.
    Servers,
    /// A specific node.
    Node(Arc<Node>),
}

/// A failure to forward a request.
#[derive(Debug, thiserror::Error)]
#[error("{text}")]
pub struct ForwardError {
    /// Human-readable message.
    pub text: String,
    /// Whether the request was sent, in which case it may have been executed.
    pub was_sent: bool,
    /// Whether the wait for a leader, or for any server, has already timed out.
    pub is_lost: bool,
}

impl ForwardError {
    /// Creates an error for a request that was never sent.
    pub fn unsent(text: impl Into<String>) -> Self {
        Self { text: text.into(), was_sent: false, is_lost: false }
    }
}

/// Human-readable progress of a change to the number of voters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ResizeProgress {
    /// The step that the change is waiting for.
    Waits(String),
    /// The resulting voters.
    Done(String),
}

/// Access to other agents: request forwarding and cluster membership operations.
pub trait Forwarder: fmt::Debug + Send + Sync {
    /// Forwards a request and returns the streamed response. Dropping the future or the response
    /// cancels the remote request.
    fn ask(
        &self,
        destination: Destination,
        request: Request<Body>,
    ) -> BoxFuture<'_, Result<Response<Body>, ForwardError>>;

    /// Changes the number of voters and streams the progress. Leader only.
    fn grow(&self, to: usize) -> BoxStream<'static, Result<ResizeProgress, NodeApiError>>;

    /// Creates a join token that expires at `until`, and returns it with the address to join.
    /// Servers only.
    fn token(&self, is_server: bool, until: Timestamp) -> Result<(String, String), NodeApiError>;

    /// Returns whether the servers last reported that ACLs are enabled.
    fn have_acl(&self) -> bool {
        false
    }

    /// Returns the current server addresses on a client-only agent.
    fn servers(&self) -> Option<Vec<String>> {
        None
    }

    /// Returns the nanoseconds by which another server's clock is ahead, or zero if no skew is
    /// known. Leader only.
    fn clock_offset(&self, _server: u64) -> i64 {
        0
    }

    /// Returns the health problem that this server found on another server. Leader only.
    fn trouble(&self, _server: &str) -> Option<String> {
        None
    }

    /// Returns the other regions. Servers only.
    fn regions(&self) -> Option<&dyn RegionApi> {
        None
    }

    /// Contacts the servers of this cluster at `addresses`. Returns how many responded, and the
    /// problems, which include each member that is still unreachable.
    fn reconnect<'a>(&'a self, addresses: &'a [String]) -> BoxFuture<'a, (usize, Vec<String>)> {
        Box::pin(std::future::ready((addresses.len(), Vec::new())))
    }

    /// Returns whether this server is a member of a working cluster, and so cannot join another.
    fn is_settled(&self) -> bool {
        false
    }

    /// Stops this agent so that it restarts as a single-server cluster. Only for a server without a
    /// leader.
    fn recover(&self) -> Result<(), NodeApiError>;
    /// Joins the cluster at these addresses. Only for a server that is not a cluster member.
    fn join(&self, addresses: Vec<String>) -> Result<(), NodeApiError>;
    /// Replaces the server addresses of a client-only agent.
    fn turn_to(&self, addresses: Vec<String>) -> Result<(), NodeApiError>;
}

/// Returns whether a request is safe to retry after its response was lost.
pub fn is_idempotent<T>(request: &Request<T>) -> bool {
    *request.method() == Method::GET && !request.headers().contains_key(header::UPGRADE)
}
