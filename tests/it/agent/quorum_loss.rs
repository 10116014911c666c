//! Tests of quorum loss: requests fail fast, and a forced recovery continues with the surviving
//! server.

use std::process::Stdio;
use std::time::{Duration, Instant};

use stead_testkit::lab::{Agent, Lan, eventually};

use super::alerts::{URL, await_alert, receiver_on};
use super::cluster::three;
use super::forwarding::assert_response_contains;
use super::resize::{JOINS, votes};
use crate::STEAD;

/// Waits until the command fails within a second, and returns its stderr.
fn fails_fast(agent: &Agent, args: &[&str]) -> String {
    eventually(&format!("{args:?} fails fast"), || {
        let started = Instant::now();
        let out = agent.cli(args);
        let is_quick = started.elapsed() < Duration::from_secs(1);
        let stderr = String::from_utf8_lossy(&out.stderr).into_owned();
        (is_quick && !out.status.success()).then_some(stderr)
    })
}

#[test]
fn last_of_three_servers_recovers_alone() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let mut servers = three(&lan);
    let (last, others) = servers.split_first_mut().unwrap();
    last.ok(&["var", "put", "a", "k=v"]);
    let client = lan.client_of(last);
    let early = last.cli(&["operator", "raft", "recover", "-yes"]);
    assert!(String::from_utf8_lossy(&early.stderr).contains("nothing to recover"));
    others.iter_mut().for_each(Agent::kill);

    let refused = fails_fast(last, &["var", "put", "b", "k=v"]);
    let passed_on = fails_fast(&client, &["var", "put", "b", "k=v"]);
    let read = last.cli(&["var", "list"]);
    assert!(String::from_utf8_lossy(&read.stdout).contains('a'), "stale reads still work");
    let marked = String::from_utf8_lossy(&read.stderr).into_owned();
    assert!(marked.contains("may be stale"), "{marked}");
    for stderr in [refused, passed_on, marked] {
        let expected = "No cluster leader: 2 of 3 voting servers must be reachable";
        assert!(
            stderr.contains(expected) && stderr.contains("stead operator raft recover"),
            "{stderr}"
        );
    }
    assert_response_contains(last, "/v1/vars?stale", "x-nomad-knownleader: false");
    assert_response_contains(last, "/v1/vars?stale", "\"Path\":\"a\"");

    let shown = last.cli(&["operator", "raft", "recover"]);
    let peers = String::from_utf8_lossy(&shown.stdout).into_owned();
    assert!(!shown.status.success() && peers.contains("10.88.0.3:4647"), "{peers}");
    let mut recover = last.command(&["operator", "raft", "recover", "-yes"]);
    recover.stdout(Stdio::piped()).stderr(Stdio::piped());
    let recovering = last.on(|| recover.spawn().unwrap());
    // Restart the agent, as systemd would.
    last.restart_after_exit();
    let out = recovering.wait_with_output().unwrap();
    assert_eq!(
        String::from_utf8_lossy(&out.stdout),
        "Recovery complete: this server is now a single-server cluster\n"
    );
    assert_eq!((last.ok(&["var", "get", "-item", "k", "a"]).as_str(), votes(last)), ("v", (1, 0)));
    last.ok(&["var", "put", "b", "k=alone"]);

    // The removed servers return, and form a majority of their old membership.
    others.iter_mut().for_each(Agent::spawn);
    for other in &mut *others {
        // They have a quorum, but are fenced, usually before their election.
        let write = ["var", "put", "b", "k=beside"];
        let is_fenced =
            |stderr: &str| stderr.contains("removed by a forced recovery").then_some(());
        eventually("a removed server reports that it is fenced", || {
            is_fenced(&fails_fast(other, &write))
        });
    }
    assert_eq!(last.ok(&["var", "get", "-item", "k", "b"]), "alone");
    for other in &mut *others {
        other.kill();
        std::fs::remove_dir_all(other.dir().join("data")).unwrap();
        other.spawn();
    }
    assert!(last.ok(&["operator", "grow", "-to", "3"]).starts_with("3 voters"));
    assert_eq!(others[1].ok(&["var", "get", "-item", "k", "b"]), "alone");

    others.iter_mut().for_each(Agent::kill);
    assert_recovers_with_peers_json(last);
}

/// Recovers the last server with Nomad's `peers.json`, after a first attempt with a wrong address.
fn assert_recovers_with_peers_json(last: &mut Agent) {
    last.kill();
    let directory = last.dir().join("data/server/raft");
    std::fs::create_dir_all(&directory).unwrap();
    std::fs::write(directory.join("peers.json"), r#"["10.88.0.9:4647"]"#).unwrap();
    last.spawn();
    let stderr = last.wait_for_failure();
    assert!(stderr.contains("no cluster member has ID `` or address `10.88.0.9:4647`"), "{stderr}");
    let peers = r#"[{"id": "adf4238a-882b-9ddc-4a9d-5b6758e4159e", "address": "10.88.0.1:4647", "non_voter": false}]"#;
    std::fs::write(directory.join("peers.json"), peers).unwrap();
    last.spawn();
    last.wait_for_leader();
    assert_eq!(votes(last), (1, 0));
    assert!(!directory.join("peers.json").exists());
    last.ok(&["var", "put", "c", "k=v"]);
}

#[test]
fn recovery_is_cancelled_when_peers_return() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let mut servers = three(&lan);
    let (last, others) = servers.split_first_mut().unwrap();
    others.iter_mut().for_each(Agent::kill);
    fails_fast(last, &["var", "put", "a", "k=v"]);
    let mut recover = last.command(&["operator", "raft", "recover", "-yes"]);
    recover.stdout(Stdio::piped()).stderr(Stdio::piped());
    let recovering = last.on(|| recover.spawn().unwrap());
    last.wait_for_exit();
    others.iter_mut().for_each(Agent::spawn);
    others.iter().for_each(Agent::wait_for_leader);
    others[0].ok(&["var", "put", "a", "k=told"]);
    last.spawn();
    let out = recovering.wait_with_output().unwrap();
    let stderr = String::from_utf8_lossy(&out.stderr).into_owned();
    assert!(stderr.contains("other servers of this cluster are reachable again"), "{stderr}");
    assert_eq!(
        (last.ok(&["var", "get", "-item", "k", "a"]).as_str(), votes(last)),
        ("told", (3, 0))
    );
}

#[test]
fn server_that_lost_its_disk_becomes_a_voter_again() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let mut servers = three(&lan);
    servers[0].ok(&["var", "put", "a", "k=v"]);
    let lost = &mut servers[2];
    lost.kill();
    std::fs::remove_dir_all(lost.dir().join("data")).unwrap();
    lost.spawn();
    // The address now belongs to a new server, which is a learner.
    eventually("the new server is a learner", || (votes(&servers[0]) == (3, 1)).then_some(()));
    eventually("the old identity is listed as failed", || {
        let members = servers[1].ok(&["server", "members"]);
        (members.matches("failed").count() == 1).then_some(())
    });
    assert!(servers[0].ok(&["operator", "grow", "-to", "3"]).starts_with("3 voters"));
    // The new server's vote counts.
    servers[1].kill();
    servers[0].ok(&["var", "put", "b", "k=v"]);
    assert_eq!(servers[2].ok(&["var", "get", "-item", "k", "a"]), "v");
}

#[test]
fn node_without_servers_fails_fast() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let mut server = lan.server();
    let client = lan.client_of(&server);
    server.kill();
    let refused = fails_fast(&client, &["var", "put", "a", "k=v"]);
    assert!(refused.contains("server at 10.88.0.1:4647"), "{refused}");
    server.spawn();
    server.wait_for_leader();
    client.ok(&["var", "put", "a", "k=v"]);
}

#[test]
fn client_fences_old_servers_while_the_survivor_is_down() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let mut servers = three(&lan);
    let (last, others) = servers.split_first_mut().unwrap();
    let receivers = [receiver_on(last)];
    last.ok(&["alert", "add", "webhook", URL]);
    others.iter_mut().for_each(Agent::kill);
    last.kill();
    last.job("data/server/peers.json", r#"["10.88.0.1:4647"]"#);
    last.spawn();
    let mut client = lan.client_of(last);
    eventually("the client has stored the notice", || {
        let stored = std::fs::read_to_string(client.dir().join("data/servers.json")).ok()?;
        stored.contains("survivor").then_some(())
    });

    // With no witness, the old servers form a quorum.
    last.kill();
    client.kill();
    others.iter_mut().for_each(Agent::spawn);
    let write = ["var", "put", "-force", "a", "k=old"];
    eventually("the old servers lead", || others[0].cli(&write).status.success().then_some(()));
    client.spawn();
    for other in &*others {
        other.wait_for_log(&["removed by a forced recovery"]);
        other.fails(&write, "removed by a forced recovery");
    }

    last.spawn();
    let subject = format!("removed server {}", others[0].name());
    await_alert(&receivers, &subject, "firing");
    others[0].kill();
    await_alert(&receivers, &subject, "resolved");
}

#[test]
fn moved_server_that_lost_its_state_does_not_wait_for_the_old_host() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let (mut old, mut new) = (lan.server(), lan.agent("server", JOINS));
    new.spawn();
    let shrink = ["operator", "shrink", "-to", "1", "-keep", new.name()];
    eventually("the new server is the voter", || old.cli(&shrink).status.success().then_some(()));
    old.kill();
    let remove = ["server", "force-leave", "server-1"];
    eventually("the old server is removed", || new.cli(&remove).status.success().then_some(()));
    new.terminate();
    std::fs::remove_dir_all(new.dir().join("data/server")).unwrap();
    new.spawn();
    let write = ["var", "put", "-force", "a", "k=v"];
    eventually("the server leads", || new.cli(&write).status.success().then_some(()));
}
