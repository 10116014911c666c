//! An agent that is killed and started again beside its running tasks: `cargo bench --bench restart [-- <directory>
//! [<tasks> [<rounds>]]]`, as root.
//!
//! Measured is from the start of the process: until the one server leads, and until every allocation is in the agent's
//! hands again, so that it tells what its tasks use.

#![expect(
    clippy::print_stdout,
    clippy::unwrap_used,
    reason = "a benchmark prints, and stops where it fails"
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

use agent::{Agent, launch, rest};
use http_client::Wire;
use jiff::Timestamp;
use jobs::{Work, job, submit, wait_until};
use serde_json::Value;
use stead_sys::clock::monotonic;
use table::{judge, row, show};
use times::{millis, quantile, ratio};

/// Nomad 2.0.6 with 100 tasks on such a machine, in milliseconds.
const NOMAD: [f64; 2] = [1580.0, 1750.0];

fn main() {
    let mut arguments = std::env::args().skip(1).filter(|argument| argument != "--bench");
    let parent = PathBuf::from(arguments.next().unwrap_or_else(|| ".".to_owned()));
    let tasks = arguments.next().and_then(|text| text.parse().ok()).unwrap_or(200);
    let rounds = arguments.next().and_then(|text| text.parse().ok()).unwrap_or(5);
    let dir = tempfile::Builder::new().prefix("stead-bench-").tempdir_in(&parent).unwrap();
    let image = image::make(&dir.path().canonicalize().unwrap());
    // Only others need it.
    std::fs::remove_file(&image.archive).unwrap();
    let works = [
        ("raw_exec", Work::Command { driver: "raw_exec" }),
        ("containers, bridge and port", Work::Container { image: &image.layout }),
    ];
    table::load("before");
    let found = works.map(|(name, work)| (name, measure(&parent, work, tasks, rounds)));
    table::load("after");
    println!("{tasks} running tasks, {rounds} restarts; from the start of the agent's process");
    table::head(&["until", "tasks", "p50 ms", "most", "to Nomad with 100", "budget"]);
    for (kind, found) in found {
        let names = ["the server leads", "all tasks are in hand"];
        for (((name, all), nomad), budget) in names.iter().zip(&found).zip(NOMAD).zip([50.0, 500.0])
        {
            let middle = quantile(all, 0.5);
            row(&[
                (*name).to_owned(),
                kind.to_owned(),
                show(middle),
                show(quantile(all, 1.0)),
                show(ratio(all, &vec![nomad; all.len()])),
                judge('≤', budget, middle),
            ]);
        }
    }
}

/// Milliseconds until the server led and until all tasks were in hand, of each round.
fn measure(parent: &Path, work: Work<'_>, tasks: usize, rounds: usize) -> [Vec<f64>; 2] {
    let mut agent = Agent::start(parent);
    let mut wire = agent.wire();
    submit(&mut wire, &job("bench", work, tasks));
    wait_until(&mut wire, "bench", "running", tasks);
    let allocs = wire.get("/v1/job/bench/allocations").json();
    let ids: Vec<&str> = allocs.as_array().unwrap().iter().filter_map(id).collect();
    let mut found: [Vec<f64>; 2] = Default::default();
    for _ in 0..rounds {
        rest(Duration::from_secs(2));
        for (all, ms) in found.iter_mut().zip(restart(&mut agent, &ids)) {
            all.push(ms);
        }
    }
    found
}

fn id(alloc: &Value) -> Option<&str> {
    alloc["ID"].as_str()
}

/// Kills the agent, starts it, and says after how many milliseconds it had come how far.
fn restart(agent: &mut Agent, ids: &[&str]) -> [f64; 2] {
    agent.child.kill().unwrap();
    agent.child.wait().unwrap();
    let (began, begun) = (Timestamp::now(), monotonic());
    agent.child = launch(&agent::binary(), &agent.dir.path().canonicalize().unwrap());
    let mut wire = until(|| Wire::tcp(&agent.address).ok());
    for id in ids {
        // Only whoever has the allocation in hand knows.
        let path = format!("/v1/client/allocation/{id}/checks");
        until(|| (wire.get(&path).status == 200).then_some(()));
    }
    let in_hand = millis(begun.elapsed());
    [leads(agent, began), in_hand]
}

/// When the server led, as the agent's log has it: the API comes later.
fn leads(agent: &Agent, began: Timestamp) -> f64 {
    let log = std::fs::read_to_string(agent.dir.path().join("agent.log")).unwrap();
    let line = log.lines().rfind(|line| line.contains("this server leads")).unwrap();
    let at: Timestamp = line.split(' ').next().unwrap().parse().unwrap();
    at.duration_since(began).as_secs_f64() * 1e3
}

/// Looks again at once: this is what is measured.
fn until<T>(mut check: impl FnMut() -> Option<T>) -> T {
    let begun = monotonic();
    loop {
        if let Some(found) = check() {
            return found;
        }
        assert!(begun.elapsed() < Duration::from_mins(1), "not within a minute");
        rest(Duration::from_micros(500));
    }
}
