//! Matches a rule against a request. Only percent-encoded input causes an allocation.
//!
//! Pure: no I/O, clock or randomness.

use std::borrow::Cow;
use std::net::IpAddr;

use http::HeaderMap;

use super::Rule;

/// The parts of a request that rules examine.
#[derive(Debug, Clone, Copy)]
pub struct Request<'a> {
    /// The host in lower case, without port, brackets and trailing dot.
    pub host: &'a str,
    /// The path as the service will get it: percent-encoded, without dot segments or `//`.
    pub path: &'a str,
    /// The query without `?`, or empty.
    pub query: &'a str,
    /// The method.
    pub method: &'a str,
    /// The headers.
    pub headers: &'a HeaderMap,
    /// The client's address.
    pub client: IpAddr,
}

/// Whether `name`, which may start with `*.` for one label, stands for `host`.
pub fn covers(name: &str, host: &str) -> bool {
    match name.strip_prefix("*.") {
        Some(parent) => host.split_once('.').is_some_and(|(_, rest)| rest == parent),
        None => name == host,
    }
}

impl Rule {
    /// Whether an HTTP request matches.
    pub fn matches(&self, request: &Request<'_>) -> bool {
        let header = |name: &str| request.headers.get_all(name).into_iter();
        let query = |name| parameter(request.query, name);
        match self {
            Self::Any => true,
            Self::Host(name) => covers(name, request.host),
            Self::HostRegexp(pattern) => pattern.is_match(request.host),
            Self::Path(path) => routing_path(request.path) == path.as_str(),
            Self::PathPrefix(prefix) => routing_path(request.path).starts_with(prefix.as_str()),
            Self::PathRegexp(pattern) => pattern.is_match(&routing_path(request.path)),
            Self::Method(method) => method == request.method,
            Self::Header(name, value) => header(name).any(|it| it.as_bytes() == value.as_bytes()),
            Self::HeaderRegexp(name, pattern) => {
                header(name).any(|it| pattern.is_match(&String::from_utf8_lossy(it.as_bytes())))
            }
            Self::Query(name, value) => query(name.as_str()).any(|it| it == value.as_str()),
            Self::QueryRegexp(name, pattern) => {
                query(name.as_str()).any(|it| pattern.is_match(&it))
            }
            Self::ClientIp(range) => range.contains(&request.client.to_canonical()),
            Self::Not(rule) => !rule.matches(request),
            Self::And(rules) => rules.iter().all(|rule| rule.matches(request)),
            Self::Or(rules) => rules.iter().any(|rule| rule.matches(request)),
        }
    }

    /// Whether all requests for `host` match, or none. `None` if that depends on the request.
    pub fn matches_host(&self, host: &str) -> Option<bool> {
        let combine = |rules: &[Self], decisive: bool| {
            let results: Vec<_> = rules.iter().map(|rule| rule.matches_host(host)).collect();
            if results.contains(&Some(decisive)) {
                return Some(decisive);
            }
            (!results.contains(&None)).then_some(!decisive)
        };
        match self {
            Self::Any => Some(true),
            Self::Host(name) => Some(covers(name, host)),
            Self::HostRegexp(pattern) => Some(pattern.is_match(host)),
            Self::Not(rule) => rule.matches_host(host).map(|matches| !matches),
            Self::And(rules) => combine(rules, false),
            Self::Or(rules) => combine(rules, true),
            _ => None,
        }
    }

    /// Whether a TCP connection matches. `server_name` is in lower case, and empty without SNI.
    pub fn matches_connection(&self, server_name: &str, client: IpAddr) -> bool {
        let headers = &HeaderMap::new();
        let host = server_name.strip_suffix('.').unwrap_or(server_name);
        self.matches(&Request { host, path: "", query: "", method: "", headers, client })
    }
}

fn parameter<'a>(query: &'a str, name: &'a str) -> impl Iterator<Item = Cow<'a, str>> {
    url::form_urlencoded::parse(query.as_bytes())
        .filter(move |(key, _)| key == name)
        .map(|(_, value)| value)
}

/// Decodes all but the reserved characters, so that `/%61dmin` cannot evade a rule for `/admin`.
fn routing_path(path: &str) -> Cow<'_, str> {
    if !path.contains('%') {
        return Cow::Borrowed(path);
    }
    let digit = |byte: &u8| u8::try_from(char::from(*byte).to_digit(16)?).ok();
    let mut decoded = Vec::with_capacity(path.len());
    let mut rest = path.as_bytes();
    while let Some((&first, tail)) = rest.split_first() {
        let escape = match (first, tail) {
            (b'%', [high, low, ..]) => digit(high).zip(digit(low)),
            _ => None,
        };
        let Some(byte) = escape.map(|(high, low)| high * 16 + low) else {
            decoded.push(first);
            rest = tail;
            continue;
        };
        if b":/?#[]@!$&'()*+,;=%".contains(&byte) {
            decoded.extend(rest[..3].iter().map(u8::to_ascii_uppercase));
        } else {
            decoded.push(byte);
        }
        rest = &rest[3..];
    }
    Cow::Owned(String::from_utf8_lossy(&decoded).into_owned())
}
