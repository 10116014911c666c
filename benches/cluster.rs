//! Measures committed writes per second of three servers, and write unavailability after the leader
//! is killed. The baseline is a three-member etcd cluster on the same disk in the same run.
//!
//! Run with `cargo bench --bench cluster [-- <directory> [<rounds>]]`.
//!
//! Each client writes its own keys, with 256-byte values, over a persistent connection to the
//! leader: stead variables over HTTP, etcd keys over gRPC. Both systems sync on a majority before
//! they acknowledge. Servers and clients share the CPUs of one host. Runs are interleaved and
//! separated by pauses.

#![expect(
    clippy::print_stdout,
    clippy::unwrap_used,
    reason = "a benchmark prints its results and panics on failure"
)]

#[path = "common/servers.rs"]
mod servers;
#[path = "common/table.rs"]
mod table;
#[path = "common/times.rs"]
mod times;

use std::path::PathBuf;
use std::time::Duration;

use servers::{Kind, Servers, eventually, pause};
use stead_sys::clock::monotonic;
use table::{check_budget, head, row, show};
use times::{millis, quantile, ratio};

/// Duration of one run.
const RUN_DURATION: Duration = Duration::from_secs(3);
const CLIENTS: [usize; 2] = [1, 64];
/// Target: stead's throughput at 64 clients as a ratio of etcd's.
const MIN_RATIO_TO_ETCD: f64 = 1.0;

/// Measurements of one system at one client count.
#[derive(Default)]
struct Series {
    rates: Vec<f64>,
    ms: Vec<f64>,
}

fn main() {
    let mut arguments = std::env::args().skip(1).filter(|argument| argument != "--bench");
    let parent = PathBuf::from(arguments.next().unwrap_or_else(|| ".".to_owned()));
    let rounds: usize = arguments.next().and_then(|text| text.parse().ok()).unwrap_or(3);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let dir = tempfile::Builder::new().prefix("stead-bench-").tempdir_in(&parent).unwrap();
    let kinds: Vec<Kind> =
        [Kind::Stead, Kind::Etcd].into_iter().filter(|kind| kind.is_installed()).collect();
    let mut all: Vec<Servers> = kinds
        .iter()
        .map(|kind| Servers::start(*kind, &dir.path().canonicalize().unwrap()))
        .collect();
    let mut results: Vec<Vec<Series>> =
        kinds.iter().map(|_| CLIENTS.iter().map(|_| Series::default()).collect()).collect();
    let mut gaps: Vec<Vec<f64>> = kinds.iter().map(|_| Vec::new()).collect();
    table::load("before");
    for round in 0..rounds {
        for (servers, series) in all.iter().zip(&mut results) {
            let leader = servers.leader();
            for (clients, series) in CLIENTS.iter().zip(series) {
                pause(Duration::from_millis(500));
                let ms = runtime.block_on(write(servers, leader, *clients, round));
                series.rates.push(as_f64(ms.len()) / RUN_DURATION.as_secs_f64());
                series.ms.extend(ms);
            }
        }
    }
    for _ in 0..rounds {
        for (servers, gaps) in all.iter_mut().zip(&mut gaps) {
            pause(Duration::from_millis(500));
            gaps.push(runtime.block_on(measure_failover(servers)));
        }
    }
    table::load("after");
    print(&kinds, &results, &gaps);
}

fn print(kinds: &[Kind], results: &[Vec<Series>], gaps: &[Vec<f64>]) {
    head(&["", "per second", "p50 ms", "p99 ms", "ratio to etcd, same round", "budget"]);
    let etcd = kinds.iter().position(|kind| *kind == Kind::Etcd);
    for (which, (kind, series)) in kinds.iter().zip(results).enumerate() {
        for (at, (clients, one)) in CLIENTS.iter().zip(series).enumerate() {
            let peer = etcd.filter(|etcd| *etcd != which).map(|etcd| &results[etcd][at].rates);
            let to_etcd = peer.and_then(|peer| ratio(&one.rates, peer));
            let has_budget = *kind == Kind::Stead && *clients == 64;
            row(&[
                format!(
                    "{}, writes of {clients} client{}",
                    kind.name(),
                    if *clients == 1 { "" } else { "s" }
                ),
                show(quantile(&one.rates, 0.5)),
                show(quantile(&one.ms, 0.5)),
                show(quantile(&one.ms, 0.99)),
                show(to_etcd),
                if has_budget {
                    check_budget('≥', MIN_RATIO_TO_ETCD, to_etcd)
                } else {
                    String::new()
                },
            ]);
        }
    }
    for (kind, gaps) in kinds.iter().zip(gaps) {
        row(&[
            format!("{}, write gap after the leader is killed", kind.name()),
            String::new(),
            show(quantile(gaps, 0.5)),
            show(quantile(gaps, 0.99)),
            String::new(),
            if *kind == Kind::Stead {
                check_budget('≤', 2000.0, quantile(gaps, 0.99))
            } else {
                String::new()
            },
        ]);
    }
}

#[expect(clippy::cast_precision_loss, reason = "benchmark counts are small")]
fn as_f64(count: usize) -> f64 {
    count as f64
}

/// Runs `clients` concurrent writers back to back. Returns the latency of each write in
/// milliseconds.
async fn write(servers: &Servers, leader: usize, clients: usize, round: usize) -> Vec<f64> {
    let mut writers = Vec::new();
    for _ in 0..clients {
        writers.push(servers.writer(leader).await.unwrap());
    }
    let start = monotonic();
    let each = writers.into_iter().enumerate().map(|(client, mut writer)| async move {
        let mut ms = Vec::new();
        while start.elapsed() < RUN_DURATION {
            let one = monotonic();
            let key = format!("bench/{round}/{client}/{}", ms.len() % 100);
            writer.put(&key).await.unwrap_or_else(|error| panic!("{key}: {error}"));
            ms.push(millis(one.elapsed()));
        }
        ms
    });
    futures::future::join_all(each).await.into_iter().flatten().collect()
}

/// Kills the leader and returns the milliseconds until another server accepts a write. Then
/// restarts it.
async fn measure_failover(servers: &mut Servers) -> f64 {
    let leader = servers.leader();
    let others = [(leader + 1) % 3, (leader + 2) % 3];
    servers.kill(leader);
    let start = monotonic();
    let gap = 'written: loop {
        for other in others {
            let attempt = async { servers.writer(other).await?.put("bench/lost").await };
            // A server that is still waiting for a leader may hold the request.
            let attempt = tokio::time::timeout(Duration::from_millis(100), attempt).await;
            if matches!(attempt, Ok(Ok(()))) {
                break 'written millis(start.elapsed());
            }
        }
        assert!(start.elapsed() < Duration::from_mins(1), "no leader was elected");
    };
    servers.launch(leader);
    eventually("the killed server has rejoined", || servers.is_healthy().then_some(()));
    gap
}
