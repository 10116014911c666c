//! nftables rules that route tasks' DNS queries.
//!
//! ```text
//! task ──► gateway:53 ──┬─► the agent         table `dns-…`, deleted by the kernel when the agent exits
//!                       ├─► an interim server table `standby-dns-…`, between two agents
//!                       └─► a host resolver   the main table, used while neither is running
//! ```
//!
//! A task has a single resolver, its gateway, which always responds. Listing a second resolver
//! would break musl, which queries all of them in parallel and accepts the first response, even an
//! NXDOMAIN for a service name. Port 53 on the host stays free: the agent listens on another
//! loopback port, and only queries from the bridge are redirected to it.
//!
//! Pure: no I/O, clock or randomness.

use std::net::Ipv4Addr;

use super::rules::{Chain, Element, Expression as E, Family, Hook, Map, Table, table_name};
use super::types::Protocol;

/// The standard DNS port.
pub const PORT: u16 = 53;

/// Returns the name of the table that is deleted when the agent exits.
pub fn own_table_name(bridge: &str) -> String {
    format!("dns-{}", table_name(bridge))
}

/// Builds the table that is deleted when the agent exits. It has priority over the main table, and
/// the first DNAT of a connection wins.
pub fn own_table(bridge: &str) -> Table {
    let rule = |map: Map| {
        let from = E::From(bridge.to_owned());
        vec![E::Family(map.family), E::Protocol(map.protocol), from, E::Redirect(map)]
    };
    let chain = Chain {
        name: "dns",
        hook: Hook::Prerouting,
        priority: -102,
        nat: true,
        rules: maps().map(rule).to_vec(),
    };
    Table { counters: Vec::new(), maps: maps().to_vec(), chains: vec![chain] }
}

/// Returns the TCP and UDP map elements that redirect a gateway port to another address.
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

/// Returns instructions for a host firewall that drops tasks' DNS queries to the agent.
pub fn advice(bridge: &str, port: u16) -> String {
    format!(
        "another firewall on this host drops DNS queries from tasks to the agent: public \
         names resolve, but service names do not. With ufw: `ufw allow in on {bridge} to any \
         port {port}`. With firewalld: `firewall-cmd --permanent --zone=trusted \
         --add-interface={bridge}; firewall-cmd --reload`. Otherwise, accept port {port} from \
         `{bridge}` in the chain that drops it"
    )
}
