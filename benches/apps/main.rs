//! Measures the memory of a host with ten apps on HTTPS, compared with Docker and Traefik.
//!
//! Run as root: `cargo bench --bench apps [-- <directory>]`.
//!
//! Each app is one container with a volume, a health check and a host name. stead has also sent an
//! alert, taken a backup and served pages of its UI: see `deploy.sh`. Docker runs nothing for
//! those, and its apps share one network. Traefik runs beside Docker, reads the containers' labels,
//! and uses its default certificate. Memory is the PSS of all processes but the apps, at rest.

#![expect(
    clippy::print_stdout,
    clippy::unwrap_used,
    reason = "a benchmark prints its results and panics on failure"
)]

#[expect(dead_code, reason = "shared with other benchmarks")]
#[path = "../common/agent.rs"]
mod agent;
#[path = "../common/host.rs"]
mod host;
#[expect(dead_code, reason = "shared with other benchmarks")]
#[path = "../common/http_client.rs"]
mod http_client;
#[path = "../common/image.rs"]
mod image;
#[path = "../common/memory.rs"]
mod memory;
#[expect(dead_code, reason = "shared with other benchmarks")]
#[path = "../common/peers.rs"]
mod peers;
#[path = "../common/proc.rs"]
mod proc;
#[path = "../common/table.rs"]
mod table;

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use agent::{eventually, pause};
use image::Image;
use memory::Memory;
use peers::{Kind, Peer};
use stead_sys::command::command;
use table::{check_budget, row, show};

const APPS: usize = 10;
/// Long enough for a sample of the usage history.
const SETTLE_TIME: Duration = Duration::from_secs(16);

fn main() {
    let parent = std::env::args().skip(1).find(|argument| argument != "--bench");
    let parent = Path::new(parent.as_deref().unwrap_or(".")).canonicalize().unwrap();
    let dir = tempfile::Builder::new().prefix("stead-bench-").tempdir_in(&parent).unwrap();
    let image = image::build(dir.path());
    table::load("before");
    let docker = measure_docker(dir.path(), &image);
    let stead = measure_stead(&parent, &image);
    table::load("after");
    let ratio = docker.as_ref().map(|docker| stead.total() / docker.total());
    table::head(&["ten apps", "MB (anonymous + file-backed)", "breakdown"]);
    for (name, memory) in [("stead", Some(stead)), ("Docker with Traefik", docker)] {
        let Some(memory) = memory else { continue };
        row(&[name.to_owned(), memory.summary(), memory.breakdown()]);
    }
    println!("\nratio: {} ({})", show(ratio), check_budget('≤', 0.2, ratio));
}

fn measure_stead(parent: &Path, image: &Image) -> Memory {
    let agent = host::start(parent);
    host::run(&agent, host::script("apps/deploy.sh").arg(&image.layout).arg(APPS.to_string()));
    visit_apps(|| command("curl"));
    let memory = Memory::of_stead(agent.child.id());
    for helper in ["stead-ingress", "stead-shim", "stead-spawner"] {
        assert!(memory.breakdown().contains(helper), "{helper} was not measured");
    }
    memory
}

fn measure_docker(dir: &Path, image: &Image) -> Option<Memory> {
    let program = stead_testkit::conda_program("traefik").unwrap();
    let docker = Peer::start(Kind::Docker, dir, image)?;
    let daemon = std::fs::read_to_string(dir.join("docker/pid")).unwrap();
    let beside_docker = |program: &Path| {
        let mut nsenter = command("nsenter");
        nsenter.args(["--net", "--target", daemon.trim()]).arg(program).current_dir(dir);
        nsenter
    };
    for number in 1..=APPS {
        let app = format!("app{number}");
        let options = format!(
            "run -d --restart unless-stopped --cgroup-parent {} -v {app}:/srv --expose 80 \
             -v /bin/busybox:/bin/sh:ro --health-cmd true -l traefik.http.routers.{app}.tls=true \
             -l traefik.http.routers.{app}.rule=Host(`{app}.internal`) {}",
            docker.cgroup,
            image::NAME
        );
        docker.ok(&options.split(' ').collect::<Vec<_>>());
    }
    let mut traefik = beside_docker(&program)
        .args(["--global.checknewversion=false", "--entrypoints.websecure.address=:443"])
        .arg(format!("--providers.docker.endpoint=unix://{}", docker.socket().display()))
        .stdout(Stdio::null())
        .spawn()
        .unwrap();
    visit_apps(|| beside_docker(Path::new("curl")));
    let memory = Memory::of(docker.processes());
    traefik.kill().unwrap();
    traefik.wait().unwrap();
    Some(memory)
}

/// Requests the page of each app, and lets the host come to rest.
fn visit_apps(curl: impl Fn() -> Command) {
    for number in 1..=APPS {
        let url = format!("https://app{number}.internal/");
        eventually(&url, || host::serves(&mut curl(), &url).then_some(()));
    }
    pause(SETTLE_TIME);
}
