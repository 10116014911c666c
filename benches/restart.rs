//! Measures the recovery of an agent that is killed and restarted while its tasks keep running.
//!
//! Run as root: `cargo bench --bench restart [-- <directory> [<tasks> [<rounds>]]]`.
//!
//! Times run from process start until the single server is the leader, and until the agent has
//! reattached to every allocation.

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
#[path = "common/table.rs"]
mod table;
#[path = "common/times.rs"]
mod times;

use std::path::{Path, PathBuf};
use std::time::Duration;

use agent::{Agent, launch, pause};
use http_client::HttpClient;
use jiff::Timestamp;
use jobs::{Workload, job, submit, wait_until};
use serde_json::Value;
use stead_sys::clock::monotonic;
use table::{check_budget, row, show};
use times::{millis, quantile, ratio};

/// Recorded times of Nomad 2.0.6 with 100 tasks on comparable hardware, in milliseconds.
const NOMAD_MS: [f64; 2] = [1580.0, 1750.0];

fn main() {
    let mut arguments = std::env::args().skip(1).filter(|argument| argument != "--bench");
    let parent = PathBuf::from(arguments.next().unwrap_or_else(|| ".".to_owned()));
    let tasks = arguments.next().and_then(|text| text.parse().ok()).unwrap_or(200);
    let rounds = arguments.next().and_then(|text| text.parse().ok()).unwrap_or(5);
    let dir = tempfile::Builder::new().prefix("stead-bench-").tempdir_in(&parent).unwrap();
    let image = image::build(&dir.path().canonicalize().unwrap());
    // Only the Docker and Podman benchmarks need the archive.
    std::fs::remove_file(&image.archive).unwrap();
    let workloads = [
        ("raw_exec", Workload::Command { driver: "raw_exec" }),
        ("containers, bridge and port", Workload::Container { image: &image.layout }),
    ];
    table::load("before");
    let found = workloads.map(|(name, work)| (name, measure(&parent, work, tasks, rounds)));
    table::load("after");
    println!("{tasks} running tasks, {rounds} restarts; measured from agent start");
    table::head(&["until", "tasks", "p50 ms", "most", "ratio to Nomad with 100 tasks", "budget"]);
    for (kind, found) in found {
        let names = ["the server is leader", "all tasks are reattached"];
        for (((name, all), nomad), budget) in
            names.iter().zip(&found).zip(NOMAD_MS).zip([50.0, 500.0])
        {
            let median = quantile(all, 0.5);
            row(&[
                (*name).to_owned(),
                kind.to_owned(),
                show(median),
                show(quantile(all, 1.0)),
                show(ratio(all, &vec![nomad; all.len()])),
                check_budget('≤', budget, median),
            ]);
        }
    }
}

/// Returns the milliseconds until leadership and until all tasks are reattached, for each round.
fn measure(parent: &Path, work: Workload<'_>, tasks: usize, rounds: usize) -> [Vec<f64>; 2] {
    let mut agent = Agent::start(parent);
    let mut wire = agent.wire();
    submit(&mut wire, &job("bench", work, tasks));
    wait_until(&mut wire, "bench", "running", tasks);
    let allocs = wire.get("/v1/job/bench/allocations").json();
    let ids: Vec<&str> = allocs.as_array().unwrap().iter().filter_map(id).collect();
    let mut found: [Vec<f64>; 2] = Default::default();
    for _ in 0..rounds {
        pause(Duration::from_secs(2));
        for (all, ms) in found.iter_mut().zip(restart(&mut agent, &ids)) {
            all.push(ms);
        }
    }
    found
}

fn id(alloc: &Value) -> Option<&str> {
    alloc["ID"].as_str()
}

/// Kills and restarts the agent. Returns the milliseconds until leadership and until all tasks are
/// reattached.
fn restart(agent: &mut Agent, ids: &[&str]) -> [f64; 2] {
    agent.child.kill().unwrap();
    agent.child.wait().unwrap();
    let (wall_start, started) = (Timestamp::now(), monotonic());
    agent.child = launch(&agent::binary(), &agent.dir.path().canonicalize().unwrap());
    let mut wire = until(|| HttpClient::tcp(&agent.address).ok());
    for id in ids {
        // This endpoint succeeds only once the allocation's runner is restored.
        let path = format!("/v1/client/allocation/{id}/checks");
        until(|| (wire.get(&path).status == 200).then_some(()));
    }
    let reattached_ms = millis(started.elapsed());
    [leadership_ms(agent, wall_start), reattached_ms]
}

/// Returns the milliseconds until leadership. Reads the agent's log, because the API starts later.
fn leadership_ms(agent: &Agent, wall_start: Timestamp) -> f64 {
    let log = std::fs::read_to_string(agent.dir.path().join("agent.log")).unwrap();
    let line = log.lines().rfind(|line| line.contains("this server leads")).unwrap();
    let at: Timestamp = line.split(' ').next().unwrap().parse().unwrap();
    at.duration_since(wall_start).as_secs_f64() * 1e3
}

/// Polls at a very short interval, because the wait itself is being measured.
fn until<T>(mut check: impl FnMut() -> Option<T>) -> T {
    let started = monotonic();
    loop {
        if let Some(found) = check() {
            return found;
        }
        assert!(started.elapsed() < Duration::from_mins(1), "timed out after one minute");
        pause(Duration::from_micros(500));
    }
}
