//! The two kinds of addresses behind one interface: DNS records, and a Hetzner floating IP.

use std::collections::BTreeMap;
use std::net::IpAddr;

use stead_acme::{AddressRecords, Replacement};
use stead_hetzner::{Api, FloatingIp};

use super::plan::{Ownership, Peer};
use super::record::Entry;
use crate::feature::Ingress;

/// An address as its provider has it.
pub(super) struct Provider {
    /// The values of the records, or the primary address of the floating IP's server.
    pub found: Vec<IpAddr>,
    kind: Kind,
}

enum Kind {
    Dns(Box<AddressRecords>),
    Floating(Box<Floating>),
}

struct Floating {
    api: Api,
    address: IpAddr,
    ip: FloatingIp,
    /// The primary addresses of the project's servers, by ID.
    hosts: BTreeMap<u64, IpAddr>,
}

impl Floating {
    fn found(&self) -> Result<Vec<IpAddr>, String> {
        if self.ip.blocked {
            return Err("Hetzner has blocked the floating IP".to_owned());
        }
        let Some(id) = self.ip.server else { return Ok(Vec::new()) };
        let host = self.hosts.get(&id).map(|address| vec![*address]);
        host.ok_or_else(|| format!("the floating IP is assigned to the unknown server {id}"))
    }
}

impl Provider {
    /// Reads the state of the address `name`. `client` keeps Hetzner's client between calls.
    pub(super) async fn read(
        ingress: &Ingress,
        name: &str,
        entry: &Entry,
        client: &mut Option<Api>,
    ) -> Result<Self, String> {
        let Ok(address) = name.parse::<IpAddr>() else {
            let records = Box::new(AddressRecords::new(&ingress.settings().acme, name)?);
            // A script for certificates may take an unknown verb for `cleanup`.
            if records.uses_script() && !entry.allows_script {
                return Err(format!(
                    "the zone of {name} has a script; hint: give it the verbs `add-address` and \
                     `remove-address`, then run `stead ingress address add -script {name}`"
                ));
            }
            return Ok(Self { found: records.read().await?, kind: Kind::Dns(records) });
        };
        let api = match client.take() {
            Some(api) => api,
            None => Api::new(&entry.endpoint).await?.with_token(&entry.token)?,
        };
        *client = Some(api.clone());
        let ip = api.floating_ip(address).await.map_err(|error| error.to_string())?;
        let hosts = api.hosts_for(address).await.map_err(|error| error.to_string())?;
        let floating = Box::new(Floating { api, address, ip, hosts });
        Ok(Self { found: floating.found()?, kind: Kind::Floating(floating) })
    }

    /// Returns the values that point to `peer`. Empty if it cannot take the address.
    pub(super) fn values_for(&self, ownership: &Ownership, peer: &Peer) -> Vec<IpAddr> {
        match &self.kind {
            Kind::Dns(_) => ownership.values_for(peer),
            Kind::Floating(it) if !peer.floating.contains(&it.address) => Vec::new(),
            Kind::Floating(it) => it
                .hosts
                .values()
                .copied()
                .filter(|at| peer.addresses.contains(at))
                .take(1)
                .collect(),
        }
    }

    /// Describes a healthy node that cannot take the address.
    pub(super) fn misfit(&self) -> &'static str {
        match self.kind {
            Kind::Dns(_) => "its entry points have no address like that in the record",
            Kind::Floating(_) => {
                "it is no server of the project, or its entry points have another address"
            }
        }
    }

    /// Describes values that belong to no node.
    pub(super) fn describe_foreign(&self, name: &str, values: &[IpAddr]) -> String {
        let values: Vec<String> = values.iter().take(4).map(ToString::to_string).collect();
        let hint = match self.kind {
            Kind::Dns(_) => {
                "point the record to a node; give a node behind NAT the metadata \
                 `stead_public_address`"
            }
            Kind::Floating(_) => "unassign it, or assign it to a node",
        };
        format!("{name} points to {}, which belongs to no node; hint: {hint}", values.join(", "))
    }

    /// Makes the changes, and reads the result.
    pub(super) async fn apply(&mut self, changes: &[Replacement]) -> Result<(), String> {
        self.found = match &mut self.kind {
            Kind::Dns(records) => {
                for change in changes {
                    records.replace(change).await?;
                }
                records.read().await?
            }
            Kind::Floating(it) => {
                let new = changes.iter().find_map(|change| change.new);
                let server = it.hosts.iter().find(|(_, at)| Some(**at) == new).map(|(id, _)| *id);
                let server = server.ok_or("the node is no server of the project")?;
                it.api.assign(&it.ip, server).await.map_err(|error| error.to_string())?;
                it.ip = it.api.floating_ip(it.address).await.map_err(|error| error.to_string())?;
                it.found()?
            }
        };
        Ok(())
    }
}
