//! Turns the audience of a port into the addresses to publish it on and the entries of the filter.
//!
//! Two mechanisms keep a port private. It is published only on chosen addresses, so a public address
//! that appears later has neither a DNAT element nor a socket. The `filter` table covers the rest:
//! packets for a private address that arrive on a public link, tasks that bind their own ports, and
//! public addresses that only the cluster may use.
//!
//! Pure: no I/O, clock or randomness.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use stead_model::exposure::{Audience, is_private, is_public};
use stead_model::port_binding;

use super::filter::{Entry, Set};
use super::host_links::{HostLink, LinkKind};

const LOOPBACK: [IpAddr; 2] = [IpAddr::V4(Ipv4Addr::LOCALHOST), IpAddr::V6(Ipv6Addr::LOCALHOST)];

/// Audience of one port of an allocation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PortAccess {
    /// Port label in the job file. It selects the ports of the plan that the audience applies to.
    pub label: String,
    /// Advertised host address.
    pub host_ip: IpAddr,
    /// Host port.
    pub host_port: u16,
    /// Clients that may reach the port.
    pub audience: Audience,
}

/// Audiences of an allocation's ports. A port that is not listed is not filtered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AllocAccess {
    /// Allocation ID.
    pub alloc_id: String,
    /// The ports.
    pub ports: Vec<PortAccess>,
}

impl PortAccess {
    /// Returns the addresses to publish on, the advertised one first, or `None` if the audience does
    /// not select addresses. `gateways` are the bridge's addresses, and `links` the other links.
    pub(crate) fn addresses(&self, links: &[HostLink], gateways: &[IpAddr]) -> Option<Vec<IpAddr>> {
        if let Some(only) = port_binding::address(&self.label) {
            // DNAT for an address that the host lacks would capture another host's traffic.
            let is_own = only.is_loopback() || links.iter().any(|link| link.has(only));
            return Some(is_own.then_some(only).into_iter().collect());
        }
        let of_host = |with_public: bool| {
            let all = links.iter().flat_map(HostLink::stable_addresses);
            all.filter(move |ip| with_public || is_private(*ip)).chain(gateways.iter().copied())
        };
        let (mut selected, is_advertised): (Vec<IpAddr>, bool) = match &self.audience {
            Audience::Unfiltered | Audience::Wildcard => return None,
            Audience::Everyone => (of_host(true).collect(), true),
            Audience::Private => (of_host(is_public(self.host_ip)).collect(), true),
            // An address that has left the network is kept only if that cannot expose the port.
            Audience::Addresses(listed) => {
                (listed.clone(), listed.contains(&self.host_ip) || !is_public(self.host_ip))
            }
        };
        selected.extend(LOOPBACK);
        let advertised = (is_advertised && !self.host_ip.is_unspecified()).then_some(self.host_ip);
        let mut addresses = Vec::new();
        for address in advertised.into_iter().chain(selected) {
            if !addresses.contains(&address) {
                addresses.push(address);
            }
        }
        Some(addresses)
    }

    /// Returns whether a conflict on `address` fails a new allocation. The port is published without
    /// any other address that is in use.
    pub(crate) fn requires(&self, address: IpAddr) -> bool {
        address == self.host_ip || (self.audience == Audience::Everyone && is_public(address))
    }

    /// Returns the filter entries for `port` on `address`, one of the port's current addresses.
    pub(crate) fn entries(&self, address: IpAddr, port: u16, links: &[HostLink]) -> Vec<Entry> {
        let pair = |set| Entry::pair(set, address, port);
        let is_on_public_link = links
            .iter()
            .any(|link| link.has(address) && link.kind != LinkKind::Loopback && !link.is_private());
        let is_exposed = is_public(address) || is_on_public_link;
        match &self.audience {
            _ if address.is_loopback() => Vec::new(),
            Audience::Unfiltered | Audience::Wildcard => Vec::new(),
            Audience::Private if is_public(address) => vec![pair(Set::Private), pair(Set::Cluster)],
            Audience::Everyone if is_exposed => vec![pair(Set::Open)],
            Audience::Addresses(listed) if is_exposed && listed.contains(&address) => {
                vec![pair(Set::Open)]
            }
            Audience::Private | Audience::Everyone | Audience::Addresses(_) => {
                vec![pair(Set::Private)]
            }
        }
    }

    /// Returns the filter entries for a port that a task binds itself, possibly on all addresses.
    pub(crate) fn host_entries(&self, links: &[HostLink]) -> Vec<Entry> {
        let sets: &[Set] = match &self.audience {
            Audience::Unfiltered | Audience::Wildcard | Audience::Everyone => &[],
            Audience::Private => &[Set::HostPrivate],
            Audience::Addresses(listed) if listed.iter().all(IpAddr::is_loopback) => {
                &[Set::HostLoopback]
            }
            Audience::Addresses(_) => &[Set::HostClosed, Set::HostPrivate],
        };
        let addresses = self.addresses(links, &[]).unwrap_or_default();
        let pairs = addresses.into_iter().flat_map(|ip| self.entries(ip, self.host_port, links));
        sets.iter().map(|set| Entry::port(*set, self.host_port)).chain(pairs).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;
    use crate::filter::admits_anyone;

    fn links() -> Vec<HostLink> {
        vec![
            HostLink::example("eth0", &["203.0.113.2/32", "2001:db8::2/64"]),
            HostLink::example("enp7s0", &["10.0.0.2/32"]),
            HostLink::example("tailscale0", &["100.64.0.2/32"]),
        ]
    }

    fn access(host_ip: IpAddr, audience: Audience) -> PortAccess {
        PortAccess { label: "p".to_owned(), host_ip, host_port: 80, audience }
    }

    fn addresses(host_ip: &str, audience: Audience) -> String {
        let access = access(host_ip.parse().unwrap(), audience);
        let found = access.addresses(&links(), &[[172, 26, 64, 1].into()]).unwrap();
        found.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn private_port_is_not_published_on_public_addresses() {
        let expected = "10.0.0.2 100.64.0.2 172.26.64.1 127.0.0.1 ::1";
        assert_eq!(addresses("10.0.0.2", Audience::Private), expected);
        assert!(addresses("10.0.0.2", Audience::Everyone).contains("203.0.113.2 2001:db8::2"));
    }

    #[test]
    fn public_address_that_left_the_host_network_is_dropped() {
        let loopback = Audience::Addresses(LOOPBACK.to_vec());
        assert_eq!(addresses("203.0.113.2", loopback.clone()), "127.0.0.1 ::1");
        assert_eq!(addresses("100.64.0.2", loopback), "100.64.0.2 127.0.0.1 ::1");
    }

    proptest! {
        #[test]
        fn private_port_admits_no_stranger_on_any_address(
            host_ip: IpAddr,
            others: Vec<IpAddr>,
            later: IpAddr,
        ) {
            let link = |ip: &IpAddr| HostLink::example("eth", &[&format!("{ip}/32")]);
            let links: Vec<HostLink> = others.iter().map(link).chain(links()).collect();
            let access = access(host_ip, Audience::Private);
            let published = access.addresses(&links, &[]).unwrap();
            let entries: BTreeSet<Entry> =
                published.iter().flat_map(|ip| access.entries(*ip, 80, &links)).collect();
            for ip in published.into_iter().filter(|ip| !ip.is_loopback()) {
                prop_assert!(!admits_anyone(&entries, ip, 80));
            }
            let entries: BTreeSet<Entry> = access.host_entries(&links).into_iter().collect();
            prop_assert!(!admits_anyone(&entries, later, 80));
        }
    }
}
