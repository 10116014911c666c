//! Compatibility with unmodified Nomad clients: the Go SDK and python-nomad.

use std::process::{Command, Output};

use stead_testkit::require_root;

use super::Agent;

fn assert_passed(out: &Output, agent: &Agent) {
    let text =
        format!("{}{}", String::from_utf8_lossy(&out.stdout), String::from_utf8_lossy(&out.stderr));
    assert!(out.status.success() && text.contains("done"), "{text}\n-- agent --\n{}", agent.log());
}

#[test]
fn nomads_go_sdk_works_unmodified() {
    if !require_root() || !stead_testkit::require_program("go") {
        return;
    }
    let agent = Agent::start();
    let program = agent.dir().join("go-client");
    let built = Command::new("go")
        .args(["build", "-o"])
        .arg(&program)
        .arg(".")
        .current_dir(format!("{}/tests/clients/go", env!("CARGO_MANIFEST_DIR")))
        .output()
        .unwrap();
    assert!(built.status.success(), "{}", String::from_utf8_lossy(&built.stderr));
    assert_passed(
        &Command::new(program).env("NOMAD_ADDR", agent.address()).output().unwrap(),
        &agent,
    );
}

#[test]
fn python_nomad_works_unmodified() {
    if !require_root() || !stead_testkit::require_program("python3") {
        return;
    }
    let agent = Agent::start();
    let venv = agent.dir().join("venv");
    let script = format!(
        "python3 -m venv {0} && {0}/bin/pip install --quiet --disable-pip-version-check python-nomad==2.1.0",
        venv.display()
    );
    let installed = Command::new("sh").args(["-c", &script]).output().unwrap();
    assert!(installed.status.success(), "{}", String::from_utf8_lossy(&installed.stderr));
    let client = format!("{}/tests/clients/python/client.py", env!("CARGO_MANIFEST_DIR"));
    let ran = Command::new(venv.join("bin/python"))
        .arg(client)
        .env("NOMAD_ADDR", agent.address())
        .output()
        .unwrap();
    assert_passed(&ran, &agent);
}
