//! Restarts that drain first, retention of failed runs, and runners that crash.

use std::sync::Arc;

use serde_json::json;
use stead_client::ClientConfig;
use stead_model::task::Template;
use stead_model::{Allocation, ClientStatus, JobType, Nanos, Service, Task};

use super::alloc_lifecycle::until;
use super::support::{NodeDir, NodeUnderTest, PANICS, Servers, alloc, events, mock, script};

fn id(number: u8) -> String {
    format!("5a0e6c1d-7b42-4f0a-9d3e-0000000000{number:02}")
}

#[tokio::test]
async fn restart_deregisters_and_waits_before_the_signal() {
    let (dir, servers, id) = (NodeDir::new(), Servers::new(), id(0));
    let node = NodeUnderTest::start(&dir, &servers).await;
    let task = Task {
        services: vec![Service { name: "web".to_owned(), ..Service::default() }],
        shutdown_delay: Nanos::from_millis(300),
        ..mock("main", json!({}))
    };
    servers.place(alloc(&id, JobType::Service, vec![task]));
    servers.until(&id, "registered", |alloc| !alloc.services.is_empty()).await;
    let (restarted, deregistered) = tokio::join!(
        node.client.restart(&id, None),
        servers.until(&id, "deregistered", |alloc| alloc.services.is_empty()),
    );
    restarted.unwrap();
    assert!(!events(&deregistered, "main").contains(&"Terminated".to_owned()));
    let again = servers.until(&id, "registered again", |alloc| !alloc.services.is_empty()).await;
    let time = |kind: &str| {
        again.task_states["main"].events.iter().find(|event| event.kind == kind).unwrap().time
    };
    assert!(time("Terminated").since(time("Restart Signaled")) >= Nanos::from_millis(300));
    assert!(time("Waiting for shutdown delay") < time("Terminated"));
    node.shutdown().await;
}

#[tokio::test]
async fn failed_run_outlives_later_successful_ones() {
    let (dir, servers) = (NodeDir::new(), Servers::new());
    let config = ClientConfig { gc_max_allocs: 2, ..dir.config() };
    let node = NodeUnderTest::start_with(config, &servers).await;
    servers.place(alloc(&id(9), JobType::Service, vec![mock("main", json!({}))]));
    for (number, code) in [(0, 1), (1, 0), (2, 0), (3, 0)] {
        let task = mock("main", json!({ "run_for": "1ms", "exit_code": code }));
        servers.place(alloc(&id(number), JobType::Batch, vec![task]));
        servers.until(&id(number), "terminal", Allocation::is_client_terminal).await;
    }
    let exists = |number| dir.path().join("alloc").join(id(number)).exists();
    until("the older successful runs are removed", || !exists(1) && !exists(2)).await;
    assert!(exists(0) && exists(3));
    node.shutdown().await;
}

#[tokio::test]
async fn job_that_crashes_a_runner_is_set_aside_and_others_keep_running() {
    let (dir, servers) = (NodeDir::new(), Servers::new());
    let node = NodeUnderTest::start(&dir, &servers).await;
    let mut healthy = alloc(&id(9), JobType::Service, vec![script("main", "exec sleep 600")]);
    Arc::make_mut(healthy.job.as_mut().unwrap()).id = "healthy".to_owned();
    servers.place(healthy);
    let template = Template {
        dest_path: "local/x".to_owned(),
        embedded_tmpl: format!("{{{{ nomadVar \"{PANICS}\" }}}}"),
        ..Template::default()
    };
    let crashing = Task { templates: vec![template], ..mock("main", json!({})) };
    let run = async |number: u8| {
        servers.place(alloc(&id(number), JobType::Service, vec![crashing.clone()]));
        let failed = servers.until_status(&id(number), ClientStatus::Failed).await;
        let message = &failed.task_states["main"].events.last().unwrap().display_message;
        assert!(message.starts_with("Set aside") && message.contains(PANICS), "{message}");
        events(&failed, "main")
    };
    for number in [0, 1] {
        assert!(run(number).await.contains(&"Task Setup".to_owned()));
    }
    servers.until_status(&id(9), ClientStatus::Running).await;
    node.shutdown().await;
    let node = NodeUnderTest::start(&dir, &servers).await;
    assert_eq!(run(2).await, ["Setup Failure"], "a later allocation does not run");
    assert_eq!(events(&servers.alloc(&id(9)), "main").last().unwrap(), "Started");
    servers.forget(&id(0));
    until("its directory is removed", || !dir.path().join("alloc").join(id(0)).exists()).await;
    node.shutdown().await;
}
