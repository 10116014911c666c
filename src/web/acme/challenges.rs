//! Decides which challenges can succeed for a name.
//!
//! A name that resolves to an unknown public address is still ordered: behind NAT the cluster
//! cannot know its own, and often cannot reach it.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;
use std::net::IpAddr;

use stead_routes::acme_settings::{AcmeSettings, ChallengeKind, Provider, Secret, is_within};
use stead_routes::settings::private_ranges;

use crate::names;
use crate::needs::Need;
use crate::stored::{Failure, digest};

/// Domains of CAs that validate from the internet. Any other CA may reach private addresses.
const PUBLIC_CAS: [&str; 5] =
    ["letsencrypt.org", "zerossl.com", "pki.goog", "ssl.com", "actalis.com"];

/// The ports on which the cluster's proxies answer challenges.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Listeners {
    /// Whether a node holds the port for HTTP.
    pub http: bool,
    /// Whether a node holds the port for HTTPS.
    pub tls: bool,
    /// The known addresses of the nodes.
    pub addresses: BTreeSet<IpAddr>,
}

/// The A and AAAA records of a name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Addresses {
    pub(crate) all: BTreeSet<IpAddr>,
    /// Whether public name servers gave the answer, and not a resolver with local overrides.
    pub(crate) is_public_view: bool,
}

/// The results of the checks before an order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Findings {
    pub(crate) listeners: Listeners,
    /// `None` if no DNS server responded.
    pub(crate) addresses: Option<Addresses>,
    /// Name of the TXT record for DNS-01, after any delegation.
    pub(crate) record: String,
}

impl Findings {
    /// Returns a hash that changes when a failed order is worth repeating.
    pub(crate) fn conditions(&self, settings: &AcmeSettings) -> String {
        let addresses = self.addresses.as_ref().map(|addresses| &addresses.all);
        let Listeners { http, tls, .. } = self.listeners;
        let secrets = inline_secrets(settings);
        digest(&format!("{settings:?} {secrets:?} {http} {tls} {addresses:?} {}", self.record))
    }
}

/// Returns the credentials that the `Debug` form of `settings` hides.
fn inline_secrets(settings: &AcmeSettings) -> Vec<&str> {
    let of_zones = settings.zones.iter().filter_map(|zone| match &zone.provider {
        Provider::Cloudflare(api) | Provider::Hetzner(api) => Some(&api.token),
        Provider::Rfc2136(tsig) => Some(&tsig.secret),
        Provider::Script(_) => None,
    });
    let all = of_zones.chain(settings.external_account.iter().map(|account| &account.hmac_key));
    let inline = all.filter_map(|secret| match secret {
        Secret::Text(text) => Some(text.as_str()),
        Secret::File(_) => None,
    });
    inline.collect()
}

pub(crate) fn is_public(address: IpAddr) -> bool {
    !address.is_unspecified() && !private_ranges().iter().any(|range| range.contains(&address))
}

/// Returns the challenges that can succeed, or the reason why none can. With `trusts_dns` as false,
/// the name's addresses do not rule out any.
pub(crate) fn usable(
    need: &Need,
    settings: &AcmeSettings,
    findings: &Findings,
    trusts_dns: bool,
) -> Result<Vec<ChallengeKind>, Failure> {
    let zone = settings.zone_of(&findings.record);
    let is_wildcard = names::is_wildcard(&need.name);
    let unreachable = unreachable(&need.name, settings, findings).filter(|_| trusts_dns);
    let is_served = !is_wildcard && unreachable.is_none();
    let mut kinds = settings.challenges.clone();
    kinds.retain(|kind| match kind {
        ChallengeKind::Dns => zone.is_some_and(|zone| zone.allows(need.owner())),
        ChallengeKind::Http => is_served && findings.listeners.http,
        ChallengeKind::TlsAlpn => is_served && findings.listeners.tls,
    });
    // A CDN can take the request on its own port 80, and forward it to port 443.
    let Listeners { http, tls, addresses: own } = &findings.listeners;
    let is_elsewhere =
        !own.is_empty() && findings.addresses.as_ref().is_some_and(|it| it.all.is_disjoint(own));
    if is_served
        && is_elsewhere
        && *tls
        && !*http
        && settings.challenges.contains(&ChallengeKind::Http)
    {
        kinds.push(ChallengeKind::Http);
    }
    if !kinds.is_empty() {
        return Ok(kinds);
    }
    if is_wildcard || settings.challenges == [ChallengeKind::Dns] {
        return Err(no_provider(need, settings, findings));
    }
    Err(unreachable.unwrap_or_else(|| {
        let is_allowed = |kind| settings.challenges.contains(&kind);
        let ports = match (is_allowed(ChallengeKind::Http), is_allowed(ChallengeKind::TlsAlpn)) {
            (true, true) => "port 80 or 443",
            (true, false) => "port 80",
            (false, _) => "port 443",
        };
        Failure::new(
            format!("the ingress does not hold {ports} on any node"),
            "stop the job or program that has the port, or add a DNS provider for the zone",
        )
    }))
}

fn no_provider(need: &Need, settings: &AcmeSettings, findings: &Findings) -> Failure {
    let message = if names::is_wildcard(&need.name) {
        "a wildcard needs the DNS-01 challenge"
    } else {
        "only the DNS-01 challenge is enabled"
    };
    match settings.zone_of(&findings.record) {
        None => Failure::new(
            format!("{message}, and no DNS provider is configured for {}", findings.record),
            "add a `dns` block for the zone to `ingress.acme` in the agent configuration",
        ),
        Some(zone) if !zone.allows(need.owner()) => Failure::new(
            format!("{message}, and the namespace may not use the zone {}", zone.name),
            "add the namespace to `namespaces` in the zone's `dns` block",
        ),
        Some(_) => Failure::new(message, "add `dns-01` to `ingress.acme.challenges`"),
    }
}

/// Returns the reason why the CA certainly cannot connect to `name`.
fn unreachable(name: &str, settings: &AcmeSettings, findings: &Findings) -> Option<Failure> {
    let addresses = findings.addresses.as_ref()?;
    if addresses.all.is_empty() {
        return Some(no_address(name, &findings.listeners));
    }
    let host = settings.directory.as_deref()?.split('/').nth(2)?;
    let is_public_ca = PUBLIC_CAS.iter().any(|domain| is_within(host, domain));
    let is_private = !addresses.all.iter().copied().any(is_public);
    (is_public_ca && is_private && addresses.is_public_view)
        .then(|| private_address(&addresses.all))
}

pub(crate) fn no_address(name: &str, listeners: &Listeners) -> Failure {
    let hint = format!("create an A or AAAA record for {name} with {}", own_address(listeners));
    Failure::new("the name has no address in DNS", hint)
}

pub(crate) fn private_address(addresses: &BTreeSet<IpAddr>) -> Failure {
    Failure::new(
        format!(
            "the name resolves to a private address ({}), which the CA cannot reach",
            list(addresses)
        ),
        "add a DNS provider for the zone, or list the domain in `ingress.acme.local_domains`",
    )
}

/// Describes the address that a name should have.
pub(crate) fn own_address(listeners: &Listeners) -> String {
    let public = list(listeners.addresses.iter().filter(|address| is_public(**address)));
    let detail = if public.is_empty() { public } else { format!(" ({public})") };
    format!("the cluster's public address{detail}")
}

pub(crate) fn list<'a>(addresses: impl IntoIterator<Item = &'a IpAddr>) -> String {
    addresses.into_iter().take(6).map(ToString::to_string).collect::<Vec<_>>().join(", ")
}
