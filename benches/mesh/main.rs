//! Compares the mesh with a plain link and with `wireguard-go`: TCP throughput and round-trip time.
//! Also measures the memory that Connect adds to an allocation.
//!
//! Run as root: `cargo bench --bench mesh [-- <directory> [<seconds> [<rounds> [<allocations>]]]]`.
//!
//! Each link joins two new network namespaces over a veth pair, and both tunnels have an MTU of
//! 1420. The links take turns in each round, and a ratio is the median of the rounds' ratios. Both
//! ends and iperf3 share the CPUs. The kernel's WireGuard is measured if the kernel has it.

#![expect(
    clippy::print_stdout,
    clippy::unwrap_used,
    reason = "a benchmark prints its results and panics on failure"
)]

#[path = "../common/agent.rs"]
#[expect(dead_code, reason = "other benchmarks use the API")]
mod agent;
mod connect;
#[path = "../common/http_client.rs"]
#[expect(dead_code, reason = "other benchmarks wait for an index")]
mod http_client;
mod links;
mod load;
#[path = "../common/proc.rs"]
#[expect(dead_code, reason = "other benchmarks remove cgroups")]
mod proc;
#[path = "../common/table.rs"]
mod table;
#[path = "../common/times.rs"]
mod times;

use std::path::PathBuf;

use links::Link;
use load::Sample;
use stead_mesh::Backend;
use table::{check_budget, head, row, show};
use times::{quantile, ratio};

/// Target: the least throughput of the user-space tunnel, relative to `wireguard-go`.
const MIN_THROUGHPUT: f64 = 1.0;
/// Target: the most memory that Connect adds to an allocation, in MB.
const MAX_CONNECT_MEMORY: f64 = 1.0;

fn main() {
    let mut arguments = std::env::args().skip(1).filter(|argument| argument != "--bench");
    let parent = PathBuf::from(arguments.next().unwrap_or_else(|| ".".to_owned()));
    let mut number = |default| arguments.next().and_then(|it| it.parse().ok()).unwrap_or(default);
    let (seconds, rounds, allocations): (u32, u32, u32) = (number(4), number(3), number(50));
    let dir = tempfile::Builder::new().prefix("stead-bench-").tempdir_in(&parent).unwrap();
    let path = dir.path().canonicalize().unwrap();

    table::load("before");
    let mut all = vec![Link::plain(), Link::wireguard_go(&path)];
    all.push(Link::mesh(&path, Backend::Userspace).unwrap());
    all.extend(Link::mesh(&path, Backend::Kernel).ok());
    let mut samples = vec![Vec::new(); all.len()];
    for _ in 0..rounds {
        for (link, samples) in all.iter().zip(&mut samples) {
            samples.push(load::run(link, seconds));
        }
    }
    print_links(&all, &samples);
    drop(all);
    if allocations > 0 {
        println!();
        print_connect(&path, allocations);
    }
    table::load("after");
}

fn print_links(all: &[Link], samples: &[Vec<Sample>]) {
    head(&["link", "Mbit/s", "round trip, µs", "p99, µs", "RSS, MB", "of wireguard-go", "target"]);
    let column = |samples: &[Sample], of: fn(&Sample) -> f64| -> Vec<f64> {
        samples.iter().map(of).collect()
    };
    let reference = column(&samples[1], |sample| sample.megabits);
    for (link, samples) in all.iter().zip(samples) {
        let median = |of| show(quantile(&column(samples, of), 0.5));
        let relative = ratio(&column(samples, |sample| sample.megabits), &reference);
        let is_fallback = link.name == "mesh, userspace";
        row(&[
            link.name.clone(),
            median(|sample| sample.megabits),
            median(|sample| sample.median_micros),
            median(|sample| sample.p99_micros),
            show(link.pid.and_then(|pid| memory(pid, "Rss:"))),
            show(relative),
            if is_fallback { check_budget('≥', MIN_THROUGHPUT, relative) } else { String::new() },
        ]);
    }
}

fn print_connect(parent: &std::path::Path, allocations: u32) {
    let [without, with] = [false, true].map(|it| connect::measure(parent, allocations, it));
    let added = Some((with - without) / f64::from(allocations));
    head(&["allocations", "PSS without Connect, MB", "with Connect", "per allocation", "target"]);
    row(&[
        allocations.to_string(),
        show(Some(without)),
        show(Some(with)),
        show(added),
        check_budget('≤', MAX_CONNECT_MEMORY, added),
    ]);
}

/// Returns a field of a process's `smaps_rollup`, in MB.
fn memory(pid: u32, field: &str) -> Option<f64> {
    let text = std::fs::read_to_string(format!("/proc/{pid}/smaps_rollup")).ok()?;
    let value = text.lines().find_map(|line| line.strip_prefix(field))?;
    Some(value.split_whitespace().next()?.parse::<f64>().ok()? / 1024.0)
}
