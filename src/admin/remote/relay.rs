//! The host's end of an `ssh://` address: an HTTP/2 server on stdin and stdout that connects each
//! `CONNECT` stream to the local agent. It runs as the user who logged in, and adds no rights.

use std::convert::Infallible;
use std::io::{self, Read, Write};
use std::net::Shutdown;
use std::os::unix::net::UnixStream;

use bytes::Bytes;
use futures::future::BoxFuture;
use http::{Request, Response, StatusCode};
use http_body_util::Empty;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use stead_sys::tasks::{CancellationToken, TaskSet};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};

/// The hidden command that runs [`serve`].
pub const VERB: &str = "__relay";
pub(crate) const READY: &str = "stead-relay-1\n";
const MAX_STREAMS: u32 = 1024;
pub(crate) const STREAM_WINDOW_BYTES: u32 = 1024 * 1024;
/// Covers every stream's window, so that a stream that is not read never blocks another.
pub(crate) const CONNECTION_WINDOW_BYTES: u32 = MAX_STREAMS * STREAM_WINDOW_BYTES;

/// Serves until stdin is closed. `dial` connects to the agent.
pub fn serve<S>(dial: fn() -> BoxFuture<'static, Option<S>>) -> io::Result<()>
where
    S: AsyncRead + AsyncWrite + Send + 'static,
{
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let stream = stdio()?;
    runtime.block_on(async move {
        let mut stream = tokio::net::UnixStream::from_std(stream)?;
        stream.write_all(READY.as_bytes()).await?;
        let tasks = TaskSet::new("relay", &CancellationToken::new());
        let service = service_fn(move |request: Request<Incoming>| {
            let tasks = tasks.clone();
            async move {
                let mut response = Response::new(Empty::<Bytes>::new());
                match dial().await {
                    Some(agent) => tasks.spawn("stream", forward(request, agent)),
                    None => *response.status_mut() = StatusCode::BAD_GATEWAY,
                }
                Ok::<_, Infallible>(response)
            }
        });
        hyper::server::conn::http2::Builder::new(TokioExecutor::new())
            .max_concurrent_streams(MAX_STREAMS)
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .serve_connection(TokioIo::new(stream), service)
            .await
            .map_err(io::Error::other)
    })
}

/// Copies in both directions until the caller closes the stream.
async fn forward(request: Request<Incoming>, agent: impl AsyncRead + AsyncWrite) {
    let Ok(caller) = hyper::upgrade::on(request).await else { return };
    let (mut from_caller, mut to_caller) = tokio::io::split(TokioIo::new(caller));
    let (mut from_agent, mut to_agent) = tokio::io::split(agent);
    let upload = async {
        // A reset would discard the response with which the agent has refused an upload.
        if tokio::io::copy(&mut from_caller, &mut to_agent).await.is_err() {
            drop(tokio::io::copy(&mut from_caller, &mut tokio::io::sink()).await);
        }
    };
    let download = async {
        drop(tokio::io::copy(&mut from_agent, &mut to_caller).await);
        drop(to_caller.shutdown().await);
        std::future::pending::<()>().await;
    };
    tokio::select! {
        () = upload => {}
        () = download => {}
    }
}

/// Returns a non-blocking socket for stdin and stdout, which may be pipes or sockets.
fn stdio() -> io::Result<UnixStream> {
    let (stream, input) = UnixStream::pair()?;
    let output = input.try_clone()?;
    std::thread::Builder::new().spawn(move || {
        drop(pump(io::stdin(), &input));
        drop(input.shutdown(Shutdown::Both));
    })?;
    std::thread::Builder::new().spawn(move || drop(pump(output, io::stdout())))?;
    stream.set_nonblocking(true)?;
    Ok(stream)
}

/// Like `io::copy`, but flushes each chunk.
fn pump(mut from: impl Read, mut to: impl Write) -> io::Result<()> {
    let mut buffer = vec![0; 64 * 1024];
    loop {
        let length = from.read(&mut buffer)?;
        if length == 0 {
            return Ok(());
        }
        to.write_all(&buffer[..length])?;
        to.flush()?;
    }
}
