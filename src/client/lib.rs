//! ◇ The node: makes the allocations it was given run, and says how they are.
//!
//! ```text
//!  servers ──desired──▶ watch ──▶ reconcile ◆ ──▶ alloc runner ──▶ task runner ──▶ driver
//!     ▲  ▲                                          │    │             │
//!     │  └── register, heartbeat ◀── fingerprint    │    └── journal ◀─┘
//!     └───────── status (folded) ◀──────────────────┘
//! ```
//!
//! Tasks of this room, each with what it reads and writes:
//! - `register`: node in, lease kept; `watch_desired`: blocking question in, newest answer out;
//! - `images`: unused images out; `cores`: tasks off the cores of others;
//! - `Resolver`: questions about names in, answers out, from what the servers know;
//! - `Keeper`: answer in, one alloc runner per allocation out; `StatusBoard`: news in, batches out;
//! - one runner per allocation and one per task, told through bounded mailboxes, heard through watch channels.
//!
//! Everything a task needs to be found again is journaled before it is made ([`journal`]): the agent may be killed at any
//! time, and the next one goes on, before it has spoken to any server. A stop of the agent leaves the tasks alone.
//!
//! It composes driver, image, network, checks and logs, and never sees the state, the scheduler or the log: what it knows
//! of the servers is [`Upstream`]. The agent makes it; http asks it through [`Local`].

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

/// Rooms the client composes, made by the agent.
#[derive(Debug, Clone)]
pub struct Parts {
    /// The drivers of this node.
    pub drivers: Drivers,
    /// Its images; none on a node that runs no containers.
    pub images: Option<Store>,
}

/// Why a client does not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// A directory of its own cannot be made.
    #[error("client: make directory `{}`", path.display())]
    Dir {
        /// Which.
        path: PathBuf,
        /// Why.
        #[source]
        source: std::io::Error,
    },
    /// It does not know who it is.
    #[error("client: find out who this node is")]
    Identity(#[source] IdentityError),
    /// It does not know what people said of it.
    #[error("client: read its metadata (`meta.json` in its own directory)")]
    Metadata(#[source] std::io::Error),
    /// It cannot remember.
    #[error("client: open its journal")]
    Journal(#[source] JournalError),
    /// It cannot look after the network of its allocations.
    #[error("client: open its network")]
    Network(#[source] NetworkError),
}

/// Sockets of tasks that may wait for the agent to answer on them: more than a node has tasks.
const SOCKETS: usize = 4096;

/// How long the tasks may take to stop where they end with the agent.
const DESTROY: Duration = Duration::from_secs(40);

/// What ends a client.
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
    /// Sockets on which tasks ask for the API, for the one who answers. Only the first who asks gets them.
    pub fn task_sockets(&mut self) -> Option<mpsc::Receiver<TaskSocket>> {
        self.sockets.take()
    }

    /// Stops every task and leaves nothing of any allocation, then ends. Where the servers keep their data, the next agent
    /// runs them again.
    pub async fn destroy(self) {
        self.board.hide_ends();
        let lines = self.lines.borrow().clone();
        for line in lines.values() {
            line.tell(Order::Destroy).await;
        }
        let gone = async {
            for line in lines.values() {
                // The sender goes when the allocation is gone.
                drop(line.view.clone().wait_for(|view| view.gone).await);
            }
        };
        if tokio::time::timeout(DESTROY, gone).await.is_err() {
            tracing::warn!("client: some allocations did not go in time");
        }
        self.shutdown().await;
    }

    /// Stops every task because the machine goes down, then ends. The next agent runs them again, in the same directories.
    pub async fn halt(mut self) {
        self.halts.store(true, Ordering::Release);
        self.grace = DESTROY;
        self.shutdown().await;
    }

    /// Ends every loop and writes what is pending. Tasks go on.
    pub async fn shutdown(self) {
        if !self.tasks.shutdown(self.grace).await {
            tracing::warn!("client: some loops did not end in time");
        }
        if let Some(network) = self.networks.opened().await {
            match network.remove_all().await {
                // What runs keeps its network, and with it the bridge and the rules.
                Ok(()) | Err(NetworkError::InUse(_)) => {}
                Err(error) => {
                    tracing::warn!(error = %stead_sys::error::chain(&error), "the bridge was not removed");
                }
            }
            network.clone().close().await;
        }
        // From here on the host's resolvers answer the tasks.
        if let Some(resolver) = &self.resolver {
            resolver.shutdown(self.grace).await;
        }
        let closed = tokio::task::spawn_blocking(move || self.writer.close()).await;
        if closed.is_err() {
            tracing::warn!("client: the journal's writer ended unexpectedly");
        }
    }
}

impl Local {
    /// Takes over what an earlier agent left, and begins. Does not wait for a server.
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

/// The network room, not opened yet, and the networks that an earlier agent left in use.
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
        // The machine may have got other addresses while no agent ran.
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

/// Keeps in order what allocations share.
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

/// Has the node tell the servers of itself, and hear what they want of it. What comes back counts its registrations.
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
