//! Responses that need no route: redirects, unsupported methods and CORS preflight.
//!
//! As in Nomad, `/` redirects to the UI, an unclean path to its clean form, and three paths to
//! themselves with a trailing slash. CORS is enabled only for the routes that the UI calls on other
//! agents. Other routes reject `OPTIONS`, and all routes reject `HEAD`.
//!
//! Pure: no I/O, clock or randomness.

use axum::body::Body;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, Request, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use stead_sys::escape::MarkupText;

use crate::error::HttpError;
use crate::request::api_path;

/// Returns the response if the request needs no routing.
pub(crate) fn respond(request: &Request<Body>, path: &str) -> Option<Response> {
    if let Some(target) = redirect_target(path) {
        return Some(redirect(&target, request.uri().query()));
    }
    match *request.method() {
        Method::HEAD => Some(invalid_method()),
        Method::OPTIONS => Some(cors_preflight(request.headers(), path)),
        _ => None,
    }
}

/// Returns whether the response gets CORS headers.
pub(crate) fn is_cors_allowed(request: &Request<Body>, path: &str) -> bool {
    request.headers().contains_key(header::ORIGIN)
        && methods(path).is_some_and(|methods| methods.contains(&request.method().as_str()))
}

/// Returns the `Vary` header for `path`.
pub(crate) fn vary(path: &str) -> &'static str {
    if methods(path).is_some() { "Origin" } else { "Accept-Encoding" }
}

/// Adds the CORS headers if `origin` is true.
pub(crate) fn add_cors_headers(headers: &mut HeaderMap, is_cors_allowed: bool) {
    if !is_cors_allowed {
        return;
    }
    headers.insert(header::ACCESS_CONTROL_ALLOW_CREDENTIALS, HeaderValue::from_static("true"));
    headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, HeaderValue::from_static("*"));
    headers.insert(header::VARY, HeaderValue::from_static("Origin"));
}

fn invalid_method() -> Response {
    with_vary(HttpError::invalid_method().into_response(), "Accept-Encoding")
}

fn with_vary(mut response: Response, vary: &'static str) -> Response {
    response.headers_mut().insert(header::VARY, HeaderValue::from_static(vary));
    response
}

/// Responds to a CORS preflight request.
fn cors_preflight(headers: &HeaderMap, path: &str) -> Response {
    let requested = headers.get(header::ACCESS_CONTROL_REQUEST_METHOD);
    let (Some(methods), Some(requested)) = (methods(path), requested) else {
        return invalid_method();
    };
    let mut response = StatusCode::NO_CONTENT.into_response();
    let is_allowed = methods.iter().any(|method| requested.as_bytes() == method.as_bytes());
    if is_allowed && headers.contains_key(header::ORIGIN) {
        let response_headers = response.headers_mut();
        add_cors_headers(response_headers, true);
        response_headers.insert(header::ACCESS_CONTROL_ALLOW_METHODS, requested.clone());
        let request_headers = HeaderName::from_static("access-control-request-headers");
        if let Some(requested) = headers.get(request_headers) {
            response_headers.insert(header::ACCESS_CONTROL_ALLOW_HEADERS, requested.clone());
        }
    }
    with_vary(response, "Origin, Access-Control-Request-Method, Access-Control-Request-Headers")
}

/// Returns the methods allowed cross-origin on `path`.
fn methods(path: &str) -> Option<&'static [&'static str]> {
    const READ: &[&str] = &["GET", "HEAD"];
    const WRITE: &[&str] = &["HEAD", "GET", "PUT", "DELETE"];
    let path = api_path(path);
    if path.starts_with("var/") {
        return Some(WRITE);
    }
    let read = path == "vars"
        || path == "client/stats"
        || path == "client/metadata"
        || path == "client/identity"
        || path.starts_with("client/fs/")
        || path.starts_with("client/allocation/");
    read.then_some(READ)
}

/// Returns the redirect location for `path`, if any.
fn redirect_target(path: &str) -> Option<String> {
    if path == "/" {
        return Some("/ui/".to_owned());
    }
    if matches!(api_path(path), "deployment" | "evaluation" | "client/fs") {
        return Some(format!("{path}/"));
    }
    if !path.contains("//") && !path.split('/').any(|part| matches!(part, "." | "..")) {
        return None;
    }
    let mut clean: Vec<&str> = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => drop(clean.pop()),
            part => clean.push(part),
        }
    }
    let tail = if path.ends_with('/') && !clean.is_empty() { "/" } else { "" };
    // Browsers treat `/\evil.example` as another host.
    Some(format!("/{}{tail}", clean.join("/").replace('\\', "%5C")))
}

fn redirect(target: &str, query: Option<&str>) -> Response {
    let target = query.map_or_else(|| target.to_owned(), |query| format!("{target}?{query}"));
    let Ok(location) = HeaderValue::from_str(&target) else {
        return HttpError::unknown_path().into_response();
    };
    let escaped = MarkupText(&target);
    let page = format!("<a href=\"{escaped}\">Temporary Redirect</a>.\n\n");
    let headers =
        [(header::LOCATION, location), (header::CONTENT_TYPE, HeaderValue::from_static(HTML))];
    with_vary((StatusCode::TEMPORARY_REDIRECT, headers, page).into_response(), "Accept-Encoding")
}

const HTML: &str = "text/html; charset=utf-8";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unclean_paths_redirect_to_clean_ones() {
        assert_eq!(redirect_target("//v1/jobs").as_deref(), Some("/v1/jobs"));
        assert_eq!(redirect_target("/v1/../../etc/").as_deref(), Some("/etc/"));
        assert_eq!(redirect_target("/v1/deployment").as_deref(), Some("/v1/deployment/"));
        assert_eq!(redirect_target("//\\evil.example").as_deref(), Some("/%5Cevil.example"));
        assert_eq!(redirect_target("/v1/jobs"), None);
    }

    #[test]
    fn cors_is_limited_to_some_routes() {
        let preflight = |path: &str, method: &'static str| {
            let mut headers = HeaderMap::new();
            headers.insert(header::ORIGIN, HeaderValue::from_static("http://ui.example"));
            headers.insert(header::ACCESS_CONTROL_REQUEST_METHOD, HeaderValue::from_static(method));
            let response = cors_preflight(&headers, path);
            let allowed = response.headers().contains_key(header::ACCESS_CONTROL_ALLOW_ORIGIN);
            (response.status().as_u16(), allowed)
        };
        assert_eq!(preflight("/v1/client/fs/ls/x", "GET"), (204, true));
        assert_eq!(preflight("/v1/client/fs/ls/x", "PUT"), (204, false));
        assert_eq!(preflight("/v1/var/x", "PUT"), (204, true));
        assert_eq!(preflight("/v1/jobs", "GET"), (405, false));
    }
}
