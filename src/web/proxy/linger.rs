//! Discards the rest of a request's body after an early response over HTTP/2.
//!
//! Dropping an unfinished body resets its stream. RFC 9113 allows that after a complete response,
//! but some clients, such as curl 7.88, then lose the response.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use http_body_util::BodyExt as _;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use tokio::time::timeout;

use crate::limits::{LINGER_TIMEOUT, MAX_LINGER_BYTES};

/// A client's body. It must be dropped on a worker's thread.
pub(crate) struct Lingering {
    /// `None` only during the drop.
    incoming: Option<Incoming>,
    lingers: bool,
}

impl Lingering {
    /// Wraps a body. If it `lingers`, a task discards the unread data when it is dropped.
    pub(crate) fn new(incoming: Incoming, lingers: bool) -> Self {
        Self { incoming: Some(incoming), lingers }
    }
}

impl Drop for Lingering {
    fn drop(&mut self) {
        let unread = self.incoming.take().filter(|body| self.lingers && !body.is_end_stream());
        if let Some(body) = unread {
            tokio::task::spawn_local(async { drop(timeout(LINGER_TIMEOUT, discard(body)).await) });
        }
    }
}

async fn discard(mut body: Incoming) {
    let mut discarded = 0;
    while discarded < MAX_LINGER_BYTES
        && let Some(Ok(frame)) = body.frame().await
    {
        discarded += frame.data_ref().map_or(0, Bytes::len) as u64;
    }
}

impl Body for Lingering {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        self.incoming.as_mut().map_or(Poll::Ready(None), |body| Pin::new(body).poll_frame(cx))
    }

    fn is_end_stream(&self) -> bool {
        self.incoming.as_ref().is_none_or(Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.incoming.as_ref().map(Body::size_hint).unwrap_or_default()
    }
}
