//! Calling side of one HTTP/2 RPC connection, regardless of which end dialed it.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::stream::{FuturesUnordered, StreamExt as _};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::client::conn::http2::{self, SendRequest};
use hyper::{Method, Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use nix::sys::socket::{setsockopt, sockopt};
use serde::Serialize;
use serde::de::DeserializeOwned;
use stead_sys::clock;
use stead_sys::error::{self, Kind};
use stead_sys::tasks::Tasks;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::watch;

use crate::cluster::pki::tls::Tls;
use crate::cluster::{Body, Refusal, RpcError, whole};

/// Interval between HTTP/2 pings on an idle connection.
pub(in crate::cluster) const ALIVE_EVERY: Duration = Duration::from_secs(10);
/// Time the remote end has to acknowledge a ping.
pub(in crate::cluster) const ALIVE_WITHIN: Duration = Duration::from_secs(10);
/// Time sent data may stay unacknowledged before the connection closes (`TCP_USER_TIMEOUT`,
/// tcp(7)). The kernel's default is about 15 minutes.
const UNHEARD: Duration = Duration::from_secs(4);
/// Timeout of each step of connecting: TCP, TLS and HTTP/2.
pub(in crate::cluster) const DIAL: Duration = Duration::from_secs(5);
/// Delay before starting another concurrent TCP connect. The kernel retransmits a SYN only after 1,
/// 3 and 7 seconds, and a partition may heal much sooner.
const ANEW: Duration = Duration::from_millis(500);
/// Size limit of a buffered response from a server. The largest is a node's allocations, each with
/// its job.
const LONGEST_OF_SERVER: usize = 256 * 1024 * 1024;
/// HTTP/2 flow-control window of one stream.
pub(in crate::cluster) const STREAM_WINDOW: u32 = 1024 * 1024;
/// HTTP/2 flow-control window of the connection. It is the maximum, so that a stalled reader cannot
/// block other streams.
pub(in crate::cluster) const LINE_WINDOW: u32 = i32::MAX as u32;
/// Time to wait for the connection's close reason after a call fails.
const NOTICED: Duration = Duration::from_millis(200);

/// An HTTP/2 connection for sending RPCs. Cheap to clone; clones share the connection.
#[derive(Debug, Clone)]
pub(crate) struct Line {
    sender: SendRequest<Body>,
    /// Name of the remote end, for errors.
    other: Arc<str>,
    /// Size limit of a buffered response.
    longest: usize,
    made: Instant,
    /// Close reason, or `None` while the connection is open.
    ended: watch::Receiver<Option<RpcError>>,
}

/// A request that received no response.
#[derive(Debug)]
pub(in crate::cluster) struct Lost {
    pub error: RpcError,
    /// Whether the request was sent. If so, the remote end may have processed it.
    pub was_sent: bool,
}

/// The remote end of a connection.
#[derive(Debug, Clone)]
pub(in crate::cluster) struct Other {
    /// Name for errors, such as `server at 10.0.0.1:4647`.
    pub name: String,
    /// Size limit of a buffered response.
    pub longest: usize,
}

impl Line {
    /// Connects to a server.
    pub(in crate::cluster) async fn dial(
        address: &str,
        tls: &Tls,
        tasks: &Tasks,
    ) -> Result<Self, RpcError> {
        let other = format!("server at {address}");
        let stream = connect(address).await?;
        let secured = tls.forward().connect(tls.server_name(), stream);
        let secured = within(&other, DIAL, secured).await?;
        let secured = secured.map_err(|error| tls.failed(&other, &error))?;
        let other = Other { name: other, longest: LONGEST_OF_SERVER };
        Self::over(secured, other, tls, tasks).await
    }

    /// Starts an HTTP/2 client on an established stream.
    pub(in crate::cluster) async fn over(
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        Other { name: other, longest }: Other,
        tls: &Tls,
        tasks: &Tasks,
    ) -> Result<Self, RpcError> {
        let handshake = http2::Builder::new(TokioExecutor::new())
            .timer(TokioTimer::new())
            .keep_alive_interval(ALIVE_EVERY)
            .keep_alive_timeout(ALIVE_WITHIN)
            .keep_alive_while_idle(true)
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(LINE_WINDOW)
            .handshake(TokioIo::new(stream));
        let shaken = within(&other, DIAL, handshake).await?;
        let (sender, connection) = shaken.map_err(|error| broken(&other, &error))?;
        let (tell, ended) = watch::channel(None);
        let (stop, tls, name) = (tasks.stop_token(), tls.clone(), other.clone());
        tasks.spawn("line", async move {
            let why = tokio::select! {
                biased;
                () = stop.cancelled() => RpcError::away(format!("{name}: this agent is shutting down")),
                // Cancelled only on shutdown.
                ended = connection => match ended {
                    Ok(()) => RpcError::away(format!("{name}: connection closed by the remote end")),
                    Err(error) => tls.ended(&name, &error::chain(&error)),
                },
            };
            tell.send_replace(Some(why));
        });
        Ok(Self { sender, other: other.into(), longest, made: clock::monotonic(), ended })
    }

    /// Renames the remote end once it has identified itself.
    pub(in crate::cluster) fn called(self, name: String) -> Self {
        Self { other: name.into(), ..self }
    }

    /// Returns when the connection was established.
    pub(in crate::cluster) fn made(&self) -> Instant {
        self.made
    }

    pub(in crate::cluster) fn is_closed(&self) -> bool {
        self.sender.is_closed() || self.ended.borrow().is_some()
    }

    /// Waits until the connection closes and returns the reason.
    pub(in crate::cluster) async fn closed(&self) -> RpcError {
        let mut ended = self.ended.clone();
        let ended = ended.wait_for(Option::is_some).await;
        let why = ended.ok().and_then(|why| why.clone());
        why.unwrap_or_else(|| RpcError::away(format!("{}: connection closed", self.other)))
    }

    /// Sends a JSON request and decodes the buffered JSON response.
    pub(in crate::cluster) async fn ask<Q: Serialize + Sync, A: DeserializeOwned>(
        &self,
        path: &str,
        question: &Q,
        patience: Duration,
    ) -> Result<A, RpcError> {
        let wrong = |what: &str, error: &serde_json::Error| {
            RpcError::new(Kind::Internal, format!("{}: `{path}`: invalid {what}: {error}", self.other))
        };
        let text = serde_json::to_vec(question).map_err(|error| wrong("question", &error))?;
        let bytes = self.send(path, whole(text), patience).await?;
        serde_json::from_slice(&bytes).map_err(|error| wrong("answer", &error))
    }

    /// Sends a raw body and buffers the response.
    pub(in crate::cluster) async fn send(
        &self,
        path: &str,
        body: Body,
        patience: Duration,
    ) -> Result<Bytes, RpcError> {
        let answered = async {
            let response = self.call(path, body).await?;
            let is_answer = response.status().is_success();
            let bytes = collect(response.into_body(), self.longest).await;
            let bytes = bytes.map_err(|error| self.named(&error))?;
            if is_answer {
                return Ok(bytes);
            }
            let refusal: Result<Refusal, _> = serde_json::from_slice(&bytes);
            Err(self.named(&match refusal {
                Ok(refusal) => refusal.into(),
                Err(_) => RpcError::away(format!("`{path}`: rejected without a reason")),
            }))
        };
        within(&format!("{}: `{path}`", self.other), patience, answered).await?
    }

    async fn call(&self, path: &str, body: Body) -> Result<Response<Incoming>, RpcError> {
        let request = Request::builder().method(Method::POST).uri(format!("https://agent{path}"));
        let request = request.body(body).map_err(|error| {
            RpcError::new(Kind::Internal, format!("{}: `{path}`: {error}", self.other))
        })?;
        self.pass(request).await.map_err(|lost| lost.error)
    }

    /// Sends a request unchanged and returns the streaming response.
    pub(in crate::cluster) async fn pass(
        &self,
        request: Request<Body>,
    ) -> Result<Response<Incoming>, Lost> {
        let mut sender = self.sender.clone();
        let sent = async {
            sender.ready().await?;
            sender.send_request(request).await
        };
        match sent.await {
            Ok(response) => Ok(response),
            Err(error) => {
                // hyper reports a request that was never sent as cancelled.
                let was_sent = !error.is_canceled();
                Err(Lost { error: self.failed(&error).await, was_sent })
            }
        }
    }

    /// Returns whether both handles refer to the same connection.
    pub(in crate::cluster) fn is(&self, other: &Self) -> bool {
        self.ended.same_channel(&other.ended)
    }

    /// Returns the error of a failed call. Prefers the connection's close reason, which is more
    /// specific.
    async fn failed(&self, error: &hyper::Error) -> RpcError {
        let why = tokio::time::timeout(NOTICED, self.closed()).await;
        why.unwrap_or_else(|_| broken(&self.other, error))
    }

    /// Prefixes the error with the name of the remote end.
    fn named(&self, error: &RpcError) -> RpcError {
        RpcError::new(error.kind, format!("{}: {}", self.other, error.reason))
    }
}

fn broken(other: &str, error: &hyper::Error) -> RpcError {
    RpcError::away(format!("{other}: {}", error::chain(error)))
}

/// Buffers a body of at most `max_bytes`.
pub(in crate::cluster) async fn collect(body: Incoming, longest: usize) -> Result<Bytes, RpcError> {
    let limited = http_body_util::Limited::new(body, longest);
    let collected = limited.collect().await;
    collected.map(http_body_util::Collected::to_bytes).map_err(|error| {
        if error.is::<http_body_util::LengthLimitError>() {
            let reason = format!("message exceeds the limit of {longest} bytes");
            return RpcError::new(Kind::Invalid, reason);
        }
        RpcError::away(error::chain(&*error))
    })
}

/// Opens a TCP connection to `host:port`.
pub(in crate::cluster) async fn connect(address: &str) -> Result<TcpStream, RpcError> {
    let other = format!("server at {address}");
    let stream = within(&other, DIAL, first_of_several(address)).await?;
    let stream = stream.map_err(|error| RpcError::away(format!("{other}: failed to connect: {error}")))?;
    // Disable Nagle's algorithm for small calls. A failure only adds latency.
    stream.set_nodelay(true).unwrap_or_default();
    // A failure here also only adds latency.
    let unheard = u32::try_from(UNHEARD.as_millis()).unwrap_or_default();
    setsockopt(&stream, sockopt::TcpUserTimeout, &unheard).unwrap_or_default();
    Ok(stream)
}

/// Starts staggered connection attempts and returns the result of the first to finish.
async fn first_of_several(address: &str) -> std::io::Result<TcpStream> {
    // Resolve only once: each lookup on an unresponsive resolver blocks a thread.
    let found: Vec<SocketAddr> = tokio::net::lookup_host(address).await?.collect();
    let mut attempts = FuturesUnordered::new();
    loop {
        attempts.push(TcpStream::connect(&*found));
        if let Ok(Some(first)) = tokio::time::timeout(ANEW, attempts.next()).await {
            return first;
        }
    }
}

/// Fails with an error that names the operation if `future` does not complete within `timeout`.
pub(in crate::cluster) async fn within<T>(
    what: &str,
    patience: Duration,
    future: impl Future<Output = T>,
) -> Result<T, RpcError> {
    tokio::time::timeout(patience, future)
        .await
        .map_err(|_| RpcError::away(format!("{what}: timed out after {patience:?}")))
}
