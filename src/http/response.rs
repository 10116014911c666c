//! ◇ An answer: JSON with Nomad's headers.

use axum::body::Body;
use axum::http::{HeaderMap, HeaderName, HeaderValue, header};
use axum::response::{IntoResponse as _, Response};
use serde::Serialize;
use serde_json::Value;
use serde_json::ser::{PrettyFormatter, Serializer};
use stead_model::Index;
use stead_sys::error::Kind;

use super::context::Contact;
use super::error::HttpError;
use super::query::Query;

const INDEX: HeaderName = HeaderName::from_static("x-nomad-index");
const LAST_CONTACT: HeaderName = HeaderName::from_static("x-nomad-lastcontact");
const KNOWN_LEADER: HeaderName = HeaderName::from_static("x-nomad-knownleader");

/// What a route returns.
pub(crate) type Answer = Result<Response, HttpError>;

/// JSON without an index: of the agent, not of the state.
pub(crate) fn plain<T: Serialize>(query: &Query, value: &T) -> Answer {
    let mut response = Response::new(Body::from(json(query, value)?));
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    Ok(response)
}

/// JSON of the state, with the index a client may wait from.
pub(crate) fn indexed<T: Serialize>(query: &Query, index: Index, value: &T) -> Answer {
    let mut response = plain(query, value)?;
    state_headers(response.headers_mut(), index);
    Ok(response)
}

/// An empty answer with an index, for writes that have nothing to say.
pub(crate) fn done(index: Index) -> Response {
    let mut response = Body::empty().into_response();
    state_headers(response.headers_mut(), index);
    response
}

/// An error with the headers of the state, as Nomad answers a read that found nothing.
pub(crate) fn missing(index: Index, text: &str) -> Response {
    refused(index, HttpError::not_found(text))
}

/// An error with the headers of the state.
pub(crate) fn refused(index: Index, error: HttpError) -> Response {
    let mut response = error.into_response();
    state_headers(response.headers_mut(), index);
    response
}

/// Adds the token of the next page.
pub(crate) fn with_next_token(answer: Answer, token: Option<&str>) -> Answer {
    let mut response = answer?;
    if let Some(token) = token.and_then(|token| HeaderValue::from_str(token).ok()) {
        response.headers_mut().insert("X-Nomad-NextToken", token);
    }
    Ok(response)
}

/// Says how old the state may be that was answered from, where it is said at all.
pub(crate) fn stale(headers: &mut HeaderMap, contact: Contact) {
    if let Some(last) = headers.get_mut(LAST_CONTACT) {
        *last = HeaderValue::from(u64::try_from(contact.last.as_millis()).unwrap_or(u64::MAX));
        let known = if contact.is_leader_known { "true" } else { "false" };
        headers.insert(KNOWN_LEADER, HeaderValue::from_static(known));
    }
}

/// Says what is wrong with a server that answers all the same. Nomad has no such header.
pub(crate) fn troubled(headers: &mut HeaderMap, trouble: &str) {
    if let Ok(trouble) = HeaderValue::from_str(trouble) {
        headers.insert("X-Stead-Trouble", trouble);
    }
}

fn state_headers(headers: &mut HeaderMap, index: Index) {
    headers.insert(INDEX, HeaderValue::from(index));
    headers.insert(LAST_CONTACT, HeaderValue::from_static("0"));
    headers.insert(KNOWN_LEADER, HeaderValue::from_static("true"));
}

fn json<T: Serialize>(query: &Query, value: &T) -> Result<Vec<u8>, HttpError> {
    let failed = |error| HttpError::from_error(Kind::Internal, &error);
    let text = serde_json::to_vec(value).map_err(failed)?;
    if !query.is_pretty() {
        return Ok(text);
    }
    // From the text, so that there is one writer for every noun and not two.
    let value: Value = serde_json::from_slice(&text).map_err(failed)?;
    let mut out = Vec::new();
    let mut serializer =
        Serializer::with_formatter(&mut out, PrettyFormatter::with_indent(b"    "));
    value.serialize(&mut serializer).map_err(failed)?;
    out.push(b'\n');
    Ok(out)
}
