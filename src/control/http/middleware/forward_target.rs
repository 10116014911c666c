//! Determines the target of a request, which decides the agent that must serve it.
//! Pure: no I/O, clock or randomness.

use axum::body::Bytes;
use axum::http::Method;
use stead_model::{AllocId, NodeId};

use crate::body;
use crate::query::Query;
use crate::request::MetadataRequest;

/// The resource that a request targets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum RequestTarget {
    /// The receiving agent itself, or nothing agent-specific.
    Agent,
    /// A specific node.
    Node(NodeId),
    /// An allocation, on the node that runs it.
    Alloc(AllocId),
    /// Server membership, for which the leader is preferred.
    Servers,
    /// The state, where a stale read is acceptable.
    StaleState,
    /// The current state, or a write.
    State,
}

/// The forwarding column of the route table: the way to derive a request's target.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Forwarding {
    /// The receiving agent. The request is never forwarded.
    Agent,
    /// The node in `?node_id=`, or else the receiving agent.
    Node,
    /// The node in the body's `NodeID` field, or else the receiving agent.
    NodeInBody,
    /// The leader with `?server_id=leader`, otherwise like `Node`.
    NodeOrLeader,
    /// The node that runs the allocation in the path.
    Alloc,
    /// The node that runs the allocation in `?allocID=`.
    AllocInQuery,
    /// Like `Alloc`, for irregular paths. The function extracts the ID from the path.
    AllocFrom(fn(&str) -> &str),
    /// The leader, or the receiving server if there is no leader.
    Members,
    /// Any server.
    AnyServer,
    /// The leader, even with `?stale`.
    Leader,
    /// The leader, or any server for a GET with `?stale`.
    State,
}

/// A [`Forwarding`] applied to the path of one request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ForwardRule<'a> {
    pub(crate) forwarding: Forwarding,
    /// The path after `/v1/`.
    pub(crate) path: &'a str,
    /// The value of the first wildcard in the route's pattern.
    pub(crate) id: &'a str,
}

impl ForwardRule<'_> {
    /// Returns the target of the request.
    pub(crate) fn target(self, method: &Method, query: &Query, body: &Bytes) -> RequestTarget {
        match self.forwarding {
            Forwarding::Agent => RequestTarget::Agent,
            Forwarding::NodeOrLeader if query.text("server_id") == "leader" => RequestTarget::State,
            Forwarding::Node | Forwarding::NodeOrLeader => node_or_agent(query.text("node_id")),
            Forwarding::NodeInBody => {
                node_or_agent(&body::decode::<MetadataRequest>(body).unwrap_or_default().node_id)
            }
            Forwarding::Alloc => RequestTarget::Alloc(self.id.into()),
            Forwarding::AllocInQuery => RequestTarget::Alloc(query.text("allocID").into()),
            Forwarding::AllocFrom(extract) => RequestTarget::Alloc(extract(self.path).into()),
            Forwarding::Members => RequestTarget::Servers,
            Forwarding::AnyServer => RequestTarget::StaleState,
            // The handler rejects an invalid flag.
            Forwarding::State
                if *method == Method::GET && query.flag("stale", false).unwrap_or(false) =>
            {
                RequestTarget::StaleState
            }
            Forwarding::Leader | Forwarding::State => RequestTarget::State,
        }
    }
}

fn node_or_agent(id: &str) -> RequestTarget {
    if id.is_empty() { RequestTarget::Agent } else { RequestTarget::Node(id.into()) }
}
