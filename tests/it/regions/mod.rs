//! Tests of federated regions, with real agents in network namespaces.

mod forwarding;
mod jobs;
mod replication;
mod trust;

use serde_json::{Value, json};
use stead_testkit::lab::{Agent, Lan, eventually};

const SERVER: &str = "server {\n  enabled = true\n}\n";

/// Starts a server of `region` with a certificate from the LAN's external CA.
fn server_with_shared_ca(lan: &Lan, region: &str, more: &str) -> Agent {
    let mut agent = lan.agent("server", "");
    let tls = lan.authority.certify(&agent.dir().join("tls"), &format!("server.{region}.nomad"));
    agent.configure(&tls, &format!("region = \"{region}\"\n{more}"));
    agent.spawn();
    agent
}

/// Runs `stead` with arguments that contain no spaces, and returns its stdout or its stderr.
fn run(agent: &Agent, line: &str) -> Result<String, String> {
    let out = agent.cli(&line.split(' ').collect::<Vec<_>>());
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    if out.status.success() { Ok(text(&out.stdout)) } else { Err(text(&out.stderr)) }
}

#[track_caller]
fn ok(agent: &Agent, line: &str) -> String {
    run(agent, line).unwrap()
}

#[track_caller]
fn json_of(agent: &Agent, line: &str) -> Value {
    serde_json::from_str(&ok(agent, line)).unwrap()
}

/// Asserts that a command fails with an error that contains `expected`.
#[track_caller]
fn fails(agent: &Agent, line: &str, expected: &str) {
    let error = run(agent, line).unwrap_err();
    assert!(error.contains(expected), "stead {line}: {error}");
}

/// Waits until a command succeeds, and returns its stdout.
fn until_ok(agent: &Agent, line: &str) -> String {
    eventually(&format!("`stead {line}` succeeds"), || run(agent, line).ok())
}

/// Waits until the stdout or stderr of a command contains `expected`.
fn until_prints(agent: &Agent, line: &str, expected: &str) {
    eventually(&format!("`stead {line}` prints {expected:?}"), || {
        run(agent, line).unwrap_or_else(|error| error).contains(expected).then_some(())
    });
}

fn wait_for_regions(agent: &Agent, expected: &[&str]) {
    eventually(&format!("the regions are {expected:?}"), || {
        let listed = agent.try_api("/v1/regions")?;
        (listed == json!(expected)).then_some(())
    });
}

fn write(agent: &Agent, name: &str, text: &str) {
    std::fs::write(agent.dir().join(name), text).unwrap();
}
