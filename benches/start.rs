//! Measures task start and stop latency as an API client sees it, compared with Docker and Podman
//! on the same image and disk.
//!
//! Run as root: `cargo bench --bench start [-- <directory> [<rounds>]]`.
//!
//! Submit and stop use one keep-alive connection, and completion is detected with a blocking query.
//! Docker and Podman are timed through their CLIs, and Docker also through its API. Runs are
//! interleaved. Ratios are relative to Docker's CLI in the same round.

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
#[path = "common/times.rs"]
mod times;

use std::net::TcpStream;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::time::Duration;

use agent::{Agent, pause};
use http_client::HttpClient;
use jobs::{Workload, job, submit, wait_until};
use peers::{Kind, Peer};
use serde_json::{Value, json};
use stead_sys::clock::monotonic;
use table::{check_budget, row, show};
use times::{millis, quantile, ratio};

/// Number of tasks started concurrently in the burst measurement.
const BURST_SIZE: usize = 20;

/// One way of running a task, and its measurements.
struct Series<'a> {
    name: &'static str,
    method: Method<'a>,
    /// Latencies of start, stop and burst start, in milliseconds. `budgets` has the matching
    /// targets.
    measured: [Vec<f64>; 3],
    budgets: [Option<f64>; 3],
}

#[derive(Clone, Copy)]
enum Method<'a> {
    Stead(Workload<'a>),
    /// The container of this image, with one named volume.
    Volume(&'a str, VolumeUse),
    /// The container of this image, in an isolated network of its own.
    Isolated(&'a str),
    /// The container of this image, in a new user namespace.
    UserNamespace(&'a str),
    Cli(Kind),
    DockerApi,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum VolumeUse {
    /// No volume, for comparison.
    Without,
    /// The volume of all earlier rounds.
    Existing,
    /// A new volume, at a path that the image lacks.
    New,
    /// A new volume that gets a file from the image, which must be synced.
    Filled,
}

/// The runtimes under test.
struct Runtimes {
    wire: HttpClient<TcpStream>,
    peers: Vec<Peer>,
    /// Number of jobs submitted so far, used for unique job IDs.
    serial: usize,
}

fn main() {
    let mut arguments = std::env::args().skip(1).filter(|argument| argument != "--bench");
    let parent = PathBuf::from(arguments.next().unwrap_or_else(|| ".".to_owned()));
    let rounds: usize = arguments.next().and_then(|text| text.parse().ok()).unwrap_or(30);
    let dir = tempfile::Builder::new().prefix("stead-bench-").tempdir_in(&parent).unwrap();
    let path = dir.path().canonicalize().unwrap();
    let image = image::build(&path);
    let kinds = [Kind::Docker, Kind::Podman];
    let peers = kinds.into_iter().filter_map(|kind| Peer::start(kind, &path, &image)).collect();
    let agent = Agent::start(&parent);
    let mut runtimes = Runtimes { wire: agent.wire(), peers, serial: 0 };
    let mut all = series(&image.layout);
    table::load("before");
    for round in 0..=rounds {
        for one in &mut all {
            let Some((start_latency, stop_latency)) = runtimes.once(one.method) else { continue };
            // The first round is a warm-up that pulls the image and fills caches.
            if round > 0 {
                one.measured[0].push(millis(start_latency));
                one.measured[1].push(millis(stop_latency));
            }
        }
    }
    for _ in 0..rounds.div_ceil(10) {
        for one in &mut all {
            one.measured[2].extend(runtimes.burst(one.method).map(millis));
        }
    }
    table::load("after");
    print(&all);
}

fn series(image: &str) -> Vec<Series<'_>> {
    let one =
        |name, method, budgets| Series { name, method, measured: Default::default(), budgets };
    let command = |driver| Method::Stead(Workload::Command { driver });
    vec![
        one(
            "stead, container, bridge and port",
            Method::Stead(Workload::Container { image }),
            [Some(60.0), Some(30.0), Some(700.0)],
        ),
        // The baseline of the volume series. Like them, it starts while the kernel is still removing
        // the network of the previous container.
        one("stead, container, no volume", Method::Volume(image, VolumeUse::Without), [None; 3]),
        one(
            "stead, container, named volume",
            Method::Volume(image, VolumeUse::Existing),
            [None; 3],
        ),
        one("stead, container, new named volume", Method::Volume(image, VolumeUse::New), [None; 3]),
        one(
            "stead, container, new named volume with a file",
            Method::Volume(image, VolumeUse::Filled),
            [None; 3],
        ),
        one("stead, container, isolated", Method::Isolated(image), [None; 3]),
        one("stead, container, user namespace", Method::UserNamespace(image), [None; 3]),
        one("docker, command line", Method::Cli(Kind::Docker), [None; 3]),
        one("docker, API", Method::DockerApi, [None; 3]),
        one("podman, command line", Method::Cli(Kind::Podman), [None; 3]),
        one("stead, raw_exec", command("raw_exec"), [Some(15.0), Some(30.0), None]),
        one("stead, exec", command("exec"), [Some(40.0), Some(30.0), None]),
    ]
}

fn print(all: &[Series<'_>]) {
    table::head(&[
        "",
        "times",
        "p50 ms",
        "p99 ms",
        "ratio to `docker`, same round",
        "budget of p50",
    ]);
    let burst = format!("{BURST_SIZE} at once");
    for (at, phase) in ["start", "stop", &burst].into_iter().enumerate() {
        let docker = all.iter().find(|one| matches!(one.method, Method::Cli(Kind::Docker)));
        for one in all.iter().filter(|one| !one.measured[at].is_empty()) {
            let own = &one.measured[at];
            let p50 = quantile(own, 0.5);
            let to_docker = docker.and_then(|docker| ratio(own, &docker.measured[at]));
            let mut budget: Vec<String> =
                one.budgets[at].iter().map(|limit| check_budget('≤', *limit, p50)).collect();
            if at == 0 && matches!(one.method, Method::Stead(Workload::Container { .. })) {
                budget.push(format!("to docker {}", check_budget('≤', 0.2, to_docker)));
            }
            if at == 0
                && matches!(one.method, Method::Volume(_, usage) if usage != VolumeUse::Without)
            {
                let to_plain = ratio(own, &all[1].measured[at]);
                budget.push(format!("to no volume {}", check_budget('≤', 1.2, to_plain)));
            }
            if at != 1 && matches!(one.method, Method::Isolated(_) | Method::UserNamespace(_)) {
                let to_open = ratio(own, &all[usize::from(at == 0)].measured[at]);
                budget.push(format!("to plain {}", check_budget('≤', 1.2, to_open)));
            }
            row(&[
                format!("{phase}: {}", one.name),
                own.len().to_string(),
                show(p50),
                show(quantile(own, 0.99)),
                show(to_docker),
                budget.join(", "),
            ]);
        }
    }
}

impl Runtimes {
    fn peer(&self, kind: Kind) -> Option<&Peer> {
        self.peers.iter().find(|peer| peer.kind == kind)
    }

    /// Starts and stops one task. Returns `None` if the peer is not installed.
    fn once(&mut self, method: Method<'_>) -> Option<(Duration, Duration)> {
        match method {
            Method::Stead(work) => Some(self.own(work, 1, |_| ())),
            Method::Volume(image, usage) => {
                let (source, target) = match usage {
                    VolumeUse::Without => {
                        return Some(self.own(Workload::Container { image }, 1, |_| ()));
                    }
                    VolumeUse::Existing => ("kept".to_owned(), "/srv"),
                    VolumeUse::New => (format!("new-{}", self.serial), "/data"),
                    VolumeUse::Filled => (format!("filled-{}", self.serial), "/srv"),
                };
                let mount = json!([{ "type": "volume", "source": source, "target": target }]);
                Some(self.own(Workload::Container { image }, 1, |job| {
                    job["TaskGroups"][0]["Tasks"][0]["Config"]["mount"] = mount;
                }))
            }
            Method::Isolated(image) => Some(self.own(Workload::Container { image }, 1, isolate)),
            Method::UserNamespace(image) => {
                Some(self.own(Workload::Container { image }, 1, map_users))
            }
            Method::Cli(kind) => self.peer(kind).map(by_command_line),
            Method::DockerApi => self.peer(Kind::Docker).map(by_api),
        }
    }

    /// Starts many tasks concurrently, then removes them.
    fn burst(&mut self, method: Method<'_>) -> Option<Duration> {
        match method {
            Method::Stead(work) => Some(self.own(work, BURST_SIZE, |_| ()).0),
            Method::Isolated(image) => {
                Some(self.own(Workload::Container { image }, BURST_SIZE, isolate).0)
            }
            Method::UserNamespace(image) => {
                Some(self.own(Workload::Container { image }, BURST_SIZE, map_users).0)
            }
            Method::Cli(kind) => self.peer(kind).map(burst_by_command_line),
            Method::Volume(..) | Method::DockerApi => None,
        }
    }

    fn own(
        &mut self,
        work: Workload<'_>,
        count: usize,
        edit: impl FnOnce(&mut Value),
    ) -> (Duration, Duration) {
        self.serial += 1;
        let id = format!("bench-{}", self.serial);
        let mut body: Value = serde_json::from_str(&job(&id, work, count)).unwrap();
        edit(&mut body["Job"]);
        let body = body.to_string();
        let submitted = monotonic();
        submit(&mut self.wire, &body);
        wait_until(&mut self.wire, &id, "running", count);
        let start_latency = submitted.elapsed();
        settle();
        let requested_at = monotonic();
        self.wire.send("DELETE", &format!("/v1/job/{id}"), "").json();
        wait_until(&mut self.wire, &id, "complete", count);
        (start_latency, requested_at.elapsed())
    }
}

fn isolate(job: &mut Value) {
    job["Meta"] = json!({ "stead_isolation": "true" });
}

fn map_users(job: &mut Value) {
    job["Meta"] = json!({ "stead_user_namespace": "required" });
}

/// Gives a newly started task time to install its signal handler.
fn settle() {
    pause(Duration::from_millis(200));
}

fn by_command_line(peer: &Peer) -> (Duration, Duration) {
    let requested_at = monotonic();
    let id = peer.run();
    let start_latency = requested_at.elapsed();
    settle();
    let requested_at = monotonic();
    peer.ok(&["stop", &id]);
    let stop_latency = requested_at.elapsed();
    peer.ok(&["rm", &id]);
    (start_latency, stop_latency)
}

fn burst_by_command_line(peer: &Peer) -> Duration {
    let requested_at = monotonic();
    std::thread::scope(|scope| {
        for _ in 0..BURST_SIZE {
            scope.spawn(|| peer.run());
        }
    });
    let elapsed = requested_at.elapsed();
    peer.remove_all();
    elapsed
}

fn by_api(docker: &Peer) -> (Duration, Duration) {
    let mut wire = HttpClient::over(UnixStream::connect(docker.socket()).unwrap());
    let body = json!({
        "Image": image::NAME,
        "ExposedPorts": { "80/tcp": {} },
        "HostConfig": {
            "PortBindings": { "80/tcp": [{ "HostPort": "" }] },
            "CgroupParent": docker.cgroup,
        },
    });
    let body = body.to_string();
    let requested_at = monotonic();
    let created = wire.send("POST", "/v1.41/containers/create", &body).json();
    let path = format!("/v1.41/containers/{}", created["Id"].as_str().unwrap());
    let started = wire.send("POST", &format!("{path}/start"), "").status;
    let start_latency = requested_at.elapsed();
    settle();
    let requested_at = monotonic();
    let stopped = wire.send("POST", &format!("{path}/stop"), "").status;
    let stop_latency = requested_at.elapsed();
    let removed = wire.send("DELETE", &path, "").status;
    assert_eq!(
        [started, stopped, removed],
        [204; 3],
        "start, stop and remove through Docker's API"
    );
    (start_latency, stop_latency)
}
