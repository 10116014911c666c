//! Tests of nodes.

use stead_model::node::{DrainStrategy, Eligibility, NodeEvent};

use super::*;
use crate::RowTable;
use crate::command::NodeDrain;

fn status(status: NodeStatus) -> Operation {
    let event = NodeEvent { message: "x".into(), ..NodeEvent::default() };
    Operation::UpdateNodeStatus { node: "n".into(), status, event: Some(event), evals: vec![] }
}

fn drain(strategy: Option<DrainStrategy>, mark_eligible: bool) -> Operation {
    let drain = NodeDrain { strategy, mark_eligible, metadata: None };
    Operation::UpdateNodeDrain { nodes: [("n".into(), drain)].into(), event: None, evals: vec![] }
}

fn stored_node(harness: &Harness) -> Arc<Node> {
    Arc::clone(harness.state.node(&"n".into()).unwrap())
}

#[test]
fn re_registration_keeps_drain_and_eligibility() {
    let mut harness = Harness::new();
    harness.ok(Operation::RegisterNode(Box::new(Node { node_pool: "gpu".into(), ..node("n") })));
    assert!(harness.state.row(RowTable::NodePools, "gpu").is_some());
    assert_eq!(stored_node(&harness).events[0].message, "Node registered");
    harness.ok(drain(Some(DrainStrategy::default()), false));
    harness.ok(status(NodeStatus::Down));
    assert_eq!(stored_node(&harness).last_missed_heartbeat_index, 3);
    let again = Node { name: "renamed".into(), status: NodeStatus::Initializing, ..node("n") };
    harness.ok(Operation::RegisterNode(Box::new(again)));
    let now = stored_node(&harness);
    assert_eq!((now.create_index, now.name.as_str()), (1, "renamed"));
    assert!(now.drain_strategy.is_some());
    assert_eq!(now.scheduling_eligibility, Eligibility::Ineligible);
    let events: Vec<_> = now.events.iter().map(|e| (e.message.as_str(), e.create_index)).collect();
    assert_eq!(events, [("Node registered", 1), ("x", 3), ("Node re-registered", 4)]);
}

#[test]
fn a_drain_makes_ineligible_and_its_end_may_undo_that() {
    let mut harness = Harness::new();
    harness.ok(Operation::RegisterNode(Box::new(node("n"))));
    assert_eq!(harness.state.nodes().filter(|node| node.is_ready()).count(), 1);
    harness.ok(drain(Some(DrainStrategy::default()), false));
    assert_eq!(harness.state.nodes().filter(|node| node.is_ready()).count(), 0);
    assert_eq!(stored_node(&harness).last_drain.as_ref().unwrap().status, "draining");
    let eligible = Operation::UpdateNodeEligibility {
        node: "n".into(),
        eligibility: Eligibility::Eligible,
        event: None,
        evals: vec![],
    };
    assert!(matches!(harness.rejected(eligible), ApplyError::Conflict(_)));
    harness.ok(drain(None, true));
    let last = stored_node(&harness).last_drain.clone().unwrap();
    assert_eq!((last.status.as_str(), last.started_at.0), ("canceled", 2_000_000_000));
    assert_eq!(harness.state.nodes().filter(|node| node.is_ready()).count(), 1);
}

#[test]
fn unknown_nodes_are_refused() {
    let mut harness = Harness::new();
    let not_found = ApplyError::NotFound("node not found".into());
    assert_eq!(harness.rejected(status(NodeStatus::Ready)), not_found);
    assert_eq!(harness.rejected(drain(None, true)), not_found);
    assert_eq!(harness.rejected(Operation::DeregisterNodes(vec!["n".into()])), not_found);
}

#[test]
fn a_node_that_runs_something_is_not_collected() {
    let mut harness = Harness::new();
    harness.ok(Operation::RegisterNode(Box::new(node("n"))));
    harness.register(job("a"));
    harness.place("a", "n", &["1"]);
    harness.ok(status(NodeStatus::Down));
    let collect = || Operation::Collect {
        evals: vec![],
        allocs: vec!["1".into()],
        deployments: vec![],
        jobs: vec![],
        nodes: vec!["n".into()],
    };
    harness.ok(collect());
    assert!(
        harness.state.node(&"n".into()).is_some() && harness.state.alloc(&"1".into()).is_some()
    );
    harness.report_status("1", ClientStatus::Lost);
    harness.ok(collect());
    assert!(
        harness.state.node(&"n".into()).is_none() && harness.state.alloc(&"1".into()).is_none()
    );
}
