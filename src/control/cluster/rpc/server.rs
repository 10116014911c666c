//! A server's RPC listener: accepts connections from nodes and servers and dispatches their calls.

use std::convert::Infallible;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use rustls::server::Acceptor;
use stead_http::{Hop, Router};
use stead_model::reason::UnknownRpc;
use stead_raft::RpcKind;
use stead_server::Server;
use stead_sys::clock;
use stead_sys::error::ErrorKind;
use stead_sys::metrics;
use stead_sys::tasks::{CancellationToken, TaskSet};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;

use super::connection::{
    CONNECTION_WINDOW, KEEPALIVE_INTERVAL, KEEPALIVE_TIMEOUT, RemoteEnd, RpcConnection,
    STREAM_WINDOW, collect, with_timeout,
};
use super::feature_endpoint::{self, NodeMethod, ServedBy};
use super::forward;
use super::node_conns::NodeConnections;
use super::node_endpoint::{self, ReverseHello};
use super::reject_log::RejectLogLimiter;
use super::server_picker::LeaderPicker;
use crate::federation::{Federation, LEADER_PREFIX};
use crate::membership::{MEMBERSHIP_PREFIX, Membership, RECOVERED_PATH};
use crate::pki::ca::CertificateAuthority;
use crate::pki::enroll::{self, ENROLL_PATH};
use crate::pki::renew::{self, RENEW_PATH};
use crate::pki::tls::{Role, Tls};
use crate::{
    ALPN_CALLBACK, ALPN_REGION, ALPN_REVERSE, Body, ErrorBody, RpcError, full_body, removal,
    rpc_response,
};

/// Time a peer has to complete the handshake and identify itself.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Concurrent handshakes. Further connections wait in the listen backlog.
const MAX_PENDING_HANDSHAKES: usize = 512;
/// Time to receive a complete request body.
const REQUEST_BODY_TIMEOUT: Duration = Duration::from_mins(1);
/// Further time for a new host that downloads the program with a valid ticket.
const DOWNLOAD_TIMEOUT: Duration = Duration::from_mins(30);
/// Path prefix of forwarded HTTP API requests.
pub(crate) const API_PREFIX: &str = "/v1/";
/// Timeout of a call forwarded to the leader. It exceeds the five minutes that a blocking query may
/// take.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(330);
/// Concurrent requests per node connection. A node makes few calls itself, but may forward many API
/// requests.
const MAX_NODE_STREAMS: u32 = 1024;
/// Concurrent requests per server connection. A follower forwards one blocking query for each of
/// its nodes.
const MAX_SERVER_STREAMS: u32 = 100_000;
/// Size limit of a node's `ReverseHello`.
const MAX_HELLO_BYTES: usize = 64 * 1024;
/// Size limit of a request from a node.
const MAX_NODE_REQUEST_BYTES: usize = 16 * 1024 * 1024;
/// Size limit of a request from a server, which may contain many log entries.
const MAX_SERVER_REQUEST_BYTES: usize = 256 * 1024 * 1024;

/// A server's RPC endpoint. Cheap to clone; clones share state.
#[derive(Debug, Clone)]
pub struct RpcServer {
    pub server: Server,
    pub tls: Tls,
    /// Reverse connections from nodes.
    pub nodes: NodeConnections,
    /// Route to the leader while this server is a follower.
    pub leader: LeaderPicker,
    pub membership: Membership,
    /// Serves other regions. Without it, their connections are rejected.
    pub federation: Option<Arc<Federation>>,
    /// Handles forwarded API requests.
    pub routes: Router,
    pub feature_methods: Arc<[NodeMethod]>,
    pub tasks: TaskSet,
}

/// API route that creates join tokens.
pub(crate) const JOIN_TOKEN_PATH: &str = "/v1/operator/join-token";

/// Accepts connections until `stop` is cancelled.
pub async fn serve(rpc_server: RpcServer, listener: TcpListener, stop: CancellationToken) {
    let handshakes = Arc::new(Semaphore::new(MAX_PENDING_HANDSHAKES));
    let reject_log = Arc::new(Mutex::new(RejectLogLimiter::default()));
    loop {
        let accepted = async {
            let permit = Arc::clone(&handshakes).acquire_owned().await;
            (permit, listener.accept().await)
        };
        let (permit, accepted) = tokio::select! {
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
        metrics::increment("nomad.nomad.rpc.accept_conn", &[]);
        let (rpc_server, stop) = (rpc_server.clone(), rpc_server.tasks.stop_token());
        let (tasks, reject_log) = (rpc_server.tasks.clone(), Arc::clone(&reject_log));
        tasks.spawn("rpc connection", async move {
            let served = async {
                let handshake = rpc_server.handshake(stream).await;
                drop(permit);
                let (stream, role) = handshake?;
                Box::pin(rpc_server.serve_connection(stream, role)).await
            };
            let ended = tokio::select! {
                biased;
                () = stop.cancelled() => return,
                // Cancelled only on shutdown.
                ended = served => ended,
            };
            let should_log = |error: &RpcError| {
                let mut reject_log = reject_log.lock().unwrap_or_else(PoisonError::into_inner);
                reject_log.should_log(peer.ip(), &error.reason, clock::uptime())
            };
            match ended {
                // Warn, because the operator is probably looking for the reason.
                Err(error) if error.kind == ErrorKind::Denied && should_log(&error) => {
                    tracing::warn!(%peer, %error, "rpc connection rejected");
                }
                Ok(()) | Err(_) => tracing::debug!(%peer, ?ended, "rpc connection closed"),
            }
        });
    }
}

impl RpcServer {
    /// Performs the TLS handshake and determines the peer's role. A certificate from the cluster's
    /// CA without a role still connects, so that the peer receives the error.
    async fn handshake(
        &self,
        stream: TcpStream,
    ) -> Result<(TlsStream<TcpStream>, Result<Role, RpcError>), RpcError> {
        // Disable Nagle's algorithm for small calls. A failure only adds latency.
        stream.set_nodelay(true).unwrap_or_default();
        let accepted = Box::pin(self.accept(stream));
        let tls_stream = with_timeout("TLS", HANDSHAKE_TIMEOUT, accepted).await?;
        let tls_stream =
            tls_stream.map_err(|error| self.tls.handshake_error("connecting peer", &error))?;
        if tls_stream.get_ref().1.alpn_protocol() == Some(ALPN_REGION) {
            // The certificate is not verified, so its names grant no role.
            let no_role = RpcError::new(ErrorKind::Denied, "the peer is in another region");
            return Ok((tls_stream, Err(no_role)));
        }
        let certificates = tls_stream.get_ref().1.peer_certificates();
        let role = self.tls.role(certificates.and_then(<[_]>::first));
        Ok((tls_stream, role))
    }

    /// Accepts TLS with the configuration that the peer's ALPN protocol selects. The one for other
    /// regions offers no other protocol.
    async fn accept(&self, stream: TcpStream) -> std::io::Result<TlsStream<TcpStream>> {
        let start = LazyConfigAcceptor::new(Acceptor::default(), stream).await?;
        let is_region = self.federation.is_some()
            && start.client_hello().alpn().into_iter().flatten().any(|it| it == ALPN_REGION);
        let acceptor = if is_region {
            self.tls.region_acceptor().map_err(std::io::Error::other)?
        } else {
            self.tls.acceptor()
        };
        start.into_stream(Arc::clone(acceptor.config())).await
    }

    async fn serve_connection(
        &self,
        stream: TlsStream<TcpStream>,
        role: Result<Role, RpcError>,
    ) -> Result<(), RpcError> {
        if let Some(federation) = &self.federation
            && stream.get_ref().1.alpn_protocol() == Some(ALPN_REGION)
        {
            return Box::pin(federation.serve(stream, &self.routes)).await;
        }
        if stream.get_ref().1.alpn_protocol() == Some(ALPN_REVERSE) {
            return self.accept_reverse(stream, role).await;
        }
        if stream.get_ref().1.alpn_protocol() == Some(ALPN_CALLBACK) {
            return Box::pin(self.accept_callback(stream, role?)).await;
        }
        let rejection = role.clone().map(drop);
        let certificate = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
        let is_anonymous = certificate.is_none();
        let is_revocable = matches!(role, Ok(Role::Client)) && self.authority().is_some();
        let key = certificate.filter(|_| is_revocable).and_then(|it| removal::certified_key(it));
        let has_ticket = Arc::new(AtomicBool::new(false));
        let serving = self.serve_requests(stream, role, key.as_deref(), &has_ticket);
        if rejection.is_err() {
            // Serve the peer just long enough to deliver the error or its first certificate.
            let mut serving = Box::pin(serving);
            let mut result = tokio::time::timeout(REQUEST_BODY_TIMEOUT, &mut serving).await;
            if result.is_err() && has_ticket.load(Ordering::Relaxed) {
                result = tokio::time::timeout(DOWNLOAD_TIMEOUT, serving).await;
            }
            let result = result.unwrap_or(Ok(()));
            return if is_anonymous { result } else { result.and(rejection) };
        }
        serving.await
    }

    /// Accepts a node's reverse connection and keeps it registered until it closes.
    async fn accept_reverse(
        &self,
        stream: TlsStream<TcpStream>,
        role: Result<Role, RpcError>,
    ) -> Result<(), RpcError> {
        let other = RemoteEnd { name: "node".to_owned(), max_bytes: MAX_HELLO_BYTES };
        let conn = RpcConnection::from_stream(stream, other, &self.tls, &self.tasks).await?;
        let authenticated = async {
            role?;
            let hello: ReverseHello = conn.call("/who", &(), HANDSHAKE_TIMEOUT).await?;
            node_endpoint::authenticate_if_registered(&self.server, &hello.proof)?;
            self.reject_clone(&hello).await?;
            Ok(hello)
        };
        let hello: ReverseHello = match authenticated.await {
            Ok(hello) => hello,
            Err(error) => {
                // Best effort: lets the node log the reason.
                conn.call("/refused", &ErrorBody::from(&error), HANDSHAKE_TIMEOUT)
                    .await
                    .unwrap_or(());
                return Err(error);
            }
        };
        let credentials = hello.proof.clone();
        let conn = conn.with_name(format!("node {}", credentials.node.short()));
        let generation = self.nodes.add(hello, conn.clone());
        let recoveries = self.membership.recoveries();
        conn.call("/welcome", &recoveries, HANDSHAKE_TIMEOUT).await.unwrap_or(());
        tracing::debug!(node = %credentials.node, "reverse connection established");
        let ended = conn.closed().await;
        self.nodes.remove(&credentials, generation);
        Err(ended)
    }

    fn check_claim(&self, hello: &ReverseHello) -> Result<(), RpcError> {
        let Some(node) = self.server.state().node(&hello.proof.node).cloned() else {
            return Ok(());
        };
        crate::takeover::check(&node, &hello.claim)
            .map_err(|reason| RpcError::new(ErrorKind::Conflict, reason))
    }

    /// Rejects a machine that the node does not belong to, and any machine while another process
    /// with the same identity responds.
    async fn reject_clone(&self, hello: &ReverseHello) -> Result<(), RpcError> {
        self.check_claim(hello)?;
        let Some(existing) = self.nodes.other_process(hello) else { return Ok(()) };
        // A killed agent no longer responds, even if its connection still looks open.
        let Ok(first) = existing.call::<_, ReverseHello>("/who", &(), HANDSHAKE_TIMEOUT).await
        else {
            return Ok(());
        };
        if let Err(error) = self.check_claim(&first) {
            // The takeover went through another server.
            let refusal = ErrorBody::from(&error);
            existing.call("/refused", &refusal, HANDSHAKE_TIMEOUT).await.unwrap_or(());
            return Ok(());
        }
        let id = &hello.proof.node;
        let state = self.server.state();
        let other = state.node(id).map(|node| format!(" ({} at {})", node.name, node.http_addr));
        let reason = format!(
            "another running machine{} is also node {id}, so one is a clone of the other",
            other.unwrap_or_default()
        );
        Err(RpcError::new(ErrorKind::Conflict, reason))
    }

    /// `key` is the fingerprint of a client's key from the built-in CA.
    pub(super) async fn serve_requests(
        &self,
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        role: Result<Role, RpcError>,
        key: Option<&str>,
        has_ticket: &Arc<AtomicBool>,
    ) -> Result<(), RpcError> {
        let max_streams = match role {
            Ok(Role::Server) => MAX_SERVER_STREAMS,
            Ok(Role::Client) | Err(_) => MAX_NODE_STREAMS,
        };
        let service = service_fn(|request: Request<Incoming>| {
            let admitted = key.map_or(Ok(()), |key| removal::check_key(&self.server.state(), key));
            let (rpc_server, role) = (self.clone(), admitted.and_then(|()| role.clone()));
            let (key, has_ticket) = (key.map(str::to_owned), Arc::clone(has_ticket));
            async move {
                Ok::<_, Infallible>(if request.uri().path().starts_with(API_PREFIX) {
                    rpc_server.handle_api(request, role).await
                } else if let Some(download) = binary_request(request.uri().path()) {
                    let response =
                        stead_http::answer(&rpc_server.routes, download, Hop::First).await;
                    has_ticket.fetch_or(response.status().is_success(), Ordering::Relaxed);
                    rpc_response(response)
                } else {
                    let result = async {
                        if request.uri().path() == ENROLL_PATH {
                            return rpc_server.handle_enroll(request).await;
                        }
                        rpc_server.handle_rpc(request, role?, key.as_deref()).await
                    };
                    let result = result.await;
                    if result.is_err() {
                        metrics::increment("nomad.nomad.rpc.request_error", &[]);
                    }
                    result.map_or_else(
                        |error| error_response(&error),
                        |bytes| Response::new(full_body(bytes)),
                    )
                })
            }
        });
        http2_builder(max_streams)
            .serve_connection(TokioIo::new(stream), service)
            .await
            .map_err(RpcError::unavailable)
    }

    fn authority(&self) -> Option<&CertificateAuthority> {
        self.membership.authority().map(Arc::as_ref)
    }

    /// Handles enrollment, which needs no client certificate.
    async fn handle_enroll(&self, request: Request<Incoming>) -> Result<Bytes, RpcError> {
        let body = collect(request.into_body(), enroll::MAX_MESSAGE_BYTES);
        let body = with_timeout(ENROLL_PATH, HANDSHAKE_TIMEOUT, body).await??;
        Box::pin(self.admit(body, true)).await
    }

    /// Issues a certificate. Only the leader can do so for a removed node, which it readmits.
    async fn admit(&self, body: Bytes, may_forward: bool) -> Result<Bytes, RpcError> {
        let (response, node) = enroll::handle(self.authority(), &self.server.state(), &body)?;
        let removed = node.and_then(|id| self.server.state().record::<removal::RemovedNode>(&id));
        let Some(removed) = removed else { return Ok(response) };
        if may_forward && let Some(leader) = self.leader.conn().await? {
            return leader.send("/passed-on/join", full_body(body), HANDSHAKE_TIMEOUT).await;
        }
        removal::undo(&self.server, &removed.key, &removed.value).await?;
        tracing::info!(node = removed.key, "a join token has readmitted a removed node");
        Ok(response)
    }

    /// Handles a node's RPC on the leader.
    async fn handle_node(&self, method: &str, body: &Bytes) -> Result<Bytes, RpcError> {
        if method == "join" {
            return Box::pin(self.admit(body.clone(), false)).await;
        }
        if method == feature_endpoint::METHOD {
            return Box::pin(feature_endpoint::handle(&self.server, &self.routes, body)).await;
        }
        match self.feature_method(method, ServedBy::Leader) {
            Some(own) => own.handle(&self.server, body).await,
            None => node_endpoint::handle(&self.server, method, body).await,
        }
    }

    fn feature_method(&self, name: &str, served_by: ServedBy) -> Option<&NodeMethod> {
        self.feature_methods.iter().find(|it| it.name == name && it.served_by == served_by)
    }

    async fn handle_rpc(
        &self,
        request: Request<Incoming>,
        role: Role,
        key: Option<&str>,
    ) -> Result<Bytes, RpcError> {
        let path = request.uri().path().to_owned();
        let max_bytes = match role {
            Role::Server => MAX_SERVER_REQUEST_BYTES,
            Role::Client => MAX_NODE_REQUEST_BYTES,
        };
        let body =
            with_timeout(&path, REQUEST_BODY_TIMEOUT, collect(request.into_body(), max_bytes))
                .await??;
        if let Some(method) = path.strip_prefix("/node/") {
            metrics::increment("nomad.nomad.rpc.request", &[]);
            if let Some(own) = self.feature_method(method, ServedBy::AnyServer) {
                return own.handle(&self.server, &body).await;
            }
            let body = match key {
                Some(key) if method == "register" => removal::with_key(&body, key)?,
                _ => body,
            };
            return match self.leader.conn().await? {
                Some(leader) => {
                    leader
                        .send(&format!("/passed-on/{method}"), full_body(body), FORWARD_TIMEOUT)
                        .await
                }
                None => self.handle_node(method, &body).await,
            };
        }
        if path == RECOVERED_PATH {
            return self.membership.accept_recovery(role, &body).map(Bytes::from);
        }
        if path == RENEW_PATH {
            return renew::handle(self.authority(), role, key, &body).map(Bytes::from);
        }
        if role != Role::Server {
            let reason = format!(
                "`{path}` requires a server certificate, but the caller has a client certificate"
            );
            return Err(RpcError::new(ErrorKind::Denied, reason));
        }
        if let Some(method) = path.strip_prefix("/passed-on/") {
            // Never forward twice: two servers that each consider the other the leader would loop.
            if !self.server.raft().leadership().borrow().is_leader() {
                return Err(RpcError::unavailable("the server is no longer the leader"));
            }
            return self.handle_node(method, &body).await;
        }
        if path.starts_with(MEMBERSHIP_PREFIX) {
            return self.membership.handle(&path, &body).await;
        }
        if let Some(federation) =
            self.federation.as_ref().filter(|_| path.starts_with(LEADER_PREFIX))
        {
            return Box::pin(federation.handle_as_leader(&path, &body)).await;
        }
        if let Some(kind) = path.strip_prefix("/raft/").and_then(RpcKind::named) {
            let result = self.server.raft().handle_rpc(kind, &body).await;
            return result.map_err(|error| RpcError::new(ErrorKind::Conflict, error.to_string()));
        }
        Err(RpcError::new(
            ErrorKind::NotFound,
            format!("{}; this server may be older than the caller", UnknownRpc(&path)),
        ))
    }

    /// Serves an API request forwarded by another agent. A request rejected here had no effect.
    async fn handle_api(
        &self,
        request: Request<Incoming>,
        role: Result<Role, RpcError>,
    ) -> Response<Body> {
        // Node requests are trusted only on the reverse connection, where a server has authorized
        // them. Requests on this listener are not authorized yet.
        let hop = forward::hop(request.uri()).min(Hop::Leader);
        let rejection = match role {
            Err(error) => error.reason,
            Ok(_) if hop == Hop::Leader && !self.server.is_followed() => {
                "the server is no longer the leader".to_owned()
            }
            // Without ACLs, a node could otherwise create a server token and obtain the CA key.
            Ok(Role::Client)
                if !self.server.has_acl() && request.uri().path() == JOIN_TOKEN_PATH =>
            {
                let mut denied =
                    Response::new(full_body("Permission denied: run this on a server"));
                *denied.status_mut() = StatusCode::FORBIDDEN;
                return denied;
            }
            Ok(_) => {
                let request = request.map(stead_http::Body::new);
                return rpc_response(stead_http::answer(&self.routes, request, hop).await);
            }
        };
        let mut response = Response::new(full_body(rejection));
        *response.status_mut() = StatusCode::MISDIRECTED_REQUEST;
        response
    }
}

/// Converts a new host's download of the program, which needs no certificate, into an anonymous
/// request for the one route that checks its ticket.
fn binary_request(path: &str) -> Option<Request<stead_http::Body>> {
    let is_uuid = |it: &&str| {
        it.len() == 36 && it.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-')
    };
    let ticket = path.strip_prefix("/binary/").filter(is_uuid)?;
    Request::get(format!("/v1/operator/join-binary/{ticket}")).body(stead_http::Body::empty()).ok()
}

/// Returns the HTTP/2 settings of an accepted connection.
pub(crate) fn http2_builder(max_streams: u32) -> http2::Builder<TokioExecutor> {
    let mut builder = http2::Builder::new(TokioExecutor::new());
    builder
        .timer(TokioTimer::new())
        .keep_alive_interval(KEEPALIVE_INTERVAL)
        .keep_alive_timeout(KEEPALIVE_TIMEOUT)
        .max_concurrent_streams(max_streams)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .enable_connect_protocol();
    builder
}

/// Encodes an error as a response.
pub(crate) fn error_response(error: &RpcError) -> Response<Body> {
    let text = serde_json::to_vec(&ErrorBody::from(error)).unwrap_or_default();
    let mut response = Response::new(full_body(text));
    *response.status_mut() = StatusCode::BAD_REQUEST;
    response
}
