//! Serves one request stream, and does for it what hyper does for HTTP/2.

use std::rc::Rc;

use bytes::Bytes;
use h3::error::{Code, StreamError};
use h3::server::{RequestResolver, RequestStream};
use http::header::{CONTENT_LENGTH, DATE, TE};
use http::{HeaderValue, Method, StatusCode};
use http_body_util::BodyExt as _;
use hyper::body::Body as _;
use jiff::fmt::rfc2822::DateTimePrinter;
use stead_sys::clock;

use super::transport::{Stream, Transport};
use super::upload::Upload;
use crate::activity::{Activity, Phase};
use crate::body::BoxError;
use crate::protocol::exchange::{Connection, Outgoing, handle};

/// The fields that make a message malformed (RFC 9114, 4.2).
const CONNECTION_FIELDS: [&str; 5] =
    ["connection", "keep-alive", "proxy-connection", "transfer-encoding", "upgrade"];
const MALFORMED: Code = Code::H3_MESSAGE_ERROR;

/// Returns once the client has the response, or the stream is reset.
pub(super) async fn serve(
    connection: Rc<Connection>,
    quic: quinn::Connection,
    resolver: RequestResolver<Transport, Bytes>,
    mut stream: Stream,
) {
    let (activity, limits) = (Rc::new(Activity::new(Phase::Head)), &connection.worker.limits);
    let result = tokio::select! {
        biased;
        result = Box::pin(respond(&connection, &activity, resolver)) => result,
        _ = stream.delivered() => Err(Code::H3_REQUEST_CANCELLED),
        () = activity.stalled(limits) => Err(Code::H3_REQUEST_CANCELLED),
    };
    if let Err(code) = result {
        return stream.abort(code);
    }
    // The end of the response is in this process until the client acknowledges it.
    stream.finish();
    let (sent_frames, mut before) = (|| quic.stats().frame_tx.stream, None);
    while before.replace(sent_frames()) != Some(sent_frames()) {
        match tokio::time::timeout(limits.get().client_idle, stream.delivered()).await {
            Ok(true) => return,
            Ok(false) => break,
            Err(_) => {}
        }
    }
    stream.abort(Code::H3_REQUEST_CANCELLED);
}

async fn respond(
    connection: &Rc<Connection>,
    activity: &Rc<Activity>,
    resolver: RequestResolver<Transport, Bytes>,
) -> Result<(), Code> {
    let (head, stream) = match resolver.resolve_request().await {
        Ok(resolved) => resolved,
        // h3 has sent a 431.
        Err(StreamError::HeaderTooBig { .. }) => return Ok(()),
        Err(_) => return Err(MALFORMED),
    };
    activity.enter(Phase::Forwarding);
    let (length, is_head) = (validate(&head)?, head.method() == Method::HEAD);
    let (sender, receiver) = stream.split();
    let body = Upload::start(&head, length, receiver, activity).await.or(Err(MALFORMED))?;
    let Ok(response) =
        handle(Rc::clone(connection), Rc::clone(activity), head.map(|()| body)).await;
    send(response, is_head, sender).await.or(Err(Code::H3_INTERNAL_ERROR))
}

/// Applies the rules that h3 lacks, and returns the declared length of the body.
fn validate(head: &http::Request<()>) -> Result<Option<u64>, Code> {
    let headers = head.headers();
    if CONNECTION_FIELDS.iter().any(|name| headers.contains_key(*name))
        || headers.get_all(TE).iter().any(|value| value != "trailers")
        || head.extensions().get::<h3::ext::Protocol>().is_some()
        || head.uri().scheme().is_none() && head.method() != Method::CONNECT
    {
        return Err(MALFORMED);
    }
    let mut values = headers.get_all(CONTENT_LENGTH).iter();
    let Some(first) = values.next() else { return Ok(None) };
    let is_plain = first.as_bytes().iter().all(u8::is_ascii_digit) && values.all(|it| it == first);
    let length = first.to_str().ok().and_then(|text| text.parse::<i64>().ok());
    length.filter(|_| is_plain).map(|length| Some(length.unsigned_abs())).ok_or(MALFORMED)
}

fn date() -> Result<HeaderValue, BoxError> {
    let now = jiff::Timestamp::from_nanosecond(clock::unix_nanos().into())?;
    Ok(HeaderValue::try_from(DateTimePrinter::new().timestamp_to_rfc9110_string(&now)?)?)
}

async fn send(
    response: http::Response<Outgoing>,
    is_head: bool,
    mut stream: RequestStream<Stream, Bytes>,
) -> Result<(), BoxError> {
    let (mut head, mut body) = response.into_parts();
    for name in CONNECTION_FIELDS {
        head.headers.remove(name);
    }
    if !head.headers.contains_key(DATE) {
        head.headers.insert(DATE, date()?);
    }
    if let Some(length) = body.size_hint().exact().filter(|_| !body.is_end_stream()) {
        head.headers.entry(CONTENT_LENGTH).or_insert_with(|| length.into());
    }
    let has_body =
        !is_head && !matches!(head.status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED);
    stream.send_response(http::Response::from_parts(head, ())).await?;
    while has_body && let Some(frame) = body.frame().await {
        match frame?.into_data().map_err(hyper::body::Frame::into_trailers) {
            Ok(data) if !data.is_empty() => stream.send_data(data).await?,
            Err(Ok(trailers)) => return Ok(stream.send_trailers(trailers).await?),
            Ok(_) | Err(Err(_)) => {}
        }
    }
    Ok(())
}
