//! The middlewares `redirectScheme` and `redirectRegex`.

use http::header::LOCATION;
use http::{HeaderValue, Method, StatusCode};
use stead_routes::rule::Pattern;

use super::Flow;
use super::replace::replace_all;
use super::request::{Original, split_port, target, text};
use crate::body::{self, Request, Response};

fn unless_default(scheme: &str, port: Option<u16>) -> Option<u16> {
    port.filter(|port| *port != if scheme == "https" { 443 } else { 80 })
}

/// Returns the request's URL with another scheme and port, or `None` if it already has them.
pub(super) fn with_scheme(
    request: &Request,
    original: &Original,
    scheme: &str,
    port: Option<u16>,
) -> Option<String> {
    let (host, old_port) = split_port(text(request.headers(), "host"));
    let port = unless_default(scheme, port);
    if original.scheme() == scheme && unless_default(scheme, old_port) == port {
        return None;
    }
    let port = port.map(|port| format!(":{port}")).unwrap_or_default();
    Some(format!("{scheme}://{host}{port}{}", target(request.uri())))
}

/// Redirects if the replacement changes the request's URL.
pub(super) fn replaced(
    request: &Request,
    original: &Original,
    pattern: &Pattern,
    replacement: &str,
    is_permanent: bool,
) -> Flow<'static> {
    let host = text(request.headers(), "host");
    let old = format!("{}://{host}{}", original.scheme(), target(request.uri()));
    match replace_all(pattern, &old, replacement) {
        Some(new) => to((new != old).then_some(new), request.method(), is_permanent),
        None => Flow::Respond(body::status(StatusCode::URI_TOO_LONG)),
    }
}

/// Redirects if there is a URL. Only `GET` gets a status that lets the client change the method.
pub(super) fn to(url: Option<String>, method: &Method, is_permanent: bool) -> Flow<'static> {
    let status = match (is_permanent, method == Method::GET) {
        (true, true) => StatusCode::MOVED_PERMANENTLY,
        (true, false) => StatusCode::PERMANENT_REDIRECT,
        (false, true) => StatusCode::FOUND,
        (false, false) => StatusCode::TEMPORARY_REDIRECT,
    };
    url.map_or(Flow::Next, |url| Flow::Respond(response(status, url)))
}

pub(super) fn response(status: StatusCode, url: String) -> Response {
    let Ok(location) = HeaderValue::try_from(url) else {
        return body::status(StatusCode::BAD_GATEWAY);
    };
    let mut response = body::status(status);
    response.headers_mut().insert(LOCATION, location);
    response
}
