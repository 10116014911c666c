//! Tests the Consul-compatible listener on agents that have only one role.

use std::process::Command;

use serde_json::Value;
use stead_testkit::lab::{Agent, Lan, client_of, eventually};

use crate::STEAD;

const ENABLED: &str = "\nconsul {\n  builtin_api {\n    enabled = true\n  }\n}\n";

/// Sends a request to the agent's listener, and returns the body.
fn curl(agent: &Agent, path: &str, args: &[&str]) -> String {
    let url = format!("http://127.0.0.1:8500/v1/{path}");
    let mut command = Command::new("curl");
    command.args(["-q", "-s", "--noproxy", "*", "-m", "60", &url]).args(args);
    String::from_utf8(agent.namespace.run(|| command.output().unwrap()).stdout).unwrap()
}

#[test]
fn client_and_server_serve_the_same_catalog() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let config = format!("server {{\n  enabled = true\n}}\nacl {{\n  enabled = true\n}}{ENABLED}");
    let mut server = lan.agent("server", &config);
    server.spawn();
    let mut client = lan.agent("client", &(client_of(&server.ip) + ENABLED));
    client.spawn();
    let json = |agent, path| serde_json::from_str::<Value>(&curl(agent, path, &[])).ok();
    let consul = eventually("the client's listener is in the catalog", || {
        json(&client, "catalog/service/consul").filter(|found| found[0]["ServicePort"] == 8500)
    });
    assert_eq!(consul[0]["Address"], client.ip);
    assert_eq!(json(&server, "catalog/nodes"), json(&client, "catalog/nodes"));
    let rpc = json(&client, "catalog/service/nomad?tag=rpc").unwrap();
    assert_eq!(rpc[0]["ServiceAddress"], server.ip);
    assert!(curl(&client, "status/leader", &[]).contains(&server.ip));

    let token = std::fs::read_to_string(server.dir().join("data/server/management.token")).unwrap();
    let header = format!("Authorization: Bearer {}", token.trim());
    assert!(curl(&client, "kv/a", &["-X", "PUT", "-d", "1"]).starts_with("Permission denied"));
    let index = curl(&client, "kv/a", &["-w", "%header{x-consul-index}"]);
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| curl(&client, &format!("kv/a?raw&index={index}"), &[]));
        assert_eq!(curl(&client, "kv/a", &["-X", "PUT", "-d", "1", "-H", &header]), "true");
        assert_eq!(waiting.join().unwrap(), "1");
    });
    assert_eq!(curl(&server, "kv/a?raw", &[]), "1");
}
