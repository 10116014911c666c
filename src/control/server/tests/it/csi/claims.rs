//! Claims across updates, failures, lost nodes, restarts and drains.

use std::collections::BTreeMap;

use serde_json::json;
use stead_model::csi::ClaimResponse;
use stead_model::node::DrainStrategy;
use stead_model::{Allocation, EvalStatus, JobType, Nanos, NodeStatus};
use stead_raft::{RaftConfig, Storage};
use stead_server::secrets::{KeyEncryptionKey, Keyring};
use stead_server::{ServerConfig, ServerError};
use stead_state::State;

use super::provider::{Lab, data, plugin_node, writer};
use crate::harness::{changed, job, key, running};

fn has_problem(state: &State, text: &str) -> bool {
    data(state).problems().iter().any(|problem| problem.contains(text))
}

#[tokio::test]
async fn a_claim_is_granted_with_the_secrets_and_only_to_the_allocations_node() {
    let lab = Lab::new().await;
    let alloc = lab.run("db").await;
    let granted = lab.mount(&alloc, "boot").await;
    assert_eq!(
        (&*granted.external_id, &*granted.publish_context["device"]),
        ("ext-data", "/dev/sdb")
    );
    assert_eq!(granted.secrets.0["passphrase"], "hunter2");
    assert_eq!(granted.capability.mount_flags, ["password=swordfish"]);
    assert_eq!(lab.provider().count("ControllerPublish"), 1);
    lab.mount(&alloc, "after a reboot").await;
    assert_eq!(lab.provider().count("ControllerPublish"), 2);

    lab.join(plugin_node("b")).await;
    let elsewhere = Allocation { node_id: "b".into(), ..Allocation::clone(&alloc) };
    assert!(matches!(lab.claim(&elsewhere, "boot").await, Err(ServerError::Denied(_))));
    lab.release(&elsewhere).await;
    assert_eq!(data(&lab.server.state()).claims.len(), 1);

    lab.release(&alloc).await;
    lab.stop("db").await;
    lab.until_released().await;
    assert_eq!(lab.provider().count("NodeDetach"), 0);
    lab.shutdown().await;
}

#[tokio::test]
async fn a_successor_waits_for_the_release_and_reuses_the_attachment() {
    let lab = Lab::new().await;
    let old = lab.run("db").await;
    lab.provider().faults.insert("NodeDetach", "umount -o password=swordfish: target is busy");
    lab.harness.register(changed(writer("db"), "2")).await;
    let new = lab.placed("db", Some(&old)).await;
    lab.harness.until("the failure is recorded", |state| has_problem(state, "busy")).await;
    let ClaimResponse::Waiting { reason } = lab.claim(&new, "boot").await.unwrap() else {
        panic!("two writers have a claim")
    };
    assert!(
        reason.ends_with("unpublish the volume: umount -o password=[REDACTED]: target is busy"),
        "{reason}"
    );
    lab.provider().faults.clear();
    lab.mount(&new, "boot").await;
    assert_eq!(lab.provider().count("ControllerUnpublish"), 0);
    lab.shutdown().await;
}

#[tokio::test]
async fn the_volume_of_a_lost_node_moves_once_the_controller_has_detached_it() {
    let lab = Lab::new().await;
    let old = lab.run("db").await;
    lab.join(plugin_node("b")).await;
    lab.provider().faults.insert("ControllerUnpublish", "the server is locked");
    lab.harness.silence("a");
    lab.server.update_node_status(&"a".into(), NodeStatus::Down).await.unwrap();
    let new = lab.placed("db", Some(&old)).await;
    lab.harness.until("the failure is recorded", |state| has_problem(state, "locked")).await;
    let error = lab.server.detach_csi_volume("default", "data", &"a".into()).await.unwrap_err();
    assert_eq!(error.to_string(), "the server is locked");
    assert_eq!(lab.provider().attached, ["host-a".to_owned()].into());

    // The attachment outlives the node's record.
    lab.server.purge_node(&"a".into()).await.unwrap();
    lab.provider().faults.clear();
    lab.mount(&new, "boot").await;
    assert_eq!(lab.provider().attached, ["host-b".to_owned()].into());
    assert_eq!(data(&lab.server.state()).problems(), [""; 0]);
    lab.shutdown().await;
}

#[tokio::test]
async fn a_restarted_leader_releases_the_claim_of_a_collected_allocation() {
    let dir = tempfile::tempdir().unwrap();
    let start = || async {
        let keyring = Keyring::new(KeyEncryptionKey::open(dir.path()).unwrap());
        let storage = Storage::Directory(dir.path().to_owned());
        let config = ServerConfig { keyring, ..ServerConfig::default() };
        Lab::start(config, RaftConfig { storage, ..RaftConfig::in_memory() }).await
    };
    let lab = start().await;
    lab.join(plugin_node("a")).await;
    lab.create(&json!({})).await.unwrap();
    let alloc = lab.run("db").await;
    lab.provider().faults.insert("NodeDetach", "the plugin is not running");
    lab.stop("db").await;
    lab.harness.until("the failure is recorded", |state| has_problem(state, "not running")).await;
    let collect = stead_state::Operation::Collect {
        allocs: vec![alloc.id.clone()],
        evals: Vec::new(),
        deployments: Vec::new(),
        jobs: Vec::new(),
        nodes: Vec::new(),
    };
    lab.server.propose(collect).await.unwrap();
    assert!(lab.server.state().alloc(&alloc.id).is_none());
    lab.shutdown().await;

    let lab = start().await;
    assert_eq!(data(&lab.server.state()).claims.len(), 1);
    lab.provider().attached.insert("host-a".to_owned());
    lab.join(plugin_node("a")).await;
    lab.until_released().await;
    assert_eq!(lab.provider().count("NodeDetach"), 1);
    lab.shutdown().await;
}

#[tokio::test]
async fn a_release_that_the_state_does_not_know_detaches_the_volume() {
    let lab = Lab::new().await;
    lab.provider().attached.insert("host-a".to_owned());
    lab.release(&Allocation { id: "newer".into(), node_id: "a".into(), ..Allocation::default() })
        .await;
    lab.until_released().await;
    lab.shutdown().await;
}

#[tokio::test]
async fn a_blocked_job_starts_once_its_volume_exists_is_healthy_and_is_free() {
    let lab = Lab::start(ServerConfig::default(), RaftConfig::in_memory()).await;
    let is_blocked = |state: &State, id: &str, reason: &str| {
        state.evals_by_job(&key(id)).any(|eval| {
            eval.status == EvalStatus::Blocked
                && json!(eval.failed_tg_allocs).to_string().contains(reason)
        })
    };
    let mut unhealthy = plugin_node("a");
    unhealthy.csi_node_plugins.get_mut("p").unwrap()["Healthy"] = false.into();
    lab.join(unhealthy).await;
    lab.harness.register(writer("db")).await;
    lab.harness
        .until("the volume is missing", |state| is_blocked(state, "db", "missing CSI"))
        .await;
    lab.create(&json!({})).await.unwrap();
    lab.harness
        .until("the plugin is unhealthy", |state| is_blocked(state, "db", "unhealthy"))
        .await;
    lab.server.register_node(plugin_node("a")).await.unwrap();
    lab.placed("db", None).await;
    lab.harness.register(writer("next")).await;
    lab.harness
        .until("the volume is in use", |state| is_blocked(state, "next", "writer claims"))
        .await;
    lab.stop("db").await;
    lab.placed("next", None).await;
    lab.shutdown().await;
}

#[tokio::test]
async fn a_drain_stops_the_plugin_once_the_volume_is_detached() {
    let lab = Lab::new().await;
    let mut plugin = job("plugin", JobType::System, 1, 10);
    plugin.task_groups[0].tasks[0].csi_plugin_config = Some(json!({"ID": "p", "Type": "monolith"}));
    lab.harness.register(plugin).await;
    let state = lab.harness.until("the plugin runs", |state| running(state, "plugin") == 1).await;
    let counts = state.csi_plugin("p").unwrap().stub();
    assert_eq!(
        (counts.nodes_expected, counts.nodes_healthy, counts.controllers_expected),
        (1, 1, 1)
    );
    lab.run("db").await;
    lab.provider().faults.insert("ControllerUnpublish", "slow");
    let strategy = DrainStrategy { deadline: Nanos::from_secs(600), ..DrainStrategy::default() };
    lab.server
        .update_node_drain(&"a".into(), Some(strategy), false, BTreeMap::new())
        .await
        .unwrap();
    let state = lab.harness.until("detaching fails", |state| has_problem(state, "slow")).await;
    let plugin = state.allocs_by_job(&key("plugin")).next().unwrap();
    assert!(!plugin.is_terminal() && !plugin.desired_transition.should_migrate());
    lab.provider().faults.clear();
    let is_drained = |state: &State| state.nodes().all(|node| node.drain_strategy.is_none());
    let state = lab.harness.until("the drain is complete", is_drained).await;
    assert!(running(&state, "plugin") == 0 && !data(&state).is_in_use());
    lab.shutdown().await;
}
