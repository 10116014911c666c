//! Accepts connections on a listener and serves a router until cancelled.

use std::time::{Duration, Instant};

use axum::Router;
use axum::body::Body;
use axum::http::{Extensions, Request, StatusCode, header};
use futures::{FutureExt as _, StreamExt as _, TryFutureExt as _};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use stead_sys::clock;
use stead_sys::open_files::{ReserveFd, lacks_descriptors};
use stead_sys::tasks::{CancellationToken, TaskSet};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};
use tower::ServiceExt as _;

use super::middleware::conn_limit::{Conn, ConnLimiter, IdleTimeouts, InFlight, TrackedBody};
use super::middleware::peer_cred::ConnAddrs;

/// Time that in-flight responses get to finish at shutdown.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(2);

/// Maximum size of a request head. The command of `alloc exec` is in the URL.
const MAX_HEAD_BYTES: usize = 128 * 1024;
/// Response to an address that is over its connection limit. Nomad uses the same status.
const TOO_MANY_CONNS_RESPONSE: &str = "HTTP/1.1 429 Too Many Requests\r\nConnection: close\r\n\r\n\
     your address has too many connections to this agent\n";
/// Minimum interval between log lines about accept errors.
const ACCEPT_ERROR_LOG_INTERVAL: Duration = Duration::from_secs(30);
/// Time limit for writing the 429. It is written in plain text, so a TLS client cannot read it.
const REJECT_WRITE_TIMEOUT: Duration = Duration::from_millis(100);
/// Response while the agent is out of file descriptors.
const OUT_OF_FDS_MESSAGE: &str = "the agent is out of file descriptors and rejects requests until some are closed: raise \
 `LimitNOFILE` in its systemd unit and restart it; tasks keep running";
/// Time limit for rejecting one connection while out of file descriptors. They are rejected one at
/// a time.
const OUT_OF_FDS_TIMEOUT: Duration = Duration::from_secs(1);
/// Delay after an accept error that would recur immediately.
const ACCEPT_RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// Compresses only responses of known size. Compression would buffer a stream and delay its data.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CompressUnlessStream;

impl tower_http::compression::Predicate for CompressUnlessStream {
    fn should_compress<B>(&self, response: &axum::http::Response<B>) -> bool
    where
        B: axum::body::HttpBody,
    {
        response.body().size_hint().exact().is_some_and(|size| size > 0)
    }
}

/// A source of connections.
pub trait Listener: Send + Sync + 'static {
    /// An accepted connection.
    type Stream: AsyncRead + AsyncWrite + Unpin + Send + 'static;

    /// Whether to reserve a file descriptor for sending an error response when all others are in
    /// use.
    const HAS_SPARE: bool = true;

    /// Accepts the next connection.
    fn next(&self) -> impl Future<Output = std::io::Result<Self::Stream>> + Send;

    /// Re-registers the connection with the calling runtime. The default leaves it on the
    /// listener's runtime, which only adds latency.
    fn adopt(stream: Self::Stream) -> std::io::Result<Self::Stream> {
        Ok(stream)
    }

    /// Returns extensions to add to each request on the connection, such as the peer address.
    fn mark(_stream: &Self::Stream) -> Extensions {
        Extensions::new()
    }
}

impl Listener for TcpListener {
    type Stream = TcpStream;

    async fn next(&self) -> std::io::Result<TcpStream> {
        let (stream, _) = self.accept().await?;
        // Disable Nagle's algorithm so that small responses are not delayed. A failure only costs
        // latency.
        stream.set_nodelay(true).unwrap_or_default();
        Ok(stream)
    }

    fn adopt(stream: TcpStream) -> std::io::Result<TcpStream> {
        TcpStream::from_std(stream.into_std()?)
    }

    fn mark(stream: &TcpStream) -> Extensions {
        let mut extensions = Extensions::new();
        if let Some(caller) = ConnAddrs::from_stream(stream) {
            // The web UI reads the bare address.
            extensions.insert(caller.address());
            extensions.insert(caller);
        }
        extensions
    }
}

impl Listener for UnixListener {
    type Stream = UnixStream;

    // Every task has its own socket, so reserving a descriptor for each would be wasteful.
    const HAS_SPARE: bool = false;

    async fn next(&self) -> std::io::Result<UnixStream> {
        self.accept().await.map(|(stream, _)| stream)
    }
}

/// Serves `router` on `listener` until `stop` is cancelled.
pub async fn serve<L: Listener>(listener: L, router: Router, stop: CancellationToken) {
    accept_loop(listener, router, IdleTimeouts::default(), stop).await;
}

async fn accept_loop<L: Listener>(
    listener: L,
    router: Router,
    timeouts: IdleTimeouts,
    stop: CancellationToken,
) {
    let connections = TaskSet::new("http", &stop);
    let limiter = ConnLimiter::new();
    let mut last_logged: Option<Instant> = None;
    let mut spare = ReserveFd::default();
    loop {
        if L::HAS_SPARE {
            spare.renew();
        }
        let accepted = async { (limiter.slot().await, listener.next().await) };
        let accepted = tokio::select! {
            biased;
            () = stop.cancelled() => break,
            // Cancel-safe: the connection stays in the accept queue.
            accepted = accepted => accepted,
        };
        let (Some(slot), accepted) = accepted else { break };
        let mut stream = match accepted {
            Ok(stream) => stream,
            Err(error) => {
                if last_logged.is_none_or(|at| clock::monotonic() - at > ACCEPT_ERROR_LOG_INTERVAL)
                {
                    last_logged = Some(clock::monotonic());
                    tracing::error!(%error, "failed to accept an API connection");
                }
                if lacks_descriptors(&error) && limiter.evict() {
                    tokio::task::yield_now().await;
                } else if lacks_descriptors(&error) && spare.spend() {
                    reject_out_of_fds(&listener, &stop).await;
                } else {
                    tokio::time::sleep(ACCEPT_RETRY_INTERVAL).await;
                }
                continue;
            }
        };
        let mut extensions = L::mark(&stream);
        let Some(permit) = limiter.admit(slot, extensions.get().map(ConnAddrs::address)) else {
            connections.spawn("refusal", async move {
                drop(
                    tokio::time::timeout(
                        REJECT_WRITE_TIMEOUT,
                        stream.write_all(TOO_MANY_CONNS_RESPONSE.as_bytes()),
                    )
                    .await,
                );
            });
            continue;
        };
        extensions.insert(permit.conn.clone());
        let (router, stop) = (router.clone(), connections.stop_token());
        let is_overflow = limiter.is_overflow();
        let connection = async move {
            let stream = if is_overflow { L::adopt(stream) } else { Ok(stream) };
            match stream {
                Ok(stream) => serve_connection(stream, extensions, router, timeouts, stop).await,
                Err(error) => {
                    tracing::warn!(%error, "failed to register an API connection with the runtime");
                }
            }
            drop(permit);
        };
        if is_overflow {
            connections.spawn_beside("connection", connection);
        } else {
            connections.spawn("connection", connection);
        }
    }
    if !connections.shutdown(SHUTDOWN_GRACE).await {
        tracing::info!("HTTP connections were still open at shutdown");
    }
}

/// Responds 503 to the first queued connection, if any. It would otherwise hang in the accept
/// queue.
async fn reject_out_of_fds<L: Listener>(listener: &L, stop: &CancellationToken) {
    let Some(Ok(stream)) = listener.next().now_or_never() else { return };
    // Drain the body. Closing a socket with unread data resets the connection and can discard the
    // response.
    let reject = async |body: Body| {
        let mut chunks = body.into_data_stream();
        while let Some(Ok(_)) = chunks.next().await {}
        (StatusCode::SERVICE_UNAVAILABLE, [(header::CONNECTION, "close")], OUT_OF_FDS_MESSAGE)
    };
    let router = Router::new().fallback(reject);
    let serving =
        serve_connection(stream, Extensions::new(), router, IdleTimeouts::default(), stop.clone());
    // A timeout closes the connection.
    drop(tokio::time::timeout(OUT_OF_FDS_TIMEOUT, serving).await);
}

/// Serves one connection until it closes, goes idle, is evicted or the server stops.
async fn serve_connection<S>(
    stream: S,
    extensions: Extensions,
    router: Router,
    timeouts: IdleTimeouts,
    stop: CancellationToken,
) where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let conn = extensions.get::<Conn>().cloned().unwrap_or_default();
    let requests = InFlight::default();
    let idle = requests.idle_timeout(timeouts);
    let service = service_fn(move |mut request: Request<Incoming>| {
        request.extensions_mut().extend(extensions.clone());
        let (guard, pending) = (requests.begin(), router.clone().oneshot(request));
        pending.map_ok(|response| response.map(|body| TrackedBody { body, _guard: guard }))
    });
    let mut builder = auto::Builder::new(TokioExecutor::new());
    builder.http1().max_buf_size(MAX_HEAD_BYTES);
    let connection = builder.serve_connection_with_upgrades(TokioIo::new(stream), service);
    tokio::pin!(connection);
    tokio::select! {
        biased;
        () = stop.cancelled() => {
            connection.as_mut().graceful_shutdown();
            drop(tokio::time::timeout(SHUTDOWN_GRACE, connection).await);
        }
        () = conn.evicted() => {}
        // A client disconnect is not a server error.
        result = connection.as_mut() => drop(result),
        // The connection is idle, so this interrupts no response.
        () = idle => {
            connection.as_mut().graceful_shutdown();
            drop(tokio::time::timeout(SHUTDOWN_GRACE, connection).await);
        }
    }
}

#[cfg(test)]
mod tests {
    use axum::routing::get;
    use tokio::io::AsyncReadExt as _;

    use super::*;

    const LONG: Duration = Duration::from_mins(1);
    const SLOW: Duration = Duration::from_millis(80);

    /// Sends `request` and returns everything received until the connection closes.
    async fn exchange(request: &str, timeouts: IdleTimeouts) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        // The response starts and ends later than the keep-alive timeout.
        let slow = || async {
            tokio::time::sleep(SLOW).await;
            let end = tokio::time::sleep(SLOW).map(|()| Ok::<_, std::io::Error>("all"));
            Body::from_stream(futures::stream::once(end))
        };
        let (tasks, stop) =
            (TaskSet::new("test", &CancellationToken::new()), CancellationToken::new());
        let routes = Router::new().route("/slow", get(slow));
        tasks.spawn("http", accept_loop(listener, routes, timeouts, stop.clone()));
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut exchange = Vec::new();
        tokio::time::timeout(LONG, stream.read_to_end(&mut exchange)).await.unwrap().unwrap();
        stop.cancel();
        assert!(tasks.shutdown(LONG).await);
        String::from_utf8_lossy(&exchange).into_owned()
    }

    #[tokio::test]
    async fn connections_without_a_request_time_out() {
        let timeouts = IdleTimeouts { first_request: Duration::from_millis(20), keep_alive: LONG };
        let begun = ["", "GET /slow HTTP/1.1\r\nHos", "PRI * HTTP/2.0\r\n"];
        let incomplete = begun.map(|request| exchange(request, timeouts));
        let http2 = exchange("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", timeouts);
        let (nothing, _) = futures::join!(futures::future::join_all(incomplete), http2);
        assert_eq!(nothing, [""; 3]);
    }

    #[tokio::test]
    async fn many_connections_overflow_to_spare_workers() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let own = std::thread::current().id();
        let slot =
            move || async move { if std::thread::current().id() == own { "." } else { "!" } };
        let tasks = TaskSet::new("test", &CancellationToken::new());
        tasks.spawn("http", serve(listener, Router::new().fallback(slot), tasks.stop_token()));
        let (mut streams, mut workers) = (Vec::new(), String::new());
        for _ in 0..5 {
            let mut stream = TcpStream::connect(address).await.unwrap();
            stream.write_all(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n").await.unwrap();
            let mut head = Vec::new();
            while !head.ends_with(b"\r\n\r\n") {
                head.push(stream.read_u8().await.unwrap());
            }
            workers.push(stream.read_u8().await.unwrap().into());
            streams.push(stream);
        }
        let has_spare = std::thread::available_parallelism().unwrap().get() > 1;
        assert_eq!(workers, if has_spare { "..!.!" } else { "....." });
        assert!(tasks.shutdown(LONG).await);
        for mut stream in streams {
            assert_eq!(
                stream.read(&mut [0]).await.unwrap(),
                0,
                "the connection closes with the listener"
            );
        }
    }

    #[tokio::test]
    async fn slow_responses_do_not_time_out() {
        let timeouts = IdleTimeouts { first_request: LONG, keep_alive: Duration::from_millis(20) };
        let exchange = exchange("GET /slow HTTP/1.1\r\nHost: x\r\n\r\n", timeouts).await;
        assert!(exchange.starts_with("HTTP/1.1 200 OK") && exchange.contains("all"), "{exchange}");
    }
}
