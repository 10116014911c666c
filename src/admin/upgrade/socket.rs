//! Requests to the admin socket of the local agent.

use std::time::Duration;

use anyhow::anyhow;
use bytes::Bytes;
use http::StatusCode;
use http_body_util::{BodyExt as _, Empty, Limited};
use hyper_util::rt::TokioIo;
use tokio::net::UnixStream;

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
