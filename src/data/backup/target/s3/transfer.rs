//! One HTTP exchange. It times out when no data moves, so a slow link can take as long as it needs.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};
use reqwest::header::{CONTENT_LENGTH, HeaderMap};
use reqwest::{RequestBuilder, StatusCode};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use crate::target::backend::StoreResult;
use crate::target::{Failure, TargetError};

/// Covers the time to drain the socket's buffer after the last frame of an upload.
const STALL_TIMEOUT: Duration = Duration::from_mins(2);
const FRAME_BYTES: usize = 256 << 10;
const MAX_ERROR_BYTES: usize = 64 << 10;

pub(super) struct Response {
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub body: Bytes,
}

/// Request body that signals each frame that the connection takes.
struct Upload {
    parts: VecDeque<Bytes>,
    progress: Arc<Notify>,
}

impl Body for Upload {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        self.progress.notify_one();
        let Some(mut part) = self.parts.pop_front() else { return Poll::Ready(None) };
        if part.len() > FRAME_BYTES {
            self.parts.push_front(part.split_off(FRAME_BYTES));
        }
        Poll::Ready(Some(Ok(Frame::data(part))))
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.parts.iter().map(|part| part.len() as u64).sum())
    }
}

/// Sends `request` with `body`, and reads a successful response of at most `max_bytes`.
pub(super) async fn send(
    mut request: RequestBuilder,
    body: Option<&[Bytes]>,
    max_bytes: u64,
) -> StoreResult<Response> {
    let progress = Arc::new(Notify::new());
    if let Some(parts) = body {
        let length: usize = parts.iter().map(Bytes::len).sum();
        let parts = parts.iter().filter(|part| !part.is_empty()).cloned().collect();
        let upload = Upload { parts, progress: Arc::clone(&progress) };
        request = request.header(CONTENT_LENGTH, length).body(reqwest::Body::wrap(upload));
    }
    let mut sent = pin!(request.send());
    let mut response = loop {
        tokio::select! {
            response = &mut sent => break response.map_err(explain)?,
            () = progress.notified() => {}
            () = sleep(STALL_TIMEOUT) => return Err(stalled()),
        }
    };
    let (status, headers) = (response.status(), response.headers().clone());
    let expected = response.content_length().filter(|it| status.is_success() && *it <= max_bytes);
    let mut bytes = Vec::with_capacity(expected.and_then(|it| it.try_into().ok()).unwrap_or(0));
    loop {
        let chunk = timeout(STALL_TIMEOUT, response.chunk()).await.map_err(|_| stalled())?;
        let Some(chunk) = chunk.map_err(explain)? else { break };
        bytes.extend_from_slice(&chunk);
        if !status.is_success() && bytes.len() > MAX_ERROR_BYTES {
            break;
        }
        if bytes.len() as u64 > max_bytes {
            let message = format!("the response is larger than {} MiB", max_bytes >> 20);
            return Err(TargetError::new(Failure::Other, message));
        }
    }
    Ok(Response { status, headers, body: bytes.into() })
}

fn stalled() -> TargetError {
    TargetError::new(Failure::Unreachable, "the connection stalled for 2 minutes")
}

fn explain(error: reqwest::Error) -> TargetError {
    let error = error.without_url();
    let mut cause: &dyn std::error::Error = &error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    let cause = cause.to_string();
    if cause.contains("peer certificate") {
        TargetError::new(Failure::Denied, cause)
            .with_hint("for a private CA or a self-signed certificate, pass -target-ca-file")
    } else if cause.contains("InvalidContentType") {
        TargetError::invalid("the server does not use TLS")
            .with_hint("start the URL with `s3:http://` if the network is trusted")
    } else {
        TargetError::new(Failure::Unreachable, cause)
    }
}
