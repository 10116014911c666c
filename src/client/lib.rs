//! The client: runs the allocations assigned to this node and reports their status.
//!
//! ```text
//!  servers ──desired──▶ watch ──▶ reconcile ──▶ alloc runner ──▶ task runner ──▶ driver
//!     ▲  ▲                                        │    │             │
//!     │  └── register, heartbeat ◀── fingerprint  │    └── journal ◀─┘
//!     └───────── status (coalesced) ◀─────────────┘
//! ```
//!
//! Background tasks:
//!
//! - `register` registers the node and sends heartbeats.
//! - `watch_desired` follows the assigned allocations with a blocking query.
//! - `AllocSupervisor` owns one runner per allocation, which owns one runner per task. Runners
//!   receive commands through bounded mailboxes and publish their status through watch channels.
//! - `PendingUpdates` sends status updates to the servers in batches.
//! - `Resolver` serves DNS for services.
//! - `image_gc` removes unused images, and `cores` keeps tasks off reserved cores.
//!
//! Everything needed to reattach to a task is written to the [`journal`] before the task is
//! created. The agent can therefore be killed at any time, and the next agent recovers without
//! contacting a server. Stopping the agent leaves tasks running.
//!
//! The client has no access to the state store, the scheduler or the Raft log. It reaches the
//! servers only through [`Upstream`]. The agent creates the client, and the HTTP API calls it
//! through [`ClientEndpoint`].

pub mod alloc;
pub mod artifact;
pub mod checks;
pub mod config;
pub mod context;
mod cores;
pub mod discovery;
pub mod endpoint;
mod error;
pub mod fingerprint;
mod heartbeat_stop;
pub mod identity;
mod image_gc;
mod init;
pub mod journal;
pub mod metadata;
mod networks;
mod node;
mod query_cache;
pub mod reconcile;
mod reserved_cores;
mod resolver;
mod run;
pub mod status;
pub mod task;
pub mod template;
pub mod upstream;
pub mod volume;
pub mod workload;

use alloc::handle::Order;
use alloc::network;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

pub use config::ClientConfig;
use context::{Settings, Site};
pub use endpoint::Local;
pub use error::ClientError;
use heartbeat_stop::Contact;
use identity::{Identity, IdentityError};
pub use init::Prepared;
use journal::{AllocRow, JournalError, Recovered};
use networks::Networks;
use resolver::Resolver;
use run::{Addresses, Keep, Keeper, Lines};
use status::StatusBoard;
use stead_driver::Drivers;
use stead_image::Store;
use stead_model::Node;
use stead_network::ipam::Subnet6;
use stead_network::{NetworkError, NetworkPlan};
use stead_sys::tasks::{Stop, Tasks};
use template::alloc_refs::Mentions;
use tokio::sync::{Notify, mpsc, watch};
pub use upstream::{Desired, Lease, Upstream, UpstreamError};
use workload::socket::TaskSocket;

use crate::artifact::Artifacts;
use crate::checks::Trust;

/// Subsystems that the agent creates for the client.
#[derive(Debug, Clone)]
pub struct Parts {
    /// Task drivers of this node.
    pub drivers: Drivers,
    /// Image store, or `None` if the node runs no containers.
    pub images: Option<Store>,
}

/// Failure to start the client.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// A state or allocation directory could not be created.
    #[error("client: failed to create directory `{}`", path.display())]
    Dir {
        /// Path of the directory.
        path: PathBuf,
        /// Underlying error.
        #[source]
        source: std::io::Error,
    },
    /// The node ID or secret could not be loaded.
    #[error("client: failed to load the node identity")]
    Identity(#[source] IdentityError),
    /// The dynamic node metadata could not be loaded.
    #[error("client: failed to read `meta.json` in the state directory")]
    Metadata(#[source] std::io::Error),
    /// The journal could not be opened.
    #[error("client: failed to open the journal")]
    Journal(#[source] JournalError),
    /// The networks of existing allocations could not be restored.
    #[error("client: failed to restore allocation networks")]
    Network(#[source] NetworkError),
}

/// Capacity of the queue of Task API sockets. Exceeds the number of tasks on a node.
const SOCKETS: usize = 4096;

/// Time allowed for stopping all tasks when they are stopped together with the agent.
const DESTROY: Duration = Duration::from_secs(40);

/// Handle for shutting down a running client.
#[derive(Debug)]
pub struct Running {
    tasks: Tasks,
    lines: watch::Receiver<Lines>,
    board: Arc<StatusBoard>,
    networks: Networks,
    halts: Arc<AtomicBool>,
    resolver: Option<Resolver>,
    writer: journal::Writer,
    grace: Duration,
    sockets: Option<mpsc::Receiver<TaskSocket>>,
}

impl Running {
    /// Takes the receiver of Task API sockets, for the HTTP server to serve. Later calls return
    /// `None`.
    pub fn task_sockets(&mut self) -> Option<mpsc::Receiver<TaskSocket>> {
        self.sockets.take()
    }

    /// Stops all tasks, removes all allocations from the node, and shuts down. If the servers keep
    /// their state, the next agent runs the allocations again.
    pub async fn destroy(self) {
        self.board.hide_ends();
        let lines = self.lines.borrow().clone();
        for line in lines.values() {
            line.tell(Order::Destroy).await;
        }
        let gone = async {
            for line in lines.values() {
                // An error means that the runner has exited, so the allocation is gone too.
                drop(line.view.clone().wait_for(|view| view.gone).await);
            }
        };
        if tokio::time::timeout(DESTROY, gone).await.is_err() {
            tracing::warn!("client: timed out waiting for allocations to be removed");
        }
        self.shutdown().await;
    }

    /// Stops all tasks for a host shutdown, then shuts down. The next agent restarts them in the
    /// same directories.
    pub async fn halt(mut self) {
        self.halts.store(true, Ordering::Release);
        self.grace = DESTROY;
        self.shutdown().await;
    }

    /// Stops the background loops and flushes the journal. Tasks keep running.
    pub async fn shutdown(self) {
        if !self.tasks.shutdown(self.grace).await {
            tracing::warn!("client: timed out waiting for background tasks to stop");
        }
        if let Some(network) = self.networks.opened().await {
            match network.remove_all().await {
                // Running allocations keep their networks, and therefore the bridge and its rules.
                Ok(()) | Err(NetworkError::InUse(_)) => {}
                Err(error) => {
                    tracing::warn!(error = %stead_sys::error::chain(&error), "failed to remove the network bridge");
                }
            }
            network.clone().close().await;
        }
        // Tasks now query the host's resolvers, so the DNS server can stop.
        if let Some(resolver) = &self.resolver {
            resolver.shutdown(self.grace).await;
        }
        let closed = tokio::task::spawn_blocking(move || self.writer.close()).await;
        if closed.is_err() {
            tracing::warn!("client: journal writer exited unexpectedly");
        }
    }
}

impl Local {
    /// Recovers the previous agent's allocations and starts the background tasks. Does not wait for
    /// a server.
    pub async fn start(
        prepared: Prepared,
        upstream: Arc<dyn Upstream>,
        stop: &Stop,
    ) -> Result<(Self, Running), StartError> {
        let Prepared { config, parts, identity, meta, journal, node } = prepared;
        let (journal, writer, recovered) = journal;
        let resolver = Resolver::start(config.dns.as_ref(), &upstream, &identity.id).await;
        let known = (&identity, &node);
        let (networks, plans) = networks(&config, known, &recovered, resolver.as_ref(), stop);
        let (node_out, node) = watch::channel(Arc::new(node));
        let (sockets, task_sockets) = mpsc::channel(SOCKETS);
        let tasks = Tasks::new("client", stop);
        let site = Arc::new(Site {
            settings: settings(&config),
            drivers: parts.drivers,
            images: parts.images,
            artifacts: artifacts(&config, &tasks)?,
            networks: networks.clone(),
            resolver: resolver.clone(),
            trust: Trust::default(),
            mentions: Mentions::default(),
            has_neighbours: AtomicBool::new(false),
            journal,
            upstream: Arc::clone(&upstream),
            node,
            node_out: node_out.clone(),
            contact: Arc::new(Contact::open(config.state_dir.join("contact"))),
            halts: Arc::default(),
            crowd_changed: Notify::new(),
            sockets,
        });
        let board = Arc::new(StatusBoard::default());
        let (desired_out, desired) = watch::channel(None);
        let mut keeper = Keeper::new(
            Arc::clone(&site),
            Arc::clone(&board),
            tasks.clone(),
            desired,
            Keep { allocs: config.gc_max_allocs, disk_usage: config.gc_disk_usage },
        );
        let (taken, ()) = tokio::join!(networks.take_over(plans), keeper.recover(recovered));
        if let Err(error) = taken {
            tasks.shutdown(config.grace).await;
            return Err(StartError::Network(error));
        }
        let lines = keeper.lines.subscribe();
        let stop = || tasks.stop_token();
        let addresses = Addresses::of(&config, node_out.clone());
        let registered = speak(&site, addresses, desired_out, &tasks);
        tasks.spawn("status", Arc::clone(&board).run(identity.id, upstream, stop()));
        tasks.spawn("keeper", keeper.run(stop()));
        tend(&site, lines.clone(), config.image_delay, &tasks);
        let running = Running {
            tasks,
            lines: lines.clone(),
            board,
            networks,
            halts: Arc::clone(&site.halts),
            writer,
            grace: config.grace,
            sockets: Some(task_sockets),
            resolver,
        };
        let (meta, readings) = (Arc::new(Mutex::new(meta)), Arc::default());
        Ok((Self { site, lines, registered, node: node_out, meta, readings }, running))
    }
}

fn artifacts(config: &ClientConfig, tasks: &Tasks) -> Result<Artifacts, StartError> {
    let path = config.state_dir.join("artifacts");
    Artifacts::new(config.artifacts, config.web.clone(), path.clone(), tasks.clone())
        .map_err(|source| StartError::Dir { path, source })
}

fn settings(config: &ClientConfig) -> Settings {
    Settings {
        alloc_dir: config.alloc_dir.clone(),
        state_dir: config.state_dir.clone(),
        region: config.region.clone(),
        max_kill_timeout: config.max_kill_timeout,
        cgroup_parent: config.cgroup_parent.clone(),
        host_env: config.host_env.clone(),
        lists_unhealthy: config.lists_unhealthy,
        denied_functions: config.denied_functions.clone(),
    }
}

/// Returns the unopened network and the plans of the networks that the previous agent left in use.
fn networks(
    config: &ClientConfig,
    (identity, node): (&Identity, &Node),
    recovered: &Recovered,
    resolver: Option<&Resolver>,
    stop: &Stop,
) -> (Networks, Vec<NetworkPlan>) {
    let mut wanted = config.network.clone();
    if let Some(wanted) = &mut wanted {
        wanted.settings.subnet_v6.get_or_insert_with(|| Subnet6::unique_local(identity.seed()));
        wanted.settings.host_networks = network::host_networks(node);
        wanted.dns_port = resolver.map(Resolver::port);
    }
    let plan = |row: &AllocRow| {
        let mut plan: NetworkPlan = serde_json::from_value(row.network.clone()?).ok()?;
        // The host's addresses may have changed while no agent was running.
        let published =
            network::published(&network::with_node_addresses(Arc::clone(&row.alloc), node));
        if let Some(wanted) = &wanted {
            plan.follow(&published, &wanted.settings);
        }
        Some(plan)
    };
    let rows = recovered.allocs.values().map(|(row, _)| row);
    let plans = rows.filter(|row| !row.ended && !row.doomed).filter_map(plan).collect();
    (Networks::new(wanted, stop), plans)
}

/// Spawns the loops that manage shared resources: reserved cores and images.
fn tend(
    site: &Arc<Site>,
    lines: watch::Receiver<Lines>,
    image_delay: Option<Duration>,
    tasks: &Tasks,
) {
    let stop = || tasks.stop_token();
    tasks.spawn("cores", cores::keep(Arc::clone(site), lines, stop()));
    if let (Some(store), Some(delay)) = (&site.images, image_delay) {
        tasks.spawn("images", image_gc::collect(store.clone(), delay, stop()));
    }
}

/// Spawns the registration and allocation watch loops. The returned channel counts successful
/// registrations.
fn speak(
    site: &Arc<Site>,
    addresses: Addresses,
    desired: watch::Sender<Option<Arc<Desired>>>,
    tasks: &Tasks,
) -> watch::Receiver<u64> {
    let (registered_out, registered) = watch::channel(0);
    let (stop, upstream) = (|| tasks.stop_token(), Arc::clone(&site.upstream));
    let seen = desired.subscribe();
    let register = run::register(Arc::clone(site), addresses, seen, registered_out, stop());
    tasks.spawn("register", register);
    let watching =
        run::watch_desired(Arc::clone(site), upstream, registered.clone(), desired, stop());
    tasks.spawn("watch", watching);
    registered
}
