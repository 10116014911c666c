//! Compatibility with unmodified Nomad clients: the Go SDK and python-nomad.

use std::process::{Command, Output};

use stead_testkit::lab::Agent;
use stead_testkit::{prebuilt, require_root};

use crate::STEAD;

fn assert_passed(out: &Output, agent: &Agent) {
    let text =
        format!("{}{}", String::from_utf8_lossy(&out.stdout), String::from_utf8_lossy(&out.stderr));
    assert!(out.status.success() && text.contains("done"), "{text}\n-- agent --\n{}", agent.log());
}

#[test]
fn nomads_go_sdk_works_unmodified() {
    let Some(program) = require_root().then(|| prebuilt("go-client")).flatten() else { return };
    let agent = Agent::start(STEAD);
    assert_passed(
        &Command::new(program).env("NOMAD_ADDR", agent.address()).output().unwrap(),
        &agent,
    );
}

#[test]
fn python_nomad_works_unmodified() {
    let Some(venv) = require_root().then(|| prebuilt("python-nomad")).flatten() else { return };
    let agent = Agent::start(STEAD);
    let client = format!("{}/tests/clients/python/client.py", env!("CARGO_MANIFEST_DIR"));
    let ran = Command::new(venv.join("bin/python"))
        .arg(client)
        .env("NOMAD_ADDR", agent.address())
        .output()
        .unwrap();
    assert_passed(&ran, &agent);
}
