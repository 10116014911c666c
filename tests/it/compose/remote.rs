//! The commands for containers with limited tokens, on another node than the agent's.

use std::fs;

use stead_testkit::lab::{Agent, Nodes, eventually};

use crate::STEAD;

const CONFIG: &str = "mesh { enabled = false }
plugin \"docker\" {
  config { allow_privileged = true }
}
";
const FILE: &str = "
name: far
services:
  app:
    image: web:1
    command: [/bin/busybox, sh, -c, 'echo hello; exec /bin/busybox sleep 999']
    environment: [WORD=$PATH]
    stop_signal: SIGKILL
";
/// Each command, with the capability that it needs beside those above it, and a part of its output.
const COMMANDS: [(&str, &str, &str); 9] = [
    ("ps", "read-job", "far-app-1"),
    ("stats --no-stream", "read-job", "far-app-1"),
    ("logs", "read-logs", "hello"),
    ("restart", "alloc-lifecycle", "Started"),
    ("cp compose.yaml app:/copy", "alloc-exec", "Copied"),
    ("cp app:/copy -", "alloc-exec", "name: far"),
    ("top", "alloc-exec", "sleep 999"),
    ("exec -u 7 app /bin/busybox id", "alloc-exec", "uid=7"),
    ("exec --privileged app /bin/busybox ip link set lo mtu 1400", "alloc-node-exec", ""),
];

fn as_root(agent: &Agent, line: &str) -> String {
    let out = agent.as_root(&line.split(' ').collect::<Vec<_>>());
    assert!(out.status.success(), "{line}: {out:?}");
    String::from_utf8(out.stdout).unwrap()
}

/// Returns whether the command has succeeded with a token that has `capabilities`, and its output.
fn run_with(agent: &Agent, capabilities: &[&str], line: &str) -> (bool, String) {
    let name = capabilities.join("-");
    agent
        .job("policy.hcl", &format!("namespace \"default\" {{ capabilities = {capabilities:?} }}"));
    as_root(agent, &format!("acl policy apply {name} policy.hcl"));
    let token = as_root(agent, &format!("acl token create -policy {name} -t {{{{.SecretID}}}}"));
    let mut command = agent.command(&["compose"]);
    command.args(line.split(' ')).env("STEAD_TOKEN", token.trim());
    let out = agent.on(|| command.output().unwrap());
    (out.status.success(), String::from_utf8_lossy(&[out.stdout, out.stderr].concat()).into_owned())
}

fn check_one_offs(server: &Agent) {
    assert_eq!(as_root(server, "compose run --rm app /bin/busybox echo far"), "far\n");
    as_root(server, "compose run -d --rm app /bin/busybox true");
    assert!(as_root(server, "var list").contains("far.run-"));
    eventually("only the project's variables are left", || {
        as_root(server, "system gc");
        let listed = as_root(server, "var list");
        (listed.contains("jobs/far/") && !listed.contains("far.run-")).then_some(())
    });
}

fn check_relative_binds_do_not_move(server: &Agent) {
    let other = server.dir().join("other");
    fs::create_dir(&other).unwrap();
    fs::write(other.join("compose.yaml"), format!("{FILE}    volumes: ['./data:/data']\n"))
        .unwrap();
    let out = server.as_root(&["compose", "-p", "far", "-f", "other/compose.yaml", "up"]);
    let is_refused = String::from_utf8_lossy(&out.stderr).contains("without the data in");
    assert!(is_refused && !out.status.success() && !other.join("data").exists(), "{out:?}");
}

#[test]
fn commands_are_forwarded_only_with_their_capabilities() {
    let Some(mut lab) = Nodes::start(STEAD, 2, CONFIG) else { return };
    lab.server().job("compose.yaml", FILE);
    lab.server().ok(&["compose", "up", "-node", &lab.name(1)]);
    check_one_offs(lab.server());
    check_relative_binds_do_not_move(lab.server());
    for agent in &mut lab.nodes {
        let file = agent.dir().join("agent.hcl");
        let text = fs::read_to_string(&file).unwrap();
        fs::write(&file, text.replace("acl {\n  enabled = false", "acl {\n  enabled = true"))
            .unwrap();
        agent.kill();
        agent.spawn();
    }
    let (server, mut granted) = (lab.server(), vec!["list-jobs"]);
    eventually("the node is back", || {
        server.as_root(&["compose", "top"]).status.success().then_some(())
    });
    for (line, capability, expected) in COMMANDS {
        granted.retain(|it| *it != capability);
        let (is_ok, text) = run_with(server, &granted, line);
        assert!(!is_ok && text.to_lowercase().contains("permission denied"), "{line}: {text}");
        granted.push(capability);
        let (is_ok, text) = run_with(server, &granted, line);
        assert!(is_ok && text.contains(expected), "{line}: {text}");
    }
}
