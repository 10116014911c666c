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
use stead_sys::open_files::{Spare, lacks_descriptors};
use stead_sys::tasks::{Stop, Tasks};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};
use tower::ServiceExt as _;

use super::middleware::conn_limit::{Answer, Guests, Patience, Requests};
use super::middleware::peer_cred::Caller;

/// Time that in-flight responses get to finish at shutdown.
const GRACE: Duration = Duration::from_secs(2);

/// Maximum size of a request head. The command of `alloc exec` is in the URL.
const LONGEST_HEAD: usize = 128 * 1024;
/// Response to an address that is over its connection limit. Nomad uses the same status.
const TOO_MANY: &str = "HTTP/1.1 429 Too Many Requests\r\nConnection: close\r\n\r\n\
     your address has too many connections to this agent\n";
/// Minimum interval between log lines about accept errors.
const QUIET: Duration = Duration::from_secs(30);
/// Time limit for writing the 429. It is written in plain text, so a TLS client cannot read it.
const REFUSAL: Duration = Duration::from_millis(100);
/// Response while the agent is out of file descriptors.
const NO_FILES: &str = "the agent is out of file descriptors and rejects requests until some are closed: raise \
 `LimitNOFILE` in its systemd unit and restart it; tasks keep running";
/// Time limit for rejecting one connection while out of file descriptors. They are rejected one at
/// a time.
const TURN: Duration = Duration::from_secs(1);
/// Delay after an accept error that would recur immediately.
const PAUSE: Duration = Duration::from_millis(50);

/// Compresses only responses of known size. Compression would buffer a stream and delay its data.
#[derive(Debug, Clone, Copy)]
pub(crate) struct WholeAnswers;

impl tower_http::compression::Predicate for WholeAnswers {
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
        let mut marks = Extensions::new();
        if let Some(caller) = Caller::of(stream) {
            marks.insert(caller);
        }
        marks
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
pub async fn serve<L: Listener>(listener: L, router: Router, stop: Stop) {
    host(listener, router, Patience::default(), stop).await;
}

async fn host<L: Listener>(listener: L, router: Router, patience: Patience, stop: Stop) {
    let connections = Tasks::new("http", &stop);
    let guests = Guests::new();
    let mut told: Option<Instant> = None;
    let mut spare = Spare::default();
    loop {
        if L::HAS_SPARE {
            spare.renew();
        }
        let accepted = async { (guests.place().await, listener.next().await) };
        let accepted = tokio::select! {
            biased;
            () = stop.cancelled() => break,
            // Cancel-safe: the connection stays in the accept queue.
            accepted = accepted => accepted,
        };
        let (Some(place), accepted) = accepted else { break };
        let mut stream = match accepted {
            Ok(stream) => stream,
            Err(error) => {
                if told.is_none_or(|at| clock::monotonic() - at > QUIET) {
                    told = Some(clock::monotonic());
                    tracing::error!(%error, "failed to accept an API connection");
                }
                if lacks_descriptors(&error) && spare.spend() {
                    turn_away(&listener, &stop).await;
                } else {
                    tokio::time::sleep(PAUSE).await;
                }
                continue;
            }
        };
        let marks = L::mark(&stream);
        let Some(guest) = guests.admit(place, marks.get().map(Caller::address)) else {
            connections.spawn("refusal", async move {
                drop(tokio::time::timeout(REFUSAL, stream.write_all(TOO_MANY.as_bytes())).await);
            });
            continue;
        };
        let (router, stop) = (router.clone(), connections.stop_token());
        let moves = guests.is_overflow();
        let visit = async move {
            let stream = if moves { L::adopt(stream) } else { Ok(stream) };
            match stream {
                Ok(stream) => attend(stream, marks, router, patience, stop).await,
                Err(error) => tracing::warn!(%error, "failed to register an API connection with the runtime"),
            }
            drop(guest);
        };
        if moves {
            connections.spawn_beside("connection", visit);
        } else {
            connections.spawn("connection", visit);
        }
    }
    if !connections.shutdown(GRACE).await {
        tracing::info!("HTTP connections were still open at shutdown");
    }
}

/// Responds 503 to the first queued connection, if any. It would otherwise hang in the accept
/// queue.
async fn turn_away<L: Listener>(listener: &L, stop: &Stop) {
    let Some(Ok(stream)) = listener.next().now_or_never() else { return };
    // Drain the body. Closing a socket with unread data resets the connection and can discard the
    // response.
    let refuse = async |body: Body| {
        let mut pieces = body.into_data_stream();
        while let Some(Ok(_)) = pieces.next().await {}
        (StatusCode::SERVICE_UNAVAILABLE, [(header::CONNECTION, "close")], NO_FILES)
    };
    let router = Router::new().fallback(refuse);
    let told = attend(stream, Extensions::new(), router, Patience::default(), stop.clone());
    // A timeout closes the connection.
    drop(tokio::time::timeout(TURN, told).await);
}

/// Serves one connection until it closes, goes idle or the server stops.
async fn attend<S>(stream: S, marks: Extensions, router: Router, patience: Patience, stop: Stop)
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let requests = Requests::default();
    let ceased = requests.cease(patience);
    let service = service_fn(move |mut request: Request<Incoming>| {
        request.extensions_mut().extend(marks.clone());
        let (answering, answered) = (requests.begin(), router.clone().oneshot(request));
        answered.map_ok(|response| response.map(|body| Answer { body, _answering: answering }))
    });
    let mut builder = auto::Builder::new(TokioExecutor::new());
    builder.http1().max_buf_size(LONGEST_HEAD);
    let connection = builder.serve_connection_with_upgrades(TokioIo::new(stream), service);
    tokio::pin!(connection);
    tokio::select! {
        biased;
        () = stop.cancelled() => {
            connection.as_mut().graceful_shutdown();
            drop(tokio::time::timeout(GRACE, connection).await);
        }
        // A client disconnect is not a server error.
        ended = connection.as_mut() => drop(ended),
        // The connection is idle, so this interrupts no response.
        () = ceased => {
            connection.as_mut().graceful_shutdown();
            drop(tokio::time::timeout(GRACE, connection).await);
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
    async fn heard(said: &str, patience: Patience) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        // The response starts and ends later than the keep-alive timeout.
        let slow = || async {
            tokio::time::sleep(SLOW).await;
            let end = tokio::time::sleep(SLOW).map(|()| Ok::<_, std::io::Error>("all"));
            Body::from_stream(futures::stream::once(end))
        };
        let (tasks, stop) = (Tasks::new("test", &Stop::new()), Stop::new());
        let routes = Router::new().route("/slow", get(slow));
        tasks.spawn("http", host(listener, routes, patience, stop.clone()));
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(said.as_bytes()).await.unwrap();
        let mut heard = Vec::new();
        tokio::time::timeout(LONG, stream.read_to_end(&mut heard)).await.unwrap().unwrap();
        stop.cancel();
        assert!(tasks.shutdown(LONG).await);
        String::from_utf8_lossy(&heard).into_owned()
    }

    #[tokio::test]
    async fn who_asks_nothing_is_not_waited_for() {
        let patience = Patience { first: Duration::from_millis(20), next: LONG };
        let begun = ["", "GET /slow HTTP/1.1\r\nHos", "PRI * HTTP/2.0\r\n"];
        let heard_nothing = begun.map(|said| heard(said, patience));
        let spoke_http2 = heard("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", patience);
        let (nothing, _) = futures::join!(futures::future::join_all(heard_nothing), spoke_http2);
        assert_eq!(nothing, [""; 3]);
    }

    #[tokio::test]
    async fn a_crowd_is_answered_by_spare_workers_too() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let own = std::thread::current().id();
        let place =
            move || async move { if std::thread::current().id() == own { "." } else { "!" } };
        let tasks = Tasks::new("test", &Stop::new());
        tasks.spawn("http", serve(listener, Router::new().fallback(place), tasks.stop_token()));
        let (mut crowd, mut places) = (Vec::new(), String::new());
        for _ in 0..5 {
            let mut stream = TcpStream::connect(address).await.unwrap();
            stream.write_all(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n").await.unwrap();
            let mut head = Vec::new();
            while !head.ends_with(b"\r\n\r\n") {
                head.push(stream.read_u8().await.unwrap());
            }
            places.push(stream.read_u8().await.unwrap().into());
            crowd.push(stream);
        }
        let has_spare = std::thread::available_parallelism().unwrap().get() > 1;
        assert_eq!(places, if has_spare { "..!.!" } else { "....." });
        assert!(tasks.shutdown(LONG).await);
        for mut stream in crowd {
            assert_eq!(stream.read(&mut [0]).await.unwrap(), 0, "the connection closes with the listener");
        }
    }

    #[tokio::test]
    async fn an_answer_may_take_its_time() {
        let patience = Patience { first: LONG, next: Duration::from_millis(20) };
        let heard = heard("GET /slow HTTP/1.1\r\nHost: x\r\n\r\n", patience).await;
        assert!(heard.starts_with("HTTP/1.1 200 OK") && heard.contains("all"), "{heard}");
    }
}
