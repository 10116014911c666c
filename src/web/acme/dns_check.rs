//! Looks up a host name as a CA would, so that an operator can check its records.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use stead_routes::acme_settings::AcmeSettings;

use crate::challenges::is_public;
use crate::dns::Resolver;

const TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the A and AAAA records of `name`, or `None` if no server responded in time.
pub async fn addresses(settings: &AcmeSettings, name: &str) -> Option<BTreeSet<IpAddr>> {
    let resolver = Resolver::new(settings).await;
    let name = name.replace('*', "wildcard-check");
    let found = tokio::time::timeout(TIMEOUT, Box::pin(resolver.addresses(&name))).await;
    Some(found.ok()??.all)
}

/// Returns the addresses that the internet can reach.
pub fn public(addresses: &BTreeSet<IpAddr>) -> BTreeSet<IpAddr> {
    addresses.iter().copied().filter(|address| is_public(*address)).collect()
}

/// Returns the name to which the CNAME records of `name` lead, or else `name`.
pub async fn canonical_name(settings: &AcmeSettings, name: &str) -> String {
    let resolver = Resolver::new(settings).await;
    Box::pin(resolver.canonical_name(name)).await
}
