//! Measures how soon containers run again after a simulated reboot, at native speed.
//!
//! Run as root: `cargo bench --bench reboot [-- <directory> [<jobs>
//! [<rounds>]]]`. `tests/vm/reboot.sh` reboots a full Debian VM and compares with Podman, but is
//! many times slower without KVM.
//!
//! A boot is a set of namespaces with an empty `/run` and its own boot ID. It ends like a power
//! failure: every process is killed, which removes the mounts, links and firewall rules. The host's
//! entire page cache is then dropped. Only the tasks' empty cgroups remain.

#![expect(
    clippy::print_stdout,
    clippy::unwrap_used,
    reason = "a benchmark prints its results and panics on failure"
)]

#[path = "common/agent.rs"]
#[expect(dead_code, reason = "other benchmarks start the binary itself")]
mod agent;
#[path = "common/http_client.rs"]
mod http_client;
#[path = "common/image.rs"]
mod image;
#[path = "common/jobs.rs"]
#[expect(dead_code, reason = "other benchmarks run commands too")]
mod jobs;
#[path = "common/table.rs"]
mod table;
#[path = "common/times.rs"]
#[expect(dead_code, reason = "the peer is measured in the virtual machine")]
mod times;

use std::fs::Permissions;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::time::Duration;

use agent::{Agent, eventually, launch, pause};
use http_client::HttpClient;
use jiff::Timestamp;
use jobs::{Workload, job, submit, wait_until};
use nix::sched::{CloneFlags, unshare};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;
use stead_sys::command::command;
use table::{check_budget, row, show};
use times::quantile;

/// Script that runs the adjacent `stead` binary as PID 1 of a simulated boot. SIGUSR1 simulates a
/// power failure.
const BOOT_SCRIPT: &str = r#"#!/bin/sh
unshare --pid --fork --mount-proc sh -ec '
  mount -t tmpfs run /run
  cat /proc/sys/kernel/random/uuid >/run/boot_id
  mount --bind /run/boot_id /proc/sys/kernel/random/boot_id
  exec "$@"' - "${0%/*}/stead" "$@" &
end() { pkill "-$1" --parent $!; wait; }
trap 'end TERM' TERM INT
trap 'end KILL' USR1
wait
"#;

fn main() {
    let mut arguments = std::env::args().skip(1).filter(|argument| argument != "--bench");
    let parent = PathBuf::from(arguments.next().unwrap_or_else(|| ".".to_owned()));
    let count = arguments.next().and_then(|text| text.parse().ok()).unwrap_or(20);
    let rounds = arguments.next().and_then(|text| text.parse().ok()).unwrap_or(5);
    let dir = tempfile::Builder::new().prefix("stead-bench-").tempdir_in(&parent).unwrap();
    let root = dir.path().canonicalize().unwrap();
    let image = image::build(&root);
    // Only the Docker and Podman benchmarks need the archive.
    std::fs::remove_file(&image.archive).unwrap();
    let boot = root.join("boot");
    std::fs::write(&boot, BOOT_SCRIPT).unwrap();
    std::fs::set_permissions(&boot, Permissions::from_mode(0o700)).unwrap();
    symlink(std::fs::canonicalize(agent::binary()).unwrap(), root.join("stead")).unwrap();

    table::load("before");
    new_network();
    let mut agent = Agent::start_program(boot.as_os_str(), &parent);
    let mut wire = agent.wire();
    for id in (0..count).map(|number| format!("web{number}")) {
        submit(&mut wire, &job(&id, Workload::Container { image: &image.layout }, 1));
        wait_until(&mut wire, &id, "running", 1);
    }
    let seconds: Vec<f64> = (0..rounds).map(|_| reboot(&mut agent, &boot, count)).collect();
    table::load("after");
    println!("{count} jobs of a container with bridge and port, {rounds} reboots");
    table::head(&["from agent start", "p50 s", "most", "budget"]);
    let max = quantile(&seconds, 1.0);
    let budget = check_budget('≤', 5.0, max);
    row(&["until all tasks run".to_owned(), show(quantile(&seconds, 0.5)), show(max), budget]);
}

/// Moves this thread and its future children to a new network namespace with only loopback.
fn new_network() {
    unshare(CloneFlags::CLONE_NEWNET).unwrap();
    assert!(command("ip").args(["link", "set", "lo", "up"]).status().unwrap().success());
}

/// Simulates a power failure and a boot. Returns the seconds until the last of `count` tasks
/// started.
fn reboot(agent: &mut Agent, boot: &Path, count: usize) -> f64 {
    pause(Duration::from_secs(2));
    kill(Pid::from_raw(i32::try_from(agent.child.id()).unwrap()), Signal::SIGUSR1).unwrap();
    agent.child.wait().unwrap();
    new_network();
    nix::unistd::sync();
    std::fs::write("/proc/sys/vm/drop_caches", "3").unwrap();
    let booted_at = Timestamp::now();
    agent.child = launch(boot.as_os_str(), &agent.dir.path().canonicalize().unwrap());
    let last = eventually("all tasks run again", || {
        let allocs = HttpClient::tcp(&agent.address).ok()?.get("/v1/allocations").json();
        let starts = allocs.as_array()?.iter().filter_map(running_since);
        let starts: Vec<Timestamp> = starts.filter(|start| *start > booted_at).collect();
        starts.iter().copied().max().filter(|_| starts.len() == count)
    });
    last.duration_since(booted_at).as_secs_f64()
}

fn running_since(alloc: &Value) -> Option<Timestamp> {
    let task = Some(&alloc["TaskStates"]["main"]).filter(|task| task["State"] == "running")?;
    task["StartedAt"].as_str()?.parse().ok()
}
