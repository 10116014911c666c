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
use stead_http::middleware::forward::{Grown, NO_LEADER, Unanswered, Whom, changes_nothing};
use stead_http::node_api::NodeApiError;
use stead_http::{Lasting, Station};
use stead_model::{Node, NodeStatus, Timestamp};
use stead_sys::error::Kind;
use stead_sys::tasks::Tasks;

use super::connection::{Line, Lost};
use super::node_conns::Nodes;
use super::server_addresses::ServerAddresses;
use super::server_picker::Way;
use super::websocket_proxy::Socket;
use crate::cluster::RpcError;
use crate::cluster::membership::bootstrap::Founding;
use crate::cluster::membership::resize;
use crate::cluster::pki::tls::Role;

/// Time a deposed leader has to report the outcome of a write.
const LAST_WORD: Duration = Duration::from_millis(500);
/// Dial timeout for a request during an outage, in case a server has just recovered.
const GLANCE: Duration = Duration::from_millis(400);
/// Size limit of a rejection message.
const LONGEST_REFUSAL: usize = 64 * 1024;

/// Hop-by-hop headers, which must not be forwarded (RFC 9110, section 7.6.1).
const OF_THE_CONNECTION: [HeaderName; 6] = [
    header::HOST,
    header::CONNECTION,
    header::UPGRADE,
    header::TRANSFER_ENCODING,
    header::TE,
    header::EXPECT,
];

/// Implements request forwarding and cluster operations for the HTTP API.
#[derive(Debug)]
pub(crate) struct Others {
    /// Route to the servers.
    pub way: Way,
    /// Reverse connections to this server.
    pub nodes: Nodes,
    /// `None` on a client-only agent.
    pub founding: Option<Founding>,
    /// Known server addresses, used on a client-only agent.
    pub servers: ServerAddresses,
    pub tasks: Tasks,
}

impl stead_http::Others for Others {
    fn ask(
        &self,
        whom: Whom,
        request: Request<stead_http::Body>,
    ) -> BoxFuture<'_, Result<Response<stead_http::Body>, Unanswered>> {
        match whom {
            Whom::Servers => self.ask_servers(request).boxed(),
            Whom::Node(node) => self.ask_node(node, request).boxed(),
        }
    }

    fn grow(&self, to: usize) -> BoxStream<'static, Result<Grown, NodeApiError>> {
        match &self.founding {
            Some(founding) => resize::tell(founding.clone(), to),
            None => stream::empty().boxed(),
        }
    }

    fn token(&self, is_server: bool, until: Timestamp) -> Result<(String, String), NodeApiError> {
        let role = if is_server { Role::Server } else { Role::Client };
        as_server(self.founding.as_ref(), |founding| founding.token(role, until))
    }

    fn have_acl(&self) -> bool {
        self.servers.have_acl()
    }

    fn servers(&self) -> Option<Vec<String>> {
        self.founding.is_none().then(|| self.servers.all())
    }

    fn trouble(&self, server: &str) -> Option<String> {
        self.founding
            .as_ref()?
            .conditions()
            .of(server.parse().ok()?)
            .map(|trouble| trouble.to_string())
    }

    fn recover(&self) -> Result<(), NodeApiError> {
        as_server(self.founding.as_ref(), Founding::recover)
    }

    fn join(&self, addresses: Vec<String>) -> Result<(), NodeApiError> {
        as_server(self.founding.as_ref(), |founding| founding.look_for(addresses))
    }

    fn turn_to(&self, addresses: Vec<String>) -> Result<(), NodeApiError> {
        if self.founding.is_some() {
            let text = "this agent is a server and discovers its peers automatically".to_owned();
            return Err(NodeApiError { kind: Kind::Invalid, text });
        }
        self.servers.learn(addresses.clone());
        if self.servers.all().iter().any(|known| addresses.contains(known)) {
            return Ok(());
        }
        let text = "none of the addresses can refer to another host".to_owned();
        Err(NodeApiError { kind: Kind::Invalid, text })
    }
}

impl Others {
    async fn ask_servers(
        &self,
        request: Request<stead_http::Body>,
    ) -> Result<Response<stead_http::Body>, Unanswered> {
        let (line, moved, replaced) = loop {
            let (mut moved, replaced) = (self.way.moved(), self.way.replaced());
            let line = self.line().await?;
            // If the leader changed while connecting, reconnect. The connection may already be to
            // the new leader, and must not be discarded by the stale signal.
            if (&mut moved).now_or_never().is_none() {
                break (line, moved, replaced);
            }
        };
        let station = match &self.way {
            Way::Any(_) => Station::Server,
            Way::Leader(_) => Station::Leader,
        };
        let is_read = changes_nothing(&request);
        let left = || {
            let error = RpcError::away("leadership changed");
            Lost { error, was_sent: true }
        };
        let answered = tokio::select! {
            biased;
            answered = self.pass(&line, station, request) => answered,
            // The old leader may never respond, and a read is safe to cancel.
            () = moved, if is_read => Err(left()),
            // The old leader may still report the outcome of the write. After the grace period, the
            // outcome is reported as unknown.
            () = async { replaced.await; tokio::time::sleep(LAST_WORD).await }, if !is_read => Err(left()),
        };
        let mut is_lost = false;
        let (error, was_sent) = match answered {
            Ok(response) if response.status() != StatusCode::MISDIRECTED_REQUEST => {
                return Ok(response);
            }
            Ok(refused) => {
                is_lost = stead_http::says_lost(&refused);
                let refused = Limited::new(refused.into_body(), LONGEST_REFUSAL);
                let reason = refused.collect().await.map(Collected::to_bytes);
                let reason = String::from_utf8_lossy(&reason.unwrap_or_default()).into_owned();
                (RpcError::away(reason), false)
            }
            Err(Lost { error, was_sent }) => (error, was_sent),
        };
        self.way.leave(&line).await;
        if was_sent && !is_read {
            let text = format!(
                "{error}: the answer did not come; hint: check whether the request took \
                 effect before retrying"
            );
            return Err(Unanswered { text, was_sent, is_lost });
        }
        let text = no_leader(&error);
        Err(Unanswered { text, was_sent, is_lost })
    }

    async fn line(&self) -> Result<Line, Unanswered> {
        let outage = self.servers.outage.lasting();
        let is_lost = outage.is_some();
        let line = match outage {
            Some(why) => tokio::time::timeout(GLANCE, self.way.line()).await.unwrap_or(Err(why)),
            None => self.way.line().await,
        };
        line.map_err(|error| Unanswered { is_lost, ..Unanswered::unsent(no_leader(&error)) })
    }

    async fn ask_node(
        &self,
        node: Arc<Node>,
        request: Request<stead_http::Body>,
    ) -> Result<Response<stead_http::Body>, Unanswered> {
        let Some(line) = self.nodes.line(&node) else {
            return Err(Unanswered::unsent(no_path(&node)));
        };
        let passed = self.pass(&line, Station::Node, request).await;
        passed.map_err(|Lost { error, was_sent }| Unanswered {
            was_sent,
            ..Unanswered::unsent(error.reason)
        })
    }

    async fn pass(
        &self,
        line: &Line,
        station: Station,
        request: Request<stead_http::Body>,
    ) -> Result<Response<stead_http::Body>, Lost> {
        let lasting = request.extensions().get::<Lasting>().cloned();
        let (mut request, socket) = Socket::of(request);
        *request.uri_mut() = meant_for(station, request.uri());
        *request.version_mut() = hyper::Version::HTTP_2;
        without_connection(request.headers_mut());
        let request = request.map(|body| body.map_err(std::io::Error::other).boxed_unsync());
        let response = line.pass(request).await?;
        Ok(match socket {
            Some(socket) if response.status() == StatusCode::OK => {
                socket.join(response, lasting, &self.tasks)
            }
            Some(_) | None => response.map(stead_http::Body::new),
        })
    }
}

fn without_connection(headers: &mut HeaderMap) {
    for name in OF_THE_CONNECTION {
        headers.remove(name);
    }
}

/// Name of each hop in a request's authority.
const STATIONS: [(Station, &str); 3] =
    [(Station::Server, "server"), (Station::Leader, "leader"), (Station::Node, "node")];

fn meant_for(station: Station, uri: &Uri) -> Uri {
    let name = STATIONS.iter().find(|(known, _)| *known == station).map_or("server", |s| s.1);
    let mut parts = uri.clone().into_parts();
    parts.scheme = Some(Scheme::HTTPS);
    parts.authority = Some(Authority::from_static(name));
    // Cannot fail: a routed request always has a path.
    Uri::from_parts(parts).unwrap_or_default()
}

/// Returns the hop named in the request's authority.
pub(in crate::cluster) fn station(uri: &Uri) -> Station {
    let named = STATIONS.iter().find(|(_, name)| uri.host() == Some(*name));
    named.map_or(Station::Server, |(station, _)| *station)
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
            "its agent has just stopped, or connects only to other servers; hint: add this \
             server to its `client.servers`"
        }
        NodeStatus::Down | NodeStatus::Disconnected => "it has missed its heartbeats; hint: check that its agent is running",
    };
    format!("No path to node {short} ({}) from this server: {hint}", node.name)
}

/// Runs an operation that requires a server.
fn as_server<T>(
    founding: Option<&Founding>,
    work: impl FnOnce(&Founding) -> Result<T, RpcError>,
) -> Result<T, NodeApiError> {
    let founding = founding.ok_or_else(|| RpcError::new(Kind::Invalid, "this agent is not a server"));
    founding.and_then(work).map_err(|error| NodeApiError { kind: error.kind, text: error.reason })
}
