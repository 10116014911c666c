//! ◆ Where the questions of tasks about names go.
//!
//! ```text
//! task ──► gateway, port 53 ──┬─► the agent       table `dns-…`: the kernel deletes it when the agent ends
//!                             └─► a resolver of the host's       the main table, for as long as no agent answers
//! ```
//!
//! A task knows one resolver, its gateway, and always has an answer from it: also musl's, which asks all resolvers it knows at once and
//! believes the first, so that a second one would deny our names. Port 53 itself stays free for whoever wants it on
//! this machine: the agent listens on another port of loopback, and only what comes from the bridge is sent there.

use std::net::Ipv4Addr;

use super::rules::{Chain, Element, Expression as E, Family, Hook, Map, Table, table_name};
use super::types::Protocol;

/// Where a resolver asks.
pub const PORT: u16 = 53;

/// The name of the table that ends with the agent.
pub fn own_table_name(bridge: &str) -> String {
    format!("dns-{}", table_name(bridge))
}

/// The table that ends with the agent. It comes before the main one, and the first that redirects a connection decides.
pub fn own_table(bridge: &str) -> Table {
    let rule = |map: Map| {
        let from = E::From(bridge.to_owned());
        vec![E::Family(map.family), E::Protocol(map.protocol), from, E::Redirect(map)]
    };
    let chain = Chain {
        name: "dns",
        hook: Hook::Prerouting,
        priority: -101,
        nat: true,
        rules: maps().map(rule).to_vec(),
    };
    Table { counters: Vec::new(), maps: maps().to_vec(), chains: vec![chain] }
}

/// Sends what is asked at a port of the gateway to another address.
pub fn redirect(
    (gateway, port): (Ipv4Addr, u16),
    (target, target_port): (Ipv4Addr, u16),
) -> [Element; 2] {
    maps().map(|map| Element {
        map,
        address: Some(gateway.into()),
        port,
        target: target.into(),
        target_port,
    })
}

fn maps() -> [Map; 2] {
    let map = |protocol| Map { family: Family::V4, protocol, by_address: true };
    [map(Protocol::Tcp), map(Protocol::Udp)]
}

/// What to tell an operator whose firewall drops what tasks ask this machine.
pub fn advice(bridge: &str, port: u16) -> String {
    format!(
        "another firewall on this machine drops what tasks ask it: they find the names of the world, but not those of \
         services. With ufw: `ufw allow in on {bridge} to any port {port}`. With firewalld: `firewall-cmd --permanent \
         --zone=trusted --add-interface={bridge}; firewall-cmd --reload`. Else accept port {port} from `{bridge}` where it drops"
    )
}
