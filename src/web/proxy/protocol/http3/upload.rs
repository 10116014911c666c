//! The body of an HTTP/3 request, checked against its `Content-Length`.

use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker, ready};

use bytes::{Buf as _, Bytes};
use h3::server::RequestStream;
use http::Method;
use hyper::body::{Frame, SizeHint};

use super::transport::Stream;
use crate::activity::Activity;
use crate::body::{Body, BoxError};
use crate::protocol::headers;

const WRONG_LENGTH: &str = "the body does not have its Content-Length";
/// Packets are merged up to this size, so that each does not cost a write to the instance.
const MAX_BATCH_BYTES: usize = 32 << 10;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Data,
    Trailers,
    Ended,
}

pub(super) struct Upload {
    stream: RequestStream<Stream, Bytes>,
    stage: Stage,
    /// Bytes that the client has yet to send, if it has declared them.
    missing: Option<u64>,
    data: Vec<u8>,
    trailers: Option<http::HeaderMap>,
    activity: Rc<Activity>,
    may_pause: bool,
}

impl Upload {
    /// Returns the body of the request with `head`.
    pub(super) async fn start(
        head: &http::Request<()>,
        length: Option<u64>,
        stream: RequestStream<Stream, Bytes>,
        activity: &Rc<Activity>,
    ) -> Result<Body, BoxError> {
        let mut upload = Self {
            stream,
            stage: Stage::Data,
            missing: length,
            data: Vec::new(),
            trailers: None,
            activity: Rc::clone(activity),
            may_pause: headers::is_grpc(head),
        };
        // No flag in the head says that there is no body, and the end may be in a later packet.
        let may_stream = [Method::POST, Method::PUT, Method::PATCH, Method::CONNECT];
        if length.map_or_else(|| !may_stream.contains(head.method()), |length| length == 0) {
            poll_fn(|cx| upload.poll_tracked(cx)).await?;
        } else if let Poll::Ready(result) =
            upload.poll_fill(&mut Context::from_waker(Waker::noop()))
        {
            result?;
        }
        let is_empty = hyper::body::Body::is_end_stream(&upload);
        Ok(if is_empty { Body::empty() } else { Body::boxed(upload) })
    }

    fn poll_tracked(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        let polled = self.poll_fill(cx);
        self.activity.track_upload(&polled, self.may_pause, Result::is_err);
        polled
    }

    /// Reads until there is something to pass on. The last bytes of a declared length wait for the
    /// end of the stream, so that no instance gets a malformed request whole.
    fn poll_fill(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        while self.stage != Stage::Ended {
            let has_data = !self.data.is_empty() && self.missing != Some(0);
            if has_data && self.data.len() >= MAX_BATCH_BYTES {
                break;
            }
            if self.poll_read(cx)?.is_pending() {
                return if has_data { Poll::Ready(Ok(())) } else { Poll::Pending };
            }
        }
        Poll::Ready(Ok(()))
    }

    fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        if self.stage == Stage::Trailers {
            self.trailers = ready!(self.stream.poll_recv_trailers(cx))?;
            self.stage = Stage::Ended;
        } else if let Some(mut data) = ready!(self.stream.poll_recv_data(cx))? {
            let length = data.remaining();
            if let Some(missing) = &mut self.missing {
                *missing = missing.checked_sub(length as u64).ok_or(WRONG_LENGTH)?;
            }
            self.data.extend_from_slice(&data.copy_to_bytes(length));
        } else if self.missing.is_some_and(|missing| missing > 0) {
            return Poll::Ready(Err(WRONG_LENGTH.into()));
        } else {
            self.stage = Stage::Trailers;
        }
        Poll::Ready(Ok(()))
    }
}

impl hyper::body::Body for Upload {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        ready!(self.poll_tracked(cx))?;
        let frame = if self.data.is_empty() {
            self.trailers.take().map(Frame::trailers)
        } else {
            Some(Frame::data(Bytes::from(std::mem::take(&mut self.data))))
        };
        Poll::Ready(frame.map(Ok))
    }

    fn is_end_stream(&self) -> bool {
        self.stage == Stage::Ended && self.data.is_empty() && self.trailers.is_none()
    }

    fn size_hint(&self) -> SizeHint {
        let exact = |missing: u64| SizeHint::with_exact(missing + self.data.len() as u64);
        self.missing.map(exact).unwrap_or_default()
    }
}
