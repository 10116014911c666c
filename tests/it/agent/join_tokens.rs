//! Tests of joining with a token instead of copying certificate files.

use std::net::IpAddr;

use stead::setup::plan::{self, Goal, InstalledState, Join, Step};
use stead_testkit::lab::{Agent, Lan, eventually};

use crate::STEAD;

/// Writes the files of `stead setup -join` into the agent's directory.
fn as_installed(agent: &Agent, token: &str, own_address: Option<IpAddr>) {
    let (server, token) = ("10.88.0.1".to_owned(), token.to_owned());
    let goal = Goal::Installed(Some(Join { server, token, own_address, is_client: true }));
    let data = agent.dir().join("data");
    std::fs::create_dir_all(&data).unwrap();
    for step in plan::steps(&InstalledState::default(), &goal).unwrap() {
        match step {
            Step::Write { path: plan::CONFIG, text, .. } => {
                let text = format!("{text}\ndata_dir = \"{}\"\n", data.display());
                std::fs::write(agent.dir().join("agent.hcl"), text).unwrap();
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
    let Some(lan) = Lan::new(STEAD) else { return };
    let server = "server {\n  enabled = true\n}";
    let mut first = lan.agent("server", "");
    first.configure("tls {\n  rpc = true\n}\n", server);
    first.spawn();
    first.wait_for_leader();
    let token = |role: &[&str]| {
        let out = first.cli(&[&["operator", "join-token"], role].concat());
        let hint = String::from_utf8_lossy(&out.stderr);
        assert!(hint.contains(" -client "), "the new host must run jobs: {hint}");
        assert_eq!(hint.contains("-server"), role.is_empty(), "{hint}");
        assert_eq!(hint.contains("-grow"), role.is_empty(), "{hint}");
        String::from_utf8(out.stdout).unwrap().trim().to_owned()
    };

    let mut client = lan.agent("client", "");
    client.configure("", "client {\n  enabled = true\n}");
    client.spawn_with(&["-join", "10.88.0.1"]);
    assert!(
        client.wait_for_failure().contains("stead operator join-token"),
        "the error names the remedy"
    );
    let for_clients = token(&["-client"]);
    as_installed(&client, &for_clients, None);
    client.spawn();
    first.wait_for_nodes("ready", 1);

    let left = client.dir().join("data/join-token");
    assert!(!left.exists(), "the used token is deleted");

    let mut second = lan.agent("server", "");
    second.configure("", server);
    second.spawn_with(&["-join", "10.88.0.1", "-join-token", &for_clients]);
    assert!(second.wait_for_failure().contains("the join token is for clients only"));
    let corrupted = format!("A{}", &for_clients[1..]);
    second.spawn_with(&["-join", "10.88.0.1", "-join-token", &corrupted]);
    assert!(second.wait_for_failure().contains("UnknownIssuer"), "only the pinned CA is trusted");
    as_installed(&second, &token(&[]), Some(second.ip.parse().unwrap()));
    second.spawn();
    // The second server has ACLs enabled, so all servers now enforce them.
    let root = eventually("the second server is a learner", || {
        let token = std::fs::read_to_string(second.dir().join("data/server/management.token"));
        let token = token.ok()?.trim().to_owned();
        let peers = first.cli(&["operator", "raft", "list-peers", "-token", &token]);
        let peers = String::from_utf8_lossy(&peers.stdout).into_owned();
        (peers.lines().count() == 3 && peers.contains("false")).then_some(token)
    });
    let root = ["-token", &root];
    first.fails(&["operator", "raft", "list-peers", "-token", ""], "Permission denied");

    // The certificate is stored, so a restart needs no token.
    client.kill();
    client.spawn();
    client.wait_for_log(&["stead is running"]);
    eventually("the client serves requests again", || {
        client.cli(&[&["job", "status"], &root[..]].concat()).status.success().then_some(())
    });
}
