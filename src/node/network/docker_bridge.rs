//! nftables rules that make Docker's bridge address an alias of the gateway, for jobs that name it.
//!
//! ```text
//! task ──► 172.17.0.1 ──┬─► port 53: an allocation or program that serves it, else the agent
//!                       ├─► a port that is published on the gateway
//!                       └─► the gateway, where programs on the host listen
//! ```
//!
//! No link has the address, so no other host can reach it, and Docker can still take it. The rules
//! match only while the address is not local, so they yield to Docker even when no agent runs. The
//! actor removes them while the host has a route to the address.
//!
//! Pure: no I/O, clock or randomness.

use std::net::{Ipv4Addr, SocketAddrV4};

use super::dns;
use super::rules::{Chain, Element, Expression as E, Family, Hook, Map, Table};
use super::types::Protocol;

/// The host's address on Docker's default bridge.
pub const ADDRESS: Ipv4Addr = Ipv4Addr::new(172, 17, 0, 1);

/// Chains of the main table for tasks on the bridge, and for the host's network.
const FROM_BRIDGE: &str = "docker_bridge";
const FROM_HOST: &str = "docker_bridge_output";
const PROTOCOLS: [Protocol; 2] = [Protocol::Tcp, Protocol::Udp];

/// A match or an action.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Step {
    /// An expression that the other chains also use.
    Plain(E),
    /// Matches a destination that is not an address of this host.
    NotLocal,
    /// Like [`E::Redirect`], as if the destination were this gateway.
    RedirectAs(Map, Ipv4Addr),
    /// Applies DNAT to an address, and to a port if there is one.
    RedirectTo(Ipv4Addr, Option<u16>),
}

/// A rule with the name of its chain.
pub(crate) type Rule = (&'static str, Vec<Step>);

/// The desired alias.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Alias {
    pub(crate) gateway: Ipv4Addr,
    /// Whether it also applies in the host's network.
    pub(crate) serves_host: bool,
    /// Whether packets from the bridge are forwarded. If not, the proxy serves published ports.
    pub(crate) is_forwarded: bool,
    /// The server of port 53, if it is not the agent.
    pub(crate) dns_server: Option<SocketAddrV4>,
}

fn destination(address: Ipv4Addr) -> E {
    E::Destination { network: address.into(), mask: Ipv4Addr::BROADCAST.into() }
}

/// Returns the matches for packets from tasks on `bridge` to the alias.
pub(crate) fn from_tasks(bridge: &str) -> [E; 3] {
    [E::Family(Family::V4), E::From(bridge.to_owned()), destination(ADDRESS)]
}

impl Alias {
    /// Adds the alias's chains to the main table, and returns their rules.
    pub(crate) fn add_to(&self, table: &mut Table, bridge: &str) -> Vec<Rule> {
        let from_host = vec![E::Family(Family::V4), destination(ADDRESS)];
        let mut chains = vec![(FROM_BRIDGE, Hook::Prerouting, from_tasks(bridge).to_vec())];
        chains.extend(self.serves_host.then_some((FROM_HOST, Hook::Output, from_host)));
        let mut rules = Vec::new();
        for (name, hook, matches) in chains {
            // After the tables that redirect DNS to the agent.
            table.chains.push(Chain { name, hook, priority: -99, nat: true, rules: Vec::new() });
            for redirect in self.redirects(self.is_forwarded || hook == Hook::Output) {
                let matches = matches.iter().cloned().map(Step::Plain).chain([Step::NotLocal]);
                rules.push((name, matches.chain(redirect).collect()));
            }
        }
        rules
    }

    /// Returns the ends of a chain's rules. The first DNAT of a connection wins, so the published
    /// ports must be looked up here.
    fn redirects(&self, with_published: bool) -> Vec<Vec<Step>> {
        let mut rules = Vec::new();
        for protocol in PROTOCOLS {
            let is = || Step::Plain(E::Protocol(protocol));
            rules.extend(self.dns_server.map(|server| {
                let redirect = Step::RedirectTo(*server.ip(), Some(server.port()));
                vec![is(), Step::Plain(E::Port(dns::PORT)), redirect]
            }));
            if with_published {
                let map = |by_address| Map { family: Family::V4, protocol, by_address };
                rules.push(vec![is(), Step::RedirectAs(map(true), self.gateway)]);
                rules.push(vec![is(), Step::Plain(E::Redirect(map(false)))]);
            }
        }
        rules.push(vec![Step::RedirectTo(self.gateway, None)]);
        rules
    }
}

/// Returns the name of the table of [`DnsRedirect`], which is deleted when the agent exits.
pub(crate) fn dns_table_name(bridge: &str) -> String {
    format!("docker-{}", dns::own_table_name(bridge))
}

/// The queries that go to the agent's DNS server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DnsRedirect {
    /// Destinations whose port 53 is redirected.
    pub(crate) addresses: Vec<Ipv4Addr>,
    pub(crate) agent_port: u16,
    /// Whether queries from the bridge are redirected.
    pub(crate) from_bridge: bool,
    /// Whether queries from the host's network are redirected.
    pub(crate) from_host: bool,
}

impl DnsRedirect {
    pub(crate) fn table(&self, bridge: &str) -> (Table, Vec<Element>) {
        let mut table = dns::own_table(bridge);
        let rule =
            |map: &Map| vec![E::Family(map.family), E::Protocol(map.protocol), E::Redirect(*map)];
        let rules = table.maps.iter().map(rule).collect();
        let output = Chain { name: "output", hook: Hook::Output, priority: -102, nat: true, rules };
        table.chains.retain(|_| self.from_bridge);
        table.chains.extend(self.from_host.then_some(output));
        let agent = (Ipv4Addr::LOCALHOST, self.agent_port);
        let redirect = |address: &Ipv4Addr| dns::redirect((*address, dns::PORT), agent);
        (table, self.addresses.iter().flat_map(redirect).collect())
    }
}

/// Whether a route to `network` means that the host has a use for [`ADDRESS`]. Default routes do
/// not, and neither do the two halves with which VPNs override them.
pub(crate) fn is_claimed_by(network: Ipv4Addr, prefix: u8) -> bool {
    (8..=32).contains(&prefix) && (network.to_bits() ^ ADDRESS.to_bits()) >> (32 - prefix) == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_specific_routes_claim_the_address() {
        let claims = |network: [u8; 4], prefix| is_claimed_by(network.into(), prefix);
        assert!(claims([172, 17, 0, 0], 16) && claims([172, 16, 0, 0], 12));
        assert!(claims([172, 17, 0, 1], 32));
        assert!(!claims([172, 17, 1, 0], 24) && !claims([172, 26, 64, 0], 20));
        assert!(!claims([0, 0, 0, 0], 0) && !claims([128, 0, 0, 0], 1));
    }

    #[test]
    fn every_rule_yields_to_a_local_address_and_ignores_other_links() {
        let alias = Alias {
            gateway: [172, 26, 64, 1].into(),
            serves_host: false,
            is_forwarded: true,
            dns_server: Some(SocketAddrV4::new([172, 26, 64, 2].into(), 53)),
        };
        let mut table = Table { counters: Vec::new(), maps: Vec::new(), chains: Vec::new() };
        let rules = alias.add_to(&mut table, "stead0");
        assert_eq!((table.chains.len(), rules.len()), (1, 7));
        for (_, rule) in rules {
            assert!(rule.contains(&Step::NotLocal));
            assert!(rule.contains(&Step::Plain(E::From("stead0".to_owned()))));
        }
    }
}
