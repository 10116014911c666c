//! Measures the memory overhead of running tasks, compared with Docker and Podman on the same
//! image.
//!
//! Run as root: `cargo bench --bench footprint [-- <directory> [<max tasks>]]`.
//!
//! Memory is PSS from `/proc/<pid>/smaps_rollup`, so shared pages count once. It covers the agent
//! and shims for stead; dockerd, containerd, its shims and docker-proxy for Docker; and conmon for
//! Podman. The tasks themselves are excluded. Containers use the bridge with one published port.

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
use peers::{Kind, Peer};
use table::{check_budget, row, show};

/// Memory in megabytes, by program name.
type Memory = BTreeMap<String, f64>;

/// Memory by number of running tasks.
type MemoryByCount = BTreeMap<usize, Memory>;

const MAX_PEER_TASKS: usize = 20;

fn main() {
    let mut arguments = std::env::args().skip(1).filter(|argument| argument != "--bench");
    let parent = PathBuf::from(arguments.next().unwrap_or_else(|| ".".to_owned()));
    let max_tasks = arguments.next().and_then(|text| text.parse().ok()).unwrap_or(200);
    let counts: Vec<usize> =
        [0, 1, MAX_PEER_TASKS, 200].into_iter().filter(|n| *n <= max_tasks).collect();
    let dir = tempfile::Builder::new().prefix("stead-bench-").tempdir_in(&parent).unwrap();
    let path = dir.path().canonicalize().unwrap();
    let image = image::build(&path);
    table::load("before");
    let container = measure_stead(&parent, Workload::Container { image: &image.layout }, &counts);
    let raw_exec = measure_stead(&parent, Workload::Command { driver: "raw_exec" }, &counts);
    let docker = Peer::start(Kind::Docker, &path, &image).map(|peer| measure_peer(&peer, &counts));
    let podman = Peer::start(Kind::Podman, &path, &image).map(|peer| measure_peer(&peer, &counts));
    table::load("after");
    let names: Vec<String> = counts.iter().map(|count| format!("{count} tasks, MB")).collect();
    let mut head = vec![""];
    head.extend(names.iter().map(String::as_str));
    head.extend(["per task, MB", "breakdown at the highest count", "budget"]);
    table::head(&head);
    print("stead, container, bridge and port", Some(&container), &counts, Some(1.0));
    print("stead, raw_exec", Some(&raw_exec), &counts, Some(0.6));
    print("docker, the same container", docker.as_ref(), &counts, None);
    print("podman, the same container", podman.as_ref(), &counts, None);
}

fn print(name: &str, found: Option<&MemoryByCount>, counts: &[usize], each: Option<f64>) {
    let Some(found) = found else { return };
    let total = |count: &usize| {
        found.get(count).map(|memory| memory.values().fold(0.0, |sum, size| sum + size))
    };
    let per_task = found.last_key_value().and_then(|(max_tasks, _)| {
        #[expect(clippy::cast_precision_loss, reason = "a small count")]
        (*max_tasks > 0).then_some((total(max_tasks)? - total(&0)?) / *max_tasks as f64)
    });
    let parts = found.last_key_value().into_iter().flat_map(|(_, memory)| memory);
    let parts: Vec<String> =
        parts.map(|(program, size)| format!("{program} {}", show(Some(*size)))).collect();
    let budget = each.map(|each| {
        format!(
            "idle {}, each {}",
            check_budget('≤', 30.0, total(&0)),
            check_budget('≤', each, per_task)
        )
    });
    let mut cells = vec![name.to_owned()];
    cells.extend(counts.iter().map(|count| show(total(count))));
    cells.extend([show(per_task), parts.join(", "), budget.unwrap_or_default()]);
    row(&cells);
}

/// Measures stead. Each workload gets a new agent, because memory retained from earlier tasks would
/// count.
fn measure_stead(parent: &Path, work: Workload<'_>, counts: &[usize]) -> MemoryByCount {
    let agent = Agent::start(parent);
    let mut wire = agent.wire();
    let mut found = MemoryByCount::new();
    for count in counts {
        if *count > 0 {
            submit(&mut wire, &job("bench", work, *count));
            wait_until(&mut wire, "bench", "running", *count);
        }
        settle();
        let shims = shims(agent.dir.path());
        assert_eq!(shims.len(), *count, "one shim for each task");
        let pids = shims.into_iter().chain([agent.child.id()]);
        found.insert(*count, pids.filter_map(memory).fold(Memory::new(), add));
    }
    found
}

fn measure_peer(peer: &Peer, counts: &[usize]) -> MemoryByCount {
    let (mut found, mut running) = (MemoryByCount::new(), 0);
    for count in counts.iter().filter(|count| **count <= MAX_PEER_TASKS) {
        while running < *count {
            peer.run();
            running += 1;
        }
        settle();
        let pids = peer.processes().into_iter();
        found.insert(*count, pids.filter_map(memory).fold(Memory::new(), add));
    }
    found
}

/// Waits for start-up processes and allocations to go away.
fn settle() {
    pause(Duration::from_secs(3));
}

fn add(mut sum: Memory, (program, size): (String, f64)) -> Memory {
    *sum.entry(program).or_default() += size;
    sum
}

/// Returns a process's program name and PSS in megabytes, or `None` if it has exited.
fn memory(pid: u32) -> Option<(String, f64)> {
    let rollup = std::fs::read_to_string(format!("/proc/{pid}/smaps_rollup")).ok()?;
    let line = rollup.lines().find_map(|line| line.strip_prefix("Pss:"))?;
    let kib: f64 = line.trim().trim_end_matches(" kB").parse().ok()?;
    let first = cmdline(pid).into_iter().next()?;
    let program = Path::new(&first).file_name()?.to_string_lossy().into_owned();
    Some((program, kib * 1024.0 / 1e6))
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

fn cmdline(pid: u32) -> Vec<String> {
    let text = std::fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    text.split('\0').map(str::to_owned).collect()
}
