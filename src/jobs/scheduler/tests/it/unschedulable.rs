//! Tests of jobs that match no node.

use stead_model::node::Eligibility;
use stead_model::*;

use super::harness::{Harness, group, job};

fn reasons(harness: &mut Harness, change: impl FnOnce(&mut Job)) -> Vec<(String, i64)> {
    let mut web = job("web", JobType::Service, vec![group("app", 1, 100, 100)]);
    change(&mut web);
    harness.register(web);
    let outcome = harness.run("web");
    assert_eq!(outcome.blocked.expect("a blocked evaluation").failed_tg_allocs, outcome.failed);
    outcome.failed["app"].constraint_filtered.clone().into_iter().collect()
}

#[test]
fn failure_names_the_datacenter_or_pool_that_matches_no_node() {
    let mut harness = Harness::with_nodes(2);
    assert_eq!(
        reasons(&mut harness, |job| job.datacenters = vec!["home".into(), "lab-*".into()]),
        [("wrong datacenter: node is in dc1, job allows home or lab-*".to_owned(), 2)]
    );
    assert_eq!(
        reasons(&mut harness, |job| job.node_pool = "gpu".into()),
        [("wrong node pool: node is in default, job requires gpu".to_owned(), 2)]
    );
}

#[test]
fn failure_names_only_the_nodes_that_come_closest() {
    let mut harness = Harness::with_nodes(2);
    harness.change_node("node-000", |node| node.scheduling_eligibility = Eligibility::Ineligible);
    harness.change_node("node-001", |node| node.node_pool = "gpu".into());
    assert_eq!(reasons(&mut harness, |_| {}), [("node unavailable: ineligible".to_owned(), 1)]);
}

#[test]
fn a_sidecar_needs_only_a_node_with_the_connect_proxy() {
    let mut harness = Harness::with_nodes(2);
    let sidecar = serde_json::json!({
        "Name": "connect-proxy-web", "Kind": "connect-proxy:web", "Driver": "envoy",
        "Constraints": [{"LTarget": "${attr.consul.grpc}", "Operand": ">", "RTarget": "0"}],
        "Resources": {"CPU": 1_000_000, "MemoryMB": 1_000_000},
    });
    let mut app = group("app", 1, 100, 100);
    app.tasks.push(serde_json::from_value(sidecar).unwrap());
    let found = reasons(&mut harness, |job| job.task_groups = vec![app].into());
    assert_eq!(found, [("missing Connect proxy".to_owned(), 2)]);
    harness.change_node("node-001", |node| {
        node.attributes.insert(connect::ATTRIBUTE.to_owned(), "1".to_owned());
    });
    harness.run("web");
    assert_eq!(harness.alive("web")[0].node_id.as_str(), "node-001");
}
