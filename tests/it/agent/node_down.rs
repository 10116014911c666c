//! A node that goes away is noticed, and so is its return.

use serde_json::Value;

use super::cluster::three;
use super::harness::{Cluster, Lan, SLEEPER};
use crate::e2e::eventually;

#[test]
fn a_node_that_is_not_heard_of_is_down_until_it_is() {
    let Some(lan) = Lan::new("a_node_that_is_not_heard_of_is_down_until_it_is") else {
        return;
    };
    let mut cluster = Cluster::new(&lan);
    cluster.server.run_job("sleeper.hcl", SLEEPER);
    let alloc = cluster.server.alloc_with("sleeper", "running")["ID"].as_str().unwrap().to_owned();
    cluster.client.kill();
    let server = &cluster.server;
    server.nodes_are("down", 1);
    server.logs(&["a node was not heard of", "client"]);
    assert_eq!(server.alloc_with("sleeper", "lost")["ID"], alloc.as_str());
    let out = server.cli(&["alloc", "logs", &alloc]);
    let said = String::from_utf8_lossy(&out.stderr).into_owned();
    assert!(said.contains("No path to node") && said.contains("is its agent running?"), "{said}");

    cluster.client.launch();
    let server = &cluster.server;
    server.nodes_are("ready", 1);
    let next = eventually("the lost one is replaced", || {
        let allocs = server.api("/v1/job/sleeper/allocations");
        let runs =
            |next: &&Value| next["ClientStatus"] == "running" && next["ID"] != alloc.as_str();
        allocs.as_array()?.iter().find(runs)?["ID"].as_str().map(str::to_owned)
    });
    eventually("the new one is served", || {
        (server.cli(&["alloc", "logs", "-stdout", &next]).stdout == b"out\n").then_some(())
    });
}

#[test]
fn a_server_that_lost_all_it_knew_gets_its_node_back() {
    let Some(lan) = Lan::new("a_server_that_lost_all_it_knew_gets_its_node_back") else {
        return;
    };
    let mut cluster = Cluster::new(&lan);
    cluster.server.run_job("sleeper.hcl", SLEEPER);
    let alloc = cluster.server.alloc_with("sleeper", "running")["ID"].as_str().unwrap().to_owned();
    cluster.server.kill();
    std::fs::remove_dir_all(cluster.server.dir.join("data")).unwrap();
    cluster.server.launch();
    cluster.server.answers();
    let (server, client) = (&cluster.server, &cluster.client);
    server.nodes_are("ready", 1);
    client.logs(&["the servers do not know this node any more"]);
    server.run_job("second.hcl", &SLEEPER.replace("\"sleeper\"", "\"second\""));
    server.alloc_with("second", "running");
    // The servers may get their data back. Until then it goes on, or until the job is run anew.
    let old = client.dir.join("data/alloc").join(&alloc);
    let process = client.process_of(&alloc);
    assert!(process.exists());
    server.run_job("sleeper.hcl", SLEEPER);
    assert_ne!(server.alloc_with("sleeper", "running")["ID"], alloc.as_str());
    eventually("the new one took its place", || (!old.exists()).then_some(()));
}

#[test]
fn what_may_not_outlast_its_servers_ends_by_itself() {
    let Some(lan) = Lan::new("what_may_not_outlast_its_servers_ends_by_itself") else {
        return;
    };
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
    let alloc = cluster.server.alloc_with("sleeper", "running")["ID"].as_str().unwrap().to_owned();
    let process = cluster.client.process_of(&alloc);
    assert!(process.exists());

    cluster.server.kill();
    cluster.client.logs(&["no server answers, so it ends"]);
    eventually("its task has ended", || (!process.exists()).then_some(()));
    // The next agent does not begin anew to wait.
    cluster.client.kill();
    cluster.client.launch();
    cluster.server.launch();
    cluster.server.answers();
    assert_eq!(cluster.server.alloc_with("sleeper", "failed")["ID"], alloc.as_str());
    assert_ne!(cluster.server.alloc_with("sleeper", "running")["ID"], alloc.as_str());
}

#[test]
fn a_leader_that_is_cut_off_keeps_nothing_running_that_the_others_replace() {
    let Some(lan) =
        Lan::new("a_leader_that_is_cut_off_keeps_nothing_running_that_the_others_replace")
    else {
        return;
    };
    let mut others = three(&lan);
    let server = others.remove(0);
    let client = lan.client_of(&server);
    // It goes before the others, whose votes it needs to clear up.
    let cluster = Cluster { server, client };
    let server = &cluster.server;
    let group = "group \"app\" {\n disconnect {\n stop_on_client_after = \"2s\"\n }";
    server.run_job("sleeper.hcl", &SLEEPER.replace("group \"app\" {", group));
    server.alloc_with("sleeper", "running");
    assert_eq!(cluster.client.api("/v1/agent/servers").as_array().unwrap().len(), 3);
    // The node still reaches the one that led.
    for other in &others {
        lan.unplug(other);
    }
    cluster.client.logs(&["no server answers, so it ends"]);
    for other in &others {
        lan.plug(other);
    }
    eventually("the servers go on", || {
        server.cli(&["var", "put", "-force", "a", "k=v"]).status.success().then_some(())
    });
    server.alloc_with("sleeper", "failed");
}

#[test]
fn an_allocation_waits_for_its_node_as_long_as_it_may() {
    let Some(lan) = Lan::new("an_allocation_waits_for_its_node_as_long_as_it_may") else {
        return;
    };
    let cluster = Cluster::new(&lan);
    let group = r#"group "app" {
    disconnect {
      lost_after = "1h"
    }"#;
    cluster.server.run_job("sleeper.hcl", &SLEEPER.replace("group \"app\" {", group));
    let alloc = cluster.server.alloc_with("sleeper", "running")["ID"].as_str().unwrap().to_owned();
    lan.unplug(&cluster.client);
    cluster.server.nodes_are("disconnected", 1);
    assert_eq!(cluster.server.alloc_with("sleeper", "unknown")["ID"], alloc.as_str());
    lan.plug(&cluster.client);
    cluster.server.nodes_are("ready", 1);
    assert_eq!(cluster.server.alloc_with("sleeper", "running")["ID"], alloc.as_str());
}

#[test]
fn a_client_waits_for_a_server_that_comes_later() {
    let Some(lan) = Lan::new("a_client_waits_for_a_server_that_comes_later") else {
        return;
    };
    // The server's machine is the next one: 10.88.0.2.
    let mut client = lan.agent("client", &super::harness::client_of("10.88.0.2"));
    client.launch();
    client.logs(&["servers not reached", "server at 10.88.0.2:4647"]);
    let server = lan.server();
    assert_eq!(server.address, "10.88.0.2");
    server.nodes_are("ready", 1);
}

#[test]
fn a_leader_without_quorum_misses_nobody() {
    let Some(lan) = Lan::new("a_leader_without_quorum_misses_nobody") else { return };
    let mut others = three(&lan);
    let server = others.remove(0);
    let client = lan.client_of(&server);
    // It goes before the others, whose votes it needs to clear up.
    let cluster = Cluster { server, client };
    let server = &cluster.server;
    server.run_job("sleeper.hcl", SLEEPER);
    let alloc = server.alloc_with("sleeper", "running")["ID"].clone();
    // Nobody reaches anybody, and the one that led goes on to believe that it does.
    let away = || others.iter().chain([&cluster.client]);
    away().for_each(|agent| lan.unplug(agent));
    server.logs(&["it cannot have heard of its nodes"]);
    away().for_each(|agent| lan.plug(agent));
    eventually("the servers go on", || {
        server.cli(&["var", "put", "-force", "a", "k=v"]).status.success().then_some(())
    });
    server.nodes_are("ready", 1);
    assert_eq!(server.alloc_with("sleeper", "running")["ID"], alloc);
    assert!(!server.log().contains("a node was not heard of"));
}
