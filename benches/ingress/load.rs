//! Runs `wrk` or `h2load` against a proxy, and fails if a request does.

use std::path::Path;
use std::process::Command;

use stead_sys::command::command;

use crate::proxies::{HOST, Proxy};
use crate::times::quantile;

/// Requests in flight.
const CONCURRENCY: u32 = 64;
/// Streams on each HTTP/2 connection.
const STREAMS: u32 = 8;

#[derive(Clone, Copy)]
pub(crate) enum Protocol {
    Http1,
    Http1Tls,
    Http2Tls,
}

impl Protocol {
    pub(crate) const ALL: [Self; 3] = [Self::Http1, Self::Http1Tls, Self::Http2Tls];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Http1 => "HTTP/1.1",
            Self::Http1Tls => "HTTP/1.1, TLS",
            Self::Http2Tls => "HTTP/2, TLS",
        }
    }
}

/// The result of one run.
#[derive(Clone)]
pub(crate) struct Sample {
    /// Requests per second.
    pub(crate) rate: f64,
    pub(crate) p99_millis: f64,
    /// The proxy's CPU time per request.
    pub(crate) cpu_micros: f64,
}

pub(crate) fn run(protocol: Protocol, proxy: &Proxy, dir: &Path, seconds: u32) -> Sample {
    let (plain, secure) =
        (format!("http://{HOST}:{}/", proxy.http), format!("https://{HOST}:{}/", proxy.https));
    let before = proxy.cpu_seconds();
    let (requests, p99_millis) = match protocol {
        Protocol::Http1 => wrk(&plain, seconds),
        Protocol::Http1Tls => wrk(&secure, seconds),
        Protocol::Http2Tls => h2load(&secure, seconds, &dir.join("requests.tsv")),
    };
    let cpu_micros = (proxy.cpu_seconds() - before) * 1e6 / requests;
    Sample { rate: requests / f64::from(seconds), p99_millis, cpu_micros }
}

/// Returns the number of requests and their p99 latency in milliseconds.
fn wrk(url: &str, seconds: u32) -> (f64, f64) {
    let text = stdout(command("wrk").args([
        "--latency",
        "--threads=1",
        &format!("--connections={CONCURRENCY}"),
        &format!("--duration={seconds}"),
        url,
    ]));
    assert!(!text.contains("Non-2xx") && !text.contains("Socket errors"), "{text}");
    let p99 = text.lines().find_map(|line| line.trim().strip_prefix("99%")).unwrap().trim();
    let mut units = [("us", 1e-3), ("ms", 1.0), ("s", 1e3)].into_iter();
    let (number, factor) =
        units.find_map(|(unit, factor)| Some((p99.strip_suffix(unit)?, factor))).unwrap();
    (number_before(&text, " requests in"), number.parse::<f64>().unwrap() * factor)
}

/// Like [`wrk`], over HTTP/2. The latencies go through the file `log`.
fn h2load(url: &str, seconds: u32, log: &Path) -> (f64, f64) {
    // h2load appends to the file.
    std::fs::write(log, "").unwrap();
    let text = stdout(command("h2load").args([
        &format!("--clients={}", CONCURRENCY / STREAMS),
        &format!("--max-concurrent-streams={STREAMS}"),
        &format!("--duration={seconds}"),
        &format!("--log-file={}", log.display()),
        url,
    ]));
    assert!(text.contains("protocol: h2") && text.contains(" 0 failed, 0 errored"), "{text}");
    let rows = std::fs::read_to_string(log).unwrap();
    let micros: Vec<f64> =
        rows.lines().filter_map(|row| row.split('\t').nth(2)?.parse().ok()).collect();
    (number_before(&text, " succeeded"), quantile(&micros, 0.99).unwrap() / 1e3)
}

fn number_before(text: &str, words: &str) -> f64 {
    let (before, _) = text.split_once(words).unwrap();
    before.split_whitespace().next_back().unwrap().parse().unwrap()
}

fn stdout(command: &mut Command) -> String {
    let output = command.output().expect("hint: run `bash tests/packages.sh bench`");
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}
