//! Measures `up` and `down` of a project of five services, compared with Docker Compose on the same
//! file, image and disk.
//!
//! Run as root: `cargo bench --bench compose [-- <directory> [<rounds> [<interval>]]]`.
//!
//! Each service waits until the previous one is healthy, and the last one publishes a port. Both
//! CLIs run `up --detach --wait` and `down --volumes`, in turns. Docker first probes a container after
//! one `interval`, and stead at once, so the default of 1s is shorter than in most real files.
//! A second project gives its first service a volume, with which stead requires two passed probes.

#![expect(
    clippy::print_stdout,
    clippy::unwrap_used,
    reason = "a benchmark prints its results and panics on failure"
)]

#[expect(dead_code, unused_imports, reason = "only the CLI is measured")]
#[path = "common/agent.rs"]
mod agent;
#[expect(dead_code, reason = "no blocking query is sent")]
#[path = "common/http_client.rs"]
mod http_client;
#[expect(dead_code, reason = "both engines load the archive")]
#[path = "common/image.rs"]
mod image;
#[expect(dead_code, reason = "Compose starts the containers")]
#[path = "common/peers.rs"]
mod peers;
#[path = "common/proc.rs"]
mod proc;
#[path = "common/table.rs"]
mod table;
#[path = "common/times.rs"]
mod times;

use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Command;

use agent::Agent;
use peers::{Kind, Peer};
use serde_json::{Value, json};
use stead_sys::clock::monotonic;
use stead_sys::command::command;
use table::{check_budget, row, show};
use times::{millis, quantile, ratio};

const SERVICES: usize = 5;
const PHASES: [&str; 3] = ["up", "down", "up and down"];

/// Milliseconds of each of the [`PHASES`].
type Round = [f64; 3];

/// A Compose CLI with its daemon.
enum Engine {
    Stead(Agent),
    Docker { daemon: Peer, program: String },
}

fn main() {
    let mut arguments = std::env::args().skip(1).filter(|argument| argument != "--bench");
    let parent = PathBuf::from(arguments.next().unwrap_or_else(|| ".".to_owned()));
    let rounds: usize = arguments.next().map_or(3, |text| text.parse().unwrap());
    let interval = arguments.next().unwrap_or_else(|| "1s".to_owned());
    let dir = tempfile::Builder::new().prefix("stead-bench-").tempdir_in(&parent).unwrap();
    let path = dir.path().canonicalize().unwrap();
    let image = image::build(&path);
    let (docker, stead) = (Engine::docker(&path, &image), Engine::stead(&parent, &image));
    for engine in docker.iter().chain([&stead]) {
        // A warm-up that fills caches.
        engine.round(&path, &chain(1, &interval));
    }
    let stateless = chain(SERVICES, &interval);
    let mut stateful = stateless.clone();
    stateful["volumes"] = json!({ "data": {} });
    stateful["services"]["s1"]["volumes"] = json!(["data:/data"]);
    table::load("before");
    table::head(&["", "stead, p50 ms", "Docker Compose, p50 ms", "ratio, same round", "budget"]);
    for (name, project) in [("no volume", stateless), ("one volume", stateful)] {
        let (mut own, mut peer) = (Vec::new(), Vec::new());
        for _ in 0..rounds {
            own.push(stead.round(&path, &project));
            peer.extend(docker.as_ref().map(|docker| docker.round(&path, &project)));
        }
        print(name, &own, &peer);
    }
    table::load("after");
}

/// Returns a Compose file whose services `s1`, `s2` and so on each depend on the previous one.
fn chain(length: usize, interval: &str) -> Value {
    let probe = ["CMD", "/bin/busybox", "wget", "-q", "-O", "/dev/null", "http://127.0.0.1/"];
    let mut services = json!({});
    for number in 1..=length {
        let service = &mut services[format!("s{number}")];
        service["image"] = json!(image::NAME);
        service["healthcheck"] = json!({ "test": probe, "interval": interval });
        if number > 1 {
            service["depends_on"][format!("s{}", number - 1)] =
                json!({ "condition": "service_healthy" });
        }
    }
    let free = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    services[format!("s{length}")]["ports"] = json!([format!("{free}:80")]);
    json!({ "name": "bench", "services": services })
}

fn print(name: &str, own: &[Round], peer: &[Round]) {
    for (at, phase) in PHASES.into_iter().enumerate() {
        let [own, peer] = [own, peer].map(|all| all.iter().map(|it| it[at]).collect::<Vec<_>>());
        let to_docker = ratio(&own, &peer);
        row(&[
            format!("{name}: {phase}"),
            show(quantile(&own, 0.5)),
            show(quantile(&peer, 0.5)),
            show(to_docker),
            check_budget('≤', 0.2, to_docker),
        ]);
    }
}

impl Engine {
    fn stead(parent: &Path, image: &image::Image) -> Self {
        let agent = Agent::start(parent);
        output(stead_cli(&agent).args(["image", "load"]).arg(&image.archive));
        Self::Stead(agent)
    }

    /// Returns `None` if a program is missing.
    fn docker(dir: &Path, image: &image::Image) -> Option<Self> {
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/programs.sh");
        let found = command("bash").arg(script).arg("docker-compose").output().unwrap();
        if !found.status.success() {
            println!("skipped: Docker Compose ({})", String::from_utf8_lossy(&found.stderr).trim());
            return None;
        }
        let program = String::from_utf8(found.stdout).unwrap().trim().to_owned();
        Some(Self::Docker { daemon: Peer::start(Kind::Docker, dir, image)?, program })
    }

    /// Runs a Compose command in `dir`. Returns its milliseconds and its output.
    fn compose(&self, dir: &Path, args: &[&str]) -> (f64, String) {
        let mut cli = match self {
            Self::Stead(agent) => {
                let mut cli = stead_cli(agent);
                cli.arg("compose");
                cli
            }
            Self::Docker { daemon, program } => {
                let mut cli = command(program);
                cli.env("DOCKER_HOST", format!("unix://{}", daemon.socket().display()));
                cli
            }
        };
        let started = monotonic();
        let text = output(cli.env("HOME", dir).current_dir(dir).args(args));
        (millis(started.elapsed()), text)
    }

    /// Brings the project up and down, and verifies the result of each command.
    fn round(&self, dir: &Path, project: &Value) -> Round {
        let mut project = project.clone();
        let services = project["services"].as_object_mut().unwrap();
        let count = services.len();
        if let Self::Docker { daemon, .. } = self {
            // The peer removes this cgroup afterwards.
            for service in services.values_mut() {
                service["cgroup_parent"] = json!(daemon.cgroup);
            }
        }
        std::fs::write(dir.join("compose.yaml"), project.to_string()).unwrap();
        let (up, _) = self.compose(dir, &["up", "--detach", "--wait"]);
        let (_, listed) = self.compose(dir, &["ps", "--format", "json"]);
        assert_eq!(listed.matches(r#""healthy""#).count(), count, "{listed}");
        let (down, _) = self.compose(dir, &["down", "--volumes"]);
        assert_eq!(self.compose(dir, &["ps", "--all", "--quiet"]).1.trim(), "");
        [up, down, up + down]
    }
}

fn stead_cli(agent: &Agent) -> Command {
    let mut cli = command(agent::binary());
    cli.env("STEAD_ADDR", format!("http://{}", agent.address));
    cli
}

/// Runs a command that must succeed, and returns its output.
fn output(cli: &mut Command) -> String {
    let out = cli.output().unwrap();
    assert!(out.status.success(), "{cli:?}: {}", String::from_utf8_lossy(&out.stderr));
    String::from_utf8(out.stdout).unwrap()
}
