//! Reads and changes the A and AAAA records of a name, through the provider of its zone.

use std::net::IpAddr;

use hickory_proto::rr::{RData, Record};
use stead_routes::acme_settings::{AcmeSettings, Api, Provider, Zone};

use super::http_addresses::{
    Records, read_cloudflare, read_hetzner, write_cloudflare, write_hetzner,
};
use super::{Resolver, hint, lookup, rfc2136, script};
use crate::client;

pub(super) const IS_ALIAS: &str = "the name has a CNAME record, so use its target";

/// A change of the records of one address family. Records with other values stay as they are.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Replacement {
    pub is_ipv6: bool,
    /// The value to add. If it exists, it is written again with a short TTL.
    pub new: Option<IpAddr>,
    /// The values to remove.
    pub old: Vec<IpAddr>,
    /// Whether other values remain. They share the TTL, which then stays too.
    pub is_shared: bool,
}

impl Replacement {
    pub(super) fn kind(&self) -> &'static str {
        if self.is_ipv6 { "AAAA" } else { "A" }
    }
}

/// The address records of one name. Errors never contain a credential.
#[derive(Debug)]
pub struct AddressRecords {
    settings: AcmeSettings,
    zone: Zone,
    name: String,
}

impl AddressRecords {
    /// Fails if no configured zone contains `name`.
    pub fn new(settings: &AcmeSettings, name: &str) -> Result<Self, String> {
        let zone = settings.zone_of(name).cloned().ok_or_else(|| {
            format!(
                "the leader has no DNS provider for {name}; hint: add a `dns` block for its zone \
                 to `ingress.acme` on every server"
            )
        })?;
        Ok(Self { settings: settings.clone(), zone, name: name.to_owned() })
    }

    /// Returns whether the operator's program makes the changes.
    pub fn uses_script(&self) -> bool {
        matches!(self.zone.provider, Provider::Script(_))
    }

    /// Returns the values that the provider has. Fails for an alias.
    pub async fn read(&self) -> Result<Vec<IpAddr>, String> {
        let name = self.name.as_str();
        let result = match &self.zone.provider {
            Provider::Cloudflare(api) => read_cloudflare(self.at(api).await?).await,
            Provider::Hetzner(api) => read_hetzner(self.at(api).await?).await,
            Provider::Rfc2136(tsig) => {
                rfc2136::address_records(tsig, name).await.and_then(|all| values(&all))
            }
            Provider::Script(_) => {
                let resolver = Resolver::new(&self.settings).await;
                Box::pin(resolver.address_records(name)).await.and_then(|all| values(&all))
            }
        };
        result.map_err(|cause| self.failure("read", &cause))
    }

    /// Adds the new value before it removes the old ones, so that the name always resolves.
    pub async fn replace(&self, change: &Replacement) -> Result<(), String> {
        let (zone, name) = (self.zone.name.as_str(), self.name.as_str());
        let result = match &self.zone.provider {
            Provider::Cloudflare(api) => write_cloudflare(self.at(api).await?, change).await,
            Provider::Hetzner(api) => write_hetzner(self.at(api).await?, change).await,
            Provider::Rfc2136(tsig) => rfc2136::replace(tsig, zone, name, change).await,
            Provider::Script(command) => script::replace(command, zone, name, change).await,
        };
        result.map_err(|cause| self.failure("change", &cause))
    }

    async fn at<'a>(&'a self, api: &'a Api) -> Result<Records<'a>, String> {
        let http = client::provider_client(&self.settings).await?;
        Ok(Records { http, api, zone: &self.zone.name, name: &self.name })
    }

    fn failure(&self, verb: &str, cause: &str) -> String {
        let (name, hint) = (&self.name, hint(&self.zone.provider));
        format!("failed to {verb} the address records of {name}: {cause}; hint: {hint}")
    }
}

fn values(records: &[Record]) -> Result<Vec<IpAddr>, String> {
    if records.iter().any(|record| matches!(record.data, RData::CNAME(_))) {
        return Err(IS_ALIAS.to_owned());
    }
    let mut values: Vec<IpAddr> = records.iter().filter_map(lookup::address).collect();
    values.sort_unstable();
    values.dedup();
    Ok(values)
}
