//! Accepts and bounds the connections of one socket.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::Semaphore;

use crate::{Backend, handler};

/// Maximum connections per socket. A log viewer holds up to three for each container. Further ones
/// wait in the socket's backlog.
const MAX_CONNECTIONS: usize = 512;
/// Maximum connections of all sockets that are served at once.
const MAX_NODE_CONNECTIONS: usize = 2048;
/// Maximum size of a request's line and headers.
const MAX_HEAD_BYTES: usize = 32 << 10;
/// Time after which a connection without a request is closed.
const IDLE_TIMEOUT: Duration = Duration::from_mins(2);
/// Size and time after which the body of a request is no longer read.
const MAX_BODY_BYTES: usize = 1 << 20;
const BODY_TIMEOUT: Duration = Duration::from_secs(5);
/// Delay after a failed accept, which usually means that the agent is out of file descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_secs(1);

static NODE_CONNECTIONS: Semaphore = Semaphore::const_new(MAX_NODE_CONNECTIONS);

/// Serves the API until `stop` completes, then closes all connections.
pub async fn serve(
    listener: UnixListener,
    backend: Arc<dyn Backend>,
    stop: impl Future<Output = ()>,
) {
    let mut stop = std::pin::pin!(stop);
    let mut connections = FuturesUnordered::new();
    loop {
        tokio::select! {
            biased;
            () = &mut stop => return,
            // Cancel safe: the futures stay in `connections`.
            Some(()) = connections.next() => {}
            accepted = listener.accept(), if connections.len() < MAX_CONNECTIONS => match accepted {
                Ok((stream, _)) => connections.push(connection(stream, Arc::clone(&backend))),
                Err(error) => {
                    tracing::debug!(%error, "failed to accept a Docker API connection");
                    tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                }
            },
        }
    }
}

async fn connection(stream: UnixStream, backend: Arc<dyn Backend>) {
    let Ok(_permit) = NODE_CONNECTIONS.try_acquire() else {
        tracing::debug!("Docker API connection was closed: the node's limit is reached");
        return;
    };
    let service = service_fn(move |request: http::Request<Incoming>| {
        let (backend, (head, body)) = (Arc::clone(&backend), request.into_parts());
        async move {
            tokio::time::timeout(BODY_TIMEOUT, discard(body)).await.unwrap_or_default();
            Ok::<_, Infallible>(handler::respond(backend, &head.method, &head.uri).await)
        }
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(IDLE_TIMEOUT)
        .max_buf_size(MAX_HEAD_BYTES)
        .title_case_headers(true)
        .serve_connection(TokioIo::new(stream), service);
    if let Err(error) = connection.await {
        tracing::debug!(%error, "Docker API connection failed");
    }
}

/// Reads and drops a body. A client that is still sending would report a broken pipe instead of the
/// refusal.
async fn discard(body: Incoming) {
    let mut body = Limited::new(body, MAX_BODY_BYTES);
    while body.frame().await.is_some_and(|frame| frame.is_ok()) {}
}
