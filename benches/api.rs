//! Measures job registrations (with evaluation) and reads per second over keep-alive HTTP
//! connections.
//!
//! Run as root: `cargo bench --bench api [-- <directory> [<rounds>]]`.
//!
//! The agent is the real binary, with its data on disk and every write synced. Each job is a
//! service with one group of count zero, so it is evaluated but places nothing. It counts once its
//! evaluation is complete. The baseline, in the same round, is raw SQLite commits of the same job
//! on the same disk. Clients share the CPUs with the agent. Many disks throttle sustained writes,
//! so runs are short, interleaved and separated by pauses.
//!
//! Nomad runs the same workload in each round. `tests/programs.sh` installs it, unless
//! `NOMAD_BINARY` is set. Both agents keep their jobs, so the last round shows whether a write gets
//! slower as the state grows.

#![expect(
    clippy::print_stdout,
    clippy::unwrap_used,
    reason = "a benchmark prints its results and panics on failure"
)]

#[path = "common/agent.rs"]
mod agent;
#[path = "common/http_client.rs"]
mod http_client;
#[path = "common/programs.rs"]
mod programs;
#[path = "common/table.rs"]
mod table;
#[path = "common/times.rs"]
mod times;

use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use agent::{Agent, eventually, pause};
use http_client::HttpClient;
use serde_json::json;
use stead_sys::clock::monotonic;
use table::{check_budget, row, show};
use times::{millis, quantile, ratio};

/// Duration of one run.
const RUN_DURATION: Duration = Duration::from_secs(2);
/// Pause before each run.
const PAUSE: Duration = Duration::from_millis(500);

/// One workload and its measurements, one per round.
struct Series {
    name: &'static str,
    work: Workload,
    /// Nomad's rate in each round of this run, if it was measured.
    nomad_rates: Vec<f64>,
    /// The lowest acceptable ratio to Nomad.
    min_ratio: Option<f64>,
    rates: Vec<f64>,
    ms: Vec<f64>,
    /// Agent CPU time per operation, in microseconds. Largely unaffected by other load on the host.
    cpu_us: Vec<f64>,
}

#[derive(Clone, Copy)]
enum Workload {
    RawSqlite,
    /// This many clients register jobs back to back. The run ends when all jobs are evaluated.
    Register(usize),
    /// One client that waits for each evaluation before it registers the next job.
    RegisterAndWait,
    Read(&'static str, usize),
}

/// The measurements of one workload in one round.
struct Run {
    rate: f64,
    ms: Vec<f64>,
    cpu_us: f64,
}

fn main() {
    let mut arguments = std::env::args().skip(1).filter(|argument| argument != "--bench");
    let parent = PathBuf::from(arguments.next().unwrap_or_else(|| ".".to_owned()));
    let rounds: usize = arguments.next().and_then(|text| text.parse().ok()).unwrap_or(3);
    let dir = tempfile::Builder::new().prefix("stead-bench-").tempdir_in(&parent).unwrap();
    let agent = Agent::start(&parent);
    let nomad = start_nomad(&parent);
    let mut all = series();
    let mut serial = 0;
    table::load("before");
    for round in 0..rounds {
        for one in &mut all {
            pause(PAUSE);
            serial += 1;
            let file = dir.path().join(format!("raw-{round}.db"));
            let run = measure(&agent, one.work, serial, &file);
            if !matches!(one.work, Workload::RawSqlite) {
                one.cpu_us.push(run.cpu_us);
                if let Some(nomad) = &nomad {
                    pause(PAUSE);
                    one.nomad_rates.push(measure(nomad, one.work, serial, &file).rate);
                }
            }
            one.rates.push(run.rate);
            one.ms.extend(run.ms);
        }
    }
    table::load("after");
    print(&all);
    if let Some(commits) = quantile(&all[0].rates, 0.5) {
        println!(
            "A single client commits sequentially, so on this disk no server that syncs can \
             register more than {commits:.0} jobs per second for it."
        );
    }
}

fn measure(agent: &Agent, work: Workload, serial: usize, sqlite_file: &Path) -> Run {
    let (start, cpu_before) = (monotonic(), cpu_us(agent));
    let ms = match work {
        Workload::RawSqlite => raw_sqlite(sqlite_file),
        Workload::Register(clients) => register(agent, clients, serial),
        Workload::RegisterAndWait => register_and_wait(agent, serial),
        Workload::Read(path, clients) => read(agent, path, clients),
    };
    let (mut elapsed, cpu) = (start.elapsed(), cpu_us(agent) - cpu_before);
    if matches!(work, Workload::Register(_)) {
        // Each client's last job is evaluated. The wait for any other evaluation counts too, but
        // not the query that finds none, which reads them all.
        let mut wire = agent.wire();
        eventually("all evaluations are complete", || {
            let open = wire.get("/v1/evaluations?per_page=1&filter=Status!=%22complete%22").json();
            let is_done = open.as_array().is_none_or(Vec::is_empty);
            if !is_done {
                elapsed = start.elapsed();
            }
            is_done.then_some(())
        });
    }
    let count = as_f64(ms.len());
    Run { rate: count / elapsed.as_secs_f64(), ms, cpu_us: cpu / count }
}

/// Starts Nomad without its probes of cloud metadata, Consul, Vault and Docker.
fn start_nomad(parent: &Path) -> Option<Agent> {
    let program = std::env::var_os("NOMAD_BINARY")
        .or_else(|| programs::install("nomad").map(PathBuf::into_os_string))?;
    let options = json!({
        "driver.allowlist": "raw_exec",
        "fingerprint.denylist": "consul,env_aws,env_azure,env_digitalocean,env_gce,vault",
    });
    let consul =
        json!({ "auto_advertise": false, "client_auto_join": false, "server_auto_join": false });
    let client = json!({ "enabled": true, "network_interface": "lo", "options": options });
    let blocks = [("client", client), ("consul", consul)];
    Some(Agent::start_with(&program, parent, &blocks))
}

fn series() -> Vec<Series> {
    let one = |name, work, min_ratio| Series {
        name,
        work,
        nomad_rates: Vec::new(),
        min_ratio,
        rates: Vec::new(),
        ms: Vec::new(),
        cpu_us: Vec::new(),
    };
    vec![
        one("raw SQLite FULL, one job per commit", Workload::RawSqlite, None),
        one("register and evaluate, 1 client", Workload::Register(1), Some(5.0)),
        one("register and evaluate, 16 clients", Workload::Register(16), Some(8.0)),
        one("register, wait for its evaluation, 1 client", Workload::RegisterAndWait, None),
        one("GET /v1/agent/self, 1 client", Workload::Read("/v1/agent/self", 1), Some(5.0)),
        one("GET /v1/nodes, 8 clients", Workload::Read("/v1/nodes", 8), Some(5.0)),
    ]
}

fn print(all: &[Series]) {
    table::head(&[
        "",
        "per second",
        "p50 ms",
        "p99 ms",
        "agent CPU, µs each",
        "the same, last round to first",
        "ratio to raw SQLite, same round",
        "Nomad, per second",
        "ratio to Nomad, same round",
        "budget",
    ]);
    for one in all {
        let rate = quantile(&one.rates, 0.5);
        let to_nomad = ratio(&one.rates, &one.nomad_rates);
        let to_raw = match one.work {
            Workload::Read(..) => None,
            Workload::RawSqlite | Workload::Register(_) | Workload::RegisterAndWait => {
                ratio(&one.rates, &all[0].rates)
            }
        };
        row(&[
            one.name.to_owned(),
            show(rate),
            show(quantile(&one.ms, 0.5)),
            show(quantile(&one.ms, 0.99)),
            show(quantile(&one.cpu_us, 0.5)),
            show(one.cpu_us.last().zip(one.cpu_us.first()).map(|(last, first)| last / first)),
            show(to_raw),
            show(quantile(&one.nomad_rates, 0.5)),
            show(to_nomad),
            one.min_ratio.map(|min| check_budget('≥', min, to_nomad)).unwrap_or_default(),
        ]);
    }
}

fn job(id: &str) -> String {
    let task = json!({
        "Name": "main",
        "Driver": "mock_driver",
        "Config": { "run_for": "1h" },
        "Env": { "ONE": "1", "TWO": "2" },
        "Resources": { "CPU": 100, "MemoryMB": 64 },
    });
    let group = json!({ "Name": "app", "Count": 0, "Tasks": [task] });
    json!({ "Job": { "ID": id, "Name": id, "Type": "service", "TaskGroups": [group] } }).to_string()
}

#[expect(clippy::cast_precision_loss, reason = "benchmark counts are small")]
fn as_f64(count: usize) -> f64 {
    count as f64
}

/// Returns the agent's total CPU time in microseconds (proc(5), fields 14 and 15 of `stat`).
fn cpu_us(agent: &Agent) -> f64 {
    let stat = std::fs::read_to_string(format!("/proc/{}/stat", agent.child.id())).unwrap();
    let after = stat.rsplit_once(") ").map(|(_, after)| after).unwrap();
    let ticks = after.split(' ').skip(11).take(2);
    ticks.map(|field| field.parse::<f64>().unwrap() * 1e6 / 100.0).sum()
}

fn raw_sqlite(path: &Path) -> Vec<f64> {
    let file = rusqlite::Connection::open(path).unwrap();
    file.execute_batch(
        "PRAGMA journal_mode=WAL; PRAGMA synchronous=FULL;
         CREATE TABLE log (idx INTEGER PRIMARY KEY, body TEXT NOT NULL);",
    )
    .unwrap();
    let body = job("raw");
    let mut insert = file.prepare("INSERT INTO log (body) VALUES (?1)").unwrap();
    let (start, mut ms) = (monotonic(), Vec::new());
    while start.elapsed() < RUN_DURATION {
        let one = monotonic();
        insert.execute([&body]).unwrap();
        ms.push(millis(one.elapsed()));
    }
    ms
}

fn register(agent: &Agent, clients: usize, serial: usize) -> Vec<f64> {
    let start = monotonic();
    run_concurrently(clients, |client| {
        let (mut wire, mut ms, mut last) = (agent.wire(), Vec::new(), String::new());
        // Serialize the job only once, because the clients compete with the agent for CPU.
        let pattern = job(&format!("bench-{serial}-{client}-#"));
        while start.elapsed() < RUN_DURATION {
            let body = pattern.replace('#', &ms.len().to_string());
            let one = monotonic();
            last = submit(&mut wire, &body);
            ms.push(millis(one.elapsed()));
        }
        wait_for(&mut wire, &last);
        ms
    })
}

/// Registers a job and returns its evaluation ID.
fn submit(wire: &mut HttpClient<TcpStream>, body: &str) -> String {
    wire.send("PUT", "/v1/jobs", body).json()["EvalID"].as_str().unwrap().to_owned()
}

/// Waits for an evaluation to complete, using blocking queries.
fn wait_for(wire: &mut HttpClient<TcpStream>, eval: &str) {
    let mut index = 0;
    loop {
        let response = wire.get(&format!("/v1/evaluation/{eval}?index={index}&wait=10s"));
        if response.json()["Status"] == "complete" {
            return;
        }
        index = response.index;
    }
}

fn register_and_wait(agent: &Agent, serial: usize) -> Vec<f64> {
    let (mut wire, mut ms) = (agent.wire(), Vec::new());
    let start = monotonic();
    while start.elapsed() < RUN_DURATION {
        let body = job(&format!("bench-{serial}-{}", ms.len()));
        let one = monotonic();
        let eval = submit(&mut wire, &body);
        wait_for(&mut wire, &eval);
        ms.push(millis(one.elapsed()));
    }
    ms
}

fn read(agent: &Agent, path: &str, clients: usize) -> Vec<f64> {
    let start = monotonic();
    run_concurrently(clients, |_| {
        let (mut wire, mut ms) = (agent.wire(), Vec::new());
        while start.elapsed() < RUN_DURATION {
            let one = monotonic();
            assert_eq!(wire.get(path).status, 200, "{path}");
            ms.push(millis(one.elapsed()));
        }
        ms
    })
}

/// Runs `work` on `clients` threads and concatenates their measurements.
fn run_concurrently(clients: usize, work: impl Fn(usize) -> Vec<f64> + Sync) -> Vec<f64> {
    std::thread::scope(|scope| {
        let work = &work;
        let threads: Vec<_> =
            (0..clients).map(|client| scope.spawn(move || work(client))).collect();
        threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect()
    })
}
