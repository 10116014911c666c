//! Tests of ACL enforcement across agents. An agent without state resolves tokens on the servers.

use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};

use stead_testkit::lab::{Agent, Lan, SLEEPER, client_of, eventually};

use crate::STEAD;

const ACL: &str = "acl {\n  enabled = true\n}\n";

/// Sends a GET with `token` and returns the body or the error output.
fn get(agent: &Agent, token: &str, path: &str) -> Result<String, String> {
    let out = agent.cli(&["operator", "api", "-token", token, path]);
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    if out.status.success() { Ok(text(&out.stdout)) } else { Err(text(&out.stderr)) }
}

#[test]
fn client_enforces_the_servers_acls() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let mut server = lan.agent("server", &format!("server {{\n  enabled = true\n}}\n{ACL}"));
    server.spawn();
    let root = eventually("the management token works", || {
        let token = std::fs::read_to_string(server.dir().join("data/server/management.token"));
        let token = token.ok()?.trim().to_owned();
        get(&server, &token, "/v1/jobs").is_ok().then_some(token)
    });
    // The agent's own user needs no token, whatever the data directory.
    server.ok(&["job", "status"]);
    let mut status = server.command(&["job", "status"]);
    let status = server.on(|| status.env_remove("STEAD_ADDR").output().unwrap());
    assert!(status.status.success(), "{status:?}");
    let mut client = lan.agent("client", &format!("{}\n{ACL}", client_of(&server.ip)));
    client.spawn();
    eventually("the node is ready", || {
        get(&server, &root, "/v1/nodes").ok()?.contains("\"Status\":\"ready\"").then_some(())
    });

    let rules = client.dir().join("rules.hcl");
    std::fs::write(&rules, "node { policy = \"read\" }").unwrap();
    let rules = rules.to_string_lossy().into_owned();
    client.ok(&["acl", "policy", "apply", "-token", &root, "nodes", &rules]);
    let created =
        client.ok(&["acl", "token", "create", "-token", &root, "-policy", "nodes", "-json"]);
    let created: serde_json::Value = serde_json::from_str(&created).unwrap();
    let reader = created["SecretID"].as_str().unwrap();
    // Only the node has this data, and only a server can resolve the token.
    assert!(get(&client, reader, "/v1/client/stats").unwrap().contains("Memory"));
    for (token, path) in
        [("", "/v1/client/stats"), (reader, "/v1/agent/self"), ("x", "/v1/regions")]
    {
        let refused = get(&client, token, path).unwrap_err();
        assert!(refused.contains("Permission denied") && refused.contains("hint:"), "{refused}");
    }
    assert!(get(&client, &root, "/v1/agent/self").is_ok());

    // Log streams pass through the server, which re-checks the token.
    let job = client.dir().join("sleeper.hcl");
    std::fs::write(&job, SLEEPER).unwrap();
    client.ok(&["job", "run", "-detach", "-token", &root, &job.to_string_lossy()]);
    let read = ["alloc", "logs", "-stdout", "-job", "sleeper", "-token", &root];
    for agent in [&server, &client] {
        eventually("the log is readable", || (agent.cli(&read).stdout == b"out\n").then_some(()));
    }
    assert_revocation_closes_streams(&client, &root);
    client.ok(&["job", "stop", "-detach", "-token", &root, "sleeper"]);
    eventually("the allocation is complete", || {
        let allocs = get(&server, &root, "/v1/job/sleeper/allocations").ok()?;
        allocs.contains("\"ClientStatus\":\"complete\"").then_some(())
    });
}

/// Asserts that the node closes a log stream and an exec session once their token is revoked.
fn assert_revocation_closes_streams(client: &Agent, root: &str) {
    let create = ["acl", "token", "create", "-token", root, "-type", "management", "-json"];
    let created: serde_json::Value = serde_json::from_str(&client.ok(&create)).unwrap();
    let short = created["SecretID"].as_str().unwrap();
    let follow = ["alloc", "logs", "-f", "-job", "sleeper", "-token", short];
    let sleep = ["alloc", "exec", "-i=false", "-job", "sleeper", "-token", short, "sleep", "6006"];
    let [mut followed, mut slept] = [&follow[..], &sleep].map(|args| {
        let mut command = client.command(args);
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        client.on(|| command.spawn().unwrap())
    });
    let (mut reader, mut first) = (BufReader::new(followed.stdout.take().unwrap()), String::new());
    reader.read_line(&mut first).unwrap();
    assert_eq!(first, "out\n");
    eventually("the command is running", || {
        let processes = Command::new("pgrep").args(["-fx", "sleep 6006"]).output().unwrap();
        processes.status.success().then_some(())
    });
    client.ok(&["acl", "token", "delete", "-token", root, created["AccessorID"].as_str().unwrap()]);
    for one in [&mut followed, &mut slept] {
        assert!(!one.wait().unwrap().success());
    }
}

#[test]
fn server_without_acls_adopts_the_clusters_mode() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let both = "server {\n  enabled = true\n}\nclient {\n  enabled = true\n}\n";
    let mut guarded = lan.agent("server", &format!("{both}{ACL}"));
    guarded.spawn();
    let root = eventually("the management token works", || {
        let token = std::fs::read_to_string(guarded.dir().join("data/server/management.token"));
        let token = token.ok()?.trim().to_owned();
        get(&guarded, &token, "/v1/nodes").ok()?.contains("\"Status\":\"ready\"").then_some(token)
    });
    let nodes = get(&guarded, &root, "/v1/nodes").unwrap();
    let nodes: serde_json::Value = serde_json::from_str(&nodes).unwrap();
    let stats = format!("/v1/client/stats?node_id={}", nodes[0]["ID"].as_str().unwrap());
    let mut open = lan.agent("server", super::resize::JOINS);
    open.spawn();
    open.wait_for_log(&["enforcing ACLs because other servers enforce them"]);
    // A client-only agent adopts the ACL mode of its servers.
    let mut client = lan.agent("client", &client_of(&open.ip));
    client.spawn();
    eventually("the node is ready", || {
        let nodes = get(&guarded, &root, "/v1/nodes").ok()?;
        (nodes.matches("\"Status\":\"ready\"").count() == 2).then_some(())
    });
    for agent in [&open, &client] {
        for path in ["/v1/jobs", &stats] {
            let refused = get(agent, "", path).unwrap_err();
            assert!(refused.contains("Permission denied"), "{path}: {refused}");
        }
        assert!(get(agent, &root, &stats).unwrap().contains("Memory"));
    }
}

#[test]
fn rotated_management_token_is_rejected_on_every_server() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let stored_token = |server: &Agent| {
        let token = std::fs::read_to_string(server.dir().join("data/server/management.token"));
        token.unwrap_or_default().trim().to_owned()
    };
    let is_accepted = |server: &Agent, token: &str| get(server, token, "/v1/jobs?stale").is_ok();
    let mut first = lan.agent("server", &format!("server {{\n  enabled = true\n}}\n{ACL}"));
    let mut second = lan.agent("server", &format!("{}\n{ACL}", super::resize::JOINS));
    first.spawn();
    second.spawn();
    let shared = |but: &str| {
        eventually("both have the same token", || {
            let token = stored_token(&first);
            let is_good = get(&second, &token, "/v1/jobs").is_ok();
            (is_good && token != but && token == stored_token(&second)).then_some(token)
        })
    };
    let old = shared("");
    let snapshot = first.dir().join("before.snap").to_string_lossy().into_owned();
    first.ok(&["operator", "snapshot", "save", &snapshot]);
    second.ok(&["acl", "rotate"]);
    let new = shared(&old);
    assert!(!is_accepted(&first, &old) && !is_accepted(&second, &old));

    first.ok(&["operator", "snapshot", "restore", &snapshot]);
    first.kill();
    first.spawn();
    eventually("the new token still works", || is_accepted(&first, &new).then_some(()));
    assert!(!is_accepted(&first, &old) && !is_accepted(&second, &old));
}
