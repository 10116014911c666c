//! Tests of nodes and servers that disconnect and reconnect.

use serde_json::Value;
use stead_testkit::lab::{Cluster, Lan, SLEEPER, client_of, eventually};

use super::cluster::three;
use crate::STEAD;

#[test]
fn node_is_down_while_it_misses_heartbeats() {
    let Some(lan) = Lan::with_node_loss(STEAD) else { return };
    let mut cluster = Cluster::new(&lan);
    cluster.server.run_job("sleeper.hcl", SLEEPER);
    let alloc = cluster.server.alloc_with("sleeper", "running");
    cluster.client.kill();
    let server = &cluster.server;
    server.wait_for_nodes("down", 1);
    server.wait_for_log(&["node missed its heartbeat", "client"]);
    assert_eq!(server.await_alloc("sleeper", "lost")["ID"], alloc.as_str());
    let out = server.cli(&["alloc", "logs", &alloc]);
    let stderr = String::from_utf8_lossy(&out.stderr).into_owned();
    assert!(
        stderr.contains("No path to node") && stderr.contains("check that its agent is running"),
        "{stderr}"
    );

    cluster.client.spawn();
    let server = &cluster.server;
    server.wait_for_nodes("ready", 1);
    let next = eventually("the lost allocation is replaced", || {
        let allocs = server.api("/v1/job/sleeper/allocations");
        let runs =
            |next: &&Value| next["ClientStatus"] == "running" && next["ID"] != alloc.as_str();
        allocs.as_array()?.iter().find(runs)?["ID"].as_str().map(str::to_owned)
    });
    eventually("the new allocation's log is readable", || {
        (server.cli(&["alloc", "logs", "-stdout", &next]).stdout == b"out\n").then_some(())
    });
}

#[test]
fn node_reregisters_with_a_server_that_lost_its_data() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let mut cluster = Cluster::new(&lan);
    cluster.server.run_job("sleeper.hcl", SLEEPER);
    let alloc = cluster.server.alloc_with("sleeper", "running");
    cluster.server.kill();
    std::fs::remove_dir_all(cluster.server.dir().join("data")).unwrap();
    cluster.server.spawn();
    cluster.server.wait_for_leader();
    let (server, client) = (&cluster.server, &cluster.client);
    server.wait_for_nodes("ready", 1);
    client.wait_for_log(&["node is unknown to the servers"]);
    server.run_job("second.hcl", &SLEEPER.replace("\"sleeper\"", "\"second\""));
    server.await_alloc("second", "running");
    // The servers may still be restored, so the task keeps running until the job is registered
    // again.
    let old = client.dir().join("data/alloc").join(&alloc);
    let process = client.process_of(&alloc);
    assert!(process.exists());
    server.run_job("sleeper.hcl", SLEEPER);
    assert_ne!(server.await_alloc("sleeper", "running")["ID"], alloc.as_str());
    eventually("the old allocation is removed", || (!old.exists()).then_some(()));
}

#[test]
fn stop_on_client_after_stops_tasks_without_servers() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let mut cluster = Cluster::new(&lan);
    let group = r#"group "app" {
    disconnect {
      stop_on_client_after = "2s"
    }
    reschedule {
      delay     = "5s"
      unlimited = true
    }"#;
    cluster.server.run_job("sleeper.hcl", &SLEEPER.replace("group \"app\" {", group));
    let alloc = cluster.server.alloc_with("sleeper", "running");
    let process = cluster.client.process_of(&alloc);
    assert!(process.exists());

    cluster.server.kill();
    cluster.client.wait_for_log(&["no server contact within stop_on_client_after"]);
    eventually("the task has exited", || (!process.exists()).then_some(()));
    // A restarted agent does not restart the timer.
    cluster.client.kill();
    cluster.client.spawn();
    cluster.server.spawn();
    cluster.server.wait_for_leader();
    assert_eq!(cluster.server.await_alloc("sleeper", "failed")["ID"], alloc.as_str());
    assert_ne!(cluster.server.await_alloc("sleeper", "running")["ID"], alloc.as_str());
}

#[test]
fn partitioned_leader_does_not_extend_stop_on_client_after() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let mut others = three(&lan);
    let server = others.remove(0);
    let client = lan.client_of(&server);

    let cluster = Cluster { server, client };
    let server = &cluster.server;
    let group = "group \"app\" {\n disconnect {\n stop_on_client_after = \"2s\"\n }";
    server.run_job("sleeper.hcl", &SLEEPER.replace("group \"app\" {", group));
    server.await_alloc("sleeper", "running");
    assert_eq!(cluster.client.api("/v1/agent/servers").as_array().unwrap().len(), 3);
    // The node can still reach the old leader.
    for other in &others {
        lan.unplug(other);
    }
    cluster.client.wait_for_log(&["no server contact within stop_on_client_after"]);
    for other in &others {
        lan.plug(other);
    }
    eventually("the servers accept writes again", || {
        server.cli(&["var", "put", "-force", "a", "k=v"]).status.success().then_some(())
    });
    server.await_alloc("sleeper", "failed");
}

#[test]
fn allocation_survives_a_disconnect_within_lost_after() {
    let Some(lan) = Lan::with_node_loss(STEAD) else { return };
    let cluster = Cluster::new(&lan);
    let group = r#"group "app" {
    disconnect {
      lost_after = "1h"
    }"#;
    cluster.server.run_job("sleeper.hcl", &SLEEPER.replace("group \"app\" {", group));
    let alloc = cluster.server.alloc_with("sleeper", "running");
    lan.unplug(&cluster.client);
    cluster.server.wait_for_nodes("disconnected", 1);
    assert_eq!(cluster.server.await_alloc("sleeper", "unknown")["ID"], alloc.as_str());
    lan.plug(&cluster.client);
    cluster.server.wait_for_nodes("ready", 1);
    assert_eq!(cluster.server.await_alloc("sleeper", "running")["ID"], alloc.as_str());
}

#[test]
fn client_waits_for_a_late_server() {
    let Some(lan) = Lan::new(STEAD) else { return };
    // The server gets the next address, 10.88.0.2.
    let mut client = lan.agent("client", &client_of("10.88.0.2"));
    client.spawn();
    client.wait_for_log(&["failed to reach the servers", "server at 10.88.0.2:4647"]);
    let server = lan.server();
    assert_eq!(server.ip, "10.88.0.2");
    server.wait_for_nodes("ready", 1);
}

#[test]
fn leader_without_quorum_marks_no_node_down() {
    let Some(lan) = Lan::with_node_loss(STEAD) else { return };
    let mut others = three(&lan);
    let server = others.remove(0);
    let client = lan.client_of(&server);

    let cluster = Cluster { server, client };
    let server = &cluster.server;
    server.run_job("sleeper.hcl", SLEEPER);
    let alloc = server.await_alloc("sleeper", "running")["ID"].clone();
    // Isolate the leader, which does not step down.
    let away = || others.iter().chain([&cluster.client]);
    away().for_each(|agent| lan.unplug(agent));
    server.wait_for_log(&["resetting node heartbeat deadlines"]);
    away().for_each(|agent| lan.plug(agent));
    eventually("the servers accept writes again", || {
        server.cli(&["var", "put", "-force", "a", "k=v"]).status.success().then_some(())
    });
    server.wait_for_nodes("ready", 1);
    assert_eq!(server.await_alloc("sleeper", "running")["ID"], alloc);
    assert!(!server.log().contains("node missed its heartbeat"));
}
