//! The one body type of requests and responses.

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use http::header::{CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS};
use http::{HeaderValue, StatusCode};
use hyper::body::{Frame, SizeHint};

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

    /// Wraps any other body.
    pub fn boxed(body: impl hyper::body::Body<Data = Bytes, Error = BoxError> + 'static) -> Self {
        Self(Kind::Boxed(Box::pin(body)))
    }
}

impl fmt::Debug for Body {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Body").finish_non_exhaustive()
    }
}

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
            Kind::Boxed(body) => body.as_mut().poll_frame(cx),
        }
    }

    fn is_end_stream(&self) -> bool {
        match &self.0 {
            Kind::Empty => true,
            Kind::Full(_) => false,
            Kind::Boxed(body) => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.0 {
            Kind::Empty => SizeHint::with_exact(0),
            Kind::Full(data) => SizeHint::with_exact(data.len() as u64),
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
