//! Request forwarding.
//!
//! ```text
//! caller ──▶ any agent ──▶ a server ──▶ the leader ──▶ the node
//! ```
//!
//! A request moves only from left to right and skips hops that it does not need, so it cannot loop.
//! The agent provides the transport by implementing `Forwarder`.

use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::http::{Request, Response};
use stead_state::Watch;
use stead_sys::clock;

use super::forward_target::RequestTarget;
use super::permissions::RouteAuth;
use super::reauth::StreamAuth;
use super::{auth, lease};
use crate::context::Context;
use crate::error::HttpError;
pub use crate::forwarder::{
    Destination, ForwardError, Forwarder, Hop, NO_LEADER, ResizeProgress, is_idempotent,
};

/// Time that a request waits for a leader election, which takes up to two seconds. Equals Nomad's
/// `rpc_hold_timeout`.
pub const RPC_HOLD_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// Time to keep trying other servers after one reports lost quorum. That server may be partitioned
/// from a healthy majority.
const QUORUM_LOST_TIMEOUT: Duration = Duration::from_millis(500);

/// Returns the agent that must serve the request, or `None` if this agent can.
pub(crate) fn destination<T>(
    cx: &Context,
    request: &Request<T>,
    target: &RequestTarget,
) -> Option<Destination> {
    let hop = request.extensions().get::<Hop>().copied().unwrap_or_default();
    let own = cx.local.as_ref();
    let state = || cx.watch.as_ref().map(Watch::state);
    let node = match target {
        RequestTarget::Agent => return None,
        RequestTarget::StaleState if cx.server.is_some() => return None,
        RequestTarget::Servers if cx.server.is_some() && !cx.facts.contact().is_leader_known => {
            return None;
        }
        RequestTarget::Servers | RequestTarget::StaleState | RequestTarget::State => None,
        RequestTarget::Node(id) => Some(id.clone()),
        RequestTarget::Alloc(id) if own.is_some_and(|own| own.has(id)) => return None,
        RequestTarget::Alloc(id) => {
            state().and_then(|s| s.alloc(id).map(|alloc| alloc.node_id.clone()))
        }
    };
    if own.zip(node.as_ref()).is_some_and(|(own, id)| own.is(id)) {
        return None;
    }
    let known = node.and_then(|id| state()?.node(&id).cloned());
    let (destination, is_later_hop) = match (known, &cx.server) {
        (Some(node), _) => (Destination::Node(node), hop < Hop::Node),
        _ if cx.others.is_none() => return None,
        (None, None) => (Destination::Servers, hop < Hop::Server),
        (None, Some(server)) => (Destination::Servers, hop < Hop::Leader && !server.is_followed()),
    };
    is_later_hop.then_some(destination)
}

/// Forwards the request if necessary and returns the response, or `None` if this agent must serve
/// it. Retries for a limited time during a leader election.
pub(crate) async fn forward_if_remote(
    cx: &Context,
    request: &Request<Bytes>,
    target: &RequestTarget,
    route: &RouteAuth,
) -> Result<Option<Response<Body>>, HttpError> {
    let hop = request.extensions().get::<Hop>();
    let mut deadline = clock::monotonic() + RPC_HOLD_TIMEOUT;
    loop {
        let (destination, started) = (destination(cx, request, target), clock::monotonic());
        if destination.is_none() && is_state_fresh(cx, target).await {
            return Ok(None);
        }
        let is_node = matches!(destination, Some(Destination::Node(_)));
        let mut forwarded = request.clone().map(Body::from);
        if is_node {
            // A node trusts forwarded requests, so authorize first. Servers authorize for
            // themselves.
            let query = auth::authorize(cx, request, request.body(), route).await?;
            lease::check(cx, request, route).await?;
            if !auth::is_auth_deferred(route, &query) {
                forwarded.extensions_mut().insert(StreamAuth::new(cx, &query).into_expiry());
            }
        }
        let is_lost = cx.server.as_ref().filter(|server| !is_node && server.raft().is_lost());
        let result = match destination {
            Some(_) if let Some(server) = is_lost => {
                let fenced = "the jobs with automatic failover are fenced, and stay down until there is one; ";
                let effect = if server.fenced_jobs().is_empty() { "" } else { fenced };
                let text = format!("{NO_LEADER}: {effect}{}", server.raft().quorum());
                Err(ForwardError { is_lost: true, ..ForwardError::unsent(text) })
            }
            Some(destination) => cx.forward(destination, forwarded).await,
            // This server has just lost leadership and does not know the new leader yet.
            None => Err(ForwardError::unsent(NO_LEADER)),
        };
        let error = match result {
            Ok(response) => return Ok(Some(response)),
            Err(error) => error,
        };
        let now = clock::monotonic();
        if error.is_lost {
            deadline = deadline.min(now + QUORUM_LOST_TIMEOUT);
        }
        if error.was_sent && now - started > RPC_HOLD_TIMEOUT {
            // The time went into a blocking query, not into waiting for a leader.
            deadline = now + RPC_HOLD_TIMEOUT;
        }
        let can_retry = !is_node
            && is_lost.is_none()
            && hop.is_none_or(|hop| *hop < Hop::Leader)
            && (!error.was_sent || is_idempotent(request));
        if !can_retry || now > deadline {
            return Err(if hop.is_some() && !is_node && !error.was_sent {
                HttpError::misdirected(error.text, error.is_lost)
            } else {
                HttpError::from(error)
            });
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// Returns whether the local state is fresh enough for the target. A consistent read must confirm
/// that no newer leader exists.
async fn is_state_fresh(cx: &Context, target: &RequestTarget) -> bool {
    match &cx.server {
        Some(server) if cx.others.is_some() && *target == RequestTarget::State => {
            server.raft().is_newest().await
        }
        Some(_) | None => true,
    }
}
