//! Validates a request's head, and replaces the headers that a client must not control.
//!
//! Pure: no I/O, clock or randomness.

use std::borrow::Cow;
use std::net::{IpAddr, SocketAddr};

use http::header::{
    CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, COOKIE, HOST, PROXY_AUTHORIZATION, TE,
    TRANSFER_ENCODING, UPGRADE,
};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, Version};

use super::target;
use crate::client_auth::Session;
use crate::front::{Client, UNKNOWN};
use crate::limits::MAX_HEADERS;

pub(crate) static FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
static FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
static FORWARDED_PORT: HeaderName = HeaderName::from_static("x-forwarded-port");
pub(crate) static FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
static REAL_IP: HeaderName = HeaderName::from_static("x-real-ip");

/// The other end of a connection.
#[derive(Debug)]
pub(crate) struct Peer {
    pub(crate) address: SocketAddr,
    pub(crate) tls: bool,
    /// Whether a load balancer has terminated TLS, according to its PROXY header.
    pub(crate) had_tls: bool,
    /// The address that the peer connected to.
    pub(crate) local: Option<SocketAddr>,
    /// Set for TLS over TCP, on an entry point with TLS options.
    pub(crate) session: Option<Box<Session>>,
    /// The IP address, formatted once.
    text: HeaderValue,
}

impl Peer {
    pub(crate) fn new(address: SocketAddr, tls: bool) -> Self {
        Self {
            address,
            tls,
            had_tls: false,
            local: None,
            session: None,
            text: address_value(address.ip()),
        }
    }
}

/// The reason why a request is not routed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Rejection(pub(crate) StatusCode, pub(crate) &'static str);

const INVALID_HOST: Rejection = Rejection(StatusCode::BAD_REQUEST, "invalid Host header");
pub(crate) const INVALID_PATH: Rejection =
    Rejection(StatusCode::BAD_REQUEST, "invalid or ambiguous path");

/// The header of this name, which forward auth gets and no instance does.
#[derive(Clone)]
pub(crate) struct ProxyAuthorization(pub(crate) HeaderValue);

/// The facts of a valid request.
#[derive(Debug)]
pub(crate) struct Prepared {
    authority: HeaderValue,
    name: std::ops::Range<usize>,
    pub(crate) is_upgrade: bool,
    /// See [`super::path::Paths::loose`].
    pub(crate) loose_path: Option<String>,
}

impl Prepared {
    /// Returns the host in lower case, without port, brackets and final dot.
    pub(crate) fn host(&self) -> Cow<'_, str> {
        let name = &self.authority.as_bytes()[self.name.clone()];
        let name = std::str::from_utf8(name).unwrap_or_default();
        let has_capitals = name.bytes().any(|byte| byte.is_ascii_uppercase());
        if has_capitals { name.to_ascii_lowercase().into() } else { name.into() }
    }
}

/// Brings a request into the form that middlewares and instances get.
pub(crate) fn prepare<B>(
    request: &mut Request<B>,
    peer: &Peer,
    client: Client,
) -> Result<Prepared, Rejection> {
    if request.method() == Method::CONNECT {
        return Err(Rejection(StatusCode::METHOD_NOT_ALLOWED, "CONNECT is not supported"));
    }
    if request.headers().keys_len() > MAX_HEADERS {
        return Err(Rejection(StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE, "too many headers"));
    }
    let authority = authority(request)?;
    let (name, port) = split_authority(authority.as_bytes()).ok_or(INVALID_HOST)?;
    let port = match port {
        [] => HeaderValue::from_static(if client.is_https { "443" } else { "80" }),
        port => HeaderValue::from_bytes(port).or(Err(INVALID_HOST))?,
    };
    let has_host = request.uri().authority().is_none();
    let loose_path = target::normalize(request)?;
    let is_trusted = client.is_trusted;
    let is_http11 = request.version() == Version::HTTP_11;
    let headers = request.headers_mut();
    let is_unwanted = |name: &HeaderName| is_unwanted(name.as_str(), is_trusted);
    let needs_cleaning = headers.keys().any(is_unwanted);
    let credentials = needs_cleaning.then(|| headers.remove(PROXY_AUTHORIZATION)).flatten();
    let is_upgrade = needs_cleaning && clean_request(headers, is_http11, is_unwanted)?;
    if needs_cleaning || !has_host {
        headers.insert(HOST, authority.clone());
    }
    if headers.len() > headers.keys_len() {
        join(headers, &COOKIE, b"; ");
    }
    set_client(headers, peer, client);
    headers.insert(&FORWARDED_HOST, authority.clone());
    headers.entry(&FORWARDED_PORT).or_insert(port);
    if let Some(value) = credentials {
        request.extensions_mut().insert(ProxyAuthorization(value));
    }
    Ok(Prepared { authority, name, is_upgrade, loose_path })
}

/// Returns the requested host with its port. The URI takes precedence (RFC 9112, 3.2.2).
fn authority<B>(request: &Request<B>) -> Result<HeaderValue, Rejection> {
    let mut hosts = request.headers().get_all(HOST).into_iter();
    match (request.uri().authority(), hosts.next(), hosts.next()) {
        (_, _, Some(_)) => Err(INVALID_HOST),
        (Some(authority), _, _) => HeaderValue::from_str(authority.as_str()).or(Err(INVALID_HOST)),
        (None, Some(host), _) => Ok(host.clone()),
        _ if request.version() == Version::HTTP_10 => Ok(HeaderValue::from_static("")),
        _ => Err(INVALID_HOST),
    }
}

/// Whether a request is for a host name, and not for an address.
pub(crate) fn names_host<B>(request: &Request<B>) -> bool {
    let is_name = |host: &[u8]| !host.starts_with(b"[") && host.iter().any(u8::is_ascii_alphabetic);
    authority(request).is_ok_and(|host| is_name(host.as_bytes()))
}

/// Returns the position of the name, and the digits of the port.
fn split_authority(authority: &[u8]) -> Option<(std::ops::Range<usize>, &[u8])> {
    let (name, rest) = if let Some(inner) = authority.strip_prefix(b"[") {
        let length = inner.iter().position(|it| !it.is_ascii_hexdigit() && !b":.".contains(it))?;
        (1..length + 1, inner[length..].strip_prefix(b"]")?)
    } else {
        let is_name =
            |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-' | b'_');
        let length = authority.iter().position(|byte| !is_name(byte)).unwrap_or(authority.len());
        let (name, rest) = authority.split_at(length);
        (0..length - usize::from(name.ends_with(b".")), rest)
    };
    let port = if rest.is_empty() { rest } else { rest.strip_prefix(b":")? };
    (port.len() <= 5 && port.iter().all(u8::is_ascii_digit)).then_some((name, port))
}

fn is_hop_by_hop(name: &str) -> bool {
    matches!(
        name,
        "connection" | "keep-alive" | "proxy-connection" | "te" | "transfer-encoding" | "upgrade"
    )
}

fn is_unwanted(name: &str, is_trusted: bool) -> bool {
    // CGI and its successors read `_` and `.` as `-`.
    let resembles = |pattern: &str| {
        let is_equal = |(byte, wanted): (u8, u8)| {
            byte == wanted || wanted == b'-' && !byte.is_ascii_alphanumeric()
        };
        name.len() >= pattern.len() && name.bytes().zip(pattern.bytes()).all(is_equal)
    };
    match name {
        // The proxy answers `Expect` itself. CGI would turn `Proxy` into `HTTP_PROXY`.
        "expect" | "http2-settings" | "proxy" | "proxy-authorization" | "trailer" => true,
        "transfer_encoding" | "content_length" => true,
        // Apps build links from the host in these, and most proxies pass on a client's value.
        "forwarded" | "x-forwarded" | "x-forwarded-server" => true,
        _ if resembles("x-forwarded-") || name.len() == 9 && resembles("x-real-ip") => {
            !is_trusted || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
        }
        _ => is_hop_by_hop(name),
    }
}

/// Removes unwanted headers, and returns whether the request is an upgrade.
fn clean_request(
    headers: &mut HeaderMap,
    is_http11: bool,
    is_unwanted: impl Fn(&HeaderName) -> bool,
) -> Result<bool, Rejection> {
    let has = |name: &HeaderName, wanted: &[u8]| {
        tokens(headers, name).any(|token| token.eq_ignore_ascii_case(wanted))
    };
    let mut codings = tokens(headers, &TRANSFER_ENCODING);
    if codings.nth(1).is_some() {
        return Err(Rejection(StatusCode::NOT_IMPLEMENTED, "unsupported transfer coding"));
    }
    drop(codings);
    // After an upgrade to HTTP/2, the client could send requests that no rule has seen.
    let is_upgrade = is_http11
        && has(&CONNECTION, b"upgrade")
        && !tokens(headers, &UPGRADE)
            .any(|it| it.get(..2).is_some_and(|it| it.eq_ignore_ascii_case(b"h2")));
    let upgrade = headers.get(UPGRADE).filter(|_| is_upgrade).cloned();
    let accepts_trailers = has(&TE, b"trailers");
    remove_named_by_connection(headers);
    remove_all(headers, is_unwanted);
    if accepts_trailers {
        headers.insert(TE, HeaderValue::from_static("trailers"));
    }
    let Some(protocol) = upgrade else { return Ok(false) };
    headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
    headers.insert(UPGRADE, protocol);
    Ok(true)
}

/// Removes the headers that describe the connection to the instance.
pub(crate) fn clean_response<B>(response: &mut Response<B>) {
    *response.version_mut() = Version::HTTP_11;
    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        return;
    }
    let headers = response.headers_mut();
    let mut hop_by_hop = headers.iter().filter(|(name, _)| is_hop_by_hop(name.as_str()));
    match (hop_by_hop.next(), hop_by_hop.next()) {
        (None, _) => return,
        (Some((name, value)), None) if name == CONNECTION && value == "keep-alive" => {
            headers.remove(CONNECTION);
            return;
        }
        _ => {}
    }
    if headers.remove(TRANSFER_ENCODING).is_some() {
        headers.remove(CONTENT_LENGTH);
    }
    remove_named_by_connection(headers);
    remove_all(headers, |name| is_hop_by_hop(name.as_str()));
}

fn remove_named_by_connection(headers: &mut HeaderMap) {
    let named = tokens(headers, &CONNECTION).filter(|it| !it.eq_ignore_ascii_case(b"keep-alive"));
    let names: Vec<_> = named.filter_map(|name| HeaderName::from_bytes(name).ok()).collect();
    for name in names {
        headers.remove(name);
    }
    headers.remove(CONNECTION);
}

pub(crate) fn remove_all(headers: &mut HeaderMap, is_unwanted: impl Fn(&HeaderName) -> bool) {
    let names: Vec<_> = headers.keys().filter(|name| is_unwanted(name)).cloned().collect();
    for name in names {
        headers.remove(name);
    }
}

/// Returns the elements of a comma-separated header.
pub(crate) fn tokens<'a>(
    headers: &'a HeaderMap,
    name: &HeaderName,
) -> impl DoubleEndedIterator<Item = &'a [u8]> + use<'a> {
    let values = headers.get_all(name).into_iter();
    values.flat_map(|value| value.as_bytes().split(|byte| *byte == b',')).map(<[u8]>::trim_ascii)
}

/// Merges the fields of a header into one.
fn join(headers: &mut HeaderMap, name: &HeaderName, separator: &[u8]) {
    let values: Vec<_> = headers.get_all(name).into_iter().map(HeaderValue::as_bytes).collect();
    if values.len() > 1
        && let Ok(joined) = HeaderValue::try_from(values.join(separator))
    {
        headers.insert(name, joined);
    }
}

/// Writes the decision about the client into the forwarding headers.
fn set_client(headers: &mut HeaderMap, peer: &Peer, client: Client) {
    let scheme = if client.is_https { "https" } else { "http" };
    headers.insert(&FORWARDED_PROTO, HeaderValue::from_static(scheme));
    // An unlisted peer may be the client, and must not hide from an app by adding a header.
    if !client.is_trusted && (client.address != UNKNOWN || client.warning.is_some()) {
        headers.insert(&FORWARDED_FOR, peer.text.clone());
        headers.insert(&REAL_IP, peer.text.clone());
        return;
    }
    let address = address_value(client.address);
    if client.address == UNKNOWN || !headers.contains_key(&FORWARDED_FOR) {
        headers.insert(&FORWARDED_FOR, address.clone());
    }
    // An app that reads only the last address must not take an unknown client for the proxy.
    if client.address != UNKNOWN {
        headers.append(&FORWARDED_FOR, peer.text.clone());
        join(headers, &FORWARDED_FOR, b", ");
    }
    // Most proxies pass a client's own `X-Real-Ip` through.
    headers.insert(&REAL_IP, address);
}

fn address_value(address: IpAddr) -> HeaderValue {
    HeaderValue::try_from(address.to_string()).unwrap_or_else(|_| HeaderValue::from_static(""))
}

/// Returns whether a request is a gRPC call. gRPC-Web works over HTTP/1.1, and is not one.
pub(crate) fn is_grpc<B>(request: &Request<B>) -> bool {
    let is_grpc_type = |value: &HeaderValue| {
        let rest = value.as_bytes().strip_prefix(b"application/grpc");
        matches!(rest, Some([] | [b'+' | b';', ..]))
    };
    request.version() >= Version::HTTP_2
        && request.headers().get(CONTENT_TYPE).is_some_and(is_grpc_type)
}
