//! Measures the memory overhead of running tasks, compared with Docker and Podman on the same
//! image.
//!
//! Run as root: `cargo bench --bench footprint [-- <directory> [<max tasks>]]`. With `--history`
//! among the arguments, it measures only the cost of the usage history, which takes six minutes.
//!
//! Memory is PSS from `/proc/<pid>/smaps_rollup`, so shared pages count once. It covers the agent
//! with all of its helpers for stead; dockerd, containerd, its shims and docker-proxy for Docker;
//! and conmon for Podman. The tasks themselves are excluded. Containers use the bridge with one
//! published port.

#![expect(
    clippy::print_stdout,
    clippy::unwrap_used,
    reason = "a benchmark prints its results and panics on failure"
)]

#[path = "common/agent.rs"]
mod agent;
#[path = "common/http_client.rs"]
mod http_client;
#[path = "common/image.rs"]
mod image;
#[path = "common/jobs.rs"]
mod jobs;
#[path = "common/memory.rs"]
mod memory;
#[path = "common/peers.rs"]
mod peers;
#[path = "common/proc.rs"]
mod proc;
#[path = "common/table.rs"]
mod table;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use agent::{Agent, pause};
use jobs::{Workload, job, submit, wait_until};
use memory::{Memory, cmdline};
use peers::{Kind, Peer};
use table::{check_budget, row, show};

/// Memory by number of running tasks.
type MemoryByCount = BTreeMap<usize, Memory>;

const MAX_PEER_TASKS: usize = 20;
const HISTORY_TASKS: usize = 50;
/// Four samples of the usage history.
const IDLE_TIME: Duration = Duration::from_mins(1);

fn main() {
    let mut arguments = std::env::args().skip(1).filter(|argument| !argument.starts_with("--"));
    let parent = PathBuf::from(arguments.next().unwrap_or_else(|| ".".to_owned()));
    let max_tasks = arguments.next().and_then(|text| text.parse().ok()).unwrap_or(200);
    let counts: Vec<usize> =
        [0, 1, MAX_PEER_TASKS, 200].into_iter().filter(|n| *n <= max_tasks).collect();
    let dir = tempfile::Builder::new().prefix("stead-bench-").tempdir_in(&parent).unwrap();
    let path = dir.path().canonicalize().unwrap();
    let image = image::build(&path);
    table::load("before");
    if std::env::args().any(|argument| argument == "--history") {
        measure_history(&parent, Workload::Container { image: &image.layout });
        table::load("after");
        return;
    }
    let container = measure_stead(&parent, Workload::Container { image: &image.layout }, &counts);
    let raw_exec = measure_stead(&parent, Workload::Command { driver: "raw_exec" }, &counts);
    let idle = measure_idle(&parent);
    let docker = Peer::start(Kind::Docker, &path, &image).map(|peer| measure_peer(&peer, &counts));
    let podman = Peer::start(Kind::Podman, &path, &image).map(|peer| measure_peer(&peer, &counts));
    table::load("after");
    let names: Vec<String> = counts.iter().map(|count| format!("{count} tasks, MB")).collect();
    let mut head = vec!["total (anonymous + file-backed)"];
    head.extend(names.iter().map(String::as_str));
    head.extend(["per task, MB", "breakdown at the highest count", "budget"]);
    table::head(&head);
    print("stead, container, bridge and port", Some(&container), &counts, Some(1.0));
    print("stead, raw_exec", Some(&raw_exec), &counts, Some(0.6));
    print("docker, the same container", docker.as_ref(), &counts, None);
    print("podman, the same container", podman.as_ref(), &counts, None);
    println!("\nidle agent at its largest, MB: {}", idle.summary());
    let idle = docker.map(|docker| idle.total() / docker[&0].total());
    println!("idle, relative to Docker: {} ({})", show(idle), check_budget('≤', 0.2, idle));
}

fn print(name: &str, found: Option<&MemoryByCount>, counts: &[usize], each: Option<f64>) {
    let Some(found) = found else { return };
    let total = |count: &usize| found.get(count).map(Memory::total);
    let per_task = found.last_key_value().and_then(|(max_tasks, _)| {
        #[expect(clippy::cast_precision_loss, reason = "a small count")]
        (*max_tasks > 0).then_some((total(max_tasks)? - total(&0)?) / *max_tasks as f64)
    });
    let parts = found.values().next_back().map(Memory::breakdown).unwrap_or_default();
    let budget = each.map(|each| check_budget('≤', each, per_task));
    let mut cells = vec![name.to_owned()];
    cells.extend(
        counts.iter().map(|count| found.get(count).map_or_else(|| show(None), Memory::summary)),
    );
    cells.extend([show(per_task), parts, budget.unwrap_or_default()]);
    row(&cells);
}

/// Measures stead. Each workload gets a new agent, because memory retained from earlier tasks would
/// count.
fn measure_stead(parent: &Path, work: Workload<'_>, counts: &[usize]) -> MemoryByCount {
    let agent = Agent::start(parent);
    let mut found = MemoryByCount::new();
    for count in counts {
        if *count > 0 {
            // The agent closes a connection that is idle during the rest.
            let mut wire = agent.wire();
            submit(&mut wire, &job("bench", work, *count));
            wait_until(&mut wire, "bench", "running", *count);
        }
        settle();
        assert_eq!(shims(agent.dir.path()).len(), *count, "one shim for each task");
        found.insert(*count, Memory::of_stead(agent.child.id()));
    }
    found
}

/// Returns the largest of six samples of an idle agent. Some of its work runs once a minute, so a
/// single sample depends on the time since the agent last unmapped its code.
fn measure_idle(parent: &Path) -> Memory {
    let agent = Agent::start(parent);
    let samples = (0..6).map(|_| {
        settle();
        Memory::of_stead(agent.child.id())
    });
    samples.max_by(|a, b| a.total().total_cmp(&b.total())).unwrap()
}

/// Measures an idle agent with the usage history off and on, twice each. The agent is restarted
/// each time and its tasks keep running, so the setting is the only difference.
fn measure_history(parent: &Path, work: Workload<'_>) {
    let mut agent = Agent::start(parent);
    submit(&mut agent.wire(), &job("bench", work, HISTORY_TASKS));
    wait_until(&mut agent.wire(), "bench", "running", HISTORY_TASKS);
    table::head(&["usage history, 50 containers", "agent, MB", "% of a core", "budget"]);
    let mut added = [0.0; 2];
    for is_enabled in [false, true, false, true] {
        restart(&mut agent, is_enabled);
        // The first sample is part of the start.
        pause(Duration::from_secs(20));
        let (pid, before) = (agent.child.id(), cpu_time(agent.child.id()));
        pause(IDLE_TIME);
        let share = cpu_time(pid).saturating_sub(before).div_duration_f64(IDLE_TIME) * 100.0;
        let size = Memory::of([pid]).total();
        for (added, figure) in added.iter_mut().zip([size, share]) {
            *added += if is_enabled { figure / 2.0 } else { -figure / 2.0 };
        }
        let name = if is_enabled { "on" } else { "off" };
        row(&[name.to_owned(), format!("{size:.2}"), format!("{share:.3}"), String::new()]);
    }
    let [size, share] = added;
    let budget = [check_budget('≤', 3.0, Some(size)), check_budget('≤', 0.2, Some(share))];
    row(&["added".to_owned(), format!("{size:.2}"), format!("{share:.3}"), budget.join(", ")]);
    let history = agent.wire().get("/v1/client/job/bench/stats/history").json();
    let mut all = history["Series"].as_array().unwrap().iter();
    assert!(all.any(|series| series["Latest"]["Memory"].is_u64()), "no usage in {history}");
}

fn restart(agent: &mut Agent, has_history: bool) {
    let dir = agent.dir.path().canonicalize().unwrap();
    let path = dir.join("agent.json");
    let mut config: serde_json::Value =
        serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
    config["client"]["usage_history"]["enabled"] = has_history.into();
    std::fs::write(&path, config.to_string()).unwrap();
    agent.child.kill().unwrap();
    agent.child.wait().unwrap();
    agent.child = agent::launch(&agent::binary(), &dir);
}

/// Returns the CPU time of a process's threads, from `schedstat`. An idle agent stops no thread.
fn cpu_time(pid: u32) -> Duration {
    let of_thread = |thread: std::fs::DirEntry| {
        let text = std::fs::read_to_string(thread.path().join("schedstat")).ok()?;
        text.split(' ').next()?.parse().ok().map(Duration::from_nanos)
    };
    std::fs::read_dir(format!("/proc/{pid}/task")).unwrap().flatten().filter_map(of_thread).sum()
}

fn measure_peer(peer: &Peer, counts: &[usize]) -> MemoryByCount {
    let (mut found, mut running) = (MemoryByCount::new(), 0);
    for count in counts.iter().filter(|count| **count <= MAX_PEER_TASKS) {
        while running < *count {
            peer.run();
            running += 1;
        }
        settle();
        found.insert(*count, Memory::of(peer.processes()));
    }
    found
}

/// Waits for start-up processes and allocations to go away, and for a heartbeat and a sample of the
/// usage history. An agent unmaps its code after a burst, and periodic work maps a part again.
fn settle() {
    pause(Duration::from_secs(20));
}

/// Returns the PIDs of the shims whose task is below `dir`.
fn shims(dir: &Path) -> Vec<u32> {
    let dir = dir.canonicalize().unwrap();
    let is_ours = |pid: &u32| {
        let cmdline = cmdline(*pid);
        cmdline.first().is_some_and(|word| word == "stead-shim")
            && cmdline.iter().any(|word| Path::new(word).starts_with(&dir))
    };
    proc::all().into_iter().filter(is_ours).collect()
}
