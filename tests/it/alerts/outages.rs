//! Services that are down although no task has failed.

use std::fs;

use serde_json::json;
use stead_testkit::lab::{Agent, busybox_archive, eventually};
use stead_testkit::require_root;

use super::receiver::Receiver;
use crate::STEAD;

const FILE: &str = r#"
name: shop
x-base: &base
  image: web:1
  stop_signal: SIGKILL
  volumes: ["./flags:/flags:ro"]
  entrypoint: [/bin/busybox, sh, -c]
  command: ["until test -e /flags/down; do /bin/busybox sleep 0.2; done"]
services:
  sick:
    <<: *base
    command: [/bin/busybox sleep 999]
    healthcheck: {test: [CMD, /bin/busybox, test, "!", -e, /flags/down], interval: 1s, retries: 1}
  server: {<<: *base, ports: ["8080:80"]}
  worker: {<<: *base, depends_on: {init: {condition: service_completed_successfully}}}
  init: {<<: *base, command: ["true"]}
"#;

#[test]
fn unhealthy_and_stopped_services_raise_alerts() {
    if !require_root() {
        return;
    }
    let (agent, receiver) = (Agent::start(STEAD), Receiver::start());
    agent.load_image(&busybox_archive(&json!({})));
    agent.ok(&["alert", "add", "webhook", &receiver.url()]);
    fs::create_dir(agent.dir().join("flags")).unwrap();
    agent.job("compose.yaml", FILE);
    agent.ok(&["compose", "up"]);
    let await_alert = |subject: &str, state: &str| {
        eventually(&format!("{subject} is {state}"), || {
            receiver
                .alerts()
                .into_iter()
                .find(|it| it["Subject"] == subject && it["State"] == state)
        })
    };

    let flag = agent.job("flags/down", "");
    await_alert("job shop task server", "firing");
    await_alert("job shop task worker", "notice");
    assert_eq!(await_alert("job shop", "firing")["Title"], "App shop is unhealthy");
    let alert = await_alert("job shop task server", "firing");
    assert_eq!(alert["Title"], "App shop has a service that has stopped");
    for request in receiver.requests() {
        assert!(request.body.contains("/ui/alerts"), "{request:?}");
    }
    assert!(agent.ok(&["alert", "status"]).contains("stead app status shop"));
    fs::remove_file(flag).unwrap();
    await_alert("job shop", "resolved");
    agent.ok(&["compose", "stop"]);
    await_alert("job shop task server", "resolved");
    assert_eq!(receiver.alerts().len(), 5, "{:#?}", receiver.alerts());
}
