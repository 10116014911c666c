//! HTTP/1.1 connections that middlewares open themselves, to the agent or an authentication server.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1::SendRequest;
use hyper_util::rt::TokioIo;
use stead_routes::login_message::AGENT_SOCKET;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::UnixStream;

use crate::body::{Body, BoxError};
use crate::protocol::lenient;

/// Interval of connection attempts while the agent restarts.
pub(super) const AGENT_RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// The connection closes when the sender is dropped and the last response has ended.
pub(super) async fn handshake(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
) -> Result<SendRequest<Body>, BoxError> {
    let (sender, connection) = lenient::instance::builder().handshake(TokioIo::new(stream)).await?;
    // The sender or the response body reports an error.
    drop(tokio::task::spawn_local(async move { drop(connection.with_upgrades().await) }));
    Ok(sender)
}

/// Connects to the agent's socket in the working directory.
pub(super) async fn connect_agent() -> Result<SendRequest<Body>, BoxError> {
    handshake(UnixStream::connect(AGENT_SOCKET).await?).await
}

/// Buffers a body of at most `max_bytes`.
pub(super) async fn read(body: Incoming, max_bytes: usize) -> Result<Bytes, BoxError> {
    Ok(Limited::new(body, max_bytes).collect().await?.to_bytes())
}
