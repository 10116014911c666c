//! The subnets, addresses and names that a group of a [project](crate::project) has in its
//! networks. They are JSON in `meta` keys, which most groups do not need.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;
use std::net::IpAddr;

pub use ipnet::IpNet;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::{Job, TaskGroup, isolation};
use crate::job_meta;
pub use crate::job_meta::{ENDPOINT_META, HOST_LINKS_META, NAMES_META};

/// The network of `network_mode: bridge`. As under Docker, only links resolve in it.
pub const DEFAULT_BRIDGE: &str = "bridge";

const MAX_META_BYTES: usize = 16 * 1024;

/// The addresses of a group.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Endpoint {
    /// By the name of the network. A network that is not listed uses the node's subnet.
    pub networks: BTreeMap<String, Membership>,
}

/// The body of `PUT /v1/client/subnets/check`: the addresses that a job is about to request.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Planned {
    /// Namespace of the job.
    pub namespace: String,
    /// ID of the job.
    #[serde(rename = "JobID")]
    pub job_id: String,
    /// One for each group that has any.
    pub endpoints: Vec<Endpoint>,
}

/// A group's addresses in one network.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Membership {
    /// Empty if another project defines the network.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub subnets: Vec<Subnet>,
    /// Fixed addresses, at most one of each family.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<IpAddr>,
    /// `None` on the bridge.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lan: Option<Lan>,
    /// Fixed MAC address on the LAN.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mac: Option<[u8; 6]>,
    /// Whether the default route leads through the LAN although the group is also on the bridge.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_default_route: bool,
}

/// A subnet of a network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Subnet {
    /// Network address and prefix length.
    pub cidr: IpNet,
    /// The host on the bridge, or the router on a LAN.
    pub gateway: IpAddr,
    /// The part from which addresses are assigned.
    pub range: IpNet,
    /// Addresses that are assigned only on request.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reserved: Vec<IpAddr>,
}

/// A connection to a link of the host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lan {
    /// Name of the host's link.
    pub parent: String,
    /// Driver and mode.
    pub mode: LanMode,
}

/// Kind of the link in the container.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LanMode {
    /// macvlan in bridge mode.
    Macvlan,
    /// ipvlan in L2 mode.
    IpvlanL2,
    /// ipvlan in L3 mode, which has no gateway.
    IpvlanL3,
}

/// The names of a group that do not resolve for everyone in its networks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Names {
    /// The `network_aliases` that are limited to the listed networks.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub scopes: BTreeMap<String, Vec<String>>,
    /// Names that only this group resolves, with the name that each stands for.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub links: BTreeMap<String, String>,
}

fn read<T: DeserializeOwned + Default>(entry: &job_meta::Entry<'_>) -> Result<T, String> {
    let (key, Some(text)) = (entry.key, entry.text) else { return Ok(T::default()) };
    if text.len() > MAX_META_BYTES {
        return Err(format!("invalid meta `{key}`: expected at most {MAX_META_BYTES} bytes"));
    }
    stead_sys::json::from_str(text).map_err(|error| format!("invalid meta `{key}`: {error}"))
}

impl Names {
    /// Reads [`NAMES_META`].
    pub fn read(group: &TaskGroup) -> Result<Self, String> {
        read(&job_meta::names(group))
    }
}

impl Endpoint {
    /// Reads [`ENDPOINT_META`].
    pub fn read(group: &TaskGroup) -> Result<Self, String> {
        read(&job_meta::endpoint(group))
    }

    /// Like [`Self::read`], and empty if the key is invalid.
    pub fn of(group: &TaskGroup) -> Self {
        Self::read(group).unwrap_or_default()
    }

    /// Returns the fixed addresses in all networks.
    pub fn fixed(&self) -> impl Iterator<Item = IpAddr> {
        self.networks.values().flat_map(|network| network.addresses.iter().copied())
    }

    /// Whether the addresses can pass to a successor only after their holder has stopped.
    pub fn is_exclusive(&self) -> bool {
        self.networks.values().any(|network| {
            !network.addresses.is_empty()
                || network.lan.is_some()
                || network.subnets.iter().any(|subnet| subnet.gateway.is_ipv6())
        })
    }
}

impl Membership {
    /// Whether `job` cannot use the node's subnet instead, as every project did under 0.2.0.
    pub fn is_required(&self, job: &Job) -> bool {
        (self.lan.is_some() || !self.addresses.is_empty()) && !isolation::is_undecided(job)
    }

    /// Fails with the reason if a subnet is unusable, or a fixed address is in none.
    pub fn check(&self) -> Result<(), String> {
        self.subnets.iter().try_for_each(Subnet::check)?;
        let is_inside = |address| self.subnets.iter().any(|subnet| subnet.is_usable(address));
        match self.addresses.iter().find(|address| !is_inside(**address)) {
            Some(address) => Err(format!(
                "invalid address {address}: expected a host in a subnet of the network, other \
                 than its gateway"
            )),
            None => Ok(()),
        }
    }
}

/// Whether two subnets share an address.
pub fn overlap(one: IpNet, other: IpNet) -> bool {
    one.contains(&other) || other.contains(&one)
}

impl Subnet {
    /// Returns a subnet whose gateway is its first host.
    pub fn new(cidr: IpNet) -> Self {
        let cidr = cidr.trunc();
        let first = cidr.hosts().find(|host| *host != cidr.network());
        Self { cidr, gateway: first.unwrap_or_else(|| cidr.addr()), range: cidr, reserved: vec![] }
    }

    /// Whether a container can have `address`.
    pub fn is_usable(&self, address: IpAddr) -> bool {
        self.cidr.contains(&address)
            && ![self.cidr.network(), self.cidr.broadcast(), self.gateway].contains(&address)
    }

    /// Whether `address` can be assigned without a request.
    pub fn is_dynamic(&self, address: IpAddr) -> bool {
        self.is_usable(address)
            && self.range.contains(&address)
            && !self.reserved.contains(&address)
    }

    /// Returns the addresses that can be assigned without a request, in ascending order.
    pub fn dynamic(&self) -> impl Iterator<Item = IpAddr> {
        let all = self.range.subnets(self.range.max_prefix_len()).into_iter().flatten();
        all.map(|single| single.addr()).filter(|address| self.is_dynamic(*address))
    }

    fn check(&self) -> Result<(), String> {
        let Self { cidr, gateway, range, .. } = self;
        let (first, longest) = (cidr.network(), cidr.max_prefix_len() - 2);
        if !(8..=longest).contains(&cidr.prefix_len()) {
            Err(format!("invalid subnet {cidr}: expected a prefix length from 8 to {longest}"))
        } else if first.is_loopback() || first.is_multicast() || first.is_unspecified() {
            Err(format!("invalid subnet {cidr}: expected unicast addresses"))
        } else if !cidr.contains(gateway) {
            Err(format!("invalid gateway {gateway}: expected an address in {cidr}"))
        } else if !cidr.contains(range) {
            Err(format!("invalid range {range}: expected a part of {cidr}"))
        } else {
            Ok(())
        }
    }
}
