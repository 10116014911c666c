//! Tests of partitions that leave a majority of the servers connected.

use std::process::Command;

use stead_testkit::lab::{Agent, CLIENT, Lan, SLEEPER, eventually, succeed};

use super::cluster::three;
use super::resize::leader;
use crate::STEAD;

/// Drops the packets that match `rule` in a netfilter hook of the agent's host.
fn block(agent: &Agent, hook: &str, rule: &str) {
    let script = format!(
        "add table inet t; add chain inet t {hook} {{ type filter hook {hook} priority -5; }}; \
         add rule inet t {hook} {rule} drop"
    );
    agent.on(|| succeed(Command::new("nft").arg(&script)));
}

/// Applies `rule` to the leader. Another server must take over, and every node must keep working.
fn leader_is_replaced(hook: &str, rule: &str) {
    let Some(mut lan) = Lan::new(STEAD) else { return };
    lan.extra = CLIENT;
    let servers = three(&lan);
    servers[0].wait_for_nodes("ready", 3);
    assert_eq!(leader(&servers[0]).as_ref(), Some(&servers[0].ip));
    block(&servers[0], hook, rule);
    let successor = eventually("all servers follow another leader", || {
        let new = leader(&servers[2]).filter(|new| *new != servers[0].ip)?;
        servers.iter().all(|it| leader(it).as_ref() == Some(&new)).then_some(new)
    });
    eventually("the health names the broken link", || {
        let out = servers[2].cli(&["operator", "autopilot", "health"]);
        let text = [out.stdout, out.stderr].concat();
        String::from_utf8_lossy(&text).contains("cannot connect to it at").then_some(())
    });
    // Each node receives an allocation, and reports its status.
    let system = SLEEPER.replace("group \"app\" {", "type = \"system\"\n group \"app\" {");
    servers[2].run_job("sleeper.hcl", &system);
    eventually("the job runs on all nodes", || {
        let allocs = servers[0].try_api("/v1/job/sleeper/allocations")?;
        let running = allocs.as_array()?.iter().filter(|it| it["ClientStatus"] == "running");
        (running.count() == 3).then_some(())
    });
    assert_eq!(leader(&servers[2]), Some(successor));
}

#[test]
fn leader_with_a_closed_port_steps_down() {
    leader_is_replaced("input", "tcp dport 4647");
}

#[test]
fn leader_that_cannot_dial_is_replaced() {
    leader_is_replaced("output", "tcp dport 4647");
}

#[test]
fn leader_that_receives_nothing_from_one_server_steps_down() {
    leader_is_replaced("input", "ip saddr 10.88.0.2");
}

#[test]
fn only_voter_with_a_closed_port_keeps_the_node_of_its_peer() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let mut voter =
        lan.agent("server", "server {\n enabled = true\n min_heartbeat_ttl = \"2s\"\n}");
    voter.spawn();
    voter.wait_for_leader();
    let client = lan.client_of(&voter);
    let mut peer = lan.agent("server", "server { enabled = true }\nclient { enabled = true }");
    peer.spawn_with(&["-join", &voter.ip]);
    voter.wait_for_nodes("ready", 2);
    block(&voter, "input", &format!("ip saddr {} tcp dport 4647", peer.ip));
    voter.wait_for_log(&["cannot connect to it at"]);
    // The client is cut off later, so its deadline passes after that of the peer's node would.
    lan.unplug(&client);
    voter.wait_for_log(&["node missed its heartbeat", "client-2"]);
    assert_eq!(voter.log().matches("node missed its heartbeat").count(), 1);
}

#[test]
fn client_finds_its_server_at_a_former_address() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let server = lan.server();
    let mut client = lan.client_of(&server);
    let stranger = lan.server();
    client.kill();
    // The configured and the advertised address are both dead.
    let config = client.dir().join("agent.hcl");
    let text = std::fs::read_to_string(&config).unwrap().replace("10.88.0.1", "10.88.0.9");
    std::fs::write(config, text).unwrap();
    let stored = r#"{"configured": ["10.88.0.9:4647"], "told": ["10.88.0.9:4647"],
                     "former": ["10.88.0.3:4647", "10.88.0.1:4647"]}"#;
    client.job("data/servers.json", stored);
    client.spawn();
    eventually("the client reaches its cluster", || leader(&client).filter(|it| *it == server.ip));
    assert_eq!(stranger.api("/v1/nodes"), serde_json::json!([]));
}
