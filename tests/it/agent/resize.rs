//! Tests of growing from one server to three and back, and of servers that change address.

use std::process::Stdio;

use stead_testkit::lab::{Agent, Lan, SLEEPER, eventually};

use crate::STEAD;

/// Configuration of a server that joins the first one.
pub(super) const JOINS: &str =
    "server {\n  enabled = true\n  server_join {\n    retry_join = [\"10.88.0.1\"]\n  }\n}";

/// Starts the first server, which is also a client.
fn first(lan: &Lan) -> Agent {
    let mut first = lan.agent(
        "server",
        "server {\n  enabled = true\n}\nclient {\n  enabled = true\n}\nplugin \"raw_exec\" {\n  config {\n    enabled = true\n  }\n}",
    );
    first.spawn();
    first.wait_for_leader();
    first.wait_for_nodes("ready", 1);
    first
}

/// Returns the number of voters and learners known to `agent`.
pub(super) fn votes(agent: &Agent) -> (usize, usize) {
    let servers = agent.try_api("/v1/operator/raft/configuration?stale").unwrap_or_default();
    let servers = servers["Servers"].as_array().cloned().unwrap_or_default();
    let voters = servers.iter().filter(|server| server["Voter"] == true).count();
    (voters, servers.len() - voters)
}

pub(super) fn leader(agent: &Agent) -> Option<String> {
    agent.try_api("/v1/status/leader")?.as_str()?.strip_suffix(":4647").map(str::to_owned)
}

#[test]
fn one_server_grows_to_three_and_survives_a_loss() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let mut first = first(&lan);
    let one = &first;
    one.run_job("sleeper.hcl", SLEEPER);
    let alloc = one.await_alloc("sleeper", "running")["ID"].clone();
    one.ok(&["var", "put", "a", "k=v"]);
    let even = one.cli(&["operator", "grow", "-to", "2"]);
    let output = String::from_utf8_lossy(&even.stderr).into_owned();
    assert!(!even.status.success() && output.contains("choose an odd number"), "{output}");

    // The command waits for the missing servers. After it is killed, running it again resumes.
    let mut command = one.command(&["operator", "grow", "-to", "3"]);
    let mut killed = one.on(|| command.stderr(Stdio::piped()).spawn().unwrap());
    let mut output = String::new();
    let mut reader = std::io::BufReader::new(killed.stderr.take().unwrap());
    std::io::BufRead::read_line(&mut reader, &mut output).unwrap();
    assert_eq!(output, "waiting: 2 more servers must join\n");
    killed.kill().unwrap();
    killed.wait().unwrap();
    let mut others = [lan.agent("server", JOINS), lan.agent("server", JOINS)];
    others.iter_mut().for_each(Agent::spawn);
    eventually("both servers are learners", || (votes(one) == (1, 2)).then_some(()));
    assert_eq!(others[0].ok(&["var", "get", "-item", "k", "a"]), "v", "a learner serves reads");
    let grown = one.ok(&["operator", "grow", "-to", "3"]);
    assert!(grown.starts_with("3 voters: "), "{grown}");
    assert_eq!(votes(one), (3, 0));
    assert_eq!(one.ok(&["operator", "grow", "-to", "3"]), grown, "the command is idempotent");
    let health = one.ok(&["operator", "autopilot", "health"]);
    assert!(health.contains("Healthy: true") && health.contains("FailureTolerance: 1"), "{health}");
    assert!(!health.contains("0001-01-01"), "every server has a stable-since time: {health}");

    // Losing the original server loses no data.
    first.kill();
    eventually("another server is the leader", || {
        leader(&others[0]).filter(|leader| *leader != first.ip)
    });
    others[0].ok(&["var", "put", "b", "k=new"]);
    assert_eq!(
        others[1].ok(&["var", "get", "-item", "k", "a"]),
        "v",
        "the encryption key was shared"
    );
    let lost = format!("{}:4647", first.ip);
    eventually("a transfer to the dead server is rejected", || {
        let out =
            others[0].cli(&["operator", "raft", "transfer-leadership", "-peer-address", &lost]);
        String::from_utf8_lossy(&out.stderr).contains("is unreachable").then_some(())
    });
    first.spawn();
    first.wait_for_leader();
    assert_eq!(first.await_alloc("sleeper", "running")["ID"], alloc);

    assert_shrinks_to(&first, &mut others);
}

/// Shrinks the cluster to the voter `one`. The others stay learners and can then be removed.
fn assert_shrinks_to(one: &Agent, others: &mut [Agent]) {
    let id = |agent: &Agent, address: &str| {
        let servers = agent.api("/v1/operator/raft/configuration")["Servers"].clone();
        let at = format!("{address}:4647");
        let found = servers.as_array().unwrap().iter().find(|s| s["Address"] == at.as_str());
        found.unwrap()["ID"].as_str().unwrap().to_owned()
    };
    let other = id(one, "10.88.0.3");
    assert_eq!(
        one.ok(&["operator", "raft", "transfer-leadership", "-peer-id", &other]),
        "Success\n"
    );
    eventually("another server is the leader", || {
        leader(one).filter(|leader| leader == "10.88.0.3")
    });
    let refused = one.cli(&["operator", "raft", "remove-peer", "-peer-id", &id(one, "10.88.0.2")]);
    assert!(String::from_utf8_lossy(&refused.stderr).contains("operator shrink"));
    let shrunk = one.ok(&["operator", "shrink", "-to", "1"]);
    assert_eq!(shrunk, "1 voter: server-1\n");
    assert_eq!(votes(one), (1, 2));
    let refused = one.cli(&["server", "force-leave", "server-3"]);
    assert!(String::from_utf8_lossy(&refused.stderr).contains("is alive"), "{refused:?}");
    others.iter_mut().for_each(Agent::kill);
    assert_eq!(one.ok(&["var", "get", "-item", "k", "b"]), "new");
    one.ok(&["var", "put", "c", "k=alone"]);
    one.ok(&["operator", "raft", "remove-peer", "-peer-id", &id(one, "10.88.0.2")]);
    eventually("the dead server can be removed", || {
        one.cli(&["server", "force-leave", "server-3"]).status.success().then_some(())
    });
    assert_eq!(votes(one), (1, 0));
}

#[test]
fn voter_change_is_atomic_across_a_leader_crash() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let first = first(&lan);
    let mut others = [lan.agent("server", JOINS), lan.agent("server", JOINS)];
    // Rebind to drop it before the others, because any server may end up as the voter.
    let mut first = first;
    others.iter_mut().for_each(Agent::spawn);
    eventually("both servers are learners", || (votes(&first) == (1, 2)).then_some(()));
    for round in 0..4 {
        let to = if round % 2 == 0 { "3" } else { "1" };
        let mut command = first.command(&["operator", "grow", "-to", to]);
        let mut growing = first.on(|| command.stderr(Stdio::null()).spawn().unwrap());
        // Kill at a different point each round. The change takes tens of milliseconds.
        std::thread::park_timeout(std::time::Duration::from_millis(10 + 15 * round));
        first.kill();
        growing.kill().unwrap_or_default();
        growing.wait().unwrap();
        first.spawn();
        first.wait_for_leader();
        let (voters, learners) = votes(&first);
        assert!(
            [(1, 2), (3, 0)].contains(&(voters, learners)),
            "{voters} voters, {learners} learners"
        );
        let grown = first.ok(&["operator", "grow", "-to", to]);
        assert!(grown.starts_with(to), "{grown}");
    }
}

#[test]
fn a_snapshot_of_another_cluster_reaches_every_server() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let first = first(&lan);
    let mut others = [lan.agent("server", JOINS), lan.agent("server", JOINS)];
    // Rebind to drop it before the others, whose votes the cleanup needs.
    let mut first = first;
    others.iter_mut().for_each(Agent::spawn);
    assert!(first.ok(&["operator", "grow", "-to", "3"]).starts_with("3 voters"));

    let elsewhere = lan.server();
    elsewhere.ok(&["var", "put", "a", "k=from-elsewhere"]);
    let at = |name: &str| elsewhere.dir().join(name).display().to_string();
    let (passphrase, file) = (at("passphrase"), at("backup.snap"));
    std::fs::write(&passphrase, "a long walk").unwrap();
    elsewhere.ok(&["operator", "snapshot", "save", "-passphrase-file", &passphrase, &file]);
    let restore = ["operator", "snapshot", "restore", "-passphrase-file", &passphrase, &file];
    assert_eq!(others[0].ok(&restore), "Snapshot Restored\n", "any server accepts the restore");
    first.kill();
    eventually("another server is the leader", || {
        leader(&others[0]).filter(|leader| *leader != first.ip)
    });
    for server in &others {
        assert_eq!(server.ok(&["var", "get", "-item", "k", "a"]), "from-elsewhere");
    }
    others[1].ok(&["var", "put", "b", "k=v"]);
}

/// Changes the host's address and restarts its agent with it.
pub(super) fn move_to(lan: &Lan, agent: &mut Agent, address: &str, more: &str) {
    agent.kill();
    let (old, new) = (format!("{}/24", agent.ip), format!("{address}/24"));
    for change in [["addr", "del", &old], ["addr", "add", &new]] {
        let mut ip = std::process::Command::new("ip");
        assert!(agent.on(|| ip.args(change).args(["dev", "lan"]).status().unwrap()).success());
    }
    address.clone_into(&mut agent.ip);
    agent.configure(&lan.authority.certify(&agent.dir().join("tls"), "server.global.nomad"), more);
    agent.spawn();
}

/// Repeats `server join` until it succeeds, and returns its warnings.
fn join(server: &Agent, address: &str) -> String {
    eventually("the join is accepted", || {
        let out = server.cli(&["server", "join", address]);
        out.stdout.starts_with(b"Joined").then(|| String::from_utf8_lossy(&out.stderr).into_owned())
    })
}

#[test]
fn servers_keep_their_identity_when_addresses_change() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let mut one = lan.agent("server", "server {\n  enabled = true\n}");
    one.spawn();
    one.wait_for_leader();
    let mut others = [lan.agent("server", JOINS), lan.agent("server", JOINS)];
    others.iter_mut().for_each(Agent::spawn);
    assert!(one.ok(&["operator", "grow", "-to", "3"]).starts_with("3 voters"));
    one.ok(&["var", "put", "a", "k=v"]);
    let known = |agent: &Agent, addresses: [&str; 3]| {
        eventually(&format!("all are known at {addresses:?}"), || {
            let out = agent.cli(&["operator", "raft", "list-peers"]);
            let peers = String::from_utf8_lossy(&out.stdout).into_owned();
            addresses.iter().all(|address| peers.contains(&format!("{address}:4647"))).then_some(())
        });
    };
    // Move a follower, then the leader. Two of the three can always reach each other.
    move_to(&lan, &mut others[0], "10.88.0.102", JOINS);
    known(&others[1], ["10.88.0.1", "10.88.0.102", "10.88.0.3"]);
    move_to(&lan, &mut one, "10.88.0.101", "server {\n  enabled = true\n}");
    known(&others[1], ["10.88.0.101", "10.88.0.102", "10.88.0.3"]);
    for server in [&one, &others[0], &others[1]] {
        assert_eq!(server.ok(&["var", "get", "-item", "k", "a"]), "v");
        assert_eq!(votes(server), (3, 0));
    }

    // Move all servers at once. Only the configured join address is still valid.
    let joins = JOINS.replace("10.88.0.1", "10.88.0.201");
    let [two, three] = &mut others;
    let mut servers = [&mut one, two, three];
    for server in &mut servers {
        server.kill();
    }
    for (number, server) in (201..).zip(&mut servers) {
        move_to(&lan, server, &format!("10.88.0.{number}"), &joins);
    }
    for server in &servers {
        known(server, ["10.88.0.201", "10.88.0.202", "10.88.0.203"]);
        assert_eq!(server.ok(&["var", "get", "-item", "k", "a"]), "v");
    }

    // Move them again with a stale configuration. The operator supplies an address.
    for server in &mut servers {
        server.kill();
    }
    for (number, server) in (211..).zip(&mut servers) {
        move_to(&lan, server, &format!("10.88.0.{number}"), &joins);
    }
    // Nomad's gossip port is accepted too.
    assert!(join(servers[0], "10.88.0.212:4648").contains("`server-3` does not respond"));
    servers[0].wait_for_leader();
    join(servers[0], "10.88.0.213");
    for server in &servers {
        known(server, ["10.88.0.211", "10.88.0.212", "10.88.0.213"]);
        assert_eq!(server.ok(&["var", "get", "-item", "k", "a"]), "v");
    }

    // Or use the same `peers.json` on all servers, as Nomad's documentation describes.
    let peer = |number| {
        format!(
            r#"{{"id": "adf4238a-{number}", "address": "10.88.0.{number}:4647", "non_voter": false}}"#
        )
    };
    let peers = format!("[{}, {}, {}]", peer(221), peer(222), peer(223));
    for server in &mut servers {
        server.kill();
        let directory = server.dir().join("data/server/raft");
        std::fs::create_dir_all(&directory).unwrap();
        std::fs::write(directory.join("peers.json"), &peers).unwrap();
    }
    for (number, server) in (221..).zip(&mut servers) {
        move_to(&lan, server, &format!("10.88.0.{number}"), &joins);
    }
    for server in servers {
        known(server, ["10.88.0.221", "10.88.0.222", "10.88.0.223"]);
        assert_eq!(server.ok(&["var", "get", "-item", "k", "a"]), "v");
        assert!(!server.dir().join("data/server/raft/peers.json").exists());
    }
}
