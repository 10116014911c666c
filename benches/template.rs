//! Measures the latency from a variable write to the signal in a task whose templates use it. Then
//! measures the idle CPU cost of 100 templates and 100 checks.
//!
//! Run as root: `cargo bench --bench template [-- <directory> [<changes>]]`.
//!
//! The task is this same program. On each signal it reads its file and reports the contents over
//! UDP. A shell script could miss a signal that arrives just before it waits.

#![expect(
    clippy::print_stdout,
    clippy::unwrap_used,
    reason = "a benchmark prints its results and panics on failure"
)]

#[path = "common/agent.rs"]
mod agent;
#[expect(dead_code, reason = "other benchmarks wait for an index")]
#[path = "common/http_client.rs"]
mod http_client;
#[path = "common/table.rs"]
mod table;
#[expect(dead_code, reason = "other benchmarks compare")]
#[path = "common/times.rs"]
mod times;

use std::net::{TcpStream, UdpSocket};
use std::path::PathBuf;
use std::time::Duration;

use agent::wait::WAIT_TIMEOUT;
use agent::{Agent, pause};
use http_client::HttpClient;
use nix::sys::signal::{SigSet, Signal};
use serde_json::{Value, json};
use stead_sys::clock::monotonic;
use table::{check_budget, row, show};
use times::{millis, quantile};

/// Recorded latency of Nomad 2.0.6 for a service template on comparable hardware, in milliseconds.
/// Its `wait` is 5 s.
const NOMAD_LATENCY_MS: f64 = 5030.0;

/// Argument that makes this process run as the task.
const READER_FLAG: &str = "--read";

fn main() {
    if let [_, word, file, port] = &std::env::args().collect::<Vec<_>>()[..]
        && word == READER_FLAG
    {
        read(file, port);
    }
    let mut arguments = std::env::args().skip(1).filter(|argument| argument != "--bench");
    let parent = PathBuf::from(arguments.next().unwrap_or_else(|| ".".to_owned()));
    let changes: u32 = arguments.next().and_then(|text| text.parse().ok()).unwrap_or(200);
    let agent = Agent::start(&parent);
    let mut wire = agent.wire();
    table::load("before");
    let head = [
        "templates",
        "p50 ms",
        "p99 ms",
        "ratio of Nomad's median to this",
        "budget p50",
        "budget p99",
    ];
    table::head(&head);
    for templates in [1, 100] {
        let id = format!("reads-{templates}");
        let reports = UdpSocket::bind("127.0.0.1:0").unwrap();
        reports.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
        put(&mut wire, 0);
        let job = job(&id, templates, &reports, &json!([]));
        wire.send("PUT", "/v1/jobs", &job).json();
        until(&reports, 0);
        let mut latencies = Vec::new();
        for change in 1..=changes {
            let started = monotonic();
            put(&mut wire, change);
            until(&reports, change);
            latencies.push(millis(started.elapsed()));
        }
        wire.send("DELETE", &format!("/v1/job/{id}?purge=true"), "").json();
        let (median, tail) = (quantile(&latencies, 0.5), quantile(&latencies, 0.99));
        row(&[
            templates.to_string(),
            show(median),
            show(tail),
            show(median.map(|median| NOMAD_LATENCY_MS / median)),
            check_budget('≤', 20.0, median),
            check_budget('≤', 50.0, tail),
        ]);
    }
    println!();
    idle(&agent, &mut wire);
    table::load("after");
}

/// Sends the file's contents over UDP, at start and after each signal.
fn read(file: &str, port: &str) -> ! {
    let mut signals = SigSet::empty();
    signals.add(Signal::SIGHUP);
    signals.thread_block().unwrap();
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    loop {
        let text = std::fs::read(file).unwrap();
        socket.send_to(&text, format!("127.0.0.1:{port}")).unwrap();
        signals.wait().unwrap();
    }
}

fn put(wire: &mut HttpClient<TcpStream>, value: u32) {
    let body = json!({ "Path": "nomad/jobs", "Items": { "value": value.to_string() } });
    wire.send("PUT", "/v1/var/nomad/jobs", &body.to_string()).json();
}

/// Waits until the task reports `value`.
fn until(reports: &UdpSocket, value: u32) {
    let mut text = [0; 32];
    loop {
        let length = reports.recv(&mut text).unwrap();
        let text = std::str::from_utf8(&text[..length]).unwrap();
        if text.trim() == value.to_string() {
            return;
        }
    }
}

fn job(id: &str, templates: usize, reports: &UdpSocket, services: &Value) -> String {
    let port = reports.local_addr().unwrap().port();
    let last = templates - 1;
    let program = std::env::current_exe().unwrap();
    let template = |number: usize| {
        json!({
            "DestPath": format!("local/{number}"),
            "EmbeddedTmpl": "{{ with nomadVar \"nomad/jobs\" }}{{ .value }}{{ end }}\n",
            "ChangeMode": "signal",
            "ChangeSignal": "SIGHUP",
        })
    };
    let task = json!({
        "Name": "main",
        "Driver": "raw_exec",
        "Config": { "command": program, "args": [READER_FLAG, format!("local/{last}"), port.to_string()] },
        "KillSignal": "SIGTERM",
        "Templates": (0..templates).map(template).collect::<Vec<_>>(),
        "Resources": { "CPU": 10, "MemoryMB": 16 },
    });
    let group = json!({ "Name": "app", "Count": 1, "Tasks": [task], "Services": services });
    json!({ "Job": { "ID": id, "Name": id, "Type": "service", "TaskGroups": [group] } }).to_string()
}

/// Measures the agent's CPU usage while nothing changes.
fn idle(agent: &Agent, wire: &mut HttpClient<TcpStream>) {
    const IDLE_DURATION: Duration = Duration::from_secs(20);
    let reports = UdpSocket::bind("127.0.0.1:0").unwrap();
    reports.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    let port = wire.get("/v1/agent/self").json()["config"]["Ports"]["HTTP"].clone();
    let check = |number: usize| {
        json!({
            "Name": format!("check {number}"), "Type": "tcp",
            "Interval": 10_000_000_000_u64, "Timeout": 1_000_000_000,
        })
    };
    let service = json!([{
        "Name": "bench", "Provider": "nomad", "Address": "127.0.0.1", "PortLabel": port.to_string(),
        "Checks": (0..100).map(check).collect::<Vec<_>>(),
    }]);
    wire.send("PUT", "/v1/jobs", &job("idle", 100, &reports, &service)).json();
    reports.recv(&mut [0; 32]).unwrap();
    pause(Duration::from_secs(2));
    let before = cpu_seconds(agent.child.id());
    pause(IDLE_DURATION);
    let cpu_percent =
        (cpu_seconds(agent.child.id()) - before) / IDLE_DURATION.as_secs_f64() * 100.0;
    table::head(&["100 templates and 100 checks at 10 s, idle", "budget"]);
    row(&[format!("{cpu_percent:.2} % of one core"), check_budget('≤', 1.0, Some(cpu_percent))]);
}

/// Returns a process's total CPU time in seconds (proc(5), fields 14 and 15 of `stat`, in
/// hundredths).
fn cpu_seconds(pid: u32) -> f64 {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap();
    let fields = stat.rsplit(") ").next().unwrap().split(' ').skip(11).take(2);
    fields.map(|field| field.parse::<f64>().unwrap()).sum::<f64>() / 100.0
}
