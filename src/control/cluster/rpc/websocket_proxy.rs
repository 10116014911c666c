//! Proxies a forwarded WebSocket by copying bytes between two connections.
//!
//! A WebSocket starts with an upgrade on HTTP/1.1 (RFC 6455) and with an extended CONNECT on HTTP/2
//! (RFC 8441). The framing after that is identical, so the proxy does not parse it.

use base64::Engine as _;
use http::{HeaderValue, header};
use hyper::ext::Protocol;
use hyper::upgrade::{OnUpgrade, on};
use hyper::{Method, Request, Response, StatusCode, Version};
use hyper_util::rt::TokioIo;
use sha1::Digest as _;
use stead_http::{AuthExpiry, Body};
use stead_sys::tasks::TaskSet;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

/// RFC 6455, section 1.3.
const WEBSOCKET_GUID: &[u8] = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11";

/// Size of the copy buffer.
const BUFFER_BYTES: usize = 16 * 1024;

/// The caller's side of a WebSocket that is not upgraded yet.
pub(crate) struct PendingUpgrade {
    upgrade: OnUpgrade,
    /// Value of `Sec-WebSocket-Accept`. `None` for a CONNECT.
    accept: Option<HeaderValue>,
}

impl PendingUpgrade {
    /// Converts a WebSocket request to an extended CONNECT and takes its upgrade. Other requests
    /// are returned unchanged.
    pub(crate) fn take_from(mut request: Request<Body>) -> (Request<Body>, Option<Self>) {
        let upgrades = request.headers().get(header::UPGRADE).is_some_and(|to| to == "websocket");
        let is_http1 = request.version() <= Version::HTTP_11;
        if !(upgrades && is_http1) && request.method() != Method::CONNECT {
            return (request, None);
        }
        let key = request.headers_mut().remove(header::SEC_WEBSOCKET_KEY).filter(|_| is_http1);
        let socket = Self { accept: key.map(|key| accept(&key)), upgrade: on(&mut request) };
        *request.method_mut() = Method::CONNECT;
        request.extensions_mut().insert(Protocol::from_static("websocket"));
        (request, Some(socket))
    }

    /// Proxies between the caller and the socket that `response` opened, until the caller's access
    /// is revoked. Returns the response for the caller.
    pub(crate) fn proxy<B>(
        self,
        mut response: Response<B>,
        auth_expiry: Option<AuthExpiry>,
        tasks: &TaskSet,
    ) -> Response<Body> {
        let (ours, theirs, stop) = (self.upgrade, on(&mut response), tasks.stop_token());
        tasks.spawn("websocket proxy", async move {
            let proxied = async {
                // The caller's upgrade completes only after the response is sent.
                let (ours, theirs) = futures::try_join!(ours, theirs).ok()?;
                copy_both(TokioIo::new(ours), TokioIo::new(theirs)).await;
                Some(())
            };
            let revoked = async {
                match auth_expiry {
                    Some(auth_expiry) => auth_expiry.over().await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                () = stop.cancelled() => {}
                _ended = proxied => {}
                () = revoked => {}
            }
        });
        let mut upgraded = response.map(|_| Body::empty());
        if let Some(accept) = self.accept {
            *upgraded.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
            *upgraded.version_mut() = Version::HTTP_11;
            let headers = upgraded.headers_mut();
            headers.remove(header::CONTENT_LENGTH);
            headers.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
            headers.insert(header::UPGRADE, HeaderValue::from_static("websocket"));
            headers.insert(header::SEC_WEBSOCKET_ACCEPT, accept);
        }
        upgraded
    }
}

/// Copies in both directions until `theirs` closes. An exited command rejects further input while
/// its exit status is still in transit.
async fn copy_both(ours: impl AsyncRead + AsyncWrite, theirs: impl AsyncRead + AsyncWrite) {
    let (mut from_ours, mut to_ours) = tokio::io::split(ours);
    let (mut from_theirs, mut to_theirs) = tokio::io::split(theirs);
    let upload = async {
        copy(&mut from_ours, &mut to_theirs).await;
        std::future::pending::<()>().await;
    };
    tokio::select! {
        biased;
        () = copy(&mut from_theirs, &mut to_ours) => {}
        () = upload => {}
    }
}

/// Copies until EOF or an error, then shuts down the writer.
async fn copy(from: &mut (impl AsyncRead + Unpin), to: &mut (impl AsyncWrite + Unpin)) {
    let mut buffer = vec![0; BUFFER_BYTES];
    while let Ok(length @ 1..) = from.read(&mut buffer).await {
        if to.write_all(&buffer[..length]).await.is_err() || to.flush().await.is_err() {
            return;
        }
    }
    // The peer may have closed already.
    drop(to.shutdown().await);
}

/// Computes `Sec-WebSocket-Accept`.
fn accept(key: &HeaderValue) -> HeaderValue {
    let hash = sha1::Sha1::new().chain_update(key).chain_update(WEBSOCKET_GUID).finalize();
    let text = base64::engine::general_purpose::STANDARD.encode(hash);
    HeaderValue::from_str(&text).unwrap_or_else(|_| HeaderValue::from_static(""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn output_is_delivered_after_the_command_stops_reading() {
        let (mut caller, ours) = tokio::io::duplex(64);
        let (theirs, mut command) = tokio::io::duplex(64);
        command.write_all(b"exited").await.unwrap();
        drop(command);
        caller.write_all(b"more").await.unwrap();
        copy_both(ours, theirs).await;
        let mut received = String::new();
        caller.read_to_string(&mut received).await.unwrap();
        assert_eq!(received, "exited");
    }

    #[tokio::test]
    async fn caller_disconnect_closes_the_command_input() {
        let (caller, ours) = tokio::io::duplex(64);
        let (theirs, mut command) = tokio::io::duplex(64);
        drop(caller);
        let listens = async {
            let mut received = Vec::new();
            command.read_to_end(&mut received).await.unwrap();
            drop(command);
        };
        tokio::join!(copy_both(ours, theirs), listens);
    }

    #[test]
    fn accept_key_matches_rfc_6455() {
        let key = HeaderValue::from_static("dGhlIHNhbXBsZSBub25jZQ==");
        assert_eq!(accept(&key), "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=");
    }
}
