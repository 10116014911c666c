//! Finds the problems of jobs, nodes and disks.
//!
//! An alert is built from names, numbers and fixed phrases. It never quotes a task's events, which
//! can contain output, template text or a URL with a token.
//!
//! Pure: no I/O, clock or randomness.

pub mod disks;
mod incidents;
mod jobs;

use stead_model::node::NodeStatus;
use stead_state::State;

pub use self::jobs::scan_jobs;
use crate::event::{Alert, Event};
use crate::ledger::{Finding, Ledger};

/// Time for which a server must be unreachable. It covers a restart of its agent.
const SERVER_GRACE: i64 = 30;

/// Records the nodes that have missed their heartbeats, and the servers in `unreachable`.
pub fn scan_nodes(ledger: &mut Ledger, state: &State, unreachable: &[String], now: i64) {
    let lost = |name: &str, detail: &str, grace: i64| {
        let (subject, title) = (format!("node {name}"), format!("Node {name} is unreachable"));
        Finding { alert: Alert::new(Event::NodeLost, &subject, &title, detail), grace }
    };
    let detail = "The leader cannot reach this server. Run `stead server members`.";
    let mut findings: Vec<_> =
        unreachable.iter().map(|it| lost(it, detail, SERVER_GRACE)).collect();
    for node in state.nodes() {
        // A host that was installed again has a new node with the old name.
        let is_replaced =
            || state.nodes().any(|it| it.name == node.name && it.status == NodeStatus::Ready);
        if matches!(node.status, NodeStatus::Down | NodeStatus::Disconnected) && !is_replaced() {
            let detail = "The node has missed its heartbeats. Run `stead node status`.";
            findings.push(lost(&node.name, detail, 0));
        }
    }
    ledger.observe(&[Event::NodeLost], findings, now);
}

/// Converts a time of the state to Unix seconds.
fn seconds(time: stead_model::Timestamp) -> i64 {
    time.0 / 1_000_000_000
}
