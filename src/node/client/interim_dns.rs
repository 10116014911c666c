//! Keeps service names resolving between two agents, as during an upgrade.
//!
//! ```text
//! agent stops ──snapshot file──▶ `stead __dns` serves it ──next agent deletes the file──▶ exit
//! ```
//!
//! The interim process exists only while no agent runs, and only if tasks keep running that may
//! need a name of a service or of Consul. It forwards other names as the agent does.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Write as _};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{ExitCode, Stdio};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use stead_model::consul::Request;
use stead_network::host_dns::Server;
use stead_network::interim_dns::{ADDRESS, Bridge, flush_flows};
use stead_sys::clock;
use stead_sys::command::command;
use stead_sys::fs::write_atomic;
use stead_sys::tasks::{CancellationToken, TaskSet, blocking};
use tokio::io::AsyncReadExt as _;
use tokio::process::Child;

use super::consul::dns_cache::CatalogSnapshot;
use super::discovery::dns::alias::{self, Alias};
use super::discovery::dns::peer::Peer;
use super::discovery::dns::{
    CatalogResult, Domain, Instance, Listener, ServiceLookup, private_port,
};
use super::host_dns;
use super::resolver::host_resolvers;

/// First argument that makes the binary run [`main`].
pub const VERB: &str = "__dns";

/// Name of the snapshot in the client's state directory.
const FILE: &str = "dns-standby.json";
/// Line that the interim process prints once queries are redirected to it.
const READY: &str = "ready\n";
/// Maximum time that a stopping agent waits for the interim process.
const START_TIMEOUT: Duration = Duration::from_secs(3);
/// Time for a new agent to redirect the queries to itself.
const TAKEOVER_DELAY: Duration = Duration::from_secs(3);
/// The interim process exits after this time, because instances on other nodes may have moved.
const MAX_LIFETIME: Duration = Duration::from_hours(1);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Addresses and ports of the healthy instances, by service name. `None` if the servers did not
/// return them in time.
pub(crate) type Services = BTreeMap<String, Option<Vec<(String, u16)>>>;

/// The data that the interim process serves.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Snapshot {
    pub(crate) domain: String,
    pub(crate) port: u16,
    /// `None` if no task on the bridge needs the interim process.
    pub(crate) bridge: Option<Bridge>,
    /// Resolver address of the tasks in the host's network, if they need the interim process.
    pub(crate) host_nameserver: Option<Ipv4Addr>,
    /// Port of the listener for Consul's names only, if it is in use.
    pub(crate) consul_port: Option<u16>,
    #[serde(default)]
    pub(crate) consul: CatalogSnapshot,
    /// Namespace of each task address.
    pub(crate) namespaces: BTreeMap<IpAddr, String>,
    /// Services by namespace.
    pub(crate) services: BTreeMap<String, Services>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) aliases: Vec<Alias>,
    #[serde(default)]
    pub(crate) members: Arc<Vec<Peer>>,
}

impl Snapshot {
    /// Returns the previous agent's snapshot, unless a reboot has ended the tasks that it lists.
    pub(crate) fn load(state_dir: &Path) -> Option<Self> {
        let file = File::open(state_dir.join(FILE)).ok()?;
        let age_secs =
            (clock::unix_nanos() / 1_000_000_000).abs_diff(file.metadata().ok()?.mtime());
        let snapshot = serde_json::from_reader(io::BufReader::new(file)).ok();
        snapshot.filter(|_| age_secs < clock::boot_time().as_secs())
    }
}

impl ServiceLookup for Snapshot {
    fn namespace(&self, client: IpAddr) -> String {
        self.namespaces.get(&client).map_or("default", String::as_str).to_owned()
    }

    fn consul(&self, request: Request) -> BoxFuture<'_, CatalogResult> {
        Box::pin(std::future::ready(self.consul.get(&request)))
    }

    fn peers(&self) -> Arc<Vec<Peer>> {
        Arc::clone(&self.members)
    }

    fn aliases(&self, client: IpAddr) -> Vec<Alias> {
        alias::visible(&self.aliases, self.namespaces.get(&client))
    }

    fn instances(
        &self,
        service: String,
        namespace: String,
    ) -> BoxFuture<'_, Option<Vec<Instance>>> {
        Box::pin(async move {
            // A namespace outside the snapshot gets SERVFAIL, which clients retry.
            let (_, services) =
                self.services.iter().find(|(name, _)| name.eq_ignore_ascii_case(&namespace))?;
            let found = services.iter().find(|(name, _)| name.eq_ignore_ascii_case(&service));
            let Some((_, instances)) = found else { return Some(Vec::new()) };
            let instances = instances.clone()?.into_iter();
            Some(instances.map(|(address, port)| Instance { address, port }).collect())
        })
    }

    fn resolvers(&self) -> Vec<SocketAddr> {
        host_resolvers(Ipv4Addr::LOCALHOST.into())
    }

    fn resolvers_for(&self, client: IpAddr) -> Vec<SocketAddr> {
        host_resolvers(client)
    }
}

/// Agent side of the interim process.
#[derive(Debug, Clone)]
pub(crate) struct InterimDns {
    file: PathBuf,
}

impl InterimDns {
    /// Schedules the exit of the previous agent's interim process, if there is one.
    pub(crate) fn take_over(state_dir: &Path, tasks: &TaskSet) -> Self {
        let interim = Self { file: state_dir.join(FILE) };
        if interim.file.exists() {
            let (previous, stop) = (interim.clone(), tasks.stop_token());
            tasks.spawn("dns takeover", async move {
                if stop.run_until_cancelled(tokio::time::sleep(TAKEOVER_DELAY)).await.is_some() {
                    previous.stop();
                }
            });
        }
        interim
    }

    /// Makes a running interim process exit.
    fn stop(&self) {
        // Usually there is none.
        std::fs::remove_file(&self.file).unwrap_or_default();
    }

    /// Replaces any process with one that serves `snapshot`. Drop the returned handle after the
    /// agent's own redirect is gone; the process keeps running.
    pub(crate) async fn replace(&self, snapshot: Option<Snapshot>) -> Option<Child> {
        let Some(snapshot) = snapshot else {
            self.stop();
            return None;
        };
        let started = tokio::time::timeout(START_TIMEOUT, self.start(snapshot)).await;
        let started = started.unwrap_or_else(|elapsed| Err(elapsed.into()));
        if let Err(error) = &started {
            tracing::warn!(%error, "dns: failed to start the standby; service names do not resolve until an agent runs");
            self.stop();
        }
        started.ok()
    }

    async fn start(&self, snapshot: Snapshot) -> io::Result<Child> {
        let file = self.file.clone();
        let mut child = blocking(move || {
            write_atomic(&file, &serde_json::to_vec(&snapshot)?, 0o600)?;
            let mut interim = command("/proc/self/exe");
            interim.arg0("stead-dns").arg(VERB).arg(std::path::absolute(file)?);
            interim.current_dir("/").process_group(0);
            interim.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
            tokio::process::Command::from(interim).spawn()
        })
        .await?;
        let mut line = [0; 256];
        let stdout = child.stdout.as_mut().ok_or(io::ErrorKind::BrokenPipe)?;
        let length = stdout.read(&mut line).await?;
        match String::from_utf8_lossy(&line[..length]).as_ref() {
            READY => Ok(child),
            "" => Err(io::Error::other("the process exited")),
            reason => Err(io::Error::other(reason.trim().to_owned())),
        }
    }
}

/// Entry point of the interim process. The only argument is the path of the snapshot.
pub fn main(mut arguments: impl Iterator<Item = OsString>) -> ExitCode {
    let path = PathBuf::from(arguments.next().unwrap_or_default());
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let served = runtime.and_then(|runtime| {
        let served = runtime.block_on(serve(&path));
        runtime.shutdown_background();
        served
    });
    let Err(error) = served else { return ExitCode::SUCCESS };
    // The agent logs the reason, unless it has already exited.
    report(&format!("{error}\n")).unwrap_or_default();
    ExitCode::FAILURE
}

fn report(line: &str) -> io::Result<()> {
    io::stdout().write_all(line.as_bytes())
}

async fn serve(path: &Path) -> io::Result<()> {
    let file = File::open(path)?;
    let snapshot: Snapshot = serde_json::from_reader(io::BufReader::new(&file))?;
    let domain = Domain::parse(&snapshot.domain).ok_or(io::ErrorKind::InvalidData)?;
    let (snapshot, started) = (Arc::new(snapshot), clock::monotonic());
    let (port, lookup) = (snapshot.port, || Arc::clone(&snapshot) as Arc<dyn ServiceLookup>);
    let tasks = TaskSet::new("dns standby", &CancellationToken::new());
    let mut host_redirect = None;
    if let Some(nameserver) = snapshot.host_nameserver {
        let listener = bind(Server::Standby.address(nameserver, port).into()).await?;
        let served = host_dns::serve(Server::Standby, nameserver, listener, lookup(), &tasks);
        host_redirect = Some(served.await?);
    }
    if let Some(port) = snapshot.consul_port {
        private_port::serve(port, lookup(), &tasks);
    }
    for peer in snapshot.members.iter() {
        // A namespace that is gone has no clients.
        Listener::serve_peer(peer, domain.clone(), lookup(), &tasks).await.unwrap_or_default();
    }
    let mut redirect = None;
    if let Some(bridge) = &snapshot.bridge {
        bind((ADDRESS, port).into()).await?.serve(domain, lookup(), &tasks);
        let has_other_users = snapshot.host_nameserver.is_some()
            || snapshot.consul_port.is_some()
            || snapshot.members.iter().any(|peer| peer.upstream.is_some());
        redirect = match bridge.redirect(port).await {
            Err(error) if !has_other_users => return Err(error),
            redirect => redirect.ok(),
        };
    }
    report(READY)?;
    tasks.spawn("dns handover", async {
        // The agent closes the pipe after it has removed its own redirect.
        let handed_over =
            || io::copy(&mut io::stdin(), &mut io::sink()).and_then(|_| flush_flows());
        blocking(handed_over).await.unwrap_or_default();
    });
    while file.metadata()?.nlink() > 0 && started.elapsed() < MAX_LIFETIME {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    drop((redirect, host_redirect));
    tasks.shutdown(POLL_INTERVAL).await;
    flush_flows()
}

/// Binds `address`, and waits for the previous interim process to release it.
async fn bind(address: SocketAddr) -> io::Result<Listener> {
    let started = clock::monotonic();
    loop {
        match Listener::bind_at(address).await {
            Err(error)
                if error.kind() == io::ErrorKind::AddrInUse
                    && started.elapsed() < START_TIMEOUT =>
            {
                tokio::time::sleep(POLL_INTERVAL / 4).await;
            }
            bound => return bound,
        }
    }
}
