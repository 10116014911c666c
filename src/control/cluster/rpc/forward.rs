//! Forwards HTTP API requests to a server or a node, and streams the responses back unchanged.
//!
//! The URI's authority names the hop, as in `https://leader/v1/jobs`. A WebSocket becomes an
//! extended CONNECT (RFC 8441), because HTTP/2 has no upgrades.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt as _};
use futures::stream::{self, BoxStream, StreamExt as _};
use http::header::{self, HeaderMap, HeaderName};
use http::uri::{Authority, Scheme};
use http_body_util::{BodyExt as _, Collected, Limited};
use hyper::{Request, Response, StatusCode, Uri};
use stead_http::middleware::forward::{
    Destination, ForwardError, NO_LEADER, ResizeProgress, is_idempotent,
};
use stead_http::node_api::NodeApiError;
use stead_http::region_api::RegionApi;
use stead_http::{AuthExpiry, Hop};
use stead_model::reason::Refusal;
use stead_model::{Node, NodeStatus, Timestamp};
use stead_sys::error::ErrorKind;
use stead_sys::tasks::TaskSet;

use super::connection::{CallError, RpcConnection};
use super::node_conns::NodeConnections;
use super::server_addresses::ServerAddresses;
use super::server_picker::ServerPicker;
use super::websocket_proxy::PendingUpgrade;
use crate::RpcError;
use crate::federation::Federation;
use crate::membership::Membership;
use crate::pki::tls::Role;

/// Time a deposed leader has to report the outcome of a write.
const DEPOSED_LEADER_GRACE: Duration = Duration::from_millis(500);
/// Dial timeout for a request during an outage, in case a server has just recovered.
const OUTAGE_DIAL_TIMEOUT: Duration = Duration::from_millis(400);
/// Size limit of a rejection message.
const MAX_REJECTION_BYTES: usize = 64 * 1024;

/// Hop-by-hop headers, which must not be forwarded (RFC 9110, section 7.6.1).
const HOP_BY_HOP_HEADERS: [HeaderName; 6] = [
    header::HOST,
    header::CONNECTION,
    header::UPGRADE,
    header::TRANSFER_ENCODING,
    header::TE,
    header::EXPECT,
];

/// Implements request forwarding and cluster operations for the HTTP API.
#[derive(Debug)]
pub struct RpcForwarder {
    /// Route to the servers.
    pub picker: ServerPicker,
    /// Reverse connections to this server.
    pub nodes: NodeConnections,
    /// `None` on a client-only agent.
    pub membership: Option<Membership>,
    /// `None` on a client-only agent.
    pub federation: Option<Arc<Federation>>,
    /// Known server addresses, used on a client-only agent.
    pub servers: ServerAddresses,
    pub tasks: TaskSet,
}

impl stead_http::Forwarder for RpcForwarder {
    fn ask(
        &self,
        destination: Destination,
        request: Request<stead_http::Body>,
    ) -> BoxFuture<'_, Result<Response<stead_http::Body>, ForwardError>> {
        match destination {
            Destination::Servers => self.forward_to_servers(request).boxed(),
            Destination::Node(node) => self.forward_to_node(node, request).boxed(),
        }
    }

    fn grow(&self, to: usize) -> BoxStream<'static, Result<ResizeProgress, NodeApiError>> {
        match &self.membership {
            Some(membership) => membership.resize(to),
            None => stream::empty().boxed(),
        }
    }

    fn token(&self, is_server: bool, until: Timestamp) -> Result<(String, String), NodeApiError> {
        let role = if is_server { Role::Server } else { Role::Client };
        as_server(self.membership.as_ref(), |membership| membership.join_token(role, until))
    }

    fn have_acl(&self) -> bool {
        self.servers.have_acl()
    }

    fn servers(&self) -> Option<Vec<String>> {
        self.membership.is_none().then(|| self.servers.all())
    }

    fn clock_offset(&self, server: u64) -> i64 {
        self.membership.as_ref().map_or(0, |membership| membership.peer_clock_offset(server))
    }

    fn trouble(&self, server: &str) -> Option<String> {
        self.membership.as_ref()?.peer_problem(server.parse().ok()?)
    }

    fn regions(&self) -> Option<&dyn RegionApi> {
        Some(&**self.federation.as_ref()?)
    }

    fn is_settled(&self) -> bool {
        self.membership.as_ref().is_some_and(Membership::is_settled)
    }

    fn recover(&self) -> Result<(), NodeApiError> {
        as_server(self.membership.as_ref(), Membership::recover)
    }

    fn join(&self, addresses: Vec<String>) -> Result<(), NodeApiError> {
        as_server(self.membership.as_ref(), |membership| membership.add_seeds(addresses))
    }

    fn reconnect<'a>(&'a self, addresses: &'a [String]) -> BoxFuture<'a, (usize, Vec<String>)> {
        match &self.membership {
            Some(membership) => membership.reconnect(addresses).boxed(),
            None => std::future::ready((0, Vec::new())).boxed(),
        }
    }

    fn turn_to(&self, addresses: Vec<String>) -> Result<(), NodeApiError> {
        if self.membership.is_some() {
            let text = "this agent is a server and discovers its peers automatically".to_owned();
            return Err(NodeApiError { kind: ErrorKind::Invalid, text });
        }
        self.servers.update(addresses.clone());
        if self.servers.all().iter().any(|known| addresses.contains(known)) {
            return Ok(());
        }
        let text = "none of the addresses can refer to another host".to_owned();
        Err(NodeApiError { kind: ErrorKind::Invalid, text })
    }
}

impl RpcForwarder {
    async fn forward_to_servers(
        &self,
        request: Request<stead_http::Body>,
    ) -> Result<Response<stead_http::Body>, ForwardError> {
        let (conn, moved, replaced) = loop {
            let (mut moved, replaced) =
                (self.picker.leadership_changed(), self.picker.leader_replaced());
            let conn = self.conn().await?;
            // If the leader changed while connecting, reconnect. The connection may already be to
            // the new leader, and must not be discarded by the stale signal.
            if (&mut moved).now_or_never().is_none() {
                break (conn, moved, replaced);
            }
        };
        let hop = match &self.picker {
            ServerPicker::Any(_) => Hop::Server,
            ServerPicker::Leader(_) => Hop::Leader,
        };
        let is_read = is_idempotent(&request);
        let leader_changed = || {
            let error = RpcError::unavailable("leadership changed");
            CallError { error, was_sent: true }
        };
        let result = tokio::select! {
            biased;
            result = send(&conn, hop, request, &self.tasks) => result,
            // The old leader may never respond, and a read is safe to cancel.
            () = moved, if is_read => Err(leader_changed()),
            // The old leader may still report the outcome of the write. After the grace period, the
            // outcome is reported as unknown.
            () = async { replaced.await; tokio::time::sleep(DEPOSED_LEADER_GRACE).await }, if !is_read => Err(leader_changed()),
        };
        let mut is_lost = false;
        let (error, was_sent) = match result {
            Ok(response) if response.status() != StatusCode::MISDIRECTED_REQUEST => {
                return Ok(response);
            }
            Ok(rejection) => {
                is_lost = stead_http::is_quorum_lost(&rejection);
                let rejection = Limited::new(rejection.into_body(), MAX_REJECTION_BYTES);
                let reason = rejection.collect().await.map(Collected::to_bytes);
                let reason = String::from_utf8_lossy(&reason.unwrap_or_default()).into_owned();
                (RpcError::unavailable(reason), false)
            }
            Err(CallError { error, was_sent }) => (error, was_sent),
        };
        self.picker.discard(&conn).await;
        if was_sent && !is_read {
            let text = format!(
                "{error}: {}; hint: check whether the request took effect before retrying",
                Refusal::ResponseLost
            );
            return Err(ForwardError { text, was_sent, is_lost });
        }
        let text = no_leader(&error);
        Err(ForwardError { text, was_sent, is_lost })
    }

    async fn conn(&self) -> Result<RpcConnection, ForwardError> {
        let outage = self.servers.outage.prolonged();
        let is_lost = outage.is_some();
        let conn = match outage {
            Some(why) => tokio::time::timeout(OUTAGE_DIAL_TIMEOUT, self.picker.conn())
                .await
                .unwrap_or(Err(why)),
            None => self.picker.conn().await,
        };
        conn.map_err(|error| ForwardError { is_lost, ..ForwardError::unsent(no_leader(&error)) })
    }

    async fn forward_to_node(
        &self,
        node: Arc<Node>,
        request: Request<stead_http::Body>,
    ) -> Result<Response<stead_http::Body>, ForwardError> {
        let Some(conn) = self.nodes.conn(&node) else {
            return Err(ForwardError::unsent(no_path(&node)));
        };
        let result = send(&conn, Hop::Node, request, &self.tasks).await;
        result.map_err(|CallError { error, was_sent }| ForwardError {
            was_sent,
            ..ForwardError::unsent(error.reason)
        })
    }
}

/// Sends an API request, and returns the streamed response or proxies the WebSocket.
pub(crate) async fn send(
    conn: &RpcConnection,
    hop: Hop,
    request: Request<stead_http::Body>,
    tasks: &TaskSet,
) -> Result<Response<stead_http::Body>, CallError> {
    let auth_expiry = request.extensions().get::<AuthExpiry>().cloned();
    let (mut request, upgrade) = PendingUpgrade::take_from(request);
    *request.uri_mut() = uri_for_hop(hop, request.uri());
    *request.version_mut() = hyper::Version::HTTP_2;
    strip_hop_by_hop(request.headers_mut());
    let request = request.map(|body| body.map_err(std::io::Error::other).boxed_unsync());
    let response = conn.send_request(request).await?;
    Ok(match upgrade {
        Some(upgrade) if response.status() == StatusCode::OK => {
            upgrade.proxy(response, auth_expiry, tasks)
        }
        Some(_) | None => response.map(stead_http::Body::new),
    })
}

fn strip_hop_by_hop(headers: &mut HeaderMap) {
    for name in HOP_BY_HOP_HEADERS {
        headers.remove(name);
    }
}

/// Name of each hop in a request's authority.
const HOP_NAMES: [(Hop, &str); 3] =
    [(Hop::Server, "server"), (Hop::Leader, "leader"), (Hop::Node, "node")];

fn uri_for_hop(hop: Hop, uri: &Uri) -> Uri {
    let name = HOP_NAMES.iter().find(|(known, _)| *known == hop).map_or("server", |s| s.1);
    let mut parts = uri.clone().into_parts();
    parts.scheme = Some(Scheme::HTTPS);
    parts.authority = Some(Authority::from_static(name));
    // Cannot fail: a routed request always has a path.
    Uri::from_parts(parts).unwrap_or_default()
}

/// Returns the hop named in the request's authority.
pub(crate) fn hop(uri: &Uri) -> Hop {
    let named = HOP_NAMES.iter().find(|(_, name)| uri.host() == Some(*name));
    named.map_or(Hop::Server, |(hop, _)| *hop)
}

/// Nomad's clients match on this prefix.
fn no_leader(error: &RpcError) -> String {
    let reason = error.reason.as_str();
    if reason.starts_with(NO_LEADER) { reason.to_owned() } else { format!("{NO_LEADER}: {reason}") }
}

/// Nomad's clients match on "No path to node".
fn no_path(node: &Node) -> String {
    let short = node.id.short();
    let hint = match node.status {
        NodeStatus::Ready | NodeStatus::Initializing => {
            "it is not connected; hint: check that its host is up and its agent is running, and \
             then that it can reach this server"
        }
        NodeStatus::Down | NodeStatus::Disconnected => {
            "it has missed its heartbeats; hint: check that its agent is running"
        }
    };
    format!("No path to node {short} ({}) from this server: {hint}", node.name)
}

/// Runs an operation that requires a server.
fn as_server<T>(
    membership: Option<&Membership>,
    work: impl FnOnce(&Membership) -> Result<T, RpcError>,
) -> Result<T, NodeApiError> {
    let membership =
        membership.ok_or_else(|| RpcError::new(ErrorKind::Invalid, "this agent is not a server"));
    Ok(membership.and_then(work)?)
}
