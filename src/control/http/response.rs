//! JSON responses with Nomad's headers.

use axum::body::Body;
use axum::http::{HeaderMap, HeaderName, HeaderValue, header};
use axum::response::{IntoResponse as _, Response};
use serde::Serialize;
use serde_json::Value;
use serde_json::ser::{PrettyFormatter, Serializer};
use stead_model::Index;
use stead_sys::error::ErrorKind;

use super::context::LeaderContact;
use super::error::HttpError;
use super::query::Query;

const INDEX: HeaderName = HeaderName::from_static("x-nomad-index");
const LAST_CONTACT: HeaderName = HeaderName::from_static("x-nomad-lastcontact");
const KNOWN_LEADER: HeaderName = HeaderName::from_static("x-nomad-knownleader");

pub(crate) type HandlerResult = Result<Response, HttpError>;

/// Builds a JSON response without index headers, for data that does not come from the state.
pub(crate) fn plain<T: Serialize>(query: &Query, value: &T) -> HandlerResult {
    let mut response = Response::new(Body::from(json(query.is_pretty(), value)?));
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    Ok(response)
}

/// Builds the response to a write: the object `fields`, followed by its `Index`.
pub(crate) fn written(query: &Query, index: Index, mut fields: Value) -> HandlerResult {
    fields["Index"] = index.into();
    indexed(query, index, &fields)
}

/// Builds a JSON response with the index for the client's next blocking query. The index is at
/// least 1, because a query with 0 does not block.
pub(crate) fn indexed<T: Serialize>(query: &Query, index: Index, value: &T) -> HandlerResult {
    let mut response = plain(query, value)?;
    state_headers(response.headers_mut(), index.max(1));
    Ok(response)
}

/// Like [`indexed`] for a list of large rows, of which only one is in memory at a time.
pub(crate) fn streamed(
    query: &Query,
    index: Index,
    rows: impl ExactSizeIterator<Item = Value> + Send + 'static,
) -> HandlerResult {
    let mut response = indexed(query, index, &Vec::<Value>::new())?;
    let (is_pretty, count) = (query.is_pretty(), rows.len());
    let end = if is_pretty { "\n]\n" } else { "]" };
    // Each row is encoded as a list, whose brackets remain only at the ends of the response.
    let chunks = rows.enumerate().map(move |(position, row)| {
        let encoded = json(is_pretty, &vec![row]);
        let mut text = encoded.map_err(|_| std::io::Error::other("failed to encode a row"))?;
        if let Some(bracket) = text.first_mut().filter(|_| position > 0) {
            *bracket = b',';
        }
        if position + 1 < count {
            text.truncate(text.len() - end.len());
        }
        std::io::Result::Ok(text)
    });
    if count > 0 {
        *response.body_mut() = Body::from_stream(futures::stream::iter(chunks));
    }
    Ok(response)
}

/// Builds an empty response with index headers, for writes without a result.
pub(crate) fn empty(index: Index) -> Response {
    let mut response = Body::empty().into_response();
    state_headers(response.headers_mut(), index);
    response
}

/// Builds a 404 with index headers, as Nomad does for a read that finds nothing.
pub(crate) fn not_found(index: Index, text: &str) -> Response {
    indexed_error(index, HttpError::not_found(text))
}

/// Builds an error response with index headers.
pub(crate) fn indexed_error(index: Index, error: HttpError) -> Response {
    let mut response = error.into_response();
    state_headers(response.headers_mut(), index);
    response
}

/// Adds the pagination token of the next page, if any.
pub(crate) fn with_next_token(result: HandlerResult, token: Option<&str>) -> HandlerResult {
    let mut response = result?;
    if let Some(token) = token.and_then(|token| HeaderValue::from_str(token).ok()) {
        response.headers_mut().insert("X-Nomad-NextToken", token);
    }
    Ok(response)
}

/// Sets the staleness headers on a response that has index headers.
pub(crate) fn set_leader_contact(headers: &mut HeaderMap, contact: LeaderContact) {
    if let Some(last) = headers.get_mut(LAST_CONTACT) {
        *last = HeaderValue::from(u64::try_from(contact.last.as_millis()).unwrap_or(u64::MAX));
        let known = if contact.is_leader_known { "true" } else { "false" };
        headers.insert(KNOWN_LEADER, HeaderValue::from_static(known));
    }
}

/// Reports a problem of a server that can still respond. Nomad has no such header.
pub(crate) fn set_problem(headers: &mut HeaderMap, problem: &str) {
    if let Ok(problem) = HeaderValue::from_str(problem) {
        headers.insert("X-Stead-Trouble", problem);
    }
}

fn state_headers(headers: &mut HeaderMap, index: Index) {
    headers.insert(INDEX, HeaderValue::from(index));
    headers.insert(LAST_CONTACT, HeaderValue::from_static("0"));
    headers.insert(KNOWN_LEADER, HeaderValue::from_static("true"));
}

fn json<T: Serialize>(is_pretty: bool, value: &T) -> Result<Vec<u8>, HttpError> {
    let failed = |error| HttpError::from_error(ErrorKind::Internal, &error);
    let text = serde_json::to_vec(value).map_err(failed)?;
    if !is_pretty {
        return Ok(text);
    }
    // Re-parse the compact form, so that each type needs only one serializer instantiation.
    let value: Value = serde_json::from_slice(&text).map_err(failed)?;
    let mut out = Vec::new();
    let mut serializer =
        Serializer::with_formatter(&mut out, PrettyFormatter::with_indent(b"    "));
    value.serialize(&mut serializer).map_err(failed)?;
    out.push(b'\n');
    Ok(out)
}
