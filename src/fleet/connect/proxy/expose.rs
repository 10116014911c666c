//! Serves exposed paths over plain HTTP/1 and HTTP/2. Every other path is not found.

use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{CONTENT_TYPE, HOST, UPGRADE};
use http::{HeaderValue, Request, Response, StatusCode, Version};
use http_body_util::{Either, Empty};
use hyper::body::Incoming;
use hyper::client::conn::{http1, http2};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::allocation::Endpoint;
use crate::plan::Exposed;

/// Timeout of the response's header.
const RESPONSE_TIMEOUT: Duration = Duration::from_mins(1);
/// Clients are not authenticated, so their connections are limited in time. Checks and scrapes are
/// short, and their clients reconnect.
const MAX_CONNECTION_TIME: Duration = Duration::from_mins(5);
const MAX_HEADER_BYTES: usize = 64 << 10;
const MAX_STREAMS: u32 = 16;

type Body = Either<Incoming, Empty<Bytes>>;

pub(super) async fn serve(endpoint: &Arc<Endpoint>, stream: TcpStream, paths: &[Exposed]) {
    let (endpoint, paths) = (Arc::clone(endpoint), paths.to_vec());
    let service = service_fn(move |request: Request<Incoming>| {
        let exposed = paths.iter().find(|exposed| exposed.path == request.uri().path()).cloned();
        respond(Arc::clone(&endpoint), exposed, request)
    });
    let mut builder = auto::Builder::new(TokioExecutor::new());
    builder.http1().timer(TokioTimer::new()).max_buf_size(MAX_HEADER_BYTES).half_close(true);
    builder.http2().max_concurrent_streams(MAX_STREAMS);
    let mut connection = std::pin::pin!(builder.serve_connection(TokioIo::new(stream), service));
    if timeout(MAX_CONNECTION_TIME, connection.as_mut()).await.is_err() {
        connection.as_mut().graceful_shutdown();
        // The client sees any error.
        drop(timeout(RESPONSE_TIMEOUT, connection).await);
    }
}

async fn respond(
    endpoint: Arc<Endpoint>,
    exposed: Option<Exposed>,
    request: Request<Incoming>,
) -> Result<Response<Body>, Infallible> {
    let status = match exposed {
        None => StatusCode::NOT_FOUND,
        Some(exposed) => match timeout(RESPONSE_TIMEOUT, forward(endpoint, exposed, request)).await
        {
            Ok(Ok(response)) => return Ok(response.map(Either::Left)),
            Ok(Err(_)) => StatusCode::SERVICE_UNAVAILABLE,
            Err(_) => StatusCode::GATEWAY_TIMEOUT,
        },
    };
    let mut response = Response::new(Either::Right(Empty::new()));
    *response.status_mut() = status;
    Ok(response)
}

/// Sends the request on a connection of its own, so that nothing can follow it there.
async fn forward(
    endpoint: Arc<Endpoint>,
    exposed: Exposed,
    mut request: Request<Incoming>,
) -> io::Result<Response<Incoming>> {
    let stream = TokioIo::new(endpoint.connect_local(exposed.local).await?);
    let scope = &endpoint.scope;
    let is_grpc = request.version() == Version::HTTP_2
        && request.headers().get(CONTENT_TYPE).is_some_and(is_grpc_type);
    let target = request.uri().path_and_query().map(ToString::to_string).unwrap_or_default();
    let authority = request.uri().authority().map(ToString::to_string);
    let authority = authority.unwrap_or_else(|| exposed.local.to_string());
    request.headers_mut().remove(UPGRADE);
    let response = if exposed.is_http2 || is_grpc {
        request.headers_mut().remove(HOST);
        *request.uri_mut() =
            format!("http://{authority}{target}").parse().map_err(io::Error::other)?;
        *request.version_mut() = Version::HTTP_2;
        let handshake = http2::handshake(TokioExecutor::new(), stream).await;
        let (mut sender, connection) = handshake.map_err(io::Error::other)?;
        scope.shared.spawn(&scope.closed, async move { connection.await.unwrap_or_default() });
        sender.send_request(request).await
    } else {
        let host = HeaderValue::try_from(authority).map_err(io::Error::other)?;
        request.headers_mut().entry(HOST).or_insert(host);
        *request.uri_mut() = target.parse().map_err(io::Error::other)?;
        *request.version_mut() = Version::HTTP_11;
        let (mut sender, connection) = http1::handshake(stream).await.map_err(io::Error::other)?;
        scope.shared.spawn(&scope.closed, async move { connection.await.unwrap_or_default() });
        sender.send_request(request).await
    };
    response.map_err(io::Error::other)
}

fn is_grpc_type(value: &HeaderValue) -> bool {
    value.as_bytes().starts_with(b"application/grpc")
}
