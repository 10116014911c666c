//! A project on another node than the leader, through a change of the leader and a move.

use std::process::Command;

use serde_json::json;
use stead_testkit::lab::{Agent, CLIENT, Lan, busybox_archive, eventually, succeed};

use super::Daemon;
use crate::STEAD;

const SERVER: &str = r#"
mesh { enabled = false }
server {
  enabled = true
  bootstrap_expect = 3
  server_join { retry_join = ["10.88.0.1", "10.88.0.2", "10.88.0.3"] }
}
"#;
const FILE: &str = r#"
services:
  app:
    image: web:1
    init: true
    entrypoint: [/bin/busybox, sh, -c, ". /code/version; exec /bin/busybox sleep 999"]
    volumes: ["./code:/code:ro", ./data:/data]
"#;

#[test]
fn a_new_leader_rolls_back_and_the_files_move_with_the_project() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let mut servers: Vec<Agent> =
        (0..3).map(|_| lan.agent("server", &format!("{SERVER}{CLIENT}"))).collect();
    servers.iter_mut().for_each(Agent::spawn);
    servers[0].wait_for_nodes("ready", 3);
    for server in &servers {
        server.wait_for_leader();
        server.load_image(&busybox_archive(&json!({})));
    }
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("compose.yaml"), FILE).unwrap();
    let commit = |text: &str| {
        let script = format!(
            "git init -q; mkdir -p code data; echo {text} | tee code/version data/tracked
             head -c 2500000 /dev/zero >code/large
             git add .; git -c user.name=a -c user.email=a@example.com commit -m {text}"
        );
        succeed(Command::new("sh").args(["-ec", &script]).current_dir(dir.path()));
    };
    let _daemon = servers[0].on(|| Daemon::serve(dir.path()));
    let inside = |agent: &Agent, script: &str| {
        agent.ok(&[
            "compose",
            "-p",
            "site",
            "exec",
            "-T",
            "app",
            "/bin/busybox",
            "sh",
            "-c",
            script,
        ])
    };
    let files = "/bin/busybox cat /code/version /data/tracked /data/own";
    commit("true");
    let url = format!("git://10.88.0.1{}/.git", dir.path().display());
    servers[0].ok(&["git", "add", "-name", "site", "-poll", "0", &url]);
    inside(&servers[0], "echo mine >/data/own");

    let address = servers[0].api("/v1/status/leader").to_string();
    let leader = (0..3).find(|at| address.contains(&format!("10.88.0.{}:", at + 1))).unwrap();
    let home = servers[0].await_alloc("site", "running")["NodeName"].clone();
    let other = (0..3).find(|at| *at != leader && home != servers[*at].name()).unwrap();
    servers[other].ok(&["job", "move", "site", servers[other].name()]);
    commit("pwd");
    servers[other].ok(&["git", "deploy", "site"]);
    assert_eq!(inside(&servers[other], files).trim(), "pwd\npwd\nmine");

    commit("fi");
    servers[other].ok(&["git", "deploy", "-detach", "site"]);
    let await_log = |agent: &Agent, text: &str| {
        let read = || agent.try_api("/v1/git/repository/site/log?number=3");
        eventually(text, || read().filter(|log| log.to_string().contains(text)));
    };
    await_log(&servers[other], "==> waiting for the job");
    servers[leader].kill();
    await_log(&servers[other], "The previous commit is running");
    assert_eq!(inside(&servers[other], files).trim(), "pwd\npwd\nmine");
}
