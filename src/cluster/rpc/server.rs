//! ◇ A server's port: nodes and servers come in.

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

/// How long somebody who dials has to say who it is.
const INTRODUCTION: Duration = Duration::from_secs(5);
/// How many may be about to say it; more wait in the listener's queue.
const INTRODUCTIONS: usize = 512;
/// How long a call may take to arrive whole.
const ARRIVAL: Duration = Duration::from_mins(1);
/// Where the API begins.
const API: &str = "/v1/";
/// How long a call that is passed on to the leader may take; questions for what is desired wait for minutes.
const PASSED_ON: Duration = Duration::from_secs(330);
/// Calls of one connection that are answered at once: a node makes a few, those who ask its API perhaps many …
const AT_ONCE_OF_NODE: u32 = 1024;
/// … and a server passes on those of all nodes that chose it, one of each waiting for minutes.
const AT_ONCE_OF_SERVER: u32 = 100_000;
/// Nothing a node says of who it is may be longer.
const LONGEST_PROOF: usize = 64 * 1024;
/// No call of a node may be longer …
const LONGEST_OF_NODE: usize = 16 * 1024 * 1024;
/// … and none of a server: entries of the log, many at a time.
const LONGEST_OF_SERVER: usize = 256 * 1024 * 1024;

/// A server's port. Clones are the same one.
#[derive(Debug, Clone)]
pub(crate) struct Port {
    pub server: Server,
    pub tls: Tls,
    /// Those that dial it and wait for questions.
    pub nodes: Nodes,
    /// The way to the leader when this server is not.
    pub leader: Leader,
    pub founding: Founding,
    /// What answers requests of the API.
    pub routes: Router,
    pub tasks: Tasks,
}

/// Makes tokens with which others join.
const JOIN_TOKEN: &str = "/v1/operator/join-token";

/// Takes whoever has a certificate of the cluster until told to stop.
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
            // Nothing is lost when this is dropped: the connection stays in the listener's queue.
            accepted = accepted => accepted,
        };
        let Ok((stream, peer)) = accepted else {
            // Out of file descriptors, most likely: give others a moment to close some.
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
                // Dropped by the stop only.
                ended = taken => ended,
            };
            let is_news = |error: &RpcError| {
                let mut refusals = refusals.lock().unwrap_or_else(PoisonError::into_inner);
                refusals.is_news(peer.ip(), &error.reason, clock::uptime())
            };
            match ended {
                // Somebody tried to come in who may not: its owner looks for why, most likely.
                Err(error) if error.kind == Kind::Denied && is_news(&error) => {
                    tracing::warn!(%peer, %error, "rpc connection refused");
                }
                Ok(()) | Err(_) => tracing::debug!(%peer, ?ended, "rpc connection ended"),
            }
        });
    }
}

impl Port {
    /// Who dialled, and what it may do. A certificate of our authority without a role gets an answer that says so.
    async fn introduce(
        &self,
        stream: TcpStream,
    ) -> Result<(TlsStream<TcpStream>, Result<Role, RpcError>), RpcError> {
        // Small calls must not wait for an acknowledgement; failing to set it only costs time.
        stream.set_nodelay(true).unwrap_or_default();
        let accepted = self.tls.acceptor().accept(stream);
        let secured = within("TLS", INTRODUCTION, accepted).await?;
        let secured = secured.map_err(|error| self.tls.failed("who dialled", &error))?;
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
            // It hears why, or gets its first certificate, and goes.
            let answered = tokio::time::timeout(ARRIVAL, answering).await.unwrap_or(Ok(()));
            return if is_nobody { answered } else { answered.and(refused) };
        }
        answering.await
    }

    /// The one who dialled is a node that waits for questions.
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
                // It says so in its own log; whether it hears is its own affair.
                line.ask("/refused", &Refusal::from(&error), INTRODUCTION).await.unwrap_or(());
                return Err(error);
            }
        };
        let proof = who.proof.clone();
        let line = line.called(format!("node {}", proof.node.short()));
        let number = self.nodes.add(who, line.clone());
        line.ask("/welcome", &(), INTRODUCTION).await.unwrap_or(());
        tracing::debug!(node = %proof.node, "node can be asked");
        let ended = line.closed().await;
        self.nodes.remove(&proof, number);
        Err(ended)
    }

    /// Refuses a node while another process of the same identity answers: one of their machines is a copy of the other.
    async fn check_alone(&self, who: &Who) -> Result<(), RpcError> {
        let Some(twin) = self.nodes.twin(who) else { return Ok(()) };
        // An agent that was killed does not answer any more, whether the connection is known to have ended or not.
        if twin.ask::<_, Who>("/who", &(), INTRODUCTION).await.is_err() {
            return Ok(());
        }
        let id = &who.proof.node;
        let state = self.server.state();
        let other = state.node(id).map(|node| format!(" ({} at {})", node.name, node.http_addr));
        let reason = format!(
            "another machine that is alive{} is node {id}, too: one is a copy of the other. On the copy, stop the agent, end its tasks \
             with `stead agent -end-tasks`, and start it with an empty `client.state_dir`",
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

    /// The one thing that somebody may ask who has no certificate.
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
                format!("`{path}`: only servers may ask this: the certificate is a client's");
            return Err(RpcError::new(Kind::Denied, reason));
        }
        if let Some(what) = path.strip_prefix("/passed-on/") {
            // Two servers that each think the other leads must not pass a call to and fro.
            if !self.server.raft().leadership().borrow().is_leader() {
                return Err(RpcError::away("it does not lead any more"));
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
        Err(RpcError::new(Kind::NotFound, format!("no call `{path}`; is this agent older?")))
    }

    /// Answers what another agent passed on from whoever asked it. What is refused here was not done at all.
    async fn answer_api(
        &self,
        request: Request<Incoming>,
        role: Result<Role, RpcError>,
    ) -> Response<Body> {
        // As a node it is asked on the line that it dials itself, by servers only: what comes here was not looked at.
        let station = forward::station(request.uri()).min(Station::Leader);
        let refused = match role {
            Err(error) => error.reason,
            Ok(_) if station == Station::Leader && !self.server.is_followed() => {
                "it does not lead any more".to_owned()
            }
            // Where everybody may do everything, a node could make itself a server, and sign for others.
            Ok(Role::Client) if !self.server.has_acl() && request.uri().path() == JOIN_TOKEN => {
                let mut denied = Response::new(whole("Permission denied: ask on a server"));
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

/// An error as an answer.
pub(in crate::cluster) fn refusal(error: &RpcError) -> Response<Body> {
    let text = serde_json::to_vec(&Refusal::from(error)).unwrap_or_default();
    let mut response = Response::new(whole(text));
    *response.status_mut() = StatusCode::BAD_REQUEST;
    response
}
