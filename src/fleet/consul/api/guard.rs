//! Keeps web pages away from the API. A browser in a private network could otherwise read every
//! key for a page whose own name has been made to resolve to this host (DNS rebinding).
//!
//! Pure: no I/O, clock or randomness.

use std::net::IpAddr;

use axum::http::header;
use axum::http::request::Parts;
use axum::http::uri::Authority;

use super::Peer;
use super::reply::Failure;

/// Domains in which no stranger can point a name at a private address.
const PRIVATE_DOMAINS: [&str; 9] = [
    ".consul",
    ".home",
    ".home.arpa",
    ".internal",
    ".lan",
    ".local",
    ".localhost",
    ".nomad",
    ".ts.net",
];

/// Returns the peer, unless the request may come from a web page.
pub(super) fn check(head: &Parts, own_name: &str) -> Result<Peer, Failure> {
    let site = head.headers.get("sec-fetch-site");
    if head.headers.contains_key(header::ORIGIN) || site.is_some_and(|site| site != "none") {
        return Err(Failure::denied("web pages cannot use this API"));
    }
    let host = head.headers.get(header::HOST).map(|host| host.to_str().unwrap_or_default());
    let host = host.or_else(|| head.uri.authority().map(Authority::as_str));
    if host.is_some_and(|host| !is_private_host(host, own_name)) {
        return Err(Failure::denied(
            "the Host header is a public DNS name; hint: connect to an IP address, to \
             `consul.service.consul` or to the node's name",
        ));
    }
    head.extensions.get().copied().ok_or_else(|| Failure::denied("the peer is unknown"))
}

fn is_private_host(authority: &str, own_name: &str) -> bool {
    let Ok(authority) = authority.parse::<Authority>() else { return false };
    let host = authority.host().trim_matches(['[', ']']).to_ascii_lowercase();
    // Without the final dot, a single label is not looked up in the public DNS.
    let is_single_label = !host.contains('.');
    let host = host.trim_end_matches('.');
    is_single_label
        || host.parse::<IpAddr>().is_ok()
        || host.eq_ignore_ascii_case(own_name)
        || PRIVATE_DOMAINS.iter().any(|domain| host.ends_with(domain))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_that_a_stranger_cannot_own_are_accepted() {
        let accepts = |host: &str| is_private_host(host, "box.example.org");
        for host in
            ["127.0.0.1:8500", "[::1]", "nas:8500", "Consul.service.consul.", "box.example.org"]
        {
            assert!(accepts(host), "{host}");
        }
        for host in
            ["", "a.example.org", "x.consul.example.org:8500", "127.0.0.1.example.org", "a b"]
        {
            assert!(!accepts(host), "{host}");
        }
    }
}
