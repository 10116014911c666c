//! Tests of joining with a token instead of copying certificate files.

use std::net::IpAddr;

use stead::setup::plan::{self, Goal, InstalledState, Join, Step};

use super::harness::{Agent, Lan, SLEEPER};
use crate::e2e::{eventually, readme_commands};

/// Writes the files of `stead setup -join` into the agent's directory.
fn as_installed(agent: &Agent, token: &str, own_address: Option<IpAddr>) {
    installed_at("10.88.0.1", agent, token, own_address);
}

fn installed_at(server: &str, agent: &Agent, token: &str, own_address: Option<IpAddr>) {
    let (server, token) = (server.to_owned(), token.to_owned());
    let goal = Goal::Installed(Some(Join { server, token, own_address, is_client: true }));
    let data = agent.dir.join("data");
    std::fs::create_dir_all(&data).unwrap();
    for step in plan::steps(&InstalledState::default(), &goal).unwrap() {
        match step {
            Step::Write { path: plan::CONFIG, text, .. } => {
                let text = format!("{text}\ndata_dir = \"{}\"\n", data.display());
                std::fs::write(agent.dir.join("agent.hcl"), text).unwrap();
            }
            Step::Write { path: plan::TOKEN, text, .. } => {
                std::fs::write(data.join("join-token"), &*text).unwrap();
            }
            _ => {}
        }
    }
}

#[test]
fn join_token_is_enough_to_join() {
    let Some(lan) = Lan::new() else { return };
    let server = "server {\n  enabled = true\n}";
    let mut first = lan.agent("server", "");
    first.configure("tls {\n  rpc = true\n}\n", server);
    first.launch();
    first.wait_for_leader();
    let token = |role: &[&str]| {
        let token = first.ok(&[&["operator", "join-token"], role].concat());
        token.trim().to_owned()
    };

    let mut client = lan.agent("client", "");
    client.configure("", "client {\n  enabled = true\n}");
    client.launch_with(&["-join", "10.88.0.1"]);
    assert!(
        client.wait_for_failure().contains("stead operator join-token"),
        "the error names the remedy"
    );
    let for_clients = token(&["-client"]);
    as_installed(&client, &for_clients, None);
    client.launch();
    first.wait_for_nodes("ready", 1);

    let left = client.dir.join("data/join-token");
    assert!(!left.exists(), "the used token is deleted");

    let mut second = lan.agent("server", "");
    second.configure("", server);
    second.launch_with(&["-join", "10.88.0.1", "-join-token", &for_clients]);
    assert!(second.wait_for_failure().contains("the join token is for clients only"));
    let corrupted = format!("A{}", &for_clients[1..]);
    second.launch_with(&["-join", "10.88.0.1", "-join-token", &corrupted]);
    assert!(second.wait_for_failure().contains("UnknownIssuer"), "only the pinned CA is trusted");
    as_installed(&second, &token(&[]), Some(second.address.parse().unwrap()));
    second.launch();
    // The second server has ACLs enabled, so all servers now enforce them.
    let root = eventually("the second server is a learner", || {
        let token = std::fs::read_to_string(second.dir.join("data/server/management.token"));
        let token = token.ok()?.trim().to_owned();
        let peers = first.cli(&["operator", "raft", "list-peers", "-token", &token]);
        let peers = String::from_utf8_lossy(&peers.stdout).into_owned();
        (peers.lines().count() == 3 && peers.contains("false")).then_some(token)
    });
    let root = ["-token", &root];
    let anonymous = first.cli(&["operator", "raft", "list-peers", "-token", ""]);
    assert!(!anonymous.status.success());

    // The certificate is stored, so a restart needs no token.
    client.kill();
    client.launch();
    client.wait_for_log(&["stead is running"]);
    eventually("the client serves requests again", || {
        client.cli(&[&["job", "status"], &root[..]].concat()).status.success().then_some(())
    });
}

/// An old server, its replacement and their node. Dropping it stops all jobs.
struct Moving {
    servers: [Agent; 2],
    node: Agent,
}

impl Drop for Moving {
    fn drop(&mut self) {
        if !self.node.is_running() {
            self.node.launch();
        }
        let last = usize::from(self.servers[1].is_running());
        self.servers[last].clear();
    }
}

#[test]
fn a_server_moves_to_other_hardware_as_the_readme_says() {
    let Some(lan) = Lan::new() else { return };
    let server = "server {\n  enabled = true\n}";
    let servers = [lan.agent("server", ""), lan.agent("server", "")];
    let mut moving = Moving { servers, node: lan.agent("client", "") };
    let Moving { servers, node } = &mut moving;
    for one in servers.iter() {
        one.configure("tls {\n  rpc = true\n}\n", server);
    }
    servers[0].launch();
    servers[0].wait_for_leader();
    let token = servers[0].ok(&["operator", "join-token", "-client"]);
    as_installed(node, token.trim(), None);
    let raw = "\nplugin \"raw_exec\" {\n  config {\n    enabled = true\n  }\n}\n";
    let allow = |node: &Agent| {
        let path = node.dir.join("agent.hcl");
        let text = std::fs::read_to_string(&path).unwrap() + raw;
        std::fs::write(path, text).unwrap();
    };
    allow(node);
    node.launch();
    servers[0].wait_for_nodes("ready", 1);
    servers[0].run_job("sleeper.hcl", SLEEPER);
    let alloc = servers[0].alloc_with("sleeper", "running")["ID"].as_str().unwrap().to_owned();
    servers[0].ok(&["var", "put", "photos", "album=1"]);
    let process = node.process_of(&alloc);

    let carried = lan.agent("carrier", "").dir.clone();
    std::fs::write(carried.join("passphrase"), "a long walk").unwrap();
    let (mut at, mut token) = (0, String::new());
    for line in readme_commands("### Other hardware") {
        let line = line.replace("/root/", "").replace("TOKEN=$(", "").replace(')', "");
        let words: Vec<&str> = line.split_whitespace().collect();
        match words.as_slice() {
            ["#", "on", "the", "old", ..] => at = 0,
            ["#", "on", "the", "new", ..] => at = 1,
            ["#", "on", "each", "node"] => {}
            ["stead", "setup", "-remove"] => servers[at].terminate(),
            ["stead", "setup"] => {
                servers[at].launch();
                servers[at].wait_for_leader();
            }
            ["stead", "setup", "-join", _, "-token", _] => {
                node.terminate();
                installed_at(&servers[1].address, node, token.trim(), None);
                allow(node);
                node.launch();
            }
            ["stead", rest @ ..] => {
                let path = |word: &&str| match *word {
                    "passphrase" | "backup.snap" => carried.join(word).display().to_string(),
                    word => word.to_owned(),
                };
                let words: Vec<String> = rest.iter().map(path).collect();
                token = servers[at].ok(&words.iter().map(String::as_str).collect::<Vec<_>>());
            }
            other => panic!("unexpected command in the documentation: {other:?}"),
        }
    }
    servers[1].wait_for_nodes("ready", 1);
    assert_eq!(servers[1].ok(&["var", "get", "-item", "album", "photos"]), "1");
    eventually("the allocation's log is readable through the new server", || {
        (servers[1].ok(&["alloc", "logs", "-stdout", &alloc]) == "out\n").then_some(())
    });
    assert_eq!(servers[1].alloc_with("sleeper", "running")["ID"], alloc.as_str());
    assert!(process.exists(), "the task kept running");
}
