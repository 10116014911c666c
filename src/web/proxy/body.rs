//! The one body type of requests and responses.

use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use bytes::Bytes;
use http::header::{CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS};
use http::{HeaderValue, StatusCode};
use hyper::body::{Frame, Incoming, SizeHint};

use crate::activity::Activity;
use crate::linger::Lingering;
use crate::upstream::pool::Lease;

/// Error of a body.
pub type BoxError = Box<dyn std::error::Error + Send + Sync>;
/// A request on its way to an instance.
pub type Request = http::Request<Body>;
/// A response on its way to a client.
pub type Response = http::Response<Body>;

/// A streamed or buffered body. The default is empty.
#[derive(Default)]
pub struct Body(Kind);

#[derive(Default)]
enum Kind {
    #[default]
    Empty,
    Full(Bytes),
    Upload {
        incoming: Lingering,
        activity: Rc<Activity>,
        may_pause: bool,
    },
    Download {
        incoming: Incoming,
        _lease: Lease,
    },
    Boxed(Pin<Box<dyn hyper::body::Body<Data = Bytes, Error = BoxError>>>),
}

impl Body {
    /// Returns a body without data.
    pub fn empty() -> Self {
        Self(Kind::Empty)
    }

    /// Returns a buffered body.
    pub fn full(data: impl Into<Bytes>) -> Self {
        let data = data.into();
        Self(if data.is_empty() { Kind::Empty } else { Kind::Full(data) })
    }

    /// Returns a client's body. Unless it `may_pause`, a silent client times out.
    pub(crate) fn upload(incoming: Lingering, activity: &Rc<Activity>, may_pause: bool) -> Self {
        if hyper::body::Body::is_end_stream(&incoming) {
            return Self::empty();
        }
        Self(Kind::Upload { incoming, activity: Rc::clone(activity), may_pause })
    }

    /// Returns an instance's body. The request is in flight until it is dropped.
    pub(crate) fn download(incoming: Incoming, lease: Lease) -> Self {
        Self(Kind::Download { incoming, _lease: lease })
    }

    /// Wraps any other body.
    pub fn boxed(body: impl hyper::body::Body<Data = Bytes, Error = BoxError> + 'static) -> Self {
        Self(Kind::Boxed(Box::pin(body)))
    }
}

stead_sys::redacted_debug!(Body);

impl hyper::body::Body for Body {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        match &mut self.0 {
            Kind::Empty => Poll::Ready(None),
            Kind::Full(data) => {
                let frame = Frame::data(std::mem::take(data));
                self.0 = Kind::Empty;
                Poll::Ready(Some(Ok(frame)))
            }
            Kind::Upload { incoming, activity, may_pause } => {
                let polled = Pin::new(incoming).poll_frame(cx);
                activity.track_upload(&polled, *may_pause, |frame| matches!(frame, Some(Err(_))));
                polled.map_err(Into::into)
            }
            Kind::Download { incoming, .. } => {
                Pin::new(incoming).poll_frame(cx).map_err(Into::into)
            }
            Kind::Boxed(body) => body.as_mut().poll_frame(cx),
        }
    }

    fn is_end_stream(&self) -> bool {
        match &self.0 {
            Kind::Empty => true,
            Kind::Full(_) => false,
            Kind::Upload { incoming, .. } => incoming.is_end_stream(),
            Kind::Download { incoming, .. } => incoming.is_end_stream(),
            Kind::Boxed(body) => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.0 {
            Kind::Empty => SizeHint::with_exact(0),
            Kind::Full(data) => SizeHint::with_exact(data.len() as u64),
            Kind::Upload { incoming, .. } => incoming.size_hint(),
            Kind::Download { incoming, .. } => incoming.size_hint(),
            Kind::Boxed(body) => body.size_hint(),
        }
    }
}

/// Returns a plain-text response.
pub fn text(status: StatusCode, text: impl Into<Bytes>) -> Response {
    let mut response = Response::new(Body::full(text));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

/// Returns a response whose body is the status, such as `404 Not Found`.
pub fn status(status: StatusCode) -> Response {
    text(status, format!("{status}\n"))
}
