//! Checks that the facts which `baseline` has recorded in Docker also hold in stead.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures::StreamExt as _;
use serde::{Deserialize, Serialize};
use stead_api::decode::from_slice;
use stead_api_client::{v1, views};
use stead_client::volume::host::imported::locate;
use stead_model::container::Container;
use stead_model::port_binding::is_route;
use stead_model::project;
use stead_sys::mount_table::fd_path;
use tokio::time::Instant;

use super::engine::Docker;
use super::inspect::Listed;
use super::probe::{self, Reply, Request};
use super::{Context, Result};
use crate::exit::Failure;
use crate::output;

pub(super) const MAX_CONCURRENT: usize = 8;
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

views! { "snake_case"
    /// The shim's `run.json`.
    struct Run { task: Process }
    struct Process { pid: u32 }
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) enum Fact {
    Network(String),
    /// A relative `source` starts with the name of a volume.
    Data {
        target: PathBuf,
        source: PathBuf,
    },
    /// Docker's API lists these [`entries`].
    Socket {
        target: PathBuf,
        listed: BTreeSet<String>,
    },
    UdpPort(u16),
    /// `dynamic_target` is the container's port if the engine chooses that of the host.
    Reply {
        request: Request,
        reply: Reply,
        dynamic_target: Option<u16>,
    },
}

/// A container in Docker. A replaced proxy has no project.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Observed {
    pub name: String,
    pub project: String,
    pub service: String,
    pub replica: u64,
    pub facts: Vec<Fact>,
}

/// Its successor in stead.
#[derive(Default)]
struct Successor {
    container: Container,
    pid: u32,
    networks: Vec<String>,
}

/// Describes the parts of a container that a proxy finds through the socket.
pub(super) fn entries<'a>(
    project: &str,
    service: &str,
    labels: impl Iterator<Item = &'a String>,
) -> Vec<String> {
    let name = format!("service {service} of {project}");
    let routes = labels.filter(|key| key.starts_with("traefik.") || key.starts_with("caddy"));
    routes.map(|key| format!("the label {key} of {name}")).chain([name.clone()]).collect()
}

/// Waits until each fact has held once, because a program may still be starting.
pub(super) async fn run(cx: &Context<'_>, baseline: &[Observed]) -> Result<()> {
    let (mut open, start, mut volumes) = (baseline.to_vec(), Instant::now(), BTreeMap::new());
    for (name, id) in cx.volumes().await? {
        let volume = cx.stead.call(v1::host_volume(&id), "Error reading a volume").await?;
        volumes.insert(name, PathBuf::from(volume.host_path));
    }
    loop {
        let mut differences = Vec::new();
        for observed in open.iter_mut().filter(|it| !it.facts.is_empty()) {
            let (now, facts) =
                (successor(cx, observed).await?, std::mem::take(&mut observed.facts));
            let checks = futures::stream::iter(&facts).map(|it| difference(it, &now, &volumes));
            let found: Vec<_> = checks.buffered(MAX_CONCURRENT).collect().await;
            for (fact, text) in facts.into_iter().zip(found) {
                observed.facts.extend(text.is_some().then_some(fact));
                differences.extend(text.map(|text| format!("\n  {}: {text}", observed.name)));
            }
        }
        if differences.is_empty() {
            let count: usize = baseline.iter().map(|it| it.facts.len()).sum();
            output::line(format!("Compared with Docker: no difference in {count} checks"));
            return Ok(());
        }
        if start.elapsed().as_secs() >= cx.args.wait_timeout {
            let problem = format!("stead differs from Docker:{}", differences.concat());
            if cx.args.accept_differences {
                output::note(format!("warning: {problem}"));
                return Ok(());
            }
            let hint = "raise -wait-timeout for a slow start, or pass -accept-differences";
            return Err(Failure::new(problem).hint(hint));
        }
        output::note("Waiting for the services to respond as in Docker");
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

async fn successor(cx: &Context<'_>, old: &Observed) -> Result<Successor> {
    if old.project.is_empty() {
        return Ok(Successor::default());
    }
    let mut all = cx.containers(&old.project).await?.into_iter();
    let container = all
        .find(|it| it.service == old.service && it.replica == old.replica && !it.is_leaving)
        .unwrap_or_default();
    let job = cx.job(&old.project).await?;
    let networks =
        job.group(&container.group).map(|it| project::networks(&job, it)).unwrap_or_default();
    let file = cx.places.tasks_dir.join(&container.alloc_id).join(&old.service).join("run.json");
    let Run { task } = from_slice(&std::fs::read(file).unwrap_or_default()).unwrap_or_default();
    Ok(Successor { container, pid: task.pid, networks })
}

async fn difference(
    fact: &Fact,
    now: &Successor,
    volumes: &BTreeMap<String, PathBuf>,
) -> Option<String> {
    match fact {
        Fact::Network(name) => {
            (!now.networks.contains(name)).then(|| format!("it is not in network {name}"))
        }
        Fact::Data { target, source } => {
            let path = locate(volumes, source).unwrap_or_else(|| source.clone());
            (!probe::sees(now.pid, target, &path))
                .then(|| format!("{} lacks the data of {}", target.display(), source.display()))
        }
        Fact::Socket { target, listed } => {
            let found = Box::pin(list(now.pid, target)).await.unwrap_or_default();
            let missing = listed.difference(&found).next()?;
            Some(format!("the socket {} does not list {missing}", target.display()))
        }
        Fact::UdpPort(port) => (!probe::has_udp_port(now.pid, *port))
            .then(|| format!("nothing listens on UDP port {port}")),
        Fact::Reply { request, reply, dynamic_target } => {
            let (mut request, mut ports) = (request.clone(), now.container.ports.iter());
            if let Some(port) =
                ports.find(|it| Some(it.to) == *dynamic_target && !is_route(&it.label))
            {
                request.address.set_port(port.value);
            }
            let found = request.send().await;
            // The ingress has its own ways to reject a name or a scheme.
            let stays_closed = now.container.id.is_empty()
                && *reply == Reply::Status(404)
                && !matches!(found, Reply::Status(200..=299 | 500..));
            (found != *reply && !stays_closed)
                .then(|| format!("{} gives {found} instead of {reply}", request.url()))
        }
    }
}

/// Returns the [`entries`] that a process gets from its socket.
async fn list(pid: u32, target: &Path) -> Option<BTreeSet<String>> {
    let socket = probe::open(pid, target).ok()?;
    let api = Docker::at(format!("unix://{}", fd_path(&socket).display()));
    let all =
        tokio::time::timeout(probe::TIMEOUT, api.get::<Vec<Listed>>("/containers/json?all=1"));
    let of = |Listed { labels, .. }: &Listed| {
        let [project, service] =
            ["project", "service"].map(|it| labels.get(&format!("com.docker.compose.{it}")));
        Some(entries(project?, service?, labels.keys()))
    };
    Some(all.await.ok()?.ok()?.iter().filter_map(of).flatten().collect())
}
