//! ◇ A connection on which calls are made, whoever dialled it.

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

/// A silent other side is asked whether it is there …
pub(in crate::cluster) const ALIVE_EVERY: Duration = Duration::from_secs(10);
/// … and must answer within this.
pub(in crate::cluster) const ALIVE_WITHIN: Duration = Duration::from_secs(10);
/// One that confirms nothing of what is sent for so long is gone (`TCP_USER_TIMEOUT`, tcp(7)): the kernel would go on for 15 minutes.
const UNHEARD: Duration = Duration::from_secs(4);
/// How long reaching somebody may take.
pub(in crate::cluster) const DIAL: Duration = Duration::from_secs(5);
/// So long after an attempt another is made. The kernel repeats its first packet after 1, 3 and 7 seconds, and a network that was cut may
/// be whole again much sooner.
const ANEW: Duration = Duration::from_millis(500);
/// No answer of a server that is taken whole may be longer: allocations of a node, each with its job.
const LONGEST_OF_SERVER: usize = 256 * 1024 * 1024;
/// So much of one answer may wait for whoever reads it …
pub(in crate::cluster) const STREAM_WINDOW: u32 = 1024 * 1024;
/// … and so much of all: more than there can be, so that nobody who stops reading stops the others.
pub(in crate::cluster) const LINE_WINDOW: u32 = i32::MAX as u32;
/// How long the end of a connection may take to be noticed after a call on it failed.
const NOTICED: Duration = Duration::from_millis(200);

/// A connection on which calls are made. Clones share it.
#[derive(Debug, Clone)]
pub(crate) struct Line {
    sender: SendRequest<Body>,
    /// Who is called, for errors.
    other: Arc<str>,
    /// Answers that are taken whole may not be longer.
    longest: usize,
    made: Instant,
    /// Why it ended; nothing while it lasts.
    ended: watch::Receiver<Option<RpcError>>,
}

/// Why a request gave no answer.
#[derive(Debug)]
pub(in crate::cluster) struct Lost {
    pub error: RpcError,
    /// Whether it was on its way: it may have been heard all the same.
    pub was_sent: bool,
}

/// Who is called.
#[derive(Debug, Clone)]
pub(in crate::cluster) struct Other {
    /// For errors: `server at 10.0.0.1:4647`.
    pub name: String,
    /// Answers that are taken whole may not be longer.
    pub longest: usize,
}

impl Line {
    /// Reaches a server.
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

    /// Makes calls on a connection that is there.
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
                () = stop.cancelled() => RpcError::away(format!("{name}: this agent stops")),
                // Dropped by the stop only.
                ended = connection => match ended {
                    Ok(()) => RpcError::away(format!("{name}: it closed the connection")),
                    Err(error) => tls.ended(&name, &error::chain(&error)),
                },
            };
            tell.send_replace(Some(why));
        });
        Ok(Self { sender, other: other.into(), longest, made: clock::monotonic(), ended })
    }

    /// The same, when it is known better who is called.
    pub(in crate::cluster) fn called(self, name: String) -> Self {
        Self { other: name.into(), ..self }
    }

    /// Since when there is this connection.
    pub(in crate::cluster) fn made(&self) -> Instant {
        self.made
    }

    /// Whether no call can be made any more.
    pub(in crate::cluster) fn is_closed(&self) -> bool {
        self.sender.is_closed() || self.ended.borrow().is_some()
    }

    /// Completes when no call can be made any more, and says why.
    pub(in crate::cluster) async fn closed(&self) -> RpcError {
        let mut ended = self.ended.clone();
        let ended = ended.wait_for(Option::is_some).await;
        let why = ended.ok().and_then(|why| why.clone());
        why.unwrap_or_else(|| RpcError::away(format!("{}: the connection ended", self.other)))
    }

    /// Asks, and takes the answer whole.
    pub(in crate::cluster) async fn ask<Q: Serialize + Sync, A: DeserializeOwned>(
        &self,
        path: &str,
        question: &Q,
        patience: Duration,
    ) -> Result<A, RpcError> {
        let wrong = |what: &str, error: &serde_json::Error| {
            RpcError::new(Kind::Internal, format!("{}: `{path}`: {what}: {error}", self.other))
        };
        let text = serde_json::to_vec(question).map_err(|error| wrong("question", &error))?;
        let bytes = self.send(path, whole(text), patience).await?;
        serde_json::from_slice(&bytes).map_err(|error| wrong("answer", &error))
    }

    /// Sends bytes, and takes the answer whole.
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
                Err(_) => RpcError::away(format!("`{path}`: refused without a reason")),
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

    /// Sends a request as it is, and gives the answer as it comes.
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
                // hyper: so it calls what never left.
                let was_sent = !error.is_canceled();
                Err(Lost { error: self.failed(&error).await, was_sent })
            }
        }
    }

    /// Whether it is that very connection.
    pub(in crate::cluster) fn is(&self, other: &Self) -> bool {
        self.ended.same_channel(&other.ended)
    }

    /// Why a call failed: what ended the connection says more than the call itself.
    async fn failed(&self, error: &hyper::Error) -> RpcError {
        let why = tokio::time::timeout(NOTICED, self.closed()).await;
        why.unwrap_or_else(|_| broken(&self.other, error))
    }

    /// The error, with who it is from.
    fn named(&self, error: &RpcError) -> RpcError {
        RpcError::new(error.kind, format!("{}: {}", self.other, error.reason))
    }
}

fn broken(other: &str, error: &hyper::Error) -> RpcError {
    RpcError::away(format!("{other}: {}", error::chain(error)))
}

/// A body, all of it, but no more than `longest` bytes.
pub(in crate::cluster) async fn collect(body: Incoming, longest: usize) -> Result<Bytes, RpcError> {
    let limited = http_body_util::Limited::new(body, longest);
    let collected = limited.collect().await;
    collected.map(http_body_util::Collected::to_bytes).map_err(|error| {
        if error.is::<http_body_util::LengthLimitError>() {
            let reason = format!("a message of more than {longest} bytes");
            return RpcError::new(Kind::Invalid, reason);
        }
        RpcError::away(error::chain(&*error))
    })
}

/// A connection to `host:port`.
pub(in crate::cluster) async fn connect(address: &str) -> Result<TcpStream, RpcError> {
    let other = format!("server at {address}");
    let stream = within(&other, DIAL, first_of_several(address)).await?;
    let stream = stream.map_err(|error| RpcError::away(format!("{other}: connect: {error}")))?;
    // Small calls must not wait for an acknowledgement; failing to set it only costs time.
    stream.set_nodelay(true).unwrap_or_default();
    // The same goes for this.
    let unheard = u32::try_from(UNHEARD.as_millis()).unwrap_or_default();
    setsockopt(&stream, sockopt::TcpUserTimeout, &unheard).unwrap_or_default();
    Ok(stream)
}

/// What comes first of several attempts, each made a while after the one before it.
async fn first_of_several(address: &str) -> std::io::Result<TcpStream> {
    // Once: a resolver that does not answer keeps a thread for each question.
    let found: Vec<SocketAddr> = tokio::net::lookup_host(address).await?.collect();
    let mut attempts = FuturesUnordered::new();
    loop {
        attempts.push(TcpStream::connect(&*found));
        if let Ok(Some(first)) = tokio::time::timeout(ANEW, attempts.next()).await {
            return first;
        }
    }
}

/// Gives up on `what` after `patience`.
pub(in crate::cluster) async fn within<T>(
    what: &str,
    patience: Duration,
    future: impl Future<Output = T>,
) -> Result<T, RpcError> {
    tokio::time::timeout(patience, future)
        .await
        .map_err(|_| RpcError::away(format!("{what}: no answer within {patience:?}")))
}
