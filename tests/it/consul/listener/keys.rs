//! Keys and external services, through Consul's CLI, stead's CLI and blocking queries.

use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use stead_model::consul::MAX_VALUE_BYTES;
use stead_testkit::lab::{Agent, Lan, client_of, with_agent};

use super::{ENABLED, get, send};
use crate::STEAD;

/// Runs Consul's CLI against the listener, and returns its output or its error.
fn run(program: &Path, args: &[&str]) -> Result<String, String> {
    let mut command = Command::new(program);
    command.args(args).env_clear().env("CONSUL_HTTP_ADDR", "127.0.0.1:8500");
    let out = command.env("CHECKPOINT_DISABLE", "1").output().unwrap();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim_end().to_owned();
    if out.status.success() { Ok(text(&out.stdout)) } else { Err(text(&out.stderr)) }
}

#[test]
fn consuls_cli_and_steads_share_keys_and_services() {
    let Some(consul) = stead_testkit::conda_program("consul") else { return };
    with_agent(STEAD, ENABLED, move |test| {
        check_keys(&test.agent, &consul);
        check_services(&test.agent, &consul);
        check_blocking(&test.agent);
    });
}

fn check_keys(agent: &Agent, program: &Path) {
    let consul = |args: &[&str]| run(program, args).unwrap();
    let odd = "app/a b+ü%.yml";
    consul(&["kv", "put", "-flags=42", odd, "one"]);
    consul(&["kv", "put", "app/folder/"]);
    assert!(run(program, &["kv", "put", "-cas", "-modify-index=1", odd, "two"]).is_err());
    let variable = format!("nomad/consul/{odd}");
    assert_eq!(agent.ok(&["var", "get", "-item", "flags", &variable]).trim(), "42");
    agent.ok(&["var", "put", "-force", &variable, "value=edited"]);
    assert_eq!(consul(&["kv", "get", odd]), "edited");
    agent.ok(&["var", "get", "nomad/consul/app/folder/"]);
    assert_eq!(consul(&["kv", "get", "-keys", "app/"]), format!("{odd}\napp/folder/"));

    let large: Vec<u8> = (0..=u8::MAX).cycle().take(MAX_VALUE_BYTES).collect();
    let file = agent.dir().join("large");
    std::fs::write(&file, &large).unwrap();
    let file_argument = format!("@{}", file.display());
    consul(&["kv", "put", "-flags=18446744073709551615", "large", &file_argument]);
    assert!(agent.cli(&["consul", "kv", "get", "large"]).stdout == large);
    std::fs::write(&file, [large.as_slice(), b"x"].concat()).unwrap();
    assert!(run(program, &["kv", "put", "large", &file_argument]).unwrap_err().contains("413"));

    let parsed = |text: &str| serde_json::from_str::<Value>(text).unwrap();
    let export = consul(&["kv", "export"]);
    assert!(parsed(&agent.ok(&["consul", "kv", "export"])) == parsed(&export));
    consul(&["kv", "delete", "-recurse", ""]);
    assert_eq!(agent.ok(&["consul", "kv", "list"]), "");
    agent.ok(&["consul", "kv", "import", &agent.job("export.json", &export)]);
    assert!(consul(&["kv", "export"]) == export);
    agent.ok(&["consul", "kv", "delete", "large"]);
    assert!(run(program, &["kv", "get", "large"]).unwrap_err().contains("No key exists"));
    assert!(run(program, &["lock", "app/lock", "true"]).unwrap_err().contains("stead var lock"));
}

fn check_services(agent: &Agent, program: &Path) {
    let consul = |args: &[&str]| run(program, args).unwrap();
    agent.ok(&[
        "consul",
        "services",
        "register",
        "-node",
        "nas",
        "-tag",
        "a",
        "smb",
        "10.77.0.2:445",
    ]);
    consul(&["services", "register", "-name=printer", "-port=631"]);
    assert_eq!(consul(&["catalog", "datacenters"]), "dc1");
    assert_eq!(consul(&["catalog", "services"]), "consul\nnomad\nnomad-client\nprinter\nsmb");
    assert_eq!(consul(&["catalog", "services", "-node=nas"]), "smb");
    assert!(consul(&["catalog", "nodes", "-service=smb"]).contains("10.77.0.2"));
    assert!(consul(&["members"]).contains("alive"));
    assert!(agent.ok(&["consul", "services", "list"]).contains("10.77.0.2:445"));
    consul(&["services", "deregister", "-id=printer"]);
    agent.ok(&["consul", "services", "deregister", "nas"]);
    assert_eq!(agent.api("/v1/consul/external"), json!([]));
}

/// Returns the result of a blocking query during which `change` runs.
fn after_change(path: &str, change: impl FnOnce()) -> super::Reply {
    let blocking = format!("{path}?wait=50s&index={}", get(path).index);
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| get(&blocking));
        change();
        waiting.join().unwrap()
    })
}

fn check_blocking(agent: &Agent) {
    let put =
        |key: &str, value: &str| assert_eq!(send("PUT", &format!("kv/{key}"), value).status, 200);
    assert_eq!(after_change("kv/watched", || put("watched", "1")).json()[0]["Value"], "MQ==");
    let index = get("kv/watched").index;
    put("unrelated", "x");
    put("watched", "1");
    assert_eq!(get(&format!("kv/watched?index={index}&wait=100ms")).index, index);

    agent.ok(&["operator", "snapshot", "save", "before.snap"]);
    let deleted = after_change("kv/watched", || drop(send("DELETE", "kv/watched", "")));
    assert!(deleted.status == 404 && deleted.index > index, "{deleted:?}");
    let restore = || drop(agent.ok(&["operator", "snapshot", "restore", "before.snap"]));
    let restored = after_change("kv/watched", restore);
    assert!(restored.status == 200 && restored.index > deleted.index, "{restored:?}");

    let body = json!({ "Name": "fabio", "Check": { "TTL": "1s", "Status": "passing" } });
    assert_eq!(send("PUT", "agent/service/register", &body.to_string()).status, 200);
    let mut checks = get("health/checks/fabio");
    if checks.json()[0]["Status"] == "passing" {
        checks = get(&format!("health/checks/fabio?wait=50s&index={}", checks.index));
    }
    assert_eq!(checks.json()[0]["Output"], "TTL expired");
}

#[test]
fn keys_are_listed_when_their_values_exceed_one_read() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let mut server = lan.agent("server", &format!("server {{\nenabled = true\n}}\n{ENABLED}"));
    server.spawn();
    server.wait_for_leader();
    let mut client = lan.agent("client", &format!("{}\n{ENABLED}", client_of(&server.ip)));
    client.spawn();
    server.wait_for_nodes("ready", 1);
    let file = server.dir().join("value");
    std::fs::write(&file, "a".repeat(MAX_VALUE_BYTES)).unwrap();
    let keys: Vec<String> = (10..60).map(|number| format!("big/{number}")).collect();
    for key in &keys {
        server.ok(&["consul", "kv", "put", key, &format!("@{}", file.display())]);
    }
    for agent in [&server, &client] {
        assert!(agent.on(|| get("kv/big/?recurse")).body.contains("the limit of one read"));
        assert_eq!(agent.on(|| get("kv/big/?keys")).json(), json!(keys));
    }
}
