//! Tests of request forwarding: followers and client-only agents serve the whole API, also during a
//! leader change.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::process::Stdio;
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use serde_json::Value;
use stead_testkit::lab::{Agent, Lan, SLEEPER, client_of, eventually};

use super::client_join::piped;
use super::resize::leader;
use crate::STEAD;

/// Configuration of one of three servers that share a single seed address.
const EXPECT_THREE: &str = r#"
server {
  enabled          = true
  bootstrap_expect = 3
  server_join {
    retry_join = ["10.88.0.2"]
  }
}
"#;

/// Starts the servers of one cluster, and returns the leader first.
fn three(lan: &Lan, more: &str) -> Vec<Agent> {
    let mut servers: Vec<Agent> = Vec::new();
    for _ in 0..3 {
        let mut server = lan.agent("server", &format!("{EXPECT_THREE}{more}"));
        server.spawn();
        servers.push(server);
    }
    servers.iter().for_each(Agent::wait_for_leader);
    sort_leader_first(&mut servers);
    servers
}

fn sort_leader_first(servers: &mut [Agent]) {
    let first = eventually("all servers report the same leader", || {
        let known: Vec<_> = servers.iter().map(leader).collect();
        let first = known.first()?.clone()?;
        known.iter().all(|one| one.as_ref() == Some(&first)).then_some(first)
    });
    servers.sort_by_key(|server| server.ip != first);
}

/// Sends a request and reads its response until `word` appears.
pub(super) fn assert_response_contains(agent: &Agent, path: &str, word: &str) {
    agent.on(|| {
        let mut stream = TcpStream::connect(("127.0.0.1", 4646)).unwrap();
        write!(stream, "GET {path} HTTP/1.1\r\nHost: x\r\n\r\n").unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
        let (mut received, mut chunk) = (String::new(), [0; 4096]);
        while !received.contains(word) {
            let length = stream.read(&mut chunk).unwrap();
            assert!(length > 0, "{path}: the response ended early: {received}");
            received.push_str(&String::from_utf8_lossy(&chunk[..length]));
        }
    });
}

/// Runs the common job commands against `agent`.
fn assert_serves_api(agent: &Agent, name: &str) {
    let action = "action \"greet\" {\ncommand = \"/bin/echo\"\nargs = [\"hi\"]\n}\nresources {";
    let job = SLEEPER.replace("\"sleeper\"", &format!("\"{name}\"")).replace("resources {", action);
    agent.run_job(&format!("{name}.hcl"), &job);
    let alloc = agent.alloc_with(name, "running");
    assert_eq!(agent.ok(&["action", "-i=false", "-job", name, "greet"]), "hi\n");
    assert!(agent.ok(&["job", "status", name]).contains("running"));
    assert!(agent.ok(&["node", "status"]).contains("ready"));
    assert_eq!(agent.ok(&["server", "members"]).lines().count(), 4);

    agent.on(|| {
        let mut followed = agent
            .command(&["alloc", "logs", "-f", "-stdout", &alloc])
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut line = String::new();
        BufReader::new(followed.stdout.take().unwrap()).read_line(&mut line).unwrap();
        followed.kill().unwrap();
        followed.wait().unwrap();
        assert_eq!(line, "out\n");
    });
    assert_eq!(piped(agent, &alloc, &["cat"], b"to and fro\n"), b"to and fro\n");
    let ended = agent.cli(&["alloc", "exec", "-i=false", &alloc, "/bin/sh", "-c", "exit 7"]);
    assert_eq!(ended.status.code(), Some(7), "{}", String::from_utf8_lossy(&ended.stderr));
    assert_response_contains(
        agent,
        &format!("/v1/event/stream?topic=Job:{name}&index=1"),
        "JobRegistered",
    );
    agent.ok(&["var", "put", &format!("nomad/jobs/{name}"), "k=v"]);

    let mut job = agent.api(&format!("/v1/job/{name}"));
    std::thread::scope(|scope| {
        // The end of the deployment also modifies the job.
        scope.spawn(move || {
            eventually("a blocking query returns the stopped job", || {
                job = agent.api(&format!("/v1/job/{name}?index={}&wait=60s", job["ModifyIndex"]));
                (job["Stop"] == true).then_some(())
            });
        });
        agent.ok(&["job", "stop", "-detach", name]);
    });
    agent.await_alloc(name, "complete");
}

#[test]
fn followers_and_clients_serve_the_api_across_a_leader_change() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let all = "10.88.0.2\", \"10.88.0.3\", \"10.88.0.4";
    let mut client = lan.agent("client", &client_of(all));
    let mut servers = three(&lan, "");
    client.spawn();
    client.wait_for_nodes("ready", 1);
    assert_serves_api(&client, "through-the-client");
    assert_serves_api(&servers[1], "through-a-follower");

    let old = servers[0].ip.clone();
    servers[0].kill();
    let killed = Instant::now();
    client.run_job("after.hcl", &SLEEPER.replace("\"sleeper\"", "\"after\""));
    eprintln!("a job was registered {:?} after the leader was killed", killed.elapsed());
    client.await_alloc("after", "running");
    let follower =
        servers.iter().skip(1).find(|server| leader(&client).as_ref() != Some(&server.ip));
    let follower = follower.unwrap();
    assert_serves_api(follower, "after-the-leader");
    let kept = follower.ok(&["var", "get", "-item", "k", "nomad/jobs/through-the-client"]);
    assert_eq!(kept, "v", "a variable encrypted by the old leader is readable");

    servers[0].spawn();
    servers[0].wait_for_leader();
    assert_ne!(leader(&servers[0]), Some(old));
    assert!(servers[0].ok(&["job", "status", "after"]).contains("running"));

    // Without a quorum there is no leader, and only stale reads work.
    servers[0].kill();
    servers[1].kill();
    for agent in [&client, &servers[2]] {
        // The remaining server may consider itself leader for two more seconds.
        eventually("the agent reports that there is no leader", || {
            let read = agent.cli(&["job", "status"]);
            let output = String::from_utf8_lossy(&read.stderr).into_owned();
            (read.status.success() && output.contains("No cluster leader")).then_some(())
        });
        assert_response_contains(agent, "/v1/jobs?stale", "x-nomad-knownleader: false");
    }
}

#[test]
fn graceful_shutdown_transfers_leadership() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let mut servers = three(&lan, "");
    let old = servers[0].ip.clone();
    servers[0].terminate();
    // Without a leadership transfer, an election would only be starting now.
    let now: Vec<_> = servers[1..].iter().filter_map(leader).collect();
    assert!(now.iter().any(|leader| *leader != old), "no server took over from {old}: {now:?}");
}

#[test]
fn combined_agents_serve_each_others_allocations() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let raw_exec = "client {\n  enabled = true\n}\nplugin \"raw_exec\" {\n  config {\n    enabled = true\n  }\n}";
    let agents = &three(&lan, raw_exec);
    agents[0].wait_for_nodes("ready", 3);
    let everywhere = SLEEPER.replace("\"sleeper\" {", "\"sleeper\" {\n  type = \"system\"");
    agents[1].run_job("sleeper.hcl", &everywhere);
    let allocs = eventually("the job runs on all nodes", || {
        let allocs = agents[2].api("/v1/job/sleeper/allocations");
        let allocs: Vec<Value> = allocs.as_array()?.clone();
        let run = allocs.iter().filter(|alloc| alloc["ClientStatus"] == "running").count();
        (run == 3).then_some(allocs)
    });
    for agent in agents {
        for alloc in &allocs {
            let id = alloc["ID"].as_str().unwrap();
            eventually("every agent serves the log", || {
                (agent.cli(&["alloc", "logs", "-stdout", id]).stdout == b"out\n").then_some(())
            });
            let node = alloc["NodeID"].as_str().unwrap();
            agent.ok(&["node", "meta", "apply", "-node-id", node, "seen=yes"]);
        }
    }
}

#[test]
fn dev_server_cannot_join_a_cluster() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let mut server = lan.agent("server", EXPECT_THREE);
    let config = server.dir().join("agent.hcl");
    let kept = std::fs::read_to_string(&config).unwrap();
    let lines = kept.lines().filter(|line| !line.starts_with("data_dir"));
    std::fs::write(&config, lines.collect::<Vec<_>>().join("\n")).unwrap();
    server.spawn_with(&["-dev"]);
    let output = server.wait_for_failure();
    assert!(output.contains("server_join") && output.contains("-data-dir"), "{output}");
}

#[test]
fn follower_does_not_wait_for_a_hung_leader() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let mut grown = three(&lan, "");
    let (old, follower) = (&grown[0], &grown[1]);
    old.signal(Signal::SIGSTOP);
    // This write may or may not succeed. The keepalive alone would end it after 20 s.
    let started = Instant::now();
    let first = follower.cli(&["var", "put", "-force", "one", "k=1"]);
    assert!(started.elapsed().as_secs() < 19, "only the keepalive ended the write: {first:?}");
    eventually("the next write succeeds", || {
        follower.cli(&["var", "put", "-force", "two", "k=2"]).status.success().then_some(())
    });
    old.signal(Signal::SIGCONT);

    // Only the leader tracks failed peers, but every server reports them.
    grown[0].kill();
    for asked in &grown[1..] {
        eventually("one server is listed as failed", || {
            let members = asked.ok(&["server", "members"]);
            (members.matches("failed").count() == 1).then_some(())
        });
    }
}

#[test]
fn server_id_reaches_a_follower_through_its_node() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let servers = three(&lan, "enable_debug = true\nclient { enabled = true }");
    servers[0].wait_for_nodes("ready", 3);
    for target in &servers {
        let name = target.api("/v1/agent/self")["member"]["Name"].as_str().unwrap().to_owned();
        let path = format!("/v1/agent/host?server_id={name}");
        let host: Value = eventually("the server responds", || servers[1].try_api(&path));
        let mut addresses = host["Network"].as_array().unwrap().iter();
        assert!(addresses.any(|one| one["address"] == target.ip), "{name}: {host}");
    }
}
