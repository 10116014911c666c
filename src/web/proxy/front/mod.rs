//! Decides who the client of a request or connection is, and whether it used HTTPS.
//!
//! ```text
//! socket's peer ──PROXY header──▶ peer ──X-Forwarded-For, from the right──▶ client, or unknown
//! ```
//!
//! No other module reads an address or a scheme from a header. Rules get the result in
//! [`Context`](crate::context::Context).

pub(crate) mod distrust;
pub(crate) mod proxy_protocol;
#[cfg(test)]
mod tests;
pub(crate) mod warnings;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use http::{HeaderMap, HeaderName};
use ipnet::IpNet;
use stead_routes::front::{FrontOptions, is_cloudflare};
use stead_routes::settings::is_private;

use self::distrust::{Distrusted, is_browser};
use self::warnings::{Warning, Warnings};
use crate::protocol::headers::{FORWARDED_FOR, FORWARDED_PROTO, Peer, tokens};
use crate::routing::contains;

/// The address of a client that a proxy hides.
pub(crate) const UNKNOWN: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);

/// The proxies in front of one entry point.
#[derive(Debug, Default)]
pub(crate) struct Front {
    trusted_proxies: Vec<IpNet>,
    options: FrontOptions,
    pub(crate) warnings: Arc<Warnings>,
    pub(crate) distrusted: Arc<Distrusted>,
}

/// The decision for one request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Client {
    /// May be [`UNKNOWN`].
    pub(crate) address: IpAddr,
    pub(crate) is_https: bool,
    /// Whether the peer's forwarding headers are kept.
    pub(crate) is_trusted: bool,
    /// A sign that the settings do not describe the peer.
    pub(crate) warning: Option<Warning>,
}

impl Client {
    /// Returns the peer as the client.
    pub(crate) fn direct(peer: &Peer) -> Self {
        let (address, is_https) = (peer.address.ip(), peer.tls || peer.had_tls);
        Self { address, is_https, is_trusted: false, warning: None }
    }
}

/// Whether an allow-list admits `client`. An unknown client passes only a list of everyone.
pub(crate) fn is_listed(ranges: &[IpNet], client: IpAddr) -> bool {
    ranges.iter().any(|it| it.contains(&client) && (client != UNKNOWN || it.prefix_len() == 0))
}

impl Front {
    pub(crate) fn new(trusted_proxies: Vec<IpNet>, options: FrontOptions) -> Self {
        Self { trusted_proxies, options, warnings: Arc::default(), distrusted: Arc::default() }
    }

    pub(crate) fn has_settings_of(&self, other: &Self) -> bool {
        self.trusted_proxies == other.trusted_proxies && self.options == other.options
    }

    /// Whether a trusted address is certainly a proxy. A range can also contain clients.
    fn is_listed_singly(&self, address: IpAddr) -> bool {
        is_never_distrusted(address) || self.trusted_proxies.contains(&IpNet::from(address))
    }

    fn is_distrusted(&self, address: IpAddr) -> bool {
        self.distrusted.contains(address, || self.is_listed_singly(address))
    }

    /// Whether connections from `peer` start with a PROXY header.
    pub(crate) fn expects_header(&self, peer: IpAddr) -> bool {
        contains(&self.options.proxy_protocol_from, peer)
    }

    /// Whether the HTTP headers that come from `address` were written by an unknown client.
    fn is_opaque(&self, address: IpAddr) -> bool {
        self.expects_header(address) || contains(&self.options.tcp_proxies, address)
    }

    /// Whether the settings list `address` as a proxy of any kind.
    pub(crate) fn is_proxy(&self, address: IpAddr) -> bool {
        contains(&self.trusted_proxies, address) || self.is_opaque(address)
    }

    /// Whether a private route or a private entry point would admit `address`.
    pub(crate) fn is_private(&self, address: IpAddr) -> bool {
        is_private(address) || contains(&self.options.private_ranges, address)
    }

    /// Returns the client of a connection that is not HTTP.
    pub(crate) fn connection_client(&self, peer: IpAddr) -> IpAddr {
        if self.is_proxy(peer) { UNKNOWN } else { peer }
    }

    /// Returns the client of a request, from the headers as they were received.
    pub(crate) fn request_client(&self, peer: &Peer, headers: &HeaderMap) -> Client {
        let direct = Client::direct(peer);
        if self.is_opaque(direct.address) {
            return Client { address: UNKNOWN, ..direct };
        }
        if contains(&self.trusted_proxies, direct.address) {
            return self.behind_trusted(direct, headers);
        }
        if !headers.keys().any(reveals_proxy) {
            return direct;
        }
        if self.is_private(direct.address) {
            return Client { address: UNKNOWN, warning: Some(Warning::Unlisted), ..direct };
        }
        Client { warning: is_cloudflare(direct.address).then_some(Warning::Cloudflare), ..direct }
    }

    fn behind_trusted(&self, direct: Client, headers: &HeaderMap) -> Client {
        let peer = direct.address;
        let mut is_trusted = !self.is_distrusted(peer);
        if is_trusted
            && !headers.contains_key(&FORWARDED_FOR)
            && is_browser(headers)
            && !is_never_distrusted(peer)
        {
            self.distrusted.insert(peer);
            is_trusted = false;
        }
        let (address, hops) =
            if is_trusted { self.forwarded_client(peer, headers) } else { (UNKNOWN, 1) };
        Client {
            address,
            // Also if distrusted: a proxy that sets only the scheme would get endless redirects.
            is_https: forwarded_https(headers, hops).unwrap_or(direct.is_https),
            is_trusted,
            warning: (is_trusted && address == UNKNOWN).then_some(Warning::NoClient),
        }
    }

    /// Returns the nearest address that is not a proxy, and the number of proxies after it.
    ///
    /// If all are trusted, the client is the nearest that is only in a range. It may have forged the
    /// entries before it, so those can only make it public or unknown.
    fn forwarded_client(&self, mut reporter: IpAddr, headers: &HeaderMap) -> (IpAddr, usize) {
        let (mut hops, mut is_hidden) = (0, false);
        let mut in_range: Option<(IpAddr, usize)> = None;
        for token in tokens(headers, &FORWARDED_FOR).rev() {
            hops += 1;
            let Some(address) = parse_address(token).filter(|it| !self.is_opaque(*it)) else {
                return (UNKNOWN, hops);
            };
            // Anyone can run a Worker, which has an address of Cloudflare and sets any header.
            if is_cloudflare(reporter) {
                return (if is_private(address) { UNKNOWN } else { address }, hops);
            }
            if !contains(&self.trusted_proxies, address) {
                return (address, hops);
            }
            if self.is_distrusted(address) {
                return (UNKNOWN, hops);
            }
            is_hidden = address == reporter || self.is_listed_singly(address);
            if !is_hidden
                && in_range.is_none_or(|(it, _)| self.is_private(it) && !self.is_private(address))
            {
                in_range = Some((address, hops));
            }
            reporter = address;
        }
        in_range.filter(|_| !is_hidden).unwrap_or_else(|| (UNKNOWN, hops.max(1)))
    }
}

/// The node's own browser shares loopback with a tunnel, and strangers share Cloudflare's addresses.
fn is_never_distrusted(address: IpAddr) -> bool {
    address.is_loopback() || is_cloudflare(address)
}

fn reveals_proxy(name: &HeaderName) -> bool {
    matches!(
        name.as_str(),
        "x-forwarded-for"
            | "x-forwarded-proto"
            | "x-forwarded-host"
            | "x-real-ip"
            | "forwarded"
            | "via"
            | "cf-connecting-ip"
            | "true-client-ip"
    )
}

/// Parses an address with an optional port or brackets.
fn parse_address(token: &[u8]) -> Option<IpAddr> {
    let text = std::str::from_utf8(token).ok()?;
    let bare = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(text);
    let address = bare.parse::<IpAddr>().or_else(|_| text.parse().map(|it: SocketAddr| it.ip()));
    Some(address.ok()?.to_canonical()).filter(|address| !address.is_unspecified())
}

/// Reads the scheme that the outermost of `hops` proxies reported. Earlier values are the client's.
fn forwarded_https(headers: &HeaderMap, hops: usize) -> Option<bool> {
    let scheme = tokens(headers, &FORWARDED_PROTO).rev().take(hops).last()?;
    let known = [("https", true), ("wss", true), ("http", false), ("ws", false)];
    let found = known.iter().find(|(name, _)| scheme.eq_ignore_ascii_case(name.as_bytes()));
    found.map(|(_, is_https)| *is_https)
}
