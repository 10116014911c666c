//! Tests of the audit log, on real agents.

use serde_json::Value;
use stead_testkit::lab::{Agent, Lan, client_of, eventually};

use crate::STEAD;

const SERVER: &str = "server {\n  enabled = true\n}\nacl {\n  enabled = true\n}\n";

/// Starts a server, and returns it with the secret of the admin `anna`.
fn server(lan: &Lan) -> (Agent, String) {
    let mut server = lan.agent("server", SERVER);
    server.spawn();
    server.wait_for_leader();
    let create = ["acl", "token", "create", "-name=anna", "-type=management", "-t={{.SecretID}}"];
    let secret = server.ok(&create).trim().to_owned();
    (server, secret)
}

/// Returns the entries that contain `text`, newest first.
fn log(agent: &Agent, token: &str, text: &str) -> Vec<String> {
    let json = agent.ok(&["audit", "-token", token, "-json", "-per-page=100000", text]);
    assert!(!json.contains("s3cret") && !json.contains(token), "{json}");
    let describe = |entry: &Value| {
        let parts = ["User", "Action", "Result"].map(|key| entry["Event"][key].as_str().unwrap());
        format!("{} x{}", parts.join(": "), entry["Count"])
    };
    serde_json::from_str::<Vec<Value>>(&json).unwrap().iter().map(describe).collect()
}

#[test]
fn entries_survive_a_kill_and_only_admins_read_them() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let (mut server, anna) = server(&lan);
    let create = ["acl", "token", "create", "-name=ben", "-policy=none", "-t={{.SecretID}}"];
    let ben = server.ok(&create).trim().to_owned();
    server.ok(&["var", "put", "-token", &anna, "app/db", "password=s3cret"]);
    server.fails(&["var", "purge", "-token", &ben, "app/db"], "Permission denied");
    server.ok(&["var", "get", "app/db"]);
    server.kill();
    server.spawn();
    server.wait_for_leader();
    let expected = [
        "root: Reveal variable app/db: accepted x1",
        "ben: Delete variable app/db: refused x1",
        // `var purge` reads the variable first.
        "ben: Reveal variable app/db: refused x1",
        "anna: Save variable app/db: accepted x1",
    ];
    assert_eq!(log(&server, &anna, "app/db"), expected);
    server.fails(&["audit", "-token", &ben], "Permission denied");
    let add = ["operator", "api", "-token", &anna, "-X", "PUT", "/v1/audit/entries"];
    server.fails(&add, "only agents can add audit entries");
}

#[test]
fn changes_name_their_app_and_only_plans_are_omitted() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let (server, anna) = server(&lan);
    for (path, body) in [
        ("changes/plan?job=shop", "{}"),
        ("failovers", r#"{"Job":"shop","DryRun":true}"#),
        ("failovers", r#"{"Job":"shop"}"#),
        // This route has no dry run.
        ("changes?job=shop", r#"{"Undo":null,"DryRun":true}"#),
        ("changes?job=shop", r#"{"Undo":{}}"#),
    ] {
        let mut command = std::process::Command::new("curl");
        command.args(["-s", "--noproxy", "*", "-X", "PUT", "-d", body]);
        command.arg(format!("{}/v1/{path}", server.address()));
        assert!(server.on(|| command.output().unwrap()).status.success());
    }
    let entries = log(&server, &anna, "shop");
    let actions: Vec<_> = entries.iter().map(|it| it.split_once(": ").unwrap().1).collect();
    let expected = [
        "Undo a change of app shop: refused x1",
        "Change app shop: refused x1",
        "Start failing over job shop: refused x1",
    ];
    assert_eq!(actions, expected);
    assert!(log(&server, &anna, "/v1/changes").is_empty());
}

#[test]
fn a_forwarded_request_is_one_entry_on_every_agent() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let (leader, anna) = server(&lan);
    let mut follower = lan.agent("server", super::resize::JOINS);
    let mut client = lan.agent("client", &client_of(&leader.ip));
    follower.spawn();
    client.spawn();
    follower.wait_for_log(&["enforcing ACLs because other servers enforce them"]);
    eventually("the node is ready", || {
        leader.ok(&["node", "status"]).contains("ready").then_some(())
    });
    let agents = [(&leader, "via/leader"), (&follower, "via/follower"), (&client, "via/client")];
    for (agent, path) in agents.into_iter().rev() {
        agent.ok(&["var", "put", "-token", &anna, path, "password=s3cret"]);
    }
    eventually("all entries arrive", || (log(&leader, &anna, "via/").len() >= 3).then_some(()));
    let expected = agents.map(|(_, path)| format!("anna: Save variable {path}: accepted x1"));
    for (agent, _) in agents {
        assert_eq!(log(agent, &anna, "via/"), expected);
    }
}

#[test]
fn anonymous_requests_displace_no_change_and_raise_no_index() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let (server, anna) = server(&lan);
    let curl = |args: &[&str], path: &str| {
        let mut command = std::process::Command::new("curl");
        command
            .args(["-s", "--noproxy", "*"])
            .args(args)
            .arg(format!("{}{path}", server.address()));
        String::from_utf8(server.on(|| command.output().unwrap()).stdout).unwrap()
    };
    let index = || {
        let response = curl(&["-i"], "/v1/vars").to_lowercase();
        response.lines().find(|line| line.starts_with("x-nomad-index")).unwrap().to_owned()
    };
    server.ok(&["var", "put", "-token", &anna, "kept", "a=b"]);
    let (before, padding) = (index(), "x".repeat(250));
    for round in 0..10 {
        curl(&["-X", "DELETE"], &format!("/v1/job/round{round}-[1-90]{padding}"));
        assert_eq!(log(&server, &anna, &format!("round{round}-")).len(), 90);
    }
    assert!(log(&server, &anna, "round0-").is_empty(), "the oldest refusals are replaced");
    assert_eq!(log(&server, &anna, "kept"), ["anna: Save variable kept: accepted x1"]);
    assert_eq!(index(), before);
}
