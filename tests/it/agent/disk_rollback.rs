//! Tests of servers whose disk is rolled back or cloned, as with a VM snapshot.

use std::path::Path;
use std::process::Command;

use stead_testkit::lab::{Agent, Cluster, Lan, SLEEPER, eventually};

use super::cluster::three;
use super::resize::{JOINS, leader, votes};
use crate::STEAD;

fn server_data(agent: &Agent) -> std::path::PathBuf {
    agent.dir().join("data/server")
}

/// Saves a copy of the server's Raft directory.
fn save_disk(agent: &mut Agent) {
    agent.kill();
    copy_tree(&server_data(agent), &agent.dir().join("kept"));
    agent.spawn();
    agent.wait_for_leader();
}

fn copy_tree(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-a").args([from, to]).status().unwrap().success());
}

/// Restores the saved copy and restarts the server.
fn roll_back_disk(agent: &mut Agent) {
    agent.kill();
    std::fs::remove_dir_all(server_data(agent)).unwrap();
    copy_tree(&agent.dir().join("kept"), &server_data(agent));
    agent.spawn();
}

fn wipe_and_restart(agent: &mut Agent) {
    agent.kill();
    std::fs::remove_dir_all(server_data(agent)).unwrap();
    agent.spawn();
}

#[test]
fn rolled_back_follower_is_fenced() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let mut servers = three(&lan);
    let led = eventually("there is a leader", || leader(&servers[0]));
    let follower = servers.iter().position(|server| server.ip != led).unwrap();
    let leading = servers.iter().position(|server| server.ip == led).unwrap();
    save_disk(&mut servers[follower]);
    for name in ["a", "b", "c"] {
        servers[leading].ok(&["var", "put", name, "k=v"]);
    }
    eventually("the follower has the variables", || {
        let known = servers[follower].api("/v1/vars?stale");
        (known.as_array()?.len() == 3).then_some(())
    });
    roll_back_disk(&mut servers[follower]);
    servers[follower].wait_for_log(&["this server's disk was rolled back"]);
    servers[leading].ok(&["var", "put", "d", "k=v"]);
    assert_eq!(leader(&servers[leading]).as_deref(), Some(led.as_str()), "the leader is unchanged");
    eventually("the server reports why it is fenced", || {
        let refused = servers[follower].cli(&["server", "join", "10.88.0.9"]);
        String::from_utf8_lossy(&refused.stderr).contains("move `server`").then_some(())
    });

    wipe_and_restart(&mut servers[follower]);
    eventually("the server votes as a new member", || {
        let grown = servers[leading].cli(&["operator", "grow", "-to", "3"]).status.success();
        (grown && votes(&servers[leading]).0 == 3).then_some(())
    });
    assert_eq!(servers[follower].ok(&["var", "get", "-item", "k", "d"]), "v");
}

#[test]
fn rolled_back_single_voter_fences_its_learner() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let mut cluster = Cluster::new(&lan);
    let mut learner = lan.agent("server", JOINS);
    learner.spawn();
    eventually("the second server is a learner", || {
        (votes(&cluster.server) == (1, 1)).then_some(())
    });
    cluster.server.run_job("kept.hcl", &SLEEPER.replace("sleeper", "kept"));
    let kept = cluster.server.await_alloc("kept", "running")["ID"].clone();
    save_disk(&mut cluster.server);
    for name in ["a", "b", "c", "d", "e"] {
        cluster.server.ok(&["var", "put", name, "k=v"]);
    }
    cluster.server.run_job("lost.hcl", &SLEEPER.replace("sleeper", "lost"));
    let lost = cluster.server.alloc_with("lost", "running");
    let process = cluster.client.process_of(&lost);
    eventually("the learner has the variables", || {
        let known = learner.api("/v1/vars?stale");
        (known.as_array()?.len() == 5).then_some(())
    });

    roll_back_disk(&mut cluster.server);
    cluster.server.wait_for_leader();
    learner.wait_for_log(&["this server has entries that the leader lacks"]);
    cluster.server.run_job("new.hcl", &SLEEPER.replace("sleeper", "new"));
    cluster.server.await_alloc("new", "running");
    eventually("the task of the rolled-back job stops", || (!process.exists()).then_some(()));
    assert_eq!(
        cluster.server.await_alloc("kept", "running")["ID"],
        kept,
        "the older allocation keeps running"
    );

    wipe_and_restart(&mut learner);
    eventually("the learner has the leader's jobs", || {
        let known = learner.try_api("/v1/jobs?stale")?.to_string();
        (known.contains("\"ID\":\"new\"") && !known.contains("\"ID\":\"lost\"")).then_some(())
    });
}

#[test]
fn cloned_server_is_rejected() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let mut servers = three(&lan);
    let led = eventually("there is a leader", || leader(&servers[0]));
    let copied = servers.iter().position(|server| server.ip != led).unwrap();
    let leading = servers.iter().position(|server| server.ip == led).unwrap();
    save_disk(&mut servers[copied]);
    let configuration =
        || servers[leading].api("/v1/operator/raft/configuration")["Servers"].clone();
    let before = eventually("the cluster is healthy", || {
        let health = servers[leading].cli(&["operator", "autopilot", "health", "-json"]);
        String::from_utf8_lossy(&health.stdout).contains("\"Healthy\": true").then(configuration)
    });
    let mut copy = lan.agent("server", JOINS);
    std::fs::create_dir(copy.dir().join("data")).unwrap();
    copy_tree(&servers[copied].dir().join("kept"), &server_data(&copy));
    copy.spawn();
    copy.wait_for_log(&["ERROR", "one machine is a clone of the other"]);
    assert_eq!(configuration(), before);
    servers[leading].ok(&["var", "put", "a", "k=v"]);
    assert_eq!(servers[copied].ok(&["var", "get", "-item", "k", "a"]), "v");
}

#[test]
fn server_with_two_addresses_is_not_a_clone() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let mut servers = three(&lan);
    let led = eventually("there is a leader", || leader(&servers[0]));
    let moved = servers.iter().position(|server| server.ip != led).unwrap();
    let leading = servers.iter().position(|server| server.ip == led).unwrap();
    let server = &mut servers[moved];
    server.namespace.sh("ip addr add 10.88.0.99/24 dev lan");
    let path = server.dir().join("agent.hcl");
    let text = std::fs::read_to_string(&path).unwrap();
    let text = text.replace("addresses {", "addresses {\n  rpc = \"0.0.0.0\"");
    std::fs::write(&path, format!("{text}advertise {{\n  rpc = \"10.88.0.99\"\n}}\n")).unwrap();
    server.kill();
    server.spawn();
    eventually("the membership has the new address", || {
        let servers = servers[leading].api("/v1/operator/raft/configuration")["Servers"].clone();
        let known = servers.as_array()?.iter().any(|one| one["Address"] == "10.88.0.99:4647");
        known.then_some(())
    });
    assert!(!servers[moved].log().contains("clone of the other"));
}

#[test]
fn the_first_server_finds_the_others_when_its_disk_is_lost() {
    let Some(lan) = Lan::new(STEAD) else { return };
    // Its configuration has no join address.
    let mut servers = three(&lan);
    eventually("the peers are stored", || {
        let kept = std::fs::read_to_string(servers[0].dir().join("data/servers.json"));
        kept.ok().filter(|kept| kept.contains("10.88.0.2") && kept.contains("10.88.0.3"))
    });
    // It must rejoin even if the peers are down and it restarts before they return.
    servers[1..].iter_mut().for_each(Agent::kill);
    wipe_and_restart(&mut servers[0]);
    servers[0].wait_for_log(&["lost its Raft data but had peers, so it joins"]);
    servers[0].kill();
    servers[0].spawn();
    servers[0].wait_for_log(&["server has not joined the cluster yet"]);
    servers[1..].iter_mut().for_each(Agent::spawn);
    eventually("the server votes as a new member", || {
        let grown = servers[1].cli(&["operator", "grow", "-to", "3"]).status.success();
        (grown && votes(&servers[1]).0 == 3).then_some(())
    });
    eventually("there is one cluster", || (votes(&servers[0]).0 == 3).then_some(()));
}
