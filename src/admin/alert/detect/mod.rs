//! Finds the problems of jobs, nodes and disks.
//!
//! An alert is built from names, numbers and fixed phrases. It never quotes a task's events, which
//! can contain output, template text or a URL with a token.
//!
//! Pure: no I/O, clock or randomness.

mod absence;
pub(crate) mod clocks;
pub mod disks;
mod incidents;
mod jobs;
mod outages;

use stead_model::fencing;
use stead_model::node::NodeStatus;
use stead_state::State;

pub use self::jobs::scan_jobs;
use crate::event::{Alert, Event};
use crate::ledger::{Finding, Ledger};

/// Time for which a server must be unreachable. It covers a restart of its agent.
const SERVER_GRACE: i64 = 30;
/// Time for which a fault of the network must last. It covers a reload of a firewall or VPN.
const NETWORK_GRACE: i64 = 10;

/// A server, as the leader sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerContact {
    /// The name, which a node on the same agent shares.
    pub name: String,
    /// Whether the last RPC succeeded, or `None` before the first.
    pub is_reachable: Option<bool>,
}

/// Records the nodes that have missed their heartbeats or report a fault of their network or
/// disks, and the unreachable servers.
pub fn scan_nodes(ledger: &mut Ledger, state: &State, servers: &[ServerContact], now: i64) {
    let subject = |name: &str| Alert::subject(&format!("node {name}"));
    let network = |name: &str| Alert::subject(&format!("network of node {name}"));
    let disk = |name: &str| Alert::subject(&format!("disks of node {name}"));
    // Garbage collection removes a node that stays down, which is no recovery.
    ledger.discard(|alert| {
        if is_about_address(alert) {
            return false;
        }
        let mut names = state.nodes().map(|it| &it.name).chain(servers.iter().map(|it| &it.name));
        alert.event == Event::NodeLost
            && !names.any(|name| {
                [subject(name), network(name), disk(name), clocks::subject(name)]
                    .contains(&alert.subject)
            })
    });
    let lost = |name: &str, detail: &str, grace: i64| {
        let title = format!("Node {name} is unreachable");
        let detail = absence::describe(state, name) + detail;
        Finding { alert: Alert::new(Event::NodeLost, &subject(name), &title, &detail), grace }
    };
    // `clocks::scan` ends these problems.
    let names = state.nodes().map(|it| &it.name).chain(servers.iter().map(|it| &it.name));
    let mut findings: Vec<_> =
        names.filter_map(|name| ledger.ongoing(Event::NodeLost, &clocks::subject(name))).collect();
    for server in servers {
        let detail =
            "The leader cannot reach this server. Check its host.\nRun `stead server members`.";
        match server.is_reachable {
            Some(true) => {}
            Some(false) => findings.push(lost(&server.name, detail, SERVER_GRACE)),
            None => findings.extend(ledger.ongoing(Event::NodeLost, &subject(&server.name))),
        }
    }
    for node in state.nodes() {
        // A host that was installed again has a new node with the old name.
        let is_replaced =
            || state.nodes().any(|it| it.name == node.name && it.status == NodeStatus::Ready);
        if absence::is_absent(state, node) {
            let detail = if node.attributes.contains_key(fencing::LEAVING) {
                "Its agent was stopped. Start it, or see `journalctl -u stead` on the node."
            } else {
                "The node has missed its heartbeats. Check its host.\nRun `stead node status`."
            };
            findings.push(lost(&node.name, detail, 0));
        }
        let is_current = node.status == NodeStatus::Ready || !is_replaced();
        if let Some(fault) = node.attributes.get(fencing::DISK_FAULT).filter(|_| is_current) {
            let title = format!("Node {} cannot write to its disk", node.name);
            let detail = format!("See `journalctl -k` on the node, and repair the disk.\n{fault}");
            findings.push(Alert::new(Event::NodeLost, &disk(&node.name), &title, &detail).into());
        }
        let faults = stead_network::drift::faults(node);
        if !faults.is_empty() && is_current {
            let title = format!("The network of node {} has a fault", node.name);
            let detail = format!("Doctor has the fix for this node.\n{}", faults.join("\n"));
            let alert = Alert::new(Event::NodeLost, &network(&node.name), &title, &detail);
            findings.push(Finding { alert, grace: NETWORK_GRACE });
        }
    }
    findings.extend(ledger.firing().filter(|it| is_about_address(it)).cloned().map(Finding::from));
    ledger.observe(&[Event::NodeLost], findings, now);
}

/// Returns the subject of the `node-lost` alert about an address, which the ingress raises and ends.
pub fn address_subject(name: &str) -> String {
    Alert::subject(&format!("address {name}"))
}

fn is_about_address(alert: &Alert) -> bool {
    alert.event == Event::NodeLost && alert.subject.starts_with(&address_subject(""))
}

/// Converts a time of the state to Unix seconds.
fn seconds(time: stead_model::Timestamp) -> i64 {
    time.0 / 1_000_000_000
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_of_several_reboots_is_reported_and_ends() {
        let (mut ledger, state) = (Ledger::default(), State::default());
        for start in [0, 100, 200] {
            for (now, is_reachable, active) in [(0, false, 0), (30, false, 1), (60, true, 0)] {
                let server =
                    ServerContact { name: "a".to_owned(), is_reachable: Some(is_reachable) };
                scan_nodes(&mut ledger, &state, &[server], start + now);
                assert_eq!(ledger.active().len(), active, "at {}", start + now);
            }
        }
        assert_eq!(ledger.recent().len(), 3);
    }

    #[test]
    fn a_lost_server_recovers_only_when_it_responds() {
        let (mut ledger, state) = (Ledger::default(), State::default());
        let server = |is_reachable| vec![ServerContact { name: "a".to_owned(), is_reachable }];
        let steps = [
            (0, server(Some(false)), (0, 0)),
            (30, server(Some(false)), (1, 0)),
            (40, server(None), (1, 0)),
            (50, server(Some(true)), (0, 1)),
            (9_000, server(Some(false)), (0, 1)),
            (9_030, server(Some(false)), (1, 1)),
            (9_040, Vec::new(), (0, 1)),
        ];
        for (now, servers, expected) in steps {
            scan_nodes(&mut ledger, &state, &servers, now);
            assert_eq!((ledger.active().len(), ledger.recent().len()), expected, "at {now}");
        }
    }
}
