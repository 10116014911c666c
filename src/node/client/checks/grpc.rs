//! Minimal client for the gRPC health protocol (`grpc.health.v1.Health/Check`).

use bytes::{BufMut as _, Bytes, BytesMut};
use http::{HeaderMap, Method, Request};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use stead_sys::error;

use super::probe::{Dialer, GrpcProbe, Outcome, connect, drive_connection};

/// A valid response is only a few bytes.
const MAX_RESPONSE_BYTES: usize = 4 * 1024;

pub(super) async fn check(probe: &GrpcProbe, dialer: Dialer<'_>) -> Result<Outcome, String> {
    let failed = |error: &(dyn std::error::Error + 'static)| {
        format!("{}: gRPC: {}", probe.address, error::chain(error))
    };
    let scheme = if probe.tls.is_some() { "https" } else { "http" };
    let request = Request::builder()
        .method(Method::POST)
        .uri(format!("{scheme}://{}/grpc.health.v1.Health/Check", probe.address))
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .body(Full::new(encode_request(&probe.service)))
        .map_err(|error| failed(&error))?;
    let stream = connect(&probe.address, probe.tls.as_ref(), dialer).await?;
    let handshake = http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await;
    let (mut sender, connection) = handshake.map_err(|error| failed(&error))?;
    let exchange = async {
        let response = sender.send_request(request).await.map_err(|error| failed(&error))?;
        let head = response.headers().clone();
        let body = Limited::new(response.into_body(), MAX_RESPONSE_BYTES).collect().await;
        let body = body.map_err(|error| failed(&*error))?;
        let trailers = body.trailers().cloned().unwrap_or_default();
        Ok(parse_response(&head, &trailers, &body.to_bytes()))
    };
    drive_connection(connection, exchange).await
}

/// Encodes `HealthCheckRequest { service = 1 }` as an uncompressed, length-prefixed message.
fn encode_request(service: &str) -> Bytes {
    let mut message = BytesMut::new();
    if !service.is_empty() {
        message.put_u8(0x0a);
        let mut length = service.len();
        while length >= 0x80 {
            message.put_u8(u8::try_from(length & 0x7f).unwrap_or_default() | 0x80);
            length >>= 7;
        }
        message.put_u8(u8::try_from(length).unwrap_or_default());
        message.put_slice(service.as_bytes());
    }
    let mut framed = BytesMut::new();
    framed.put_u8(0);
    framed.put_u32(u32::try_from(message.len()).unwrap_or(u32::MAX));
    framed.put(message);
    framed.freeze()
}

/// Interprets a response. `grpc-status` is in the trailers, or in the headers if there is no body.
fn parse_response(head: &HeaderMap, trailers: &HeaderMap, body: &[u8]) -> Outcome {
    let field = |name: &str| {
        let value = trailers.get(name).or_else(|| head.get(name));
        value.and_then(|value| value.to_str().ok()).unwrap_or_default()
    };
    match field("grpc-status") {
        "0" => {}
        code => return Outcome::bad(format!("grpc-status {code}: {}", field("grpc-message"))),
    }
    // `HealthCheckResponse { status = 1 }`. The default value `UNKNOWN` (0) is not encoded.
    match body.get(5..) {
        Some([0x08, 1, ..]) => Outcome { well: true, code: 0, output: "grpc ok".to_owned() },
        Some([0x08, 2, ..]) => Outcome::bad("NOT_SERVING"),
        Some([0x08, 3, ..]) => Outcome::bad("SERVICE_UNKNOWN"),
        Some(_) | None => Outcome::bad("UNKNOWN"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_protobuf() {
        assert_eq!(&encode_request("")[..], [0, 0, 0, 0, 0]);
        assert_eq!(&encode_request("ab")[..], [0, 0, 0, 0, 4, 0x0a, 2, b'a', b'b']);
        let long = encode_request(&"x".repeat(300));
        assert_eq!(&long[..8], [0, 0, 0, 1, 47, 0x0a, 0xac, 2]);
    }

    #[test]
    fn only_serving_is_healthy() {
        let status = |code: &str| {
            let mut trailers = HeaderMap::new();
            trailers.insert("grpc-status", code.parse().unwrap());
            trailers
        };
        let none = HeaderMap::new();
        assert!(parse_response(&none, &status("0"), &[0, 0, 0, 0, 2, 8, 1]).well);
        assert_eq!(
            parse_response(&none, &status("0"), &[0, 0, 0, 0, 2, 8, 2]).output,
            "NOT_SERVING"
        );
        assert_eq!(parse_response(&status("12"), &none, &[]).output, "grpc-status 12: ");
        assert!(!parse_response(&none, &status("0"), &[0, 0, 0, 0, 0]).well);
    }
}
