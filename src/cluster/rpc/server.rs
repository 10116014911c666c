//! A server's RPC listener: accepts connections from nodes and servers and dispatches their calls.

use std::convert::Infallible;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use stead_http::{Router, Station};
use stead_raft::RpcKind;
use stead_server::Server;
use stead_sys::clock;
use stead_sys::error::Kind;
use stead_sys::tasks::{Stop, Tasks};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio_rustls::server::TlsStream;

use super::connection::{
    ALIVE_EVERY, ALIVE_WITHIN, LINE_WINDOW, Line, Other, STREAM_WINDOW, collect, within,
};
use super::forward;
use super::node_conns::Nodes;
use super::node_endpoint::{self, Who};
use super::reject_log::Refusals;
use super::server_picker::Leader;
use crate::cluster::membership::bootstrap::{FOUNDING, Founding};
use crate::cluster::pki::enroll::{self, JOIN};
use crate::cluster::pki::renew::{self, RENEW};
use crate::cluster::pki::tls::{Role, Tls};
use crate::cluster::{Body, REVERSE, Refusal, RpcError, message, whole};

/// Time a peer has to complete the handshake and identify itself.
const INTRODUCTION: Duration = Duration::from_secs(5);
/// Concurrent handshakes. Further connections wait in the listen backlog.
const INTRODUCTIONS: usize = 512;
/// Time to receive a complete request body.
const ARRIVAL: Duration = Duration::from_mins(1);
/// Path prefix of forwarded HTTP API requests.
const API: &str = "/v1/";
/// Timeout of a call forwarded to the leader. It exceeds the five minutes that a blocking query may
/// take.
const PASSED_ON: Duration = Duration::from_secs(330);
/// Concurrent requests per node connection. A node makes few calls itself, but may forward many API
/// requests.
const AT_ONCE_OF_NODE: u32 = 1024;
/// Concurrent requests per server connection. A follower forwards one blocking query for each of
/// its nodes.
const AT_ONCE_OF_SERVER: u32 = 100_000;
/// Size limit of a node's `ReverseHello`.
const LONGEST_PROOF: usize = 64 * 1024;
/// Size limit of a request from a node.
const LONGEST_OF_NODE: usize = 16 * 1024 * 1024;
/// Size limit of a request from a server, which may contain many log entries.
const LONGEST_OF_SERVER: usize = 256 * 1024 * 1024;

/// A server's RPC endpoint. Cheap to clone; clones share state.
#[derive(Debug, Clone)]
pub(crate) struct Port {
    pub server: Server,
    pub tls: Tls,
    /// Reverse connections from nodes.
    pub nodes: Nodes,
    /// Route to the leader while this server is a follower.
    pub leader: Leader,
    pub founding: Founding,
    /// Handles forwarded API requests.
    pub routes: Router,
    pub tasks: Tasks,
}

/// API route that creates join tokens.
const JOIN_TOKEN: &str = "/v1/operator/join-token";

/// Accepts connections until `stop` is cancelled.
pub(crate) async fn serve(port: Port, listener: TcpListener, stop: Stop) {
    let introductions = Arc::new(Semaphore::new(INTRODUCTIONS));
    let refusals = Arc::new(Mutex::new(Refusals::default()));
    loop {
        let accepted = async {
            let place = Arc::clone(&introductions).acquire_owned().await;
            (place, listener.accept().await)
        };
        let (place, accepted) = tokio::select! {
            biased;
            () = stop.cancelled() => return,
            // Cancel-safe: a pending connection stays in the listen backlog.
            accepted = accepted => accepted,
        };
        let Ok((stream, peer)) = accepted else {
            // Most likely out of file descriptors. Give other tasks time to close some.
            tokio::time::sleep(Duration::from_millis(50)).await;
            continue;
        };
        let (port, stop) = (port.clone(), port.tasks.stop_token());
        let (tasks, refusals) = (port.tasks.clone(), Arc::clone(&refusals));
        tasks.spawn("rpc connection", async move {
            let taken = async {
                let introduced = port.introduce(stream).await;
                drop(place);
                let (stream, role) = introduced?;
                Box::pin(port.take(stream, role)).await
            };
            let ended = tokio::select! {
                biased;
                () = stop.cancelled() => return,
                // Cancelled only on shutdown.
                ended = taken => ended,
            };
            let is_news = |error: &RpcError| {
                let mut refusals = refusals.lock().unwrap_or_else(PoisonError::into_inner);
                refusals.is_news(peer.ip(), &error.reason, clock::uptime())
            };
            match ended {
                // Warn, because the operator is probably looking for the reason.
                Err(error) if error.kind == Kind::Denied && is_news(&error) => {
                    tracing::warn!(%peer, %error, "rpc connection rejected");
                }
                Ok(()) | Err(_) => tracing::debug!(%peer, ?ended, "rpc connection closed"),
            }
        });
    }
}

impl Port {
    /// Performs the TLS handshake and determines the peer's role. A certificate from the cluster's
    /// CA without a role still connects, so that the peer receives the error.
    async fn introduce(
        &self,
        stream: TcpStream,
    ) -> Result<(TlsStream<TcpStream>, Result<Role, RpcError>), RpcError> {
        // Disable Nagle's algorithm for small calls. A failure only adds latency.
        stream.set_nodelay(true).unwrap_or_default();
        let accepted = self.tls.acceptor().accept(stream);
        let secured = within("TLS", INTRODUCTION, accepted).await?;
        let secured = secured.map_err(|error| self.tls.failed("connecting peer", &error))?;
        let certificates = secured.get_ref().1.peer_certificates();
        let role = self.tls.role(certificates.and_then(<[_]>::first));
        Ok((secured, role))
    }

    async fn take(
        &self,
        stream: TlsStream<TcpStream>,
        role: Result<Role, RpcError>,
    ) -> Result<(), RpcError> {
        if stream.get_ref().1.alpn_protocol() == Some(REVERSE) {
            return self.take_node(stream, role).await;
        }
        let refused = role.clone().map(drop);
        let is_nobody = stream.get_ref().1.peer_certificates().is_none();
        let answering = self.answer_all(stream, role);
        if refused.is_err() {
            // Serve the peer just long enough to deliver the error or its first certificate.
            let answered = tokio::time::timeout(ARRIVAL, answering).await.unwrap_or(Ok(()));
            return if is_nobody { answered } else { answered.and(refused) };
        }
        answering.await
    }

    /// Accepts a node's reverse connection and keeps it registered until it closes.
    async fn take_node(
        &self,
        stream: TlsStream<TcpStream>,
        role: Result<Role, RpcError>,
    ) -> Result<(), RpcError> {
        let other = Other { name: "node".to_owned(), longest: LONGEST_PROOF };
        let line = Line::over(stream, other, &self.tls, &self.tasks).await?;
        let proven = async {
            role?;
            let who: Who = line.ask("/who", &(), INTRODUCTION).await?;
            node_endpoint::check(&self.server, &who.proof)?;
            self.check_alone(&who).await?;
            Ok(who)
        };
        let who: Who = match proven.await {
            Ok(who) => who,
            Err(error) => {
                // Best effort: lets the node log the reason.
                line.ask("/refused", &Refusal::from(&error), INTRODUCTION).await.unwrap_or(());
                return Err(error);
            }
        };
        let proof = who.proof.clone();
        let line = line.called(format!("node {}", proof.node.short()));
        let number = self.nodes.add(who, line.clone());
        line.ask("/welcome", &(), INTRODUCTION).await.unwrap_or(());
        tracing::debug!(node = %proof.node, "reverse connection established");
        let ended = line.closed().await;
        self.nodes.remove(&proof, number);
        Err(ended)
    }

    /// Rejects a node while another process with the same identity responds. One of the two
    /// machines is then a clone.
    async fn check_alone(&self, who: &Who) -> Result<(), RpcError> {
        let Some(twin) = self.nodes.twin(who) else { return Ok(()) };
        // A killed agent no longer responds, even if its connection still looks open.
        if twin.ask::<_, Who>("/who", &(), INTRODUCTION).await.is_err() {
            return Ok(());
        }
        let id = &who.proof.node;
        let state = self.server.state();
        let other = state.node(id).map(|node| format!(" ({} at {})", node.name, node.http_addr));
        let reason = format!(
            "another running machine{} is also node {id}, so one is a clone of the other; \
             hint: on the clone, stop the agent, stop its tasks with `stead agent -end-tasks` \
             and start it with an empty `client.state_dir`",
            other.unwrap_or_default()
        );
        Err(RpcError::new(Kind::Conflict, reason))
    }

    async fn answer_all(
        &self,
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        role: Result<Role, RpcError>,
    ) -> Result<(), RpcError> {
        let at_once = match role {
            Ok(Role::Server) => AT_ONCE_OF_SERVER,
            Ok(Role::Client) | Err(_) => AT_ONCE_OF_NODE,
        };
        let service = service_fn(|request: Request<Incoming>| {
            let (port, role) = (self.clone(), role.clone());
            async move {
                Ok::<_, Infallible>(if request.uri().path().starts_with(API) {
                    port.answer_api(request, role).await
                } else {
                    let answered = async {
                        if request.uri().path() == JOIN {
                            return port.sign(request).await;
                        }
                        port.answer(request, role?).await
                    };
                    let answered = answered.await;
                    answered
                        .map_or_else(|error| refusal(&error), |bytes| Response::new(whole(bytes)))
                })
            }
        });
        http2::Builder::new(TokioExecutor::new())
            .timer(TokioTimer::new())
            .keep_alive_interval(ALIVE_EVERY)
            .keep_alive_timeout(ALIVE_WITHIN)
            .max_concurrent_streams(at_once)
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(LINE_WINDOW)
            .enable_connect_protocol()
            .serve_connection(TokioIo::new(stream), service)
            .await
            .map_err(RpcError::away)
    }

    /// Handles enrollment, the only call allowed without a client certificate.
    async fn sign(&self, request: Request<Incoming>) -> Result<Bytes, RpcError> {
        let body = collect(request.into_body(), enroll::LONGEST);
        let body = within(JOIN, INTRODUCTION, body).await??;
        enroll::answer(self.founding.authority(), &body).map(Bytes::from)
    }

    async fn answer(&self, request: Request<Incoming>, role: Role) -> Result<Bytes, RpcError> {
        let path = request.uri().path().to_owned();
        let longest = match role {
            Role::Server => LONGEST_OF_SERVER,
            Role::Client => LONGEST_OF_NODE,
        };
        let body = within(&path, ARRIVAL, collect(request.into_body(), longest)).await??;
        if let Some(what) = path.strip_prefix("/node/") {
            return match self.leader.line().await? {
                Some(leader) => {
                    leader.send(&format!("/passed-on/{what}"), whole(body), PASSED_ON).await
                }
                None => node_endpoint::answer(&self.server, what, &body).await,
            };
        }
        if path == RENEW {
            return renew::answer(self.founding.authority(), role, &body).map(Bytes::from);
        }
        if role != Role::Server {
            let reason =
                format!("`{path}` requires a server certificate, but the caller has a client certificate");
            return Err(RpcError::new(Kind::Denied, reason));
        }
        if let Some(what) = path.strip_prefix("/passed-on/") {
            // Never forward twice: two servers that each consider the other the leader would loop.
            if !self.server.raft().leadership().borrow().is_leader() {
                return Err(RpcError::away("the server is no longer the leader"));
            }
            return node_endpoint::answer(&self.server, what, &body).await;
        }
        if path.starts_with(FOUNDING) {
            return self.founding.answer(&path, &body).await;
        }
        if let Some(kind) = path.strip_prefix("/raft/").and_then(RpcKind::named) {
            let answered = self.server.raft().handle_rpc(kind, &body).await;
            return answered.map_err(|error| RpcError::new(Kind::Conflict, error.to_string()));
        }
        Err(RpcError::new(Kind::NotFound, format!("unknown RPC `{path}`; this server may be older than the caller")))
    }

    /// Serves an API request forwarded by another agent. A request rejected here had no effect.
    async fn answer_api(
        &self,
        request: Request<Incoming>,
        role: Result<Role, RpcError>,
    ) -> Response<Body> {
        // Node requests are trusted only on the reverse connection, where a server has authorized
        // them. Requests on this listener are not authorized yet.
        let station = forward::station(request.uri()).min(Station::Leader);
        let refused = match role {
            Err(error) => error.reason,
            Ok(_) if station == Station::Leader && !self.server.is_followed() => {
                "the server is no longer the leader".to_owned()
            }
            // Without ACLs, a node could otherwise create a server token and obtain the CA key.
            Ok(Role::Client) if !self.server.has_acl() && request.uri().path() == JOIN_TOKEN => {
                let mut denied = Response::new(whole("Permission denied: run this on a server"));
                *denied.status_mut() = StatusCode::FORBIDDEN;
                return denied;
            }
            Ok(_) => {
                let request = request.map(stead_http::Body::new);
                return message(stead_http::answer(&self.routes, request, station).await);
            }
        };
        let mut response = Response::new(whole(refused));
        *response.status_mut() = StatusCode::MISDIRECTED_REQUEST;
        response
    }
}

/// Encodes an error as a response.
pub(in crate::cluster) fn refusal(error: &RpcError) -> Response<Body> {
    let text = serde_json::to_vec(&Refusal::from(error)).unwrap_or_default();
    let mut response = Response::new(whole(text));
    *response.status_mut() = StatusCode::BAD_REQUEST;
    response
}
