//! Turns the audiences of a group's ports into the `portMappings` capability.
//!
//! As on the built-in bridge, a port is mapped only on the addresses of its audience, so it stays
//! off a public address even without the filter.
//!
//! Pure: no I/O, clock or randomness.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use serde::{Deserialize, Serialize};
use stead_model::exposure::Audience;

use crate::access::PortAccess;
use crate::host_links::{HostLink, LinkKind};
use crate::types::{Protocol, Protocols};

/// One entry of `portMappings`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PortMapping {
    /// Port on the host.
    pub host_port: u16,
    /// Port inside the namespace.
    pub container_port: u16,
    /// TCP or UDP.
    pub protocol: Protocol,
    /// Address on the host. `None` means all addresses.
    #[serde(rename = "hostIP", default, skip_serializing_if = "Option::is_none")]
    pub host_ip: Option<IpAddr>,
}

/// Returns the sorted mappings of one port. A `to` of 0 means the host port.
pub fn mappings(access: &PortAccess, to: u16, links: &[HostLink]) -> Vec<PortMapping> {
    // The links of containers come and go, and each change would map all ports again.
    let is_uplink = |link: &&HostLink| {
        let leads_to_containers = link.kind == LinkKind::Bridge || link.is_container_veth();
        !(leads_to_containers && link.is_private()) || link.has(access.host_ip)
    };
    let links: Vec<HostLink> = links.iter().filter(is_uplink).cloned().collect();
    let addresses: Vec<Option<IpAddr>> = match access.addresses(&links, &[]) {
        Some(addresses) => addresses.into_iter().map(Some).collect(),
        None if access.audience == Audience::Wildcard || access.host_ip.is_unspecified() => {
            vec![None]
        }
        None => vec![Some(access.host_ip), Some(Ipv4Addr::LOCALHOST.into())],
    };
    let (host_port, container_port) =
        (access.host_port, if to == 0 { access.host_port } else { to });
    let mut mappings = Vec::new();
    // The kernel cannot redirect traffic to `::1`.
    for host_ip in addresses.into_iter().filter(|ip| *ip != Some(Ipv6Addr::LOCALHOST.into())) {
        for protocol in Protocols::Both.each() {
            mappings.push(PortMapping { host_port, container_port, protocol: *protocol, host_ip });
        }
    }
    mappings.sort();
    mappings.dedup();
    mappings
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use stead_model::exposure::is_public;

    use super::*;

    fn access(audience: Audience) -> PortAccess {
        PortAccess { label: "p".to_owned(), host_ip: [10, 0, 0, 2].into(), host_port: 80, audience }
    }

    #[test]
    fn mappings_have_the_spelling_of_the_specification() {
        let found = mappings(&access(Audience::Unfiltered), 8080, &[]);
        let expected = serde_json::json!({
            "hostPort": 80, "containerPort": 8080, "protocol": "tcp", "hostIP": "10.0.0.2",
        });
        assert_eq!((serde_json::json!(found[0]), found.len()), (expected, 4));
        assert_eq!(mappings(&access(Audience::Wildcard), 0, &[])[0].host_ip, None);
    }

    proptest! {
        #[test]
        fn private_port_is_never_mapped_on_a_public_address(addresses: Vec<IpAddr>) {
            let link = |ip: &IpAddr| HostLink::example("eth", &[&format!("{ip}/32")]);
            let links: Vec<HostLink> = addresses.iter().map(link).collect();
            for mapping in mappings(&access(Audience::Private), 0, &links) {
                prop_assert!(mapping.host_ip.is_some_and(|ip| !is_public(ip)));
            }
        }
    }
}
