//! Measures DNS queries answered per second and core.
//!
//! Run with `cargo bench --bench dns [-- <directory> [<seconds>]]`.
//!
//! One client queries the real agent over UDP and keeps a window of queries in flight. The rate is
//! relative to the agent's own CPU time, so the client and other load do not distort it.
//! Single-query latency is compared with a bare UDP echo.

#![expect(
    clippy::print_stdout,
    clippy::unwrap_used,
    reason = "a benchmark prints its results and panics on failure"
)]

#[path = "common/agent.rs"]
mod agent;
#[path = "common/http_client.rs"]
mod http_client;
#[path = "common/table.rs"]
mod table;
#[path = "common/times.rs"]
mod times;

use std::net::UdpSocket;
use std::path::PathBuf;
use std::time::Duration;

use agent::{Agent, pause};
use serde_json::json;
use stead_sys::clock::monotonic;
use table::{check_budget, head, load, row, show};
use times::{millis, quantile, ratio};

/// Target: responses per second and core.
const MIN_RESPONSES_PER_CORE_SECOND: f64 = 20_000.0;
/// Number of queries in flight.
const WINDOW: u16 = 64;
/// Number of instances of the larger service.
const LARGE_SERVICE_INSTANCES: usize = 20;

const A: u16 = 1;
const SRV: u16 = 33;
const NXDOMAIN: u8 = 3;

fn main() {
    let mut arguments = std::env::args().skip(1).filter(|argument| argument != "--bench");
    let parent = PathBuf::from(arguments.next().unwrap_or_else(|| ".".to_owned()));
    let seconds = arguments.next().and_then(|text| text.parse().ok()).unwrap_or(5);
    let agent = Agent::start(&parent);
    for (id, count) in [("one", 1), ("many", LARGE_SERVICE_INSTANCES)] {
        agent.wire().send("PUT", "/v1/jobs", &job(id, count)).json();
        wait_until_listed(&agent, id, count);
    }
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    socket.connect("127.0.0.1:4653").unwrap();
    socket.set_read_timeout(Some(Duration::from_secs(1))).unwrap();
    assert_eq!(
        send_query(&socket, &query("many", SRV)).map(usize::from),
        Some(LARGE_SERVICE_INSTANCES)
    );
    let echo = echo(&query("one", A));
    load("before");
    head(&[
        "asked",
        "answers/s",
        "answers/s per core",
        "budget",
        "single query, p50 ms",
        "p99",
        "ratio to UDP echo",
    ]);
    for (label, name, kind) in [
        ("A, 1 instance", "one", A),
        ("SRV, 20 instances", "many", SRV),
        ("unknown name", "none", A),
    ] {
        pause(Duration::from_millis(500));
        let query = query(name, kind);
        let latencies = latencies(&socket, &query);
        let [rate, per_core] = rates(&agent, &socket, &query, Duration::from_secs(seconds));
        row(&[
            label.to_owned(),
            show(rate),
            show(per_core),
            check_budget('≥', MIN_RESPONSES_PER_CORE_SECOND, per_core),
            show(quantile(&latencies, 0.5)),
            show(quantile(&latencies, 0.99)),
            show(ratio(&latencies, &echo)),
        ]);
    }
    load("after");
}

/// Waits until a service has `count` instances.
fn wait_until_listed(agent: &Agent, name: &str, count: usize) {
    let (mut wire, mut index) = (agent.wire(), 0);
    loop {
        let answer = wire.get(&format!("/v1/service/{name}?index={index}&wait=10s"));
        if answer.json().as_array().map(Vec::len) == Some(count) {
            return;
        }
        index = answer.index;
    }
}

/// Returns the latencies of sequential queries, in milliseconds.
fn latencies(socket: &UdpSocket, query: &[u8]) -> Vec<f64> {
    let answer = |_| {
        let start = monotonic();
        send_query(socket, query).unwrap();
        millis(start.elapsed())
    };
    (0..2000).map(answer).collect()
}

/// Returns the same latencies for a UDP echo thread.
fn echo(query: &[u8]) -> Vec<f64> {
    let server = UdpSocket::bind("127.0.0.1:0").unwrap();
    let client = UdpSocket::bind("127.0.0.1:0").unwrap();
    client.connect(server.local_addr().unwrap()).unwrap();
    let thread = std::thread::spawn(move || {
        let mut buffer = [0; 2048];
        while let Ok((length @ 1.., from)) = server.recv_from(&mut buffer) {
            server.send_to(&buffer[..length], from).unwrap();
        }
    });
    let echo = latencies(&client, query);
    client.send(&[]).unwrap();
    thread.join().unwrap();
    echo
}

/// Returns responses per second of wall time, and per second of agent CPU time.
fn rates(agent: &Agent, socket: &UdpSocket, query: &[u8], time: Duration) -> [Option<f64>; 2] {
    let (start, before) = (monotonic(), cpu_seconds(agent));
    for _ in 0..WINDOW {
        socket.send(query).unwrap();
    }
    let (mut answers, mut buffer) = (0_u32, [0; 2048]);
    while start.elapsed() < time {
        // Send a new query even after a timeout, to replace the lost one.
        answers += u32::from(socket.recv(&mut buffer).is_ok());
        socket.send(query).unwrap();
    }
    let (elapsed, ran) = (start.elapsed().as_secs_f64(), cpu_seconds(agent) - before);
    for _ in 0..WINDOW {
        drop(socket.recv(&mut buffer));
    }
    [elapsed, ran].map(|seconds| (seconds > 0.0).then(|| f64::from(answers) / seconds))
}

/// Returns the agent's total CPU time in seconds.
fn cpu_seconds(agent: &Agent) -> f64 {
    let text = std::fs::read_to_string(format!("/proc/{}/stat", agent.child.id())).unwrap();
    let fields: Vec<&str> = text.rsplit(") ").next().unwrap().split(' ').collect();
    // `proc_pid_stat(5)`: fields 14 and 15, in hundredths of a second.
    fields[11..13].iter().map(|ticks| ticks.parse::<f64>().unwrap() / 100.0).sum()
}

/// Sends a query and returns the number of answer records, or `None` on a timeout.
fn send_query(socket: &UdpSocket, query: &[u8]) -> Option<u16> {
    socket.send(query).unwrap();
    let mut answer = [0; 2048];
    let length = socket.recv(&mut answer).ok()?;
    assert!(length > 12 && matches!(answer[3] & 0x0f, 0 | NXDOMAIN), "{answer:?}");
    Some(u16::from_be_bytes([answer[6], answer[7]]))
}

/// Builds a query with EDNS, so that the response may exceed 512 bytes.
fn query(service: &str, kind: u16) -> Vec<u8> {
    let mut packet = vec![0, 7, 1, 0, 0, 1, 0, 0, 0, 0, 0, 1];
    for label in [service, "default", "service", "stead"] {
        packet.push(u8::try_from(label.len()).unwrap());
        packet.extend(label.bytes());
    }
    packet.push(0);
    packet.extend(kind.to_be_bytes());
    packet.extend([0, 1, 0, 0, 41, 4, 208, 0, 0, 0, 0, 0, 0]);
    packet
}

/// Returns a service job with `count` idle instances.
fn job(id: &str, count: usize) -> String {
    let task = json!({
        "Name": "main",
        "Driver": "raw_exec",
        "Config": { "command": "/bin/sleep", "args": ["100000"] },
        "Resources": { "CPU": 10, "MemoryMB": 16 },
        "LogConfig": { "MaxFiles": 1, "MaxFileSizeMB": 5 },
    });
    let group = json!({
        "Name": "app",
        "Count": count,
        "Networks": [{ "DynamicPorts": [{ "Label": "http" }] }],
        "Services": [{ "Name": id, "Provider": "nomad", "PortLabel": "http" }],
        "Tasks": [task],
        "EphemeralDisk": { "SizeMB": 10 },
    });
    json!({ "Job": { "ID": id, "Name": id, "Type": "service", "TaskGroups": [group] } }).to_string()
}
