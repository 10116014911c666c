//! Recovery of tasks, states and directories after an agent restart. Uses real processes.

use std::path::Path;

use serde_json::json;
use stead_model::policy::RestartPolicy;
use stead_model::{ClientStatus, JobType, Nanos, Task};
use stead_sys::clock;
use stead_testkit::lab::WAIT_TIMEOUT;
use stead_testkit::require_root;

use super::support::{NodeDir, NodeUnderTest, Servers, alloc, events, mock, script};

const ID: &str = "77c5a2f1-9a5f-4a76-9a63-0a8f0a5d1c22";

fn pid(dir: &Path) -> Option<i32> {
    std::fs::read_to_string(dir.join("alloc").join(ID).join("alloc/data/pid"))
        .ok()?
        .trim()
        .parse()
        .ok()
}

fn waiting_task() -> Task {
    let wait = "echo $$ > ${NOMAD_ALLOC_DIR}/data/pid; while [ ! -e ${NOMAD_ALLOC_DIR}/data/go ]; do sleep 0.05; done; exit 7";
    let policy = RestartPolicy {
        attempts: 0,
        interval: Nanos::from_secs(60),
        mode: "fail".to_owned(),
        ..RestartPolicy::default()
    };
    Task { restart_policy: policy, ..script("main", wait) }
}

#[tokio::test]
async fn task_outlives_its_agent_and_its_exit_is_recovered() {
    if !require_root() {
        return;
    }
    let dir = NodeDir::new();
    let servers = Servers::new();
    let node = NodeUnderTest::start(&dir, &servers).await;
    servers.place(alloc(ID, JobType::Batch, vec![waiting_task()]));
    let before = servers.until_status(ID, ClientStatus::Running).await;
    until("the pid is written", || pid(dir.path()).is_some()).await;
    let first = pid(dir.path()).unwrap();
    node.shutdown().await;
    assert!(Path::new(&format!("/proc/{first}")).exists(), "the task keeps running");

    let node = NodeUnderTest::start(&dir, &servers).await;
    let updates = servers.state().updates;
    servers.until(ID, "reported again", |_| servers.state().updates > updates || updates > 1).await;
    assert_eq!(pid(dir.path()), Some(first));
    node.shutdown().await;
    // The task exits while no agent is running.
    std::fs::write(dir.path().join("alloc").join(ID).join("alloc/data/go"), "").unwrap();
    until("the task has exited", || !Path::new(&format!("/proc/{first}")).exists()).await;
    let exited = dir.path().join("client/tasks").join(ID).join("main/exit.json");
    until("its exit is recorded", || exited.exists()).await;
    let later = clock::unix_nanos();

    let node = NodeUnderTest::start(&dir, &servers).await;
    let failed = servers.until_status(ID, ClientStatus::Failed).await;
    let state = &failed.task_states["main"];
    assert_eq!(state.started_at, before.task_states["main"].started_at);
    assert!(state.finished_at.0 < later, "{state:?}");
    let terminated = state.events.iter().find(|event| event.kind == "Terminated").unwrap();
    assert_eq!(terminated.time, state.finished_at);
    assert_eq!(
        events(&failed, "main"),
        ["Received", "Task Setup", "Started", "Terminated", "Not Restarting"]
    );
    assert!(state.events.iter().any(|e| e.details.get("exit_code").is_some_and(|c| c == "7")));
    servers.forget(ID);
    until("nothing is left", || !dir.path().join("alloc").join(ID).exists()).await;
    let tasks = dir.path().join("client/tasks").join(ID);
    until("no record is left", || !tasks.exists()).await;
    node.shutdown().await;
}

#[tokio::test]
async fn unrecorded_task_start_is_recovered() {
    if !require_root() {
        return;
    }
    let dir = NodeDir::new();
    let servers = Servers::new();
    let node = NodeUnderTest::start(&dir, &servers).await;
    servers.place(alloc(ID, JobType::Service, vec![waiting_task()]));
    servers.until_status(ID, ClientStatus::Running).await;
    node.shutdown().await;
    // Recreate the journal state in which the task runs but its start is not yet recorded.
    let journal = rusqlite::Connection::open(dir.path().join("client/client.db")).unwrap();
    let body: String = journal.query_row("SELECT body FROM task", [], |row| row.get(0)).unwrap();
    let mut row: serde_json::Value = serde_json::from_str(&body).unwrap();
    let state = &mut row["state"];
    (state["State"], state["StartedAt"]) = (json!("pending"), json!(null));
    state["Events"].as_array_mut().unwrap().truncate(2);
    journal.execute("UPDATE task SET body = ?1", [row.to_string()]).unwrap();
    journal.close().unwrap();

    let updates = servers.state().updates;
    let node = NodeUnderTest::start(&dir, &servers).await;
    let after = servers.until(ID, "reported again", |_| servers.state().updates > updates).await;
    assert_eq!(after.client_status, ClientStatus::Running);
    assert_eq!(events(&after, "main"), ["Received", "Task Setup", "Started"]);
    servers.stop(ID);
    servers.until_status(ID, ClientStatus::Complete).await;
    node.shutdown().await;
}

#[tokio::test]
async fn stop_during_agent_downtime_is_applied() {
    if !require_root() {
        return;
    }
    let dir = NodeDir::new();
    let servers = Servers::new();
    let node = NodeUnderTest::start(&dir, &servers).await;
    servers.place(alloc(ID, JobType::Service, vec![waiting_task()]));
    servers.until_status(ID, ClientStatus::Running).await;
    node.shutdown().await;
    servers.stop(ID);
    let node = NodeUnderTest::start(&dir, &servers).await;
    let ended = servers.until_status(ID, ClientStatus::Complete).await;
    assert_eq!(events(&ended, "main").last().unwrap(), "Killed");
    node.shutdown().await;
}

#[tokio::test]
async fn a_task_that_was_lost_with_its_agent_runs_again() {
    let dir = NodeDir::new();
    let servers = Servers::new();
    let node = NodeUnderTest::start(&dir, &servers).await;
    let task = Task { restart_policy: RestartPolicy::default(), ..mock("main", json!({})) };
    servers.place(alloc(ID, JobType::Service, vec![task]));
    servers.until_status(ID, ClientStatus::Running).await;
    // A mock task lives in the agent's memory, so stopping the agent simulates a reboot.
    node.shutdown().await;
    let node = NodeUnderTest::start(&dir, &servers).await;
    let again = servers
        .until(ID, "started again", |alloc| {
            events(alloc, "main").iter().filter(|kind| *kind == "Started").count() == 2
        })
        .await;
    assert!(events(&again, "main").contains(&"Failed Restoring Task".to_owned()));
    assert!(!again.task_states["main"].failed);
    assert!(!servers.statuses(ID).contains(&ClientStatus::Failed));
    node.shutdown().await;
}

#[tokio::test]
async fn leftover_allocation_directories_are_removed_at_startup() {
    let dir = NodeDir::new();
    let servers = Servers::new();
    let left = dir.path().join("alloc").join(ID).join("main/local");
    std::fs::create_dir_all(&left).unwrap();
    let kept = dir.path().join("alloc/something-else");
    std::fs::create_dir_all(&kept).unwrap();
    let node = NodeUnderTest::start(&dir, &servers).await;
    assert!(!left.exists() && kept.exists());
    node.shutdown().await;
}

async fn until(description: &str, condition: impl Fn() -> bool) {
    let deadline = tokio::time::Instant::now() + WAIT_TIMEOUT;
    while !condition() {
        assert!(tokio::time::Instant::now() < deadline, "timed out waiting until {description}");
        tokio::time::sleep(std::time::Duration::from_millis(2)).await;
    }
}
