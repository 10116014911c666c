//! Requests to the admin socket of the local agent.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::anyhow;
use bytes::Bytes;
use http::StatusCode;
use http_body_util::{BodyExt as _, Empty, Limited};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use stead_api_client::{BoxFuture, Call, DecodeError, Transport, v1};
use tokio::net::UnixStream;

/// A transport for GET requests.
#[derive(Debug)]
pub struct Socket {
    path: PathBuf,
    max_bytes: usize,
    timeout: Duration,
}

/// Failure of a request.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SocketError {
    #[error(transparent)]
    Connect(#[from] std::io::Error),
    #[error(transparent)]
    Exchange(#[from] anyhow::Error),
    #[error("{1}")]
    Status(u16, String),
    #[error("{0}")]
    Decode(String),
}

impl Socket {
    pub fn new(path: impl Into<PathBuf>, max_bytes: usize, timeout: Duration) -> Self {
        Self { path: path.into(), max_bytes, timeout }
    }

    /// Returns the body of a successful response.
    pub(crate) async fn read(&self, call: Call) -> Result<Bytes, SocketError> {
        let stream = UnixStream::connect(&self.path).await?;
        let (status, body) = get(stream, &call.target(), self.max_bytes, self.timeout).await?;
        match status.as_u16() {
            200..300 => Ok(body),
            // These routes describe an unhealthy agent or server with an error status.
            _ if call.path == v1::agent_health().path => Ok(body),
            429 if call.path == v1::cluster_health().path => Ok(body),
            code => Err(SocketError::Status(code, String::from_utf8_lossy(&body).trim().into())),
        }
    }
}

impl Transport for Socket {
    type Error = SocketError;

    fn carry(&self, call: Call) -> BoxFuture<'_, Result<Value, SocketError>> {
        let invalid = |cause: serde_json::Error| SocketError::Decode(cause.to_string());
        Box::pin(async move { serde_json::from_slice(&self.read(call).await?).map_err(invalid) })
    }

    fn undecodable(&self, cause: DecodeError) -> SocketError {
        SocketError::Decode(cause.to_string())
    }
}

/// Sends a GET request, and returns the status and the complete body.
pub async fn get(
    stream: UnixStream,
    path: &str,
    max_bytes: usize,
    timeout: Duration,
) -> anyhow::Result<(StatusCode, Bytes)> {
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    let request =
        http::Request::get(path).header("Host", "localhost").body(Empty::<Bytes>::new())?;
    // Dropping the sender closes the connection.
    let exchange = async move {
        let response = sender.send_request(request).await?;
        let status = response.status();
        let body = Limited::new(response.into_body(), max_bytes).collect().await;
        anyhow::Ok((status, body.map_err(|error| anyhow!("{error}"))?.to_bytes()))
    };
    let response = tokio::time::timeout(timeout, async { tokio::join!(exchange, connection).0 });
    response.await.map_err(|_| anyhow!("no response in {} s", timeout.as_secs()))?
}
