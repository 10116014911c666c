//! Compares `stead image pull` with `docker pull`, for an image of 500 MB with 27,000 files in four
//! gzip layers.
//!
//! Run as root: `cargo bench --bench pull [-- <directory> [<rounds>]]`.
//!
//! Each program pulls over HTTP from a `docker-registry` on loopback in its own network namespace.
//! Every round has a new agent and a new Docker daemon, and the disk is synced before each pull.
//! stead's time includes its sync of the image. Docker returns without one, so it is also shown with
//! a sync. Afterwards, the digests of stead's files and Docker's layers are checked.
//!
//! A round needs 1.2 GB. Images are deleted only at the end, because ext4 without a journal creates
//! files slowly after a deletion.

#![expect(
    clippy::print_stdout,
    clippy::unwrap_used,
    reason = "a benchmark prints its results and panics on failure"
)]

#[expect(dead_code, unused_imports, reason = "shared with other benchmarks")]
#[path = "../common/agent.rs"]
mod agent;
mod content;
#[expect(dead_code, reason = "shared with other benchmarks")]
#[path = "../common/host.rs"]
mod host;
#[expect(dead_code, reason = "shared with other benchmarks")]
#[path = "../common/http_client.rs"]
mod http_client;
#[expect(dead_code, reason = "shared with other benchmarks")]
#[path = "../common/image.rs"]
mod image;
mod layout;
#[expect(dead_code, reason = "shared with other benchmarks")]
#[path = "../common/peers.rs"]
mod peers;
#[path = "../common/proc.rs"]
mod proc;
#[path = "../common/table.rs"]
mod table;
#[path = "../common/times.rs"]
mod times;

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};

use agent::{Agent, eventually};
use layout::Layer;
use nix::sched::{CloneFlags, unshare};
use peers::{Kind, Peer};
use serde_json::json;
use stead_sys::clock::monotonic;
use stead_sys::command::command;
use table::{check_budget, head, row, show};
use times::{millis, quantile, ratio};

const REGISTRY: &str = "127.0.0.1:5000";
const IMAGE: &str = "127.0.0.1:5000/bench:1";
/// Target: the most time, relative to Docker.
const MAX_TIME: f64 = 0.33;

/// A registry that is stopped on drop.
struct Registry(Child);

impl Registry {
    /// Serves the images below `dir` in the network namespace of the process `pid`.
    fn start(dir: &Path, pid: u32) -> Self {
        let config = json!({
            "version": "0.1",
            "log": { "level": "error" },
            "storage": { "filesystem": { "rootdirectory": dir.join("registry") } },
            "http": { "addr": REGISTRY },
        });
        let file = dir.join("registry.yml");
        fs::write(&file, config.to_string()).unwrap();
        let namespace = format!("--net=/proc/{pid}/ns/net");
        let (mut serve, mut probe) = (command("nsenter"), command("nsenter"));
        serve.arg(&namespace).args(["docker-registry", "serve"]).arg(file).stdout(Stdio::null());
        // It logs an error for each blob that the push has yet to upload.
        serve.stderr(Stdio::null());
        probe.arg(&namespace).args(["curl", "-fs", REGISTRY]);
        let mut registry = Self(serve.spawn().unwrap());
        eventually("the registry is up", || {
            assert!(registry.0.try_wait().unwrap().is_none(), "docker-registry exited");
            probe.output().unwrap().status.success().then_some(())
        });
        registry
    }
}

impl Drop for Registry {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

fn main() {
    let mut arguments = std::env::args().skip(1).filter(|argument| argument != "--bench");
    let parent = PathBuf::from(arguments.next().unwrap_or_else(|| ".".to_owned()));
    let rounds: usize = arguments.next().and_then(|text| text.parse().ok()).unwrap_or(3);
    let dir = tempfile::Builder::new().prefix("stead-bench-").tempdir_in(&parent).unwrap();
    let path = dir.path().canonicalize().unwrap();
    unshare(CloneFlags::CLONE_NEWNET).unwrap();
    assert!(host::script("common/network.sh").status().unwrap().success());
    let _registry = Registry::start(&path, std::process::id());
    let layers = layout::write(&path.join("layout"));
    let mut push = command("skopeo");
    push.args(["--insecure-policy", "copy", "--quiet", "--dest-tls-verify=false", "oci:layout"]);
    assert!(push.arg(format!("docker://{IMAGE}")).current_dir(&path).status().unwrap().success());
    let compressed: usize = layers.iter().map(|layer| layer.compressed_bytes).sum();
    println!("compressed size: {} MB", compressed / 1_000_000);

    let (mut own, mut peer) = (Vec::new(), Vec::new());
    table::load("before");
    for round in 0..rounds {
        own.push(pull_with_stead(&path, round, &layers));
        peer.extend(pull_with_docker(&path, round, &layers));
    }
    table::load("after");
    let (docker, synced): (Vec<f64>, Vec<f64>) = peer.into_iter().unzip();
    head(&["pull", "p50 ms", "min", "max", "stead's time", "target"]);
    for (name, times, target) in [
        ("stead", &own, None),
        ("docker", &docker, Some(MAX_TIME)),
        ("docker, sync", &synced, None),
    ] {
        let [median, min, max] = [0.5, 0.0, 1.0].map(|part| show(quantile(times, part)));
        let relative = ratio(&own, times);
        let target = target.map(|limit| check_budget('≤', limit, relative)).unwrap_or_default();
        row(&[name.to_owned(), median, min, max, show(relative), target]);
    }
}

/// Returns the time in milliseconds.
fn pull_with_stead(dir: &Path, round: usize, layers: &[Layer]) -> f64 {
    let binary = std::path::absolute(agent::binary()).unwrap();
    let client = json!({ "enabled": true, "insecure_registries": [format!("http://{REGISTRY}")] });
    let agent = Agent::start_with(binary.as_os_str(), dir, &[("client", client)]);
    sync(dir);
    let started = monotonic();
    host::run(&agent, command(&binary).args(["image", "pull", IMAGE]));
    let time = millis(started.elapsed());
    // The agent's directory is deleted on drop.
    let store = dir.join(format!("stead-{round}"));
    fs::rename(agent.dir.path().join("data/images"), &store).unwrap();
    for layer in layers {
        layer.verify(&store);
    }
    time
}

/// Returns the milliseconds without and with a sync, or `None` if Docker is not installed.
fn pull_with_docker(dir: &Path, round: usize, layers: &[Layer]) -> Option<(f64, f64)> {
    let docker = Peer::start_empty(Kind::Docker, &dir.join(round.to_string()))?;
    let pid = fs::read_to_string(docker.socket().with_file_name("pid")).unwrap();
    let _registry = Registry::start(dir, pid.trim().parse().unwrap());
    sync(dir);
    let started = monotonic();
    docker.ok(&["pull", "--quiet", IMAGE]);
    let time = millis(started.elapsed());
    sync(dir);
    let synced = millis(started.elapsed());
    let details = docker.ok(&["image", "inspect", IMAGE]);
    assert!(layers.iter().all(|layer| details.contains(&layer.diff_id.hex())), "{details}");
    Some((time, synced))
}

fn sync(dir: &Path) {
    nix::unistd::syncfs(File::open(dir).unwrap()).unwrap();
}
