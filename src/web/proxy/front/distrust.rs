//! The trusted proxies that have passed on a browser's request without `X-Forwarded-For`. They do
//! not write that header, so their clients can.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{OnceLock, PoisonError, RwLock};

use http::HeaderMap;
use http::header::USER_AGENT;
use stead_routes::front::WARNING_PREFIX;

/// With this many peers, only proxies that are listed singly are still trusted, or added.
pub(super) const MAX_PEERS: usize = 1024;
const MAX_REPORTED: usize = 8;

/// Shared by all entry points, because browsers may use only one of a balancer's ports. A leaf
/// lock, which exists from the first peer on.
#[derive(Debug, Default)]
pub(crate) struct Distrusted(OnceLock<RwLock<BTreeSet<IpAddr>>>);

impl Distrusted {
    pub(super) fn contains(&self, peer: IpAddr, is_listed_singly: impl FnOnce() -> bool) -> bool {
        let Some(peers) = self.0.get() else { return false };
        let peers = peers.read().unwrap_or_else(PoisonError::into_inner);
        peers.contains(&peer) || (peers.len() >= MAX_PEERS && !is_listed_singly())
    }

    /// Adds a peer for which [`Self::contains`] is false, which bounds the set.
    pub(super) fn insert(&self, peer: IpAddr) {
        let peers = self.0.get_or_init(RwLock::default);
        peers.write().unwrap_or_else(PoisonError::into_inner).insert(peer);
    }

    /// Adds a warning to the problems of a status.
    pub(crate) fn report(&self, problems: &mut BTreeMap<String, String>) {
        let Some(peers) = self.0.get() else { return };
        let peers = peers.read().unwrap_or_else(PoisonError::into_inner);
        let named: Vec<String> = peers.iter().take(MAX_REPORTED).map(IpAddr::to_string).collect();
        let rest = match peers.len() {
            0..=MAX_REPORTED => String::new(),
            MAX_PEERS.. => " and all trusted ranges".to_owned(),
            count => format!(" and {} more", count - MAX_REPORTED),
        };
        let text = format!(
            "the clients of {}{rest} are unknown, because a browser's request came from there \
             without X-Forwarded-For. Private routes and allow-lists refuse them; hint: keep only \
             proxies that set this header in `ingress.trusted_proxies`, move a TCP balancer to \
             `ingress.proxy_protocol_from` or `ingress.tcp_proxies`, and reload the agent",
            named.join(", ")
        );
        problems.insert(format!("{WARNING_PREFIX}distrusted"), text);
    }
}

/// Monitors call themselves `Mozilla/5.0 (compatible; …)`, and Node.js sends `Sec-Fetch-Mode: cors`.
pub(super) fn is_browser(headers: &HeaderMap) -> bool {
    let agent = headers.get(USER_AGENT).and_then(|it| it.to_str().ok()).unwrap_or_default();
    (agent.starts_with("Mozilla/") && !agent.contains("compatible;"))
        || headers.iter().any(|(name, it)| name.as_str().starts_with("sec-fetch-") && it != "cors")
}
