//! Connects to the API's exec route over an in-memory connection.
//!
//! The route checks the permission, forwards to the allocation's node, closes the session when the
//! token is revoked, and kills the command when the connection is dropped.

use std::time::Duration;

use axum::body::Body;
use axum::http::{Method, Request};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper_util::rt::TokioIo;
use serde_json::json;
use stead_api_client::{Call, v1};
use tokio::io::DuplexStream;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Error;
use tokio_tungstenite::tungstenite::protocol::WebSocketConfig;
use tower::ServiceExt as _;

use crate::api::Api;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);
/// Small, because all buffered output is shown before the effect of Ctrl-C.
const BUFFER_BYTES: usize = 8 * 1024;
const MAX_MESSAGE_BYTES: usize = 1024 * 1024;

pub(super) type Connection = WebSocketStream<DuplexStream>;

/// Returns the request that runs `command` on a terminal.
pub(super) fn call(alloc_id: &str, task: &str, command: &[String]) -> Call {
    let command = json!(command).to_string();
    v1::exec(alloc_id).given(&[("task", task), ("tty", "true"), ("command", &command)]).json()
}

/// Starts the command. The error is a message for the user.
pub(super) async fn connect(api: &Api, path: &str) -> Result<Connection, String> {
    let caller = api.request(Method::GET, path, Body::empty()).map_err(|error| error.message)?;
    let (caller, router) = (caller.into_parts().0, api.router().clone());
    let service = hyper::service::service_fn(move |mut request: Request<Incoming>| {
        request.headers_mut().extend(caller.headers.clone());
        request.extensions_mut().extend(caller.extensions.clone());
        router.clone().oneshot(request.map(Body::new))
    });
    let (client, server) = tokio::io::duplex(BUFFER_BYTES);
    let serve = async {
        // This completes with the upgrade. The handshake reports any failure.
        drop(
            http1::Builder::new()
                .serve_connection(TokioIo::new(server), service)
                .with_upgrades()
                .await,
        );
        std::future::pending::<()>().await;
    };
    let config = WebSocketConfig::default()
        .read_buffer_size(BUFFER_BYTES)
        .max_message_size(Some(MAX_MESSAGE_BYTES))
        .max_frame_size(Some(MAX_MESSAGE_BYTES));
    let url = format!("ws://localhost{path}");
    let handshake = tokio_tungstenite::client_async_with_config(url, client, Some(config));
    let result = tokio::select! {
        result = tokio::time::timeout(CONNECT_TIMEOUT, handshake) => result.ok(),
        () = serve => None,
    };
    match result {
        Some(Ok((connection, _))) => Ok(connection),
        Some(Err(Error::Http(response))) => {
            let body = String::from_utf8_lossy(response.body().as_deref().unwrap_or_default());
            Err(if body.trim().is_empty() {
                response.status().to_string()
            } else {
                body.trim().to_owned()
            })
        }
        Some(Err(error)) => Err(format!("Failed to start the command: {error}.")),
        None => Err("The node did not respond.".to_owned()),
    }
}
