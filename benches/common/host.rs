//! An agent in a network namespace of its own, where the ingress can have its usual ports.

use std::path::Path;
use std::process::Command;

use nix::sched::{CloneFlags, unshare};
use serde_json::json;
use stead_sys::command::command;

use crate::agent::{self, Agent};

/// Moves this thread into a new network namespace, and starts an agent there.
pub(crate) fn start(parent: &Path) -> Agent {
    unshare(CloneFlags::CLONE_NEWNET).unwrap();
    output(&mut script("common/network.sh"));
    // The tasks are idle, so their reservations must not limit their number.
    let client =
        json!({ "enabled": true, "cpu_total_compute": 100_000, "memory_total_mb": 100_000 });
    Agent::start_with(&agent::binary(), parent, &[("client", client)])
}

/// Returns the command for a script below `benches`.
pub(crate) fn script(path: &str) -> Command {
    let mut bash = command("bash");
    bash.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("benches").join(path));
    bash
}

/// Runs a client of `agent` that must succeed, in the agent's directory.
pub(crate) fn run(agent: &Agent, client: &mut Command) -> String {
    client.env("STEAD_BINARY", std::path::absolute(agent::binary()).unwrap());
    client.env("NOMAD_ADDR", format!("http://{}", agent.address)).env_remove("NOMAD_TOKEN");
    output(client.current_dir(agent.dir.path()))
}

/// Returns whether the proxy on loopback serves the benchmark's image at `url`.
pub(crate) fn serves(curl: &mut Command, url: &str) -> bool {
    curl.args(["-fskL", "-m", "10", "--noproxy", "*", "--connect-to", "::127.0.0.1:", url]);
    curl.output().unwrap().stdout == b"here\n"
}

fn output(program: &mut Command) -> String {
    let output = program.output().unwrap();
    assert!(output.status.success(), "{program:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}
