//! Allocations from placement to removal.

use std::sync::Arc;

use serde_json::json;
use stead_model::allocation::TaskPhase;
use stead_model::policy::RestartPolicy;
use stead_model::task::Lifecycle;
use stead_model::{ClientStatus, JobType, Nanos, Task};
use stead_testkit::lab::WAIT_TIMEOUT;

use super::support::{NodeDir, NodeUnderTest, Servers, alloc, events, mock};

const ID: &str = "32734d69-a3a0-4c9b-d8a0-8acb8ec34fb9";

fn forever(name: &str) -> Task {
    mock(name, json!({}))
}

#[tokio::test]
async fn service_runs_until_stopped_and_is_removed_when_purged() {
    let dir = NodeDir::new();
    let servers = Servers::new();
    let node = NodeUnderTest::start(&dir, &servers).await;
    servers.place(alloc(ID, JobType::Service, vec![forever("main")]));
    let running = servers.until_status(ID, ClientStatus::Running).await;
    assert_eq!(running.client_description, "Tasks are running");
    assert_eq!(events(&running, "main"), ["Received", "Task Setup", "Started"]);
    servers.stop(ID);
    let ended = servers.until_status(ID, ClientStatus::Complete).await;
    assert_eq!(
        events(&ended, "main"),
        ["Received", "Task Setup", "Started", "Killing", "Terminated", "Killed"]
    );
    assert!(dir.path().join("alloc").join(ID).exists());
    servers.forget(ID);
    until("the directory is gone", || !dir.path().join("alloc").join(ID).exists()).await;
    node.shutdown().await;
}

#[tokio::test]
async fn an_allocation_placed_while_the_node_ends_its_tasks_does_not_start() {
    const LATE: &str = "42734d69-a3a0-4c9b-d8a0-8acb8ec34fb9";
    let dir = NodeDir::new();
    let servers = Servers::new();
    let node = NodeUnderTest::start(&dir, &servers).await;
    servers.place(alloc(ID, JobType::Service, vec![mock("main", json!({ "kill_after": "1s" }))]));
    servers.until_status(ID, ClientStatus::Running).await;
    let place = async { servers.place(alloc(LATE, JobType::Service, vec![forever("main")])) };
    tokio::join!(biased; node.destroy(), place);
    for id in [ID, LATE] {
        assert!(!dir.path().join("alloc").join(id).exists(), "{id}");
    }
}

#[tokio::test]
async fn a_batch_task_fails_after_its_restarts() {
    let dir = NodeDir::new();
    let servers = Servers::new();
    let node = NodeUnderTest::start(&dir, &servers).await;
    let policy = RestartPolicy {
        attempts: 2,
        interval: Nanos::from_secs(60),
        delay: Nanos::from_millis(10),
        mode: "fail".to_owned(),
        render_templates: false,
    };
    let task = Task {
        restart_policy: policy,
        ..mock("main", json!({ "run_for": "1ms", "exit_code": 3 }))
    };
    servers.place(alloc(ID, JobType::Batch, vec![task]));
    let failed = servers.until_status(ID, ClientStatus::Failed).await;
    assert_eq!(failed.task_states["main"].restarts, 2);
    assert_eq!(events(&failed, "main").last().unwrap(), "Not Restarting");
    node.shutdown().await;
}

#[tokio::test]
async fn hooks_run_around_the_main_task() {
    let dir = NodeDir::new();
    let servers = Servers::new();
    let node = NodeUnderTest::start(&dir, &servers).await;
    let hook = |name: &str, hook: &str, sidecar: bool, config| Task {
        lifecycle: Some(Lifecycle { hook: hook.to_owned(), sidecar }),
        ..mock(name, config)
    };
    let tasks = vec![
        mock("main", json!({ "run_for": "20ms" })),
        hook("init", "prestart", false, json!({ "run_for": "5ms" })),
        hook("side", "prestart", true, json!({})),
        hook("bye", "poststop", false, json!({ "run_for": "1ms" })),
    ];
    servers.place(alloc(ID, JobType::Batch, tasks));
    let ended = servers.until_status(ID, ClientStatus::Complete).await;
    let states = &ended.task_states;
    assert!(states["init"].finished_at <= states["main"].started_at);
    assert!(states["side"].started_at <= states["main"].started_at);
    assert!(states["side"].finished_at <= states["bye"].started_at);
    assert!(events(&ended, "side").contains(&"Main Tasks Dead".to_owned()));
    node.shutdown().await;
}

#[tokio::test]
async fn failed_task_kills_its_siblings() {
    let dir = NodeDir::new();
    let servers = Servers::new();
    let node = NodeUnderTest::start(&dir, &servers).await;
    let bad = mock("bad", json!({ "run_for": "10ms", "exit_code": 1 }));
    servers.place(alloc(ID, JobType::Service, vec![bad, forever("good")]));
    let failed = servers.until_status(ID, ClientStatus::Failed).await;
    assert_eq!(failed.task_states["good"].state, TaskPhase::Dead);
    assert!(!failed.task_states["good"].failed && failed.task_states["bad"].failed);
    assert!(events(&failed, "good").contains(&"Sibling Task Failed".to_owned()));
    node.shutdown().await;
}

#[tokio::test]
async fn invalid_config_fails_the_task_with_a_reason() {
    let dir = NodeDir::new();
    let servers = Servers::new();
    let node = NodeUnderTest::start(&dir, &servers).await;
    let task = mock("main", json!({ "imaeg": "x" }));
    servers.place(alloc(ID, JobType::Service, vec![task]));
    let failed = servers.until_status(ID, ClientStatus::Failed).await;
    let state = &failed.task_states["main"];
    let reported = state.events.iter().map(|e| e.display_message.as_str()).collect::<Vec<_>>();
    assert!(reported.iter().any(|text| text.contains("imaeg")), "{reported:?}");
    node.shutdown().await;
}

#[tokio::test]
async fn a_replacement_starts_when_the_one_it_replaces_has_ended() {
    let dir = NodeDir::new();
    let servers = Servers::new();
    let node = NodeUnderTest::start(&dir, &servers).await;
    let slow = mock("main", json!({ "kill_after": "50ms" }));
    servers.place(alloc(ID, JobType::Service, vec![slow]));
    servers.until_status(ID, ClientStatus::Running).await;
    servers.stop(ID);
    let mut next = alloc("next-0", JobType::Service, vec![forever("main")]);
    next.previous_allocation = ID.into();
    servers.place(next);
    let next = servers.until_status("next-0", ClientStatus::Running).await;
    let old = servers.alloc(ID);
    assert_eq!(old.client_status, ClientStatus::Complete);
    assert!(old.task_states["main"].finished_at <= next.task_states["main"].started_at);
    node.shutdown().await;
}

#[tokio::test]
async fn coalesced_status_updates_are_never_lost() {
    let dir = NodeDir::new();
    let servers = Servers::new();
    let node = NodeUnderTest::start(&dir, &servers).await;
    for n in 0..50 {
        let task = mock("main", json!({ "run_for": "5ms" }));
        servers.place(alloc(&format!("alloc-{n}"), JobType::Batch, vec![task]));
    }
    for n in 0..50 {
        servers.until_status(&format!("alloc-{n}"), ClientStatus::Complete).await;
    }
    assert_eq!(servers.state().registrations, 1);
    node.shutdown().await;
}

/// Polls `condition` until it holds.
pub(super) async fn until(description: &str, condition: impl Fn() -> bool) {
    let deadline = tokio::time::Instant::now() + WAIT_TIMEOUT;
    while !condition() {
        assert!(tokio::time::Instant::now() < deadline, "timed out waiting until {description}");
        tokio::time::sleep(std::time::Duration::from_millis(2)).await;
    }
}

#[tokio::test]
async fn node_registers_its_drivers_and_resources() {
    let dir = NodeDir::new();
    let servers = Servers::new();
    let node = NodeUnderTest::start(&dir, &servers).await;
    node.client.registered().await;
    let reported = Arc::clone(servers.state().node.as_ref().unwrap());
    assert!(
        reported.drivers.contains_key("mock_driver") && reported.drivers.contains_key("raw_exec")
    );
    assert_eq!(reported.attributes["driver.mock_driver"], "1");
    assert!(reported.node_resources.cpu.cpu_shares > 0);
    node.shutdown().await;
}
