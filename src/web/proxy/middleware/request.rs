//! Helpers for the parts of a request that several middlewares read.

use http::header::HOST;
use http::{HeaderMap, HeaderName, HeaderValue, Uri};

use crate::body::Request;
use crate::context::Context;

/// A request as it was before the first middleware.
#[derive(Debug)]
pub(super) struct Original {
    pub(super) uri: Uri,
    pub(super) host: Option<HeaderValue>,
    /// Whether the client uses HTTPS, directly or through a trusted proxy.
    pub(super) is_https: bool,
}

impl Original {
    pub(super) fn of(request: &Request, context: &Context<'_>) -> Self {
        let is_https = context.tls;
        Self { uri: request.uri().clone(), host: request.headers().get(HOST).cloned(), is_https }
    }

    pub(super) fn scheme(&self) -> &'static str {
        if self.is_https { "https" } else { "http" }
    }
}

/// Returns the first value of a header, or an empty string if it is missing or not ASCII.
pub(super) fn text<'a>(headers: &'a HeaderMap, name: &str) -> &'a str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

/// Returns the path with the query.
pub(super) fn target(uri: &Uri) -> &str {
    uri.path_and_query().map_or("/", |target| target.as_str())
}

/// Splits the value of `Host` into the name and the port.
pub(super) fn split_port(authority: &str) -> (&str, Option<u16>) {
    match authority.rsplit_once(':') {
        Some((name, port)) if !port.ends_with(']') => (name, port.parse().ok()),
        _ => (authority, None),
    }
}

/// Whether a CGI-style server cannot tell two lower-case names apart, like `x-user` and `x_user`.
pub(super) fn is_alias(name: &str, other: &str) -> bool {
    let fold = |byte: u8| if byte.is_ascii_alphanumeric() { byte } else { b'-' };
    name.len() == other.len() && name.bytes().map(fold).eq(other.bytes().map(fold))
}

/// Removes the headers whose names satisfy `is_removed`.
pub(super) fn remove_where(headers: &mut HeaderMap, is_removed: impl Fn(&str) -> bool) {
    crate::protocol::headers::remove_all(headers, |name| is_removed(name.as_str()));
}

/// Removes the headers that concern only one connection.
pub(super) fn remove_hop_by_hop(headers: &mut HeaderMap) {
    for name in ["connection", "keep-alive", "te", "trailer", "transfer-encoding", "upgrade"] {
        headers.remove(name);
    }
}

/// Sets a header, or removes it if `value` is not valid in one.
pub(super) fn set(headers: &mut HeaderMap, name: &'static str, value: &str) {
    match HeaderValue::from_str(value) {
        Ok(value) => headers.insert(name, value),
        Err(_) => headers.remove(name),
    };
}

pub(super) fn parse_name(name: &str) -> Result<HeaderName, String> {
    name.parse().map_err(|_| format!("invalid header name {name:?}"))
}

pub(super) fn parse_value(value: &str) -> Result<HeaderValue, String> {
    value.parse().map_err(|_| "invalid header value: expected no control characters".to_owned())
}
