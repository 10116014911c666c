//! The middleware `headers`: custom and security headers, and cross-origin resource sharing (CORS).

use http::header::{
    ACCESS_CONTROL_ALLOW_CREDENTIALS, ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS,
    ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE,
    ACCESS_CONTROL_REQUEST_HEADERS, ACCESS_CONTROL_REQUEST_METHOD, ORIGIN,
    STRICT_TRANSPORT_SECURITY, VARY,
};
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};
use stead_routes::middleware::{self as config, Cors};

use super::Flow;
use super::request::{Original, parse_name, parse_value, text};
use crate::body::{self, Request, Response};

/// Headers to set. An empty value removes the header.
type Changes = Vec<(HeaderName, HeaderValue)>;

#[derive(Debug)]
pub(super) struct Headers {
    request: Changes,
    response: Changes,
    preflight: Changes,
    sts: Option<HeaderValue>,
    cors: Option<Cors>,
    allowed_hosts: Vec<String>,
}

/// The changes to one response.
pub(super) struct Edit<'a> {
    headers: &'a Headers,
    is_https: bool,
    allowed_origin: Option<HeaderValue>,
}

/// Parses the changes. Those to the framing of a message are left out, since its body stays.
fn parse(pairs: &[(String, String)]) -> Result<Changes, String> {
    let is_framing = |name: &str| matches!(name, "content-length" | "transfer-encoding");
    let pairs = pairs.iter().filter(|(name, _)| !is_framing(name));
    pairs.map(|(name, value)| Ok((parse_name(name)?, parse_value(value)?))).collect()
}

fn change(headers: &mut HeaderMap, changes: &Changes) {
    for (name, value) in changes {
        if value.is_empty() {
            headers.remove(name);
        } else {
            headers.insert(name, value.clone());
        }
    }
}

/// Adds a name to `Vary`, unless it is there.
pub(super) fn add_vary(headers: &mut HeaderMap, name: &'static str) {
    let values = headers.get_all(VARY).iter().filter_map(|value| value.to_str().ok());
    let mut names = values.flat_map(|value| value.split(','));
    if !names.any(|listed| listed.trim().eq_ignore_ascii_case(name)) {
        headers.append(VARY, HeaderValue::from_static(name));
    }
}

impl Headers {
    pub(super) fn new(config: &config::Headers) -> Result<Self, String> {
        let (mut response, mut preflight) = (parse(&config.response)?, Changes::new());
        if let Some(cors) = &config.cors {
            let list = |name, items: &[String]| -> Result<_, String> {
                Ok(Some((name, parse_value(&items.join(","))?)).filter(|_| !items.is_empty()))
            };
            let credentials = (ACCESS_CONTROL_ALLOW_CREDENTIALS, HeaderValue::from_static("true"));
            response.extend(cors.credentials.then(|| credentials.clone()));
            response.extend(list(ACCESS_CONTROL_EXPOSE_HEADERS, &cors.expose_headers)?);
            preflight.extend(cors.credentials.then_some(credentials));
            preflight.extend(list(ACCESS_CONTROL_ALLOW_HEADERS, &cors.headers)?);
            preflight.extend(list(ACCESS_CONTROL_ALLOW_METHODS, &cors.methods)?);
            preflight.push((ACCESS_CONTROL_MAX_AGE, cors.max_age.into()));
        }
        Ok(Self {
            request: parse(&config.request)?,
            response,
            preflight,
            sts: config.sts.as_deref().map(parse_value).transpose()?,
            cors: config.cors.clone(),
            allowed_hosts: config.allowed_hosts.clone(),
        })
    }

    pub(super) fn has_cors(&self) -> bool {
        self.cors.is_some()
    }

    pub(super) fn run(&self, request: &mut Request, original: &Original) -> Flow<'_> {
        let headers = request.headers();
        let allowed_origin = self.cors.as_ref().and_then(|cors| allowed_origin(cors, headers));
        if self.has_cors() && is_preflight(request) {
            let mut response = Response::default();
            change(response.headers_mut(), &self.preflight);
            let origin = allowed_origin.map(|origin| (ACCESS_CONTROL_ALLOW_ORIGIN, origin));
            response.headers_mut().extend(origin);
            return Flow::Respond(response);
        }
        change(request.headers_mut(), &self.request);
        let is_host = |host: &String| host.eq_ignore_ascii_case(text(request.headers(), "host"));
        if !self.allowed_hosts.is_empty() && !self.allowed_hosts.iter().any(is_host) {
            return Flow::Respond(body::text(StatusCode::INTERNAL_SERVER_ERROR, "Bad Host\n"));
        }
        let edit = Edit { headers: self, is_https: original.is_https, allowed_origin };
        Flow::Then(super::Edit::Headers(edit))
    }
}

pub(super) fn is_preflight(request: &Request) -> bool {
    request.method() == Method::OPTIONS
        && request.headers().contains_key(ORIGIN)
        && request.headers().contains_key(ACCESS_CONTROL_REQUEST_METHOD)
}

/// Lets the browser send the request that a preflight announces, but not with the user's cookies.
pub(super) fn allow_without_cookies(preflight: &HeaderMap) -> Response {
    let mut response = Response::default();
    for (allowed, requested) in [
        (ACCESS_CONTROL_ALLOW_ORIGIN, ORIGIN),
        (ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_REQUEST_METHOD),
        (ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_REQUEST_HEADERS),
    ] {
        response.headers_mut().extend(preflight.get(requested).map(|it| (allowed, it.clone())));
    }
    response
}

fn allowed_origin(cors: &Cors, headers: &HeaderMap) -> Option<HeaderValue> {
    let origin = text(headers, "origin");
    match cors.origins.iter().find(|allowed| *allowed == "*" || *allowed == origin) {
        Some(allowed) => HeaderValue::from_str(allowed).ok(),
        None if cors.origin_patterns.iter().any(|it| it.is_match(origin)) => {
            headers.get(ORIGIN).cloned()
        }
        None => None,
    }
}

impl Edit<'_> {
    pub(super) fn apply(self, headers: &mut HeaderMap) {
        if let Some(sts) = self.headers.sts.as_ref().filter(|_| self.is_https) {
            headers.insert(STRICT_TRANSPORT_SECURITY, sts.clone());
        }
        change(headers, &self.headers.response);
        if let Some(origin) = self.allowed_origin {
            headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        }
        if self.headers.cors.as_ref().is_some_and(|cors| cors.vary) {
            add_vary(headers, "Origin");
        }
    }
}
