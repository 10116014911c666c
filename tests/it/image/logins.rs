//! The cluster's logins, with real registries and a node that is not a server.

use std::process::Command;

use serde_json::json;
use stead_testkit::lab::{Lan, client_of};
use stead_testkit::require_program;

use super::commands::push;
use super::fixture::busybox;
use super::registry::Registry;
use crate::STEAD;

const PASSWORD: &str = "tulip:7 window";

#[test]
fn a_login_serves_every_node_and_only_its_registry() {
    let Some(lan) = Lan::new(STEAD).filter(|_| require_program("htpasswd")) else { return };
    let users = Command::new("htpasswd").args(["-Bbn", "anna", PASSWORD]).output().unwrap();
    let (users, host) = (String::from_utf8(users.stdout).unwrap(), lan.agent("registry", ""));
    let start = || host.on(|| Registry::start_on(&host.ip, Some(&users)));
    let Some((own, other)) = start().zip(start()) else { return };
    let creds = format!("--dest-creds=anna:{PASSWORD}");
    let [image, foreign] = [&own, &other].map(|registry| {
        let dir = tempfile::tempdir().unwrap();
        host.on(|| push(registry, &busybox(), dir.path(), "private:1", &[creds.as_str()]))
    });
    let trust = format!("client {{\ninsecure_registries = {:?}\n", [&own.host, &other.host]);
    let mut server =
        lan.agent("server", &format!("server {{ enabled = true }}\n{trust}enabled = true\n}}"));
    server.spawn();
    server.wait_for_leader();
    let mut node = lan.agent("client", &client_of(&server.ip).replace("client {", &trust));
    node.spawn();
    server.wait_for_nodes("ready", 2);
    let logs_in = |password: &str| {
        let url = format!("http://{}/", own.host);
        let mut command = server.command(&["image", "login", "-username", "anna", &url]);
        command.env("STEAD_REGISTRY_PASSWORD", password);
        server.on(move || command.status().unwrap().success())
    };

    node.fails(&["image", "pull", &image], "Registry logins");
    assert!(logs_in(PASSWORD) && !logs_in("wrong"));
    assert_eq!(
        server.api("/v1/registry-logins"),
        json!([{ "Registry": own.host, "Username": "anna" }])
    );
    for agent in [&server, &node] {
        agent.ok(&["image", "pull", &image]);
        agent.api(&format!("/v1/client/images/digest?image={image}"));
        agent.fails(&["image", "pull", &foreign], "refuses access");
        let found = Command::new("grep").args(["-rqs", PASSWORD]).arg(agent.dir()).status();
        assert!(!found.unwrap().success());
    }
    server.ok(&["image", "logout", &own.host]);
    node.fails(&["image", "pull", &image], "refuses access");
    server.fails(&["image", "logout", &own.host], "no login");
}
