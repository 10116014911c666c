//! Node registration, missed heartbeats, drains and eligibility.

use std::collections::BTreeMap;

use stead_model::node::{DrainStrategy, Eligibility};
use stead_model::*;
use stead_raft::RaftConfig;
use stead_server::ServerConfig;
use stead_server::leader::heartbeat::HeartbeatConfig;

use super::harness::{Harness, job, key, node, running};

#[tokio::test(flavor = "multi_thread")]
async fn missed_heartbeat_marks_the_node_down_and_replaces_its_allocs() {
    let pace = HeartbeatConfig {
        min_ttl: Nanos::from_millis(200),
        grace: Nanos::from_millis(200),
        ..HeartbeatConfig::default()
    };
    let config = ServerConfig { pace, ..ServerConfig::default() };
    let harness = Harness::with(config, RaftConfig::in_memory()).await;
    harness.join(node("a", 1000, 1000)).await;
    harness.register(job("web", JobType::Service, 2, 10)).await;
    harness.until("both run on the only node", |state| running(state, "web") == 2).await;
    harness.silence("a");
    let b = node("b", 1000, 1000);
    harness.join(b.clone()).await;
    let server = harness.server.clone();
    let beats = async {
        loop {
            server.heartbeat(&b.id).await.unwrap();
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
        }
    };
    let moved = harness.until("they run on the other", |state| {
        state.node(&"a".into()).unwrap().status == NodeStatus::Down
            && state
                .allocs_by_node(&"b".into())
                .filter(|a| a.client_status == ClientStatus::Running)
                .count()
                == 2
    });
    let state = tokio::select! { state = moved => state, () = beats => unreachable!() };
    let lost = state.allocs_by_node(&"a".into()).all(|a| a.client_status == ClientStatus::Lost);
    assert!(lost, "{}", super::harness::describe(&state));
    // After a new heartbeat the node is ready, with no allocations.
    harness.server.heartbeat(&"a".into()).await.unwrap();
    harness
        .until("it is ready", |s| s.node(&"a".into()).unwrap().status == NodeStatus::Ready)
        .await;
    harness.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_limit_is_enforced() {
    let config = ServerConfig { most_nodes: 2, ..ServerConfig::default() };
    let harness = Harness::with(config, RaftConfig::in_memory()).await;
    for name in ["a", "b", "a"] {
        harness.server.register_node(node(name, 1000, 1000)).await.unwrap();
    }
    let error = harness.server.register_node(node("c", 1000, 1000)).await.unwrap_err();
    assert!(error.to_string().contains("limit of 2 nodes"), "{error}");
    harness.server.purge_node(&"a".into()).await.unwrap();
    harness.server.register_node(node("c", 1000, 1000)).await.unwrap();
    harness.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn heartbeat_of_an_unknown_node_is_not_found() {
    let harness = Harness::new().await;
    let error = harness.server.heartbeat(&"nobody".into()).await.unwrap_err();
    assert_eq!(error.to_string(), "node not found");
    harness.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn drain_migrates_services_and_stops_system_jobs() {
    let harness = Harness::new().await;
    harness.join(node("a", 1000, 1000)).await;
    harness.register(job("web", JobType::Service, 3, 10)).await;
    harness.register(job("logs", JobType::System, 1, 10)).await;
    harness.until("all run", |s| running(s, "web") == 3 && running(s, "logs") == 1).await;
    harness.join(node("b", 1000, 1000)).await;
    harness.until("the system job is on both", |s| running(s, "logs") == 2).await;
    let strategy = DrainStrategy { deadline: Nanos::from_secs(600), ..DrainStrategy::default() };
    harness
        .server
        .update_node_drain(&"a".into(), Some(strategy), false, BTreeMap::new())
        .await
        .unwrap();
    let state = harness
        .until("the drain is complete", |state| {
            let node = state.node(&"a".into()).unwrap();
            node.drain_strategy.is_none() && running(state, "web") == 3
        })
        .await;
    let node = state.node(&"a".into()).unwrap();
    assert_eq!(node.scheduling_eligibility, Eligibility::Ineligible);
    assert_eq!(node.last_drain.as_ref().unwrap().status, "complete");
    assert!(state.allocs_by_node(&"a".into()).all(|alloc| alloc.is_client_terminal()));
    harness.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn system_job_is_placed_on_a_new_node() {
    let harness = Harness::new().await;
    harness.register(job("logs", JobType::System, 1, 10)).await;
    harness.join(node("a", 1000, 1000)).await;
    harness.until("it is on the first", |s| running(s, "logs") == 1).await;
    harness.join(node("b", 1000, 1000)).await;
    harness.until("it is on the second", |s| running(s, "logs") == 2).await;
    harness.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ineligible_node_gets_nothing_until_it_is_eligible() {
    let harness = Harness::new().await;
    harness.join(node("a", 1000, 1000)).await;
    let a = NodeId::from("a");
    harness.server.update_node_eligibility(&a, Eligibility::Ineligible).await.unwrap();
    harness.register(job("web", JobType::Service, 1, 10)).await;
    harness
        .until("it is blocked", |s| {
            s.evals_by_job(&key("web")).any(|e| e.status == EvalStatus::Blocked)
        })
        .await;
    harness.server.update_node_eligibility(&a, Eligibility::Eligible).await.unwrap();
    harness.until("it runs", |s| running(s, "web") == 1).await;
    harness.shutdown().await;
}
