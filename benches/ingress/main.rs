//! Compares the built-in ingress with Caddy, Traefik, nginx and `haproxy`: requests per second,
//! p99 latency, CPU time and memory, over HTTP and TLS.
//!
//! Run as root: `cargo bench --bench ingress [-- <directory> [<seconds> [<rounds>]]]`.
//!
//! Everything runs in a new network namespace. Each proxy forwards to the same nginx, which answers
//! with 1 kB. None writes an access log, and all use ECDSA P-256 certificates. The proxies take
//! turns in each round, and a ratio is the median of the rounds' ratios. The load generator and the
//! backend share the CPUs with the proxy, so CPU time per request shows the proxy's own cost.

#![expect(
    clippy::print_stdout,
    clippy::unwrap_used,
    reason = "a benchmark prints its results and panics on failure"
)]

#[path = "../common/agent.rs"]
#[expect(dead_code, unused_imports, reason = "other benchmarks use the rest")]
mod agent;
#[path = "../common/http_client.rs"]
#[expect(dead_code, reason = "other benchmarks wait for an index")]
mod http_client;
mod load;
#[path = "../common/proc.rs"]
#[expect(dead_code, reason = "other benchmarks remove cgroups")]
mod proc;
#[path = "../common/programs.rs"]
mod programs;
mod proxies;
#[path = "../common/table.rs"]
mod table;
#[path = "../common/times.rs"]
#[expect(dead_code, reason = "the load generators measure the times")]
mod times;

use std::path::{Path, PathBuf};

use load::{Protocol, Sample};
use nix::sched::{CloneFlags, unshare};
use proxies::Proxy;
use stead_sys::command::command;
use table::{check_budget, head, row, show};
use times::{quantile, ratio};

/// Targets: the least throughput, relative to each peer.
const MIN_THROUGHPUT: [(&str, f64); 3] = [("Caddy", 1.5), ("Traefik", 1.5), ("nginx", 1.0)];
/// Target: the least throughput with TLS, relative to both nginx and `haproxy`.
const MIN_TLS_THROUGHPUT: f64 = 1.2;
/// Target: the most resident memory, relative to Caddy.
const MAX_MEMORY: f64 = 0.25;

fn main() {
    let mut arguments = std::env::args().skip(1).filter(|argument| argument != "--bench");
    let parent = PathBuf::from(arguments.next().unwrap_or_else(|| ".".to_owned()));
    let seconds = arguments.next().and_then(|text| text.parse().ok()).unwrap_or(4);
    let rounds = arguments.next().and_then(|text| text.parse().ok()).unwrap_or(3);
    // Installing them needs the host's network.
    let (caddy, traefik) = (programs::install("caddy"), programs::install("traefik"));
    unshare(CloneFlags::CLONE_NEWNET).unwrap();
    assert!(command("ip").args(["link", "set", "lo", "up"]).status().unwrap().success());

    let dir = tempfile::Builder::new().prefix("stead-bench-").tempdir_in(&parent).unwrap();
    let path = dir.path().canonicalize().unwrap();
    proxies::write_certificate(&path);
    let _backend = proxies::backend(&path);
    let mut all = vec![Proxy::stead(&path)];
    all.extend(caddy.map(|program| Proxy::caddy(&program, &path)));
    all.extend(traefik.map(|program| Proxy::traefik(&program, &path)));
    all.extend([Proxy::nginx(&path), Proxy::haproxy(&path)]);
    let idle: Vec<f64> = all.iter().map(|proxy| proxy.memory("Rss:")).collect();

    table::load("before");
    head(&[
        "protocol",
        "proxy",
        "requests/s",
        "p99, ms",
        "CPU per request, µs",
        "stead's throughput",
        "target",
        "stead's p99",
        "target",
    ]);
    for protocol in Protocol::ALL {
        print_speed(protocol, &all, &measure(protocol, &all, &path, seconds, rounds));
    }
    println!();
    print_memory(&all, &idle);
    table::load("after");
}

/// Returns the samples of each proxy, after one warm-up.
fn measure(
    protocol: Protocol,
    all: &[Proxy],
    dir: &Path,
    seconds: u32,
    rounds: u32,
) -> Vec<Vec<Sample>> {
    for proxy in all {
        load::run(protocol, proxy, dir, 1);
    }
    let mut samples = vec![Vec::new(); all.len()];
    for _ in 0..rounds {
        for (proxy, samples) in all.iter().zip(&mut samples) {
            samples.push(load::run(protocol, proxy, dir, seconds));
        }
    }
    samples
}

fn print_speed(protocol: Protocol, all: &[Proxy], samples: &[Vec<Sample>]) {
    let column = |samples: &[Sample], of: fn(&Sample) -> f64| samples.iter().map(of).collect();
    let own: Vec<f64> = column(&samples[0], |sample| sample.rate);
    let own_p99: Vec<f64> = column(&samples[0], |sample| sample.p99_millis);
    for (proxy, samples) in all.iter().zip(samples) {
        let median = |of| show(quantile(&column(samples, of), 0.5));
        let target = MIN_THROUGHPUT.iter().find(|(name, _)| *name == proxy.name);
        let has_tls_target =
            matches!(proxy.name, "nginx" | "HAProxy") && !matches!(protocol, Protocol::Http1);
        let target = if has_tls_target { Some(MIN_TLS_THROUGHPUT) } else { target.map(|it| it.1) };
        let is_peer = proxy.name != all[0].name;
        let relative = ratio(&own, &column(samples, |sample| sample.rate)).filter(|_| is_peer);
        let p99 = ratio(&own_p99, &column(samples, |sample| sample.p99_millis)).filter(|_| is_peer);
        row(&[
            protocol.name().to_owned(),
            proxy.name.to_owned(),
            median(|sample| sample.rate),
            median(|sample| sample.p99_millis),
            median(|sample| sample.cpu_micros),
            show(relative),
            target.map(|limit| check_budget('≥', limit, relative)).unwrap_or_default(),
            show(p99),
            if has_tls_target { check_budget('≤', 1.0, p99) } else { String::new() },
        ]);
    }
}

fn print_memory(all: &[Proxy], idle: &[f64]) {
    head(&["proxy", "idle RSS, MB", "RSS after the load", "PSS", "stead's RSS", "target"]);
    let own = all[0].memory("Rss:");
    for (proxy, idle) in all.iter().zip(idle) {
        let size = proxy.memory("Rss:");
        let relative = Some(own / size);
        let target = (proxy.name == "Caddy").then(|| check_budget('≤', MAX_MEMORY, relative));
        row(&[
            proxy.name.to_owned(),
            show(Some(*idle)),
            show(Some(size)),
            show(Some(proxy.memory("Pss:"))),
            show(relative),
            target.unwrap_or_default(),
        ]);
    }
}
