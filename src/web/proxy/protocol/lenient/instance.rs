//! HTTP/1 towards instances that write it sloppily or read it narrowly.

use std::cell::Cell;
use std::convert::Infallible;
use std::future::pending;
use std::pin::pin;
use std::sync::LazyLock;
use std::task::{Context, Waker};

use http::header::{CONTENT_LENGTH, UPGRADE};
use http::{Extensions, HeaderValue, Method};
use hyper::body::{Body as _, Incoming};
use hyper::client::conn::http1::Builder;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;

use crate::body::Request;
use crate::limits::MAX_BUFFER_BYTES;

const MAX_RESPONSE_HEADERS: usize = 500;

/// Makes hyper write `Sec-WebSocket-Key`, not `Sec-Websocket-Key`. hyper creates the extension for
/// this only when it parses a message.
static WEBSOCKET_SPELLING: LazyLock<Extensions> = LazyLock::new(|| {
    const SAMPLE: &[u8] = b"GET / HTTP/1.1\r\nSec-WebSocket-Key:\r\nSec-WebSocket-Version:\r\n\
        Sec-WebSocket-Protocol:\r\nSec-WebSocket-Extensions:\r\n\r\n";
    let found = Cell::new(Extensions::new());
    let service = service_fn(|request: http::Request<Incoming>| {
        found.set(request.into_parts().0.extensions);
        pending::<Result<http::Response<String>, Infallible>>()
    });
    let served = hyper::server::conn::http1::Builder::new()
        .header_read_timeout(None)
        .preserve_header_case(true)
        .serve_connection(TokioIo::new(tokio::io::join(SAMPLE, tokio::io::sink())), service);
    drop(pin!(served).poll(&mut Context::from_waker(Waker::noop())));
    found.take()
});

/// Returns the settings of a connection. The proxy frames each response anew, so a client never
/// sees the faults that they allow. An invalid header is an error, as it may be the length.
pub(crate) fn builder() -> Builder {
    let mut builder = Builder::new();
    builder
        // Some embedded servers recognize only the usual capitalization.
        .title_case_headers(true)
        .allow_spaces_after_header_name_in_responses(true)
        .allow_obsolete_multiline_headers_in_responses(true)
        .max_headers(MAX_RESPONSE_HEADERS)
        .max_buf_size(MAX_BUFFER_BYTES);
    builder
}

/// Gives a request the optional details that some servers insist on.
pub(crate) fn adapt(request: &mut Request) {
    let expects_body = matches!(*request.method(), Method::POST | Method::PUT | Method::PATCH);
    if expects_body && request.body().is_end_stream() {
        request.headers_mut().insert(CONTENT_LENGTH, HeaderValue::from_static("0"));
    }
    if request.headers().contains_key(UPGRADE) {
        request.extensions_mut().extend(Extensions::clone(&WEBSOCKET_SPELLING));
    }
}
