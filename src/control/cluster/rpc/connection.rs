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
use stead_sys::error::{self, ErrorKind};
use stead_sys::tasks::TaskSet;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::watch;

use crate::pki::tls::Tls;
use crate::{Body, ErrorBody, RpcError, full_body};

/// Interval between HTTP/2 pings on an idle connection.
pub(crate) const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
/// Time the remote end has to acknowledge a ping.
pub(crate) const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(10);
/// Time sent data may stay unacknowledged before the connection closes (`TCP_USER_TIMEOUT`,
/// tcp(7)). The kernel's default is about 15 minutes.
const TCP_USER_TIMEOUT: Duration = Duration::from_secs(4);
/// Timeout of each step of connecting: TCP, TLS and HTTP/2.
pub(crate) const DIAL_TIMEOUT: Duration = Duration::from_secs(5);
/// Delay before starting another concurrent TCP connect. The kernel retransmits a SYN only after 1,
/// 3 and 7 seconds, and a partition may heal much sooner.
const CONNECT_ATTEMPT_DELAY: Duration = Duration::from_millis(500);
/// Size limit of a buffered response from a server. The largest is a node's allocations, each with
/// its job.
pub(super) const MAX_SERVER_RESPONSE_BYTES: usize = 256 * 1024 * 1024;
/// HTTP/2 flow-control window of one stream.
pub(crate) const STREAM_WINDOW: u32 = 1024 * 1024;
/// HTTP/2 flow-control window of the connection. It is the maximum, so that a stalled reader cannot
/// block other streams.
pub(crate) const CONNECTION_WINDOW: u32 = i32::MAX as u32;
/// Time to wait for the connection's close reason after a call fails.
const CLOSE_REASON_TIMEOUT: Duration = Duration::from_millis(200);

/// An HTTP/2 connection for sending RPCs. Cheap to clone; clones share the connection.
#[derive(Debug, Clone)]
pub(crate) struct RpcConnection {
    sender: SendRequest<Body>,
    /// Name of the remote end, for errors.
    remote: Arc<str>,
    /// Size limit of a buffered response.
    max_bytes: usize,
    established: Instant,
    /// Close reason, or `None` while the connection is open.
    close_reason: watch::Receiver<Option<RpcError>>,
}

/// A request that received no response.
#[derive(Debug)]
pub(crate) struct CallError {
    pub error: RpcError,
    /// Whether the request was sent. If so, the remote end may have processed it.
    pub was_sent: bool,
}

/// The remote end of a connection.
#[derive(Debug, Clone)]
pub(crate) struct RemoteEnd {
    /// Name for errors, such as `server at 10.0.0.1:4647`.
    pub name: String,
    /// Size limit of a buffered response.
    pub max_bytes: usize,
}

impl RpcConnection {
    /// Connects to a server.
    pub(crate) async fn dial(address: &str, tls: &Tls, tasks: &TaskSet) -> Result<Self, RpcError> {
        let remote = format!("server at {address}");
        let stream = connect(address).await?;
        let tls_stream = tls.forward().connect(tls.server_name(), stream);
        let tls_stream = with_timeout(&remote, DIAL_TIMEOUT, tls_stream).await?;
        let tls_stream = tls_stream.map_err(|error| tls.handshake_error(&remote, &error))?;
        let remote = RemoteEnd { name: remote, max_bytes: MAX_SERVER_RESPONSE_BYTES };
        Self::from_stream(tls_stream, remote, tls, tasks).await
    }

    /// Starts an HTTP/2 client on an established stream.
    pub(crate) async fn from_stream(
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        RemoteEnd { name: remote, max_bytes }: RemoteEnd,
        tls: &Tls,
        tasks: &TaskSet,
    ) -> Result<Self, RpcError> {
        let handshake = http2::Builder::new(TokioExecutor::new())
            .timer(TokioTimer::new())
            .keep_alive_interval(KEEPALIVE_INTERVAL)
            .keep_alive_timeout(KEEPALIVE_TIMEOUT)
            .keep_alive_while_idle(true)
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .handshake(TokioIo::new(stream));
        let connected = with_timeout(&remote, DIAL_TIMEOUT, handshake).await?;
        let (sender, connection) = connected.map_err(|error| transport_error(&remote, &error))?;
        let (close_tx, close_reason) = watch::channel(None);
        let (stop, tls, name) = (tasks.stop_token(), tls.clone(), remote.clone());
        tasks.spawn("rpc client", async move {
            let reason = tokio::select! {
                biased;
                () = stop.cancelled() => RpcError::unavailable(format!("{name}: this agent is shutting down")),
                // Cancelled only on shutdown.
                close_reason = connection => match close_reason {
                    Ok(()) => RpcError::unavailable(format!("{name}: connection closed by the remote end")),
                    Err(error) => tls.close_error(&name, &error::chain(&error)),
                },
            };
            close_tx.send_replace(Some(reason));
        });
        Ok(Self {
            sender,
            remote: remote.into(),
            max_bytes,
            established: clock::monotonic(),
            close_reason,
        })
    }

    /// Renames the remote end once it has identified itself.
    pub(crate) fn with_name(self, name: String) -> Self {
        Self { remote: name.into(), ..self }
    }

    /// Counts the connection as established now, because the remote end has just responded.
    pub(super) fn verified(self) -> Self {
        Self { established: clock::monotonic(), ..self }
    }

    /// Returns when the connection was established.
    pub(crate) fn established(&self) -> Instant {
        self.established
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.sender.is_closed() || self.close_reason.borrow().is_some()
    }

    /// Waits until the connection closes and returns the reason.
    pub(crate) async fn closed(&self) -> RpcError {
        let mut close_reason = self.close_reason.clone();
        let close_reason = close_reason.wait_for(Option::is_some).await;
        let reason = close_reason.ok().and_then(|reason| reason.clone());
        reason
            .unwrap_or_else(|| RpcError::unavailable(format!("{}: connection closed", self.remote)))
    }

    /// Sends a JSON request and decodes the buffered JSON response.
    pub(crate) async fn call<Q: Serialize + Sync, A: DeserializeOwned>(
        &self,
        path: &str,
        request: &Q,
        timeout: Duration,
    ) -> Result<A, RpcError> {
        let json_error = |label: &str, error: &serde_json::Error| {
            RpcError::new(
                ErrorKind::Internal,
                format!("{}: `{path}`: invalid {label}: {error}", self.remote),
            )
        };
        let text = serde_json::to_vec(request).map_err(|error| json_error("request", &error))?;
        let bytes = self.send(path, full_body(text), timeout).await?;
        stead_sys::json::from_slice(&bytes).map_err(|error| json_error("response", &error))
    }

    /// Sends a raw body and buffers the response.
    pub(crate) async fn send(
        &self,
        path: &str,
        body: Body,
        timeout: Duration,
    ) -> Result<Bytes, RpcError> {
        let exchange = async {
            let response = self.post(path, body).await?;
            let is_success = response.status().is_success();
            let bytes = collect(response.into_body(), self.max_bytes).await;
            let bytes = bytes.map_err(|error| self.with_remote_name(&error))?;
            if is_success {
                return Ok(bytes);
            }
            let error_body: Result<ErrorBody, _> = stead_sys::json::from_slice(&bytes);
            Err(self.with_remote_name(&match error_body {
                Ok(error_body) => error_body.into(),
                Err(_) => RpcError::unavailable(format!("`{path}`: rejected without a reason")),
            }))
        };
        with_timeout(&format!("{}: `{path}`", self.remote), timeout, exchange).await?
    }

    async fn post(&self, path: &str, body: Body) -> Result<Response<Incoming>, RpcError> {
        let request = Request::builder().method(Method::POST).uri(format!("https://agent{path}"));
        let request = request.body(body).map_err(|error| {
            RpcError::new(ErrorKind::Internal, format!("{}: `{path}`: {error}", self.remote))
        })?;
        self.send_request(request).await.map_err(|failure| failure.error)
    }

    /// Sends a request unchanged and returns the streaming response.
    pub(crate) async fn send_request(
        &self,
        request: Request<Body>,
    ) -> Result<Response<Incoming>, CallError> {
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
                Err(CallError { error: self.call_failure(&error).await, was_sent })
            }
        }
    }

    /// Returns whether both handles refer to the same connection.
    pub(crate) fn same_connection(&self, remote: &Self) -> bool {
        self.close_reason.same_channel(&remote.close_reason)
    }

    /// Returns the error of a failed call. Prefers the connection's close reason, which is more
    /// specific.
    async fn call_failure(&self, error: &hyper::Error) -> RpcError {
        let reason = tokio::time::timeout(CLOSE_REASON_TIMEOUT, self.closed()).await;
        reason.unwrap_or_else(|_| transport_error(&self.remote, error))
    }

    /// Prefixes the error with the name of the remote end.
    fn with_remote_name(&self, error: &RpcError) -> RpcError {
        RpcError::new(error.kind, format!("{}: {}", self.remote, error.reason))
    }
}

fn transport_error(remote: &str, error: &hyper::Error) -> RpcError {
    RpcError::unavailable(format!("{remote}: {}", error::chain(error)))
}

/// Buffers a body of at most `max_bytes`.
pub(crate) async fn collect(body: Incoming, max_bytes: usize) -> Result<Bytes, RpcError> {
    let limited = http_body_util::Limited::new(body, max_bytes);
    let collected = limited.collect().await;
    collected.map(http_body_util::Collected::to_bytes).map_err(|error| {
        if error.is::<http_body_util::LengthLimitError>() {
            let reason = format!("message exceeds the limit of {max_bytes} bytes");
            return RpcError::new(ErrorKind::Invalid, reason);
        }
        RpcError::unavailable(error::chain(&*error))
    })
}

/// Opens a TCP connection to `host:port`.
pub(crate) async fn connect(address: &str) -> Result<TcpStream, RpcError> {
    let remote = format!("server at {address}");
    let stream = with_timeout(&remote, DIAL_TIMEOUT, connect_staggered(address)).await?;
    let stream = stream
        .map_err(|error| RpcError::unavailable(format!("{remote}: failed to connect: {error}")))?;
    // Disable Nagle's algorithm for small calls. A failure only adds latency.
    stream.set_nodelay(true).unwrap_or_default();
    // A failure here also only adds latency.
    let user_timeout_ms = u32::try_from(TCP_USER_TIMEOUT.as_millis()).unwrap_or_default();
    setsockopt(&stream, sockopt::TcpUserTimeout, &user_timeout_ms).unwrap_or_default();
    Ok(stream)
}

/// Starts staggered connection attempts and returns the result of the first to finish.
async fn connect_staggered(address: &str) -> std::io::Result<TcpStream> {
    // Resolve only once: each lookup on an unresponsive resolver blocks a thread.
    let found: Vec<SocketAddr> = tokio::net::lookup_host(address).await?.collect();
    let mut attempts = FuturesUnordered::new();
    loop {
        attempts.push(TcpStream::connect(&*found));
        if let Ok(Some(first)) = tokio::time::timeout(CONNECT_ATTEMPT_DELAY, attempts.next()).await
        {
            return first;
        }
    }
}

/// Fails with an error that names the operation if `future` does not complete within `timeout`.
pub(crate) async fn with_timeout<T>(
    label: &str,
    timeout: Duration,
    future: impl Future<Output = T>,
) -> Result<T, RpcError> {
    tokio::time::timeout(timeout, future)
        .await
        .map_err(|_| RpcError::unavailable(format!("{label}: timed out after {timeout:?}")))
}
