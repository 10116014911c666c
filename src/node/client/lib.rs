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
//! - `server_calls` runs the leader's calls about storage.
//! - `Resolver` serves DNS for services.
//! - `image_gc` removes unused images, and `cores` keeps tasks off reserved cores.
//! - [`history`] records the resource usage of the node and its tasks.
//!
//! Everything needed to reattach to a task is written to the [`journal`] before the task is
//! created. The agent can therefore be killed at any time, and the next agent recovers without
//! contacting a server. Stopping the agent leaves tasks running.
//!
//! The client has no access to the state store, the scheduler or the Raft log. It reaches the
//! servers only through [`Upstream`]. The agent creates the client, and the HTTP API calls it
//! through [`ClientEndpoint`].

mod affiliation;
pub mod alloc;
pub mod artifact;
pub mod bridge_subnet;
pub mod checks;
pub mod closed_ports;
mod cni;
pub mod config;
pub mod connect;
pub mod connect_native;
pub mod consul;
pub mod context;
mod cores;
mod crash;
mod desired;
pub mod device;
pub mod discovery;
mod disk_probe;
mod docker_api;
pub mod dry_run;
pub mod endpoint;
mod error;
mod exposure;
pub mod fence;
pub mod fingerprint;
mod gc;
pub mod git;
pub mod halt;
mod heartbeat_stop;
pub mod history;
mod host_dns;
#[doc(hidden)]
pub mod host_info;
pub mod identity;
mod image_gc;
pub mod ingress;
mod init;
pub mod interim_dns;
mod isolation;
pub mod journal;
pub mod logs;
pub mod mask;
pub mod metadata;
mod networks;
mod node;
mod ordering;
mod pacing;
mod project;
mod query_cache;
pub mod reconcile;
mod removed;
mod reserved_cores;
mod resolver;
pub mod restrictions;
mod run;
mod server_calls;
pub mod sleep;
pub mod status;
pub mod task;
pub mod template;
pub mod undeclared_ports;
pub mod upstream;
mod user_namespace;
mod vault;
pub mod volume;
pub mod workload;

use alloc::handle::AllocCommand;
use alloc::network;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

pub use config::ClientConfig;
use context::{ClientContext, Settings};
// The released path.
pub use endpoint::ClientEndpoint;
pub use error::ClientError;
use halt::Stage;
use heartbeat_stop::LastContact;
use history::History;
use identity::{Identity, IdentityError};
pub use init::InitializedClient;
pub use interim_dns as dns_standby;
use interim_dns::InterimDns;
use journal::{AllocRow, JournalError, Recovered};
use networks::LazyNetwork;
use resolver::Resolver;
use run::{AllocHandles, AllocSupervisor, GcPolicy, HostMonitor};
use status::PendingUpdates;
use stead_driver::Drivers;
use stead_image::Store;
use stead_model::Node;
use stead_network::ipam::Subnet6;
use stead_network::{NetworkError, NetworkPlan};
use stead_sys::sort::Order as _;
use stead_sys::tasks::{CancellationToken, TaskSet};
use template::alloc_refs::AllocRefs;
use tokio::sync::{Notify, mpsc, watch};
pub use upstream::{DesiredAllocs, Lease, Upstream, UpstreamError};
use workload::socket::TaskSocket;

use crate::artifact::ArtifactFetcher;
use crate::checks::RootStore;

/// Subsystems that the agent creates for the client.
#[derive(Debug, Clone)]
pub struct ClientDeps {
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
const TASK_SOCKET_QUEUE_LEN: usize = 4096;

/// Time allowed for removing the allocations after their tasks have stopped, in addition to the
/// grace periods of CSI plugins.
const REMOVE_TIMEOUT: Duration = Duration::from_secs(40);

/// Handle for shutting down a running client.
#[derive(Debug)]
pub struct ClientHandle {
    tasks: TaskSet,
    allocs: watch::Receiver<AllocHandles>,
    updates: Arc<PendingUpdates>,
    networks: LazyNetwork,
    client: Arc<ClientContext>,
    /// The processes of the task runners, once those are suspended.
    suspended: Option<Vec<halt::Target>>,
    /// Ends that suspension.
    release: CancellationToken,
    accepts_allocs: Arc<tokio::sync::Mutex<bool>>,
    resolver: Option<Resolver>,
    interim: InterimDns,
    writer: journal::Writer,
    grace: Duration,
    sockets: Option<mpsc::Receiver<TaskSocket>>,
}

impl ClientHandle {
    /// Takes the receiver of Task API sockets, for the HTTP server to serve. Later calls return
    /// `None`.
    pub fn task_sockets(&mut self) -> Option<mpsc::Receiver<TaskSocket>> {
        self.sockets.take()
    }

    /// Stops all tasks but CSI plugins in dependency order, each with its whole grace period.
    /// Heartbeats and DNS continue. Follow it with [`Self::halt`] or [`Self::destroy`].
    pub async fn stop_tasks(&mut self) {
        if self.suspended.is_some() {
            return;
        }
        self.client.halts.store(true, Ordering::Release);
        // An allocation that started later would outlive the agent.
        *self.accepts_allocs.lock().await = false;
        let allocs = self.allocs.borrow().clone();
        let targets = self.suspended.insert(halt::suspend(&allocs, &self.release).await);
        // A task that a backup has frozen could not use its grace period.
        self.client.volume_access.resumed().await;
        halt::stop(targets, Stage::Workloads, None).await;
    }

    /// Stops all tasks, removes all allocations from the node, and shuts down. If the servers keep
    /// their state, the next agent runs the allocations again.
    pub async fn destroy(mut self) {
        self.updates.hide_ends();
        self.stop_tasks().await;
        let allocs = self.allocs.borrow().clone();
        // CSI plugins stop last, because they unmount the volumes of the others.
        let (plugins, others): (Vec<_>, Vec<_>) =
            allocs.values().partition(|handle| handle.snapshot.borrow().alloc.is_csi_plugin());
        let gone = async {
            for handles in [others, plugins] {
                for handle in &handles {
                    handle.send(AllocCommand::Uninstall).await;
                }
                // An allocation that ends before the command would not run again with its data.
                self.release.cancel();
                for handle in handles {
                    // An error means that the runner has exited, so the allocation is gone too.
                    drop(handle.snapshot.clone().wait_for(|snapshot| snapshot.gone).await);
                }
            }
        };
        let limit = halt::plugin_grace(self.suspended.as_deref().unwrap_or_default());
        if tokio::time::timeout(limit.saturating_add(REMOVE_TIMEOUT), gone).await.is_err() {
            tracing::warn!("client: timed out waiting for allocations to be removed");
        }
        self.client.affiliation.leave();
        self.stop(false).await;
    }

    /// Stops all tasks for a host shutdown, then shuts down. The next agent restarts them in the
    /// same directories.
    pub async fn halt(mut self) {
        self.stop_tasks().await;
        let targets = self.suspended.take().unwrap_or_default();
        for stage in [Stage::StackedPlugins, Stage::Plugins] {
            halt::stop(&targets, stage, Some(&self.client)).await;
        }
        self.shutdown().await;
    }

    /// Returns the data for the interim DNS server, if tasks keep running that may need it.
    async fn dns_snapshot(&self, uses_bridge: bool) -> Option<interim_dns::Snapshot> {
        let resolver =
            self.resolver.as_ref().filter(|_| !self.client.halts.load(Ordering::Acquire))?;
        resolver.snapshot(uses_bridge.then(|| self.networks.interim_bridge()).flatten()).await
    }

    /// Stops the background loops and flushes the journal. Tasks keep running.
    pub async fn shutdown(self) {
        self.stop(true).await;
    }

    async fn stop(self, will_restart: bool) {
        if !self.tasks.shutdown(self.grace).await {
            tracing::warn!("client: timed out waiting for background tasks to stop");
        }
        let mut uses_bridge = false;
        let network = self.networks.opened().await;
        if let Some(network) = network {
            let removed =
                if will_restart { network.release().await } else { network.remove_all().await };
            match removed {
                // Running allocations keep their networks, and therefore the bridge and its rules.
                Err(NetworkError::InUse(_)) => uses_bridge = true,
                Ok(()) => {}
                Err(error) => {
                    tracing::warn!(error = %stead_sys::error::chain(&error), "failed to remove the network bridge");
                }
            }
        }
        let has_tasks = self.allocs.borrow().values().any(|alloc| !alloc.snapshot.borrow().ended);
        let is_needed = uses_bridge || (will_restart && has_tasks);
        let snapshot = if is_needed { self.dns_snapshot(uses_bridge).await } else { None };
        let interim = self.interim.replace(snapshot).await;
        if let Some(network) = network {
            if uses_bridge && will_restart && !self.client.halts.load(Ordering::Acquire) {
                network.clone().close_with_standby().await;
            } else {
                network.clone().close().await;
            }
        }
        drop(interim);
        // Tasks now query the interim process or the host's resolvers, so the DNS server can stop.
        if let Some(resolver) = &self.resolver {
            resolver.shutdown(self.grace).await;
        }
        let closed = tokio::task::spawn_blocking(move || self.writer.close()).await;
        if closed.is_err() {
            tracing::warn!("client: journal writer exited unexpectedly");
        }
    }
}

impl ClientEndpoint {
    /// Recovers the previous agent's allocations and starts the background tasks. Does not wait for
    /// a server.
    #[expect(clippy::too_many_lines, reason = "one line per field of the context")]
    pub async fn start(
        prepared: InitializedClient,
        upstream: Arc<dyn Upstream>,
        stop: &CancellationToken,
    ) -> Result<(Self, ClientHandle), StartError> {
        let InitializedClient { config, deps, identity, meta, journal, node, ingress } = prepared;
        let ((journal, writer, recovered), meta) = (journal, Arc::new(Mutex::new(meta)));
        let affiliation = affiliation::Affiliation::load(upstream, &config.state_dir, &recovered);
        let upstream = Arc::clone(&affiliation) as Arc<dyn Upstream>;
        let consul = consul::Consul::new(&config, &upstream, &identity.id);
        let dns = Resolver::start(&config, &affiliation, &identity, &consul).await;
        let (networks, plans) = networks(&config, &identity, &node, &recovered, dns.as_ref(), stop);
        let ((node_out, node), tasks) = (watch::channel(node.into()), TaskSet::new("client", stop));
        let (sockets, task_sockets) = mpsc::channel(TASK_SOCKET_QUEUE_LEN);
        let client = Arc::new(ClientContext {
            settings: settings(&config),
            drivers: deps.drivers,
            images: deps.images,
            artifacts: artifacts(&config, &tasks)?,
            networks: networks.clone(),
            cni: cni::Cni::new(&config),
            csi: volume::csi::CsiManager::new(&config.state_dir, &tasks),
            disks: alloc::disk::Disks::new(&tasks),
            projects: project::Projects::default(),
            devices: device::Devices::new(config.devices.clone()),
            docker_api: docker_api::DockerApi::new(config.docker_api.clone().unwrap_or_default()),
            host_volumes: volume::host::HostVolumes::new(&config),
            volume_access: volume::access::VolumeAccess::new(&journal),
            sleep: sleep::Ledger::default(),
            lookups: dns.as_ref().map(Resolver::lookups).unwrap_or_default(),
            fences: fence::Fences::default(),
            trash: stead_trash::Trash::new(&config.state_dir),
            resolver: dns.clone(),
            consul,
            vault: vault::Vault::new(&config, &upstream, &identity.id),
            ingress,
            sidecars: connect::Sidecars::default(),
            trust: RootStore::default(),
            mentions: AllocRefs::default(),
            templates: config.template.clone(),
            has_neighbours: AtomicBool::new(false),
            journal,
            crashes: crash::Crashes::open(&config.state_dir),
            upstream: Arc::clone(&upstream),
            affiliation,
            node,
            node_out: node_out.clone(),
            contact: Arc::new(LastContact::open(config.state_dir.join("contact"))),
            halts: Arc::default(),
            crowd_changed: Notify::new(),
            removed: Notify::new(),
            safe_defaults: config.safe_defaults,
            strict_binds: config.safe_defaults.into(),
            sockets,
        });
        let (mut supervisor, updates, desired_out) = alloc_supervisor(&client, &config, &tasks);
        let (restored, ()) = tokio::join!(networks.take_over(plans), supervisor.recover(recovered));
        if let Err(error) = restored {
            tasks.shutdown(config.grace).await;
            return Err(StartError::Network(error));
        }
        let (allocs, accepts_allocs) = supervisor.share();
        let registered = spawn_server_sync(&client, &config, desired_out, &allocs, &tasks).await;
        tasks.spawn("status", Arc::clone(&updates).run(identity.id, upstream, tasks.stop_token()));
        tasks.spawn("supervisor", supervisor.run(tasks.stop_token()));
        spawn_maintenance(&client, allocs.clone(), config.image_delay, &tasks);
        let history = History::start(&config, client.node.clone(), allocs.clone(), &tasks);
        let running = ClientHandle {
            interim: InterimDns::take_over(&config.state_dir, &tasks),
            tasks,
            allocs: allocs.clone(),
            updates,
            networks,
            client: Arc::clone(&client),
            suspended: None,
            release: CancellationToken::new(),
            accepts_allocs,
            writer,
            grace: config.grace,
            sockets: Some(task_sockets),
            resolver: dns,
        };
        Ok((Self { client, handles: allocs, registered, node: node_out, meta, history }, running))
    }
}

type DesiredSender = watch::Sender<Option<Arc<DesiredAllocs>>>;

/// Returns the supervisor, with its queue of statuses and the sender of the desired allocations.
fn alloc_supervisor(
    client: &Arc<ClientContext>,
    config: &ClientConfig,
    tasks: &TaskSet,
) -> (AllocSupervisor, Arc<PendingUpdates>, DesiredSender) {
    let (updates, (desired_out, desired)) = (Arc::default(), watch::channel(None));
    let (client, gc) = (Arc::clone(client), GcPolicy::of(config));
    let supervisor = AllocSupervisor::new(client, Arc::clone(&updates), tasks.clone(), desired, gc);
    (supervisor, updates, desired_out)
}

fn artifacts(config: &ClientConfig, tasks: &TaskSet) -> Result<ArtifactFetcher, StartError> {
    let path = config.state_dir.join("artifacts");
    ArtifactFetcher::new(config.artifacts, config.web.clone(), path.clone(), tasks.clone())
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
    identity: &Identity,
    node: &Node,
    recovered: &Recovered,
    resolver: Option<&Resolver>,
    stop: &CancellationToken,
) -> (LazyNetwork, Vec<NetworkPlan>) {
    let mut network_config = config.network.clone();
    if let Some(network_config) = &mut network_config {
        network_config
            .settings
            .subnet_v6
            .get_or_insert_with(|| Subnet6::unique_local(identity.seed()));
        network_config.settings.host_networks = network::host_networks(node);
        network_config.dns_port = resolver.map(Resolver::port);
    }
    let plan = |row: &AllocRow| {
        let Some(stored) = &row.network else { return network::shared_ports_plan(&row.alloc) };
        let mut plan: NetworkPlan = stead_sys::json::from_value(stored.clone()).ok()?;
        // The host's addresses may have changed while no agent was running.
        let published =
            network::port_bindings(&network::with_node_addresses(Arc::clone(&row.alloc), node));
        if let Some(network_config) = &network_config {
            plan.follow(&published, &network_config.settings);
        }
        Some(plan)
    };
    let mut rows: Vec<&AllocRow> = recovered.allocs.values().map(|(row, _)| row).collect();
    // A port that two plans list belongs to the newer allocation, which has taken it over.
    rows.order_by_key(|row| row.alloc.create_index);
    rows.retain(|row| !row.ended && !row.doomed);
    let mut plans = rows.iter().copied().filter_map(plan).collect();
    let allocs = rows.iter().map(|row| network::with_node_addresses(Arc::clone(&row.alloc), node));
    let mut access = allocs.map(|alloc| exposure::access(&alloc, node)).collect();
    alloc::mixed::add_host_parts(&rows, node, &mut plans, &mut access);
    let network = LazyNetwork::new(network_config, stop).with_members(&rows);
    let network = network.with_host_tasks(undeclared_ports::recovered(node, recovered));
    (network.with_exposure(config.safe_defaults, access), plans)
}

/// Spawns the loops that manage shared resources: ports, reserved cores and images.
fn spawn_maintenance(
    client: &Arc<ClientContext>,
    allocs: watch::Receiver<AllocHandles>,
    image_delay: Option<Duration>,
    tasks: &TaskSet,
) {
    let stop = || tasks.stop_token();
    consul::spawn(client, tasks);
    exposure::spawn(client, allocs.clone(), tasks);
    cni::spawn(client, allocs.clone(), tasks);
    docker_api::spawn(client, allocs.clone(), tasks);
    removed::spawn(client, allocs.clone(), tasks);
    vault::spawn(client, tasks);
    tasks.spawn("devices", device::run(Arc::clone(client), allocs.clone(), stop()));
    tasks.spawn("cores", cores::enforce(Arc::clone(client), allocs, stop()));
    if let (Some(store), Some(delay)) = (&client.images, image_delay) {
        tasks
            .spawn("image gc", image_gc::collect(Arc::clone(client), store.clone(), delay, stop()));
    }
}

/// Spawns the registration and allocation watch loops. The returned channel counts successful
/// registrations.
async fn spawn_server_sync(
    client: &Arc<ClientContext>,
    config: &ClientConfig,
    desired: DesiredSender,
    allocs: &watch::Receiver<AllocHandles>,
    tasks: &TaskSet,
) -> watch::Receiver<u64> {
    let host_monitor = HostMonitor::new(config, client.node_out.clone());
    let (registered_out, registered) = watch::channel(0);
    volume::host::start(client, registered.clone(), tasks).await;
    let (stop, allocs) = (|| tasks.stop_token(), allocs.clone());
    let seen = desired.subscribe();
    let register = run::register(Arc::clone(client), host_monitor, seen, registered_out, stop());
    tasks.spawn("register", register);
    let watching =
        desired::watch_desired(Arc::clone(client), allocs, registered.clone(), desired, stop());
    tasks.spawn("alloc watch", watching);
    server_calls::spawn(client, registered.clone(), tasks);
    registered
}
