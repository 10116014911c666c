//! Recent signs that the settings do not describe the proxies in front, for the status.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use stead_routes::front::WARNING_PREFIX;
use stead_sys::clock;

/// Time for which a warning is shown after its last cause.
const RETENTION: Duration = Duration::from_hours(24);

/// A mismatch between a peer and the settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Warning {
    Unlisted,
    Cloudflare,
    NoClient,
    MissingHeader,
    UnexpectedHeader,
}

impl Warning {
    /// Returns the text that follows the peer's address.
    fn text(self) -> &'static str {
        match self {
            Self::Unlisted => {
                "forwards requests but is not a trusted proxy, so private routes and allow-lists \
                 refuse them; hint: if it is your proxy, add it to `ingress.trusted_proxies`"
            }
            Self::Cloudflare => {
                "belongs to Cloudflare and counts as the client; hint: if you use Cloudflare's \
                 proxy, add \"cloudflare\" to `ingress.trusted_proxies`"
            }
            Self::NoClient => {
                "is a trusted proxy but named no client in X-Forwarded-For. If it forwards TCP, its \
                 clients can forge that header and reach private routes; hint: list only HTTP \
                 proxies in `ingress.trusted_proxies`, and others in \
                 `ingress.proxy_protocol_from` or `ingress.tcp_proxies`"
            }
            Self::MissingHeader => {
                "sent no valid PROXY header, and was disconnected; hint: enable the PROXY protocol \
                 there, or move it from `ingress.proxy_protocol_from` to `ingress.tcp_proxies`"
            }
            Self::UnexpectedHeader => {
                "sent a PROXY header, which was refused; hint: if it is your load balancer, add it \
                 to `ingress.proxy_protocol_from`"
            }
        }
    }
}

/// The last peer and time of each kind of warning on one entry point. A leaf lock.
#[derive(Debug, Default)]
pub(crate) struct Warnings(Mutex<BTreeMap<Warning, (IpAddr, Instant)>>);

impl Warnings {
    pub(crate) fn record(&self, warning: Warning, peer: IpAddr) {
        let seen = (peer, clock::monotonic());
        self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(warning, seen);
    }

    /// Adds the recent warnings to the problems of a status.
    pub(crate) fn report(&self, entry_point: &str, problems: &mut BTreeMap<String, String>) {
        let all = self.0.lock().unwrap_or_else(PoisonError::into_inner).clone();
        for (warning, (peer, time)) in all {
            if time.elapsed() < RETENTION {
                let key = format!("{WARNING_PREFIX}{entry_point} {warning:?}");
                problems
                    .insert(key, format!("entry point {entry_point}: {peer} {}", warning.text()));
            }
        }
    }
}
