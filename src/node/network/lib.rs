//! Networking for a node's allocations: namespaces, the bridge and published ports.
//!
//! ```text
//! NetworkRequest ──plan──► NetworkPlan ──actor──► netns, link, port_reservation, nftables
//!                   │                      │
//!              ipam, ports               rules (one table, built from all plans)
//! ```
//!
//! - [`plan`], [`ipam`], [`ports`], [`rules`], [`dns`], [`access`], `filter`, `types`, `etc_files`,
//!   [`docker_bridge`], `docker_user` and `ufw` are pure.
//! - `actor` runs on its own thread and owns every kernel object. It acts through the remaining
//!   modules.
//! - [`endpoint`] keeps the addresses of a project's replicas.
//! - [`cni`] runs CNI plugins beside the actor, in namespaces of its own.
//! - [`isolation`] has the tables that separate the networks on the bridge.
//! - [`mesh`] routes traffic for other nodes into the tunnel, also beside the actor.
//!
//! The bridge (`stead0`) and the veth links (`vs…`) are created in the namespace that
//! [`Network::start`] is called from. The nftables tables are `inet stead`, `inet filter-stead`
//! and, while an agent runs, `inet dns-stead` and `inet docker-dns-stead`.
//! Namespaces are bind-mounted files under the runtime
//! directory. Running allocations keep their network when the agent stops.
//!
//! Other programs' links, tables and namespaces are never modified, with one exception. If Docker
//! drops the bridge's traffic, rules are added to its `DOCKER-USER` chain, and removed with the
//! bridge.
//!
//! This crate does not choose ports (the scheduler does) or write task files, and identifies an
//! allocation only by its ID. The client calls it.

pub mod access;
mod actor;
pub mod audit;
mod bridge;
mod bridge_lock;
pub mod cni;
mod compat;
mod connections;
mod conntrack;
pub mod dns;
pub mod docker_bridge;
mod docker_user;
pub mod drift;
pub mod endpoint;
mod error;
pub mod etc_files;
mod filter;
pub mod firewall;
pub mod floating;
mod forward_probe;
#[doc(hidden)]
pub mod held_port;
pub mod host_dns;
pub mod host_links;
pub mod interim_dns;
pub mod interim_rules;
pub mod ipam;
mod iptables;
pub mod isolation;
mod link;
mod listeners;
pub mod local_peer;
pub mod mesh;
mod netns;
mod nfnetlink;
mod nftables;
pub mod plan;
pub mod port_owner;
mod port_reservation;
pub mod ports;
pub mod private_filter;
pub mod protection;
mod proxy;
pub mod rules;
mod sysctl;
pub mod transparent_proxy;
pub mod types;
mod ufw;
pub mod undeclared;
mod watcher;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};

use access::AllocAccess;
use actor::{Actor, IsolationChange, Request};
pub use error::NetworkError;
use firewall::FirewallEffect;
pub use plan::Settings;
// The released paths.
pub use rules::ForwardingMode;
use stead_model::fixed_address::FixedAddresses;
use stead_model::isolation::{Membership, RemoteMembers};
use stead_sys::tasks::CancellationToken;
use tokio::runtime::Handle;
use tokio::sync::{oneshot, watch};
use types::PortBindings;
pub use types::{Mode, NetworkPlan, NetworkRequest, PortRequest, Protocols};
use undeclared::HostTasks;
pub use {interim_dns as dns_standby, interim_rules as rules_standby};

/// Capacity of the actor's request queue. Each request takes a few milliseconds.
const MAILBOX_CAPACITY: usize = 1024;

/// Network configuration of a node.
#[derive(Debug, Clone)]
pub struct NetworkConfig {
    /// The bridge's link name, at most 15 characters.
    pub bridge: String,
    /// Subnets and host networks.
    pub settings: Settings,
    /// Directory for namespace files and the record of changed sysctls. Must be cleared on reboot,
    /// like `/run/stead`.
    pub runtime_dir: PathBuf,
    /// MTU of the bridge and its links. `None` uses the MTU of the default route's link.
    pub mtu: Option<u32>,
    /// Loopback port of the agent's DNS server. `None` if DNS is disabled.
    pub dns_port: Option<u16>,
    /// The host's `resolv.conf` files, in order of preference.
    pub resolv_confs: Vec<PathBuf>,
}

impl NetworkConfig {
    /// Returns the defaults: bridge `stead0`, Nomad's IPv4 subnet and no IPv6.
    pub fn new(runtime_dir: PathBuf) -> Self {
        let settings = Settings {
            subnet_v4: ipam::Subnet4::DEFAULT,
            subnet_v6: None,
            host_networks: Vec::new(),
        };
        Self {
            bridge: rules::DEFAULT_BRIDGE.to_owned(),
            settings,
            runtime_dir,
            mtu: None,
            dns_port: None,
            resolv_confs: etc_files::HOST_RESOLV_CONFS.map(PathBuf::from).to_vec(),
        }
    }

    /// Returns whether a previous agent left network state on this host. Cleanup removes the
    /// checked paths last.
    pub fn is_left(&self) -> bool {
        self.netns_dir().is_dir()
            || self.sysctls_file().exists()
            || self.interim_file().exists()
            || self.host_tasks_file().exists()
    }

    /// Path of the file that exists while the rules of [`undeclared`] do.
    fn host_tasks_file(&self) -> PathBuf {
        self.runtime_path("host-tasks")
    }

    /// Path of the file whose deletion stops the process of [`interim_rules`].
    fn interim_file(&self) -> PathBuf {
        self.runtime_path("standby-rules")
    }

    /// Path of the file that records the addresses of projects.
    fn endpoints_file(&self) -> PathBuf {
        self.runtime_path("endpoints.json")
    }

    fn protection_file(&self) -> PathBuf {
        self.runtime_path("protected-ports.json")
    }

    /// Path of the file that records the original values of changed sysctls.
    fn sysctls_file(&self) -> PathBuf {
        self.runtime_path("sysctls.json")
    }

    /// Returns the name of the filter table. It is unique to the runtime directory, because agents
    /// whose tasks use only the host's network may have the same bridge name.
    fn filter_table(&self) -> String {
        let directory = self.runtime_dir.file_name().unwrap_or_default().to_string_lossy();
        if self.bridge == rules::DEFAULT_BRIDGE {
            return format!("filter-{directory}");
        }
        format!("filter-{directory}-{}", self.bridge)
    }

    /// Returns the path of the namespace of an allocation on the bridge.
    pub fn netns(&self, alloc_id: &str) -> PathBuf {
        netns::path(&self.netns_dir(), alloc_id)
    }

    /// Returns the directory of the jobs' user namespaces. If an entry has an allocation's ID as
    /// its name, that user namespace becomes the owner of the allocation's network namespace.
    pub fn user_namespace_dir(&self) -> PathBuf {
        self.runtime_path("userns")
    }

    fn netns_dir(&self) -> PathBuf {
        self.runtime_path("netns")
    }

    /// Prefixes non-default bridge names, so that agents with different bridges can share the
    /// runtime directory.
    fn runtime_path(&self, name: &str) -> PathBuf {
        if self.bridge == rules::DEFAULT_BRIDGE {
            return self.runtime_dir.join(name);
        }
        self.runtime_dir.join(format!("{}-{name}", self.bridge))
    }
}

/// Inputs and outputs of the port filter. The default filters nothing.
#[derive(Debug, Clone)]
pub struct Exposure {
    /// Whether forwarding is restricted if stead enables it, and ufw's rules also apply beside
    /// Docker.
    pub safe_defaults: bool,
    /// Audiences of the ports of the recovered allocations.
    pub allocs: Vec<AllocAccess>,
    /// Public addresses of the cluster's nodes, or `None` while they are unknown. A change takes
    /// effect with [`Network::update_access`].
    pub peers: watch::Receiver<Option<Vec<IpAddr>>>,
    /// Receives the current effects of the host's firewall.
    pub firewall: watch::Sender<Vec<FirewallEffect>>,
}

impl Default for Exposure {
    fn default() -> Self {
        let (peers, firewall) = (watch::channel(None).1, watch::channel(Vec::new()).0);
        Self { safe_defaults: false, allocs: Vec::new(), peers, firewall }
    }
}

/// Lists the links of the calling thread's namespace that have a private or public address.
pub fn host_links() -> std::io::Result<Vec<host_links::HostLink>> {
    link::RouteSocket::open()?.survey()
}

/// State of an allocation's network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NetworkStatus {
    /// The applied plan. Persist it and pass it to [`Network::start`] after a restart.
    pub plan: NetworkPlan,
    /// Interface name inside the namespace, in bridge mode.
    pub interface: Option<String>,
    /// IPv4 address of that interface.
    pub address: Option<Ipv4Addr>,
    /// IPv6 address of that interface.
    pub address_v6: Option<Ipv6Addr>,
    /// The namespace for the tasks to join. `None` means the host's.
    pub netns: Option<PathBuf>,
    /// The network was created by this request and did not already exist.
    pub is_new: bool,
}

/// Result of restoring the plans passed to [`Network::start`].
#[derive(Debug, Default)]
pub struct Restored {
    /// Allocations whose network was recovered.
    pub adopted: Vec<String>,
    /// Allocations whose namespace or address is gone. Their network and tasks must be
    /// recreated.
    pub missing: Vec<String>,
    /// Orphaned namespaces and links that were removed.
    pub removed: Vec<String>,
    /// Errors from removing orphans.
    pub failures: Vec<NetworkError>,
    /// Recovered allocations with a port that another process has bound in the meantime.
    pub unheld: Vec<(String, NetworkError)>,
}

/// Probes the kernel features that bridge mode needs, in a temporary namespace. Returns the name
/// and error of each missing one.
pub fn missing_features() -> Vec<(&'static str, std::io::Error)> {
    type Probe = fn() -> std::io::Result<()>;
    let probes: [(&'static str, Probe); 2] = [
        ("nftables", || nftables::Nftables::open("stead-try".to_owned())?.delete("stead-try")),
        ("bridges", || link::RouteSocket::open()?.add_bridge("stead-try", [2, 0, 0, 0, 0, 1])),
    ];
    probes
        .into_iter()
        .filter_map(|(name, work)| Some((name, netns::in_new_namespace(work).err()?)))
        .collect()
}

/// Returns instructions for a host firewall that drops the default bridge's forwarded traffic.
pub fn firewall_advice() -> String {
    forward_probe::advice(rules::DEFAULT_BRIDGE)
}

/// The state with which a [`Network`] starts.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Startup {
    /// The networks to recover.
    pub plans: Vec<NetworkPlan>,
    /// Restricts the clients of the ports.
    pub exposure: Exposure,
    /// The recovered tasks for which [`Network::filter_undeclared`] continues.
    pub host_tasks: HostTasks,
}

/// Handle to the node's network actor. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Network {
    requests: Arc<SyncSender<Request>>,
    reach: watch::Receiver<ForwardingMode>,
}

impl Network {
    /// Starts the actor in the calling thread's network namespace, recovers the planned networks
    /// and removes orphans left by a previous agent.
    ///
    /// Nothing is created until it is needed. Published ports are served on the calling runtime
    /// until `stop` is cancelled.
    pub async fn start(
        config: NetworkConfig,
        startup: Startup,
        stop: &CancellationToken,
    ) -> Result<(Self, Restored), NetworkError> {
        let Startup { plans, exposure, host_tasks } = startup;
        let (requests, mailbox) = sync_channel(MAILBOX_CAPACITY);
        let requests = Arc::new(requests);
        let (reach_tx, reach) = watch::channel(ForwardingMode::Forwarded);
        let (ready, opened) = oneshot::channel();
        let (weak, runtime, stop) = (Arc::downgrade(&requests), Handle::current(), stop.clone());
        let work = move || {
            // Registering sockets and spawning tasks need a runtime context.
            let _entered = runtime.enter();
            let opened = Actor::open(config, exposure, host_tasks, stop, weak, reach_tx);
            serve(opened, plans, ready, &mailbox);
        };
        let thread = std::thread::Builder::new().name("network".to_owned()).spawn(work);
        drop(thread.map_err(|source| NetworkError::Open { action: "start a thread", source })?);
        let restored = opened.await.map_err(|_| NetworkError::Closed)??;
        Ok((Self { requests, reach }, restored))
    }

    /// Creates the allocation's network, and rolls back on failure. Repeating the call for an
    /// allocation returns its existing network.
    pub async fn setup(&self, request: &NetworkRequest) -> Result<NetworkStatus, NetworkError> {
        let request = Box::new(request.clone());
        self.call(|reply| Request::SetUp(request, reply)).await
    }

    /// Like [`Self::setup`], and restricts each port to its audience in `access`.
    pub async fn setup_with(
        &self,
        request: &NetworkRequest,
        access: AllocAccess,
    ) -> Result<NetworkStatus, NetworkError> {
        self.send(Request::Expect(access))?;
        self.setup(request).await
    }

    /// Creates the bridge and its rules for a CNI network whose traffic the host routes. Otherwise a
    /// plugin would enable forwarding between all links, and make loopback addresses routable.
    pub async fn prepare_routing(&self) -> Result<(), NetworkError> {
        self.call(Request::PrepareRouting).await
    }

    /// Sets the addresses that the allocation's next setup in bridge mode gives it. That setup
    /// fails if one is in use or outside the subnet. Repeat the call after a restart.
    pub fn fix_addresses(&self, alloc_id: &str, fixed: FixedAddresses) -> Result<(), NetworkError> {
        self.send(Request::FixAddresses(alloc_id.to_owned(), fixed))
    }

    /// Sets the networks that the allocation's next setup in bridge mode puts it into.
    pub fn join(&self, alloc_id: &str, member: Membership) -> Result<(), NetworkError> {
        self.send(Request::Isolate(IsolationChange::Join(alloc_id.to_owned(), member)))
    }

    /// Takes over the isolation of the recovered allocations, by ID. Call it before any setup.
    pub fn recover_members(&self, all: BTreeMap<String, Membership>) -> Result<(), NetworkError> {
        self.send(Request::Isolate(IsolationChange::Recover(all)))
    }

    /// Replaces the members on other nodes.
    pub fn set_remote_members(&self, members: RemoteMembers) -> Result<(), NetworkError> {
        self.send(Request::Isolate(IsolationChange::Remote(members)))
    }

    /// Makes the allocation's next setup in bridge mode give it the addresses of its replica.
    pub fn expect_endpoint(
        &self,
        alloc_id: &str,
        request: endpoint::EndpointRequest,
    ) -> Result<(), NetworkError> {
        self.send(Request::ExpectEndpoint(alloc_id.to_owned(), Box::new(request)))
    }

    /// Returns the addresses that the setup has assigned after [`Self::expect_endpoint`].
    pub async fn assignment(
        &self,
        alloc_id: &str,
    ) -> Result<Option<endpoint::Assignment>, NetworkError> {
        let alloc_id = alloc_id.to_owned();
        self.call(|reply| Request::Assignment(alloc_id, reply)).await
    }

    /// Makes the gateway and [Docker's bridge address](docker_bridge) usable in the host's network,
    /// until the allocation's teardown. Repeat the call after a restart.
    pub async fn serve_host(&self, alloc_id: &str) -> Result<(), NetworkError> {
        let alloc_id = alloc_id.to_owned();
        self.call(|reply| Request::ServeHost(alloc_id, reply)).await
    }

    /// Replaces the audiences of the given allocations, and applies the current peers. Returns the
    /// allocations whose port is already in use on a new address.
    pub async fn update_access(
        &self,
        changed: Vec<AllocAccess>,
    ) -> Result<Vec<(String, NetworkError)>, NetworkError> {
        self.call(|reply| Request::UpdateAccess(changed, reply)).await
    }

    /// Installs the rules of [`undeclared`] with the exceptions in `tasks`. They stay until the
    /// teardown of all allocations of this and earlier calls.
    pub async fn filter_undeclared(&self, tasks: HostTasks) -> Result<(), NetworkError> {
        self.call(|reply| Request::FilterUndeclared(tasks, reply)).await
    }

    /// Applies `change`, and returns the ports that the installed filter protects.
    pub async fn protect(
        &self,
        change: protection::ProtectionChange,
    ) -> Result<BTreeSet<u16>, NetworkError> {
        self.call(|reply| Request::Protect(change, reply)).await
    }

    /// Moves published ports to the node's current addresses, grouped by interface. Returns the
    /// allocations whose port is already in use on a new address.
    pub async fn follow(
        &self,
        host_networks: Vec<Vec<IpAddr>>,
        published: Vec<PortBindings>,
    ) -> Result<Vec<(String, NetworkError)>, NetworkError> {
        self.call(|reply| Request::Follow(host_networks, published, reply)).await
    }

    /// Changes a bridged allocation to publish exactly the ports of `request`. Ports that allocation
    /// `from` has are taken over atomically, and its open connections continue. Idempotent.
    ///
    /// After a restart, list the plan of `from` before the returned one.
    pub async fn move_ports(
        &self,
        request: &NetworkRequest,
        from: &str,
    ) -> Result<NetworkStatus, NetworkError> {
        let (request, from) = (Box::new(request.clone()), from.to_owned());
        self.call(|reply| Request::MovePorts(request, from, reply)).await
    }

    /// Fails if [`Self::move_ports`] would find a port in use now. Changes nothing.
    pub async fn check_ports(
        &self,
        request: &NetworkRequest,
        from: &str,
    ) -> Result<(), NetworkError> {
        let (request, from) = (Box::new(request.clone()), from.to_owned());
        self.call(|reply| Request::CheckPorts(request, from, reply)).await
    }

    /// Returns the number of open TCP connections to the allocation, or 0 if it has no namespace.
    pub async fn inbound_connections(&self, alloc_id: &str) -> Result<usize, NetworkError> {
        let alloc_id = alloc_id.to_owned();
        self.call(|reply| Request::CountConnections(alloc_id, reply)).await
    }

    /// Reports that a task of the allocation has started, so that its ports may get new listeners.
    pub fn task_started(&self, alloc_id: &str) {
        // Best effort: a busy actor keeps the ports' current forwarding.
        self.send(Request::TaskStarted(alloc_id.to_owned())).unwrap_or_default();
    }

    /// Removes the allocation's network, including a partial setup. Idempotent.
    pub async fn teardown(&self, alloc_id: &str) -> Result<(), NetworkError> {
        let alloc_id = alloc_id.to_owned();
        self.call(|reply| Request::TearDown(alloc_id, reply)).await
    }

    /// Removes the bridge and the table and restores the sysctls, returning the host to its state
    /// before the first setup. Fails while any allocation has a network.
    pub async fn remove_all(&self) -> Result<(), NetworkError> {
        self.call(Request::RemoveAll).await
    }

    /// Like [`Self::remove_all`], for an agent that will start again. If forwarding stays on for
    /// other programs, the rules that restrict it stay too.
    pub async fn release(&self) -> Result<(), NetworkError> {
        self.call(Request::Release).await
    }

    /// Watches whether packets are forwarded, or a host firewall forces published ports onto the
    /// userland proxy.
    pub fn reach(&self) -> watch::Receiver<ForwardingMode> {
        self.reach.clone()
    }

    /// Keeps `faults` equal to a description of the changes by other programs that cannot be
    /// repaired or keep recurring. It is empty if there are none.
    pub fn report_faults(&self, faults: watch::Sender<String>) -> Result<(), NetworkError> {
        self.send(Request::ReportFaults(faults))
    }

    /// Like [`Self::close`], and leaves the rules to an [interim process](interim_rules).
    pub async fn close_with_standby(self) {
        let interim = self.call(Request::CopyTables).await.map_err(std::io::Error::other);
        self.close().await;
        let started = async { interim?.start().await };
        if let Err(error) = started.await {
            tracing::warn!(%error, "network: failed to start the standby; do not flush nftables until an agent runs");
        }
    }

    /// Stops the actor. Allocations keep their networks, but their port reservations are released.
    pub async fn close(self) {
        let (reply, closed) = oneshot::channel();
        if self.send(Request::Close(reply)).is_ok() {
            // An error means that the actor has already stopped.
            closed.await.unwrap_or_default();
        }
    }

    async fn call<T>(
        &self,
        request: impl FnOnce(oneshot::Sender<Result<T, NetworkError>>) -> Request,
    ) -> Result<T, NetworkError> {
        let (reply, response) = oneshot::channel();
        self.send(request(reply))?;
        response.await.map_err(|_| NetworkError::Closed)?
    }

    fn send(&self, request: Request) -> Result<(), NetworkError> {
        self.requests.try_send(request).map_err(|error| match error {
            TrySendError::Full(_) => NetworkError::Busy,
            TrySendError::Disconnected(_) => NetworkError::Closed,
        })
    }
}

/// Main function of the actor thread.
fn serve(
    opened: Result<Actor, NetworkError>,
    plans: Vec<NetworkPlan>,
    ready: oneshot::Sender<Result<Restored, NetworkError>>,
    mailbox: &Receiver<Request>,
) {
    // If the caller of `open` was cancelled, sending the result fails and the actor stops
    // immediately.
    let mut actor = match opened {
        Ok(actor) => actor,
        Err(error) => {
            drop(ready.send(Err(error)));
            return;
        }
    };
    let restored = actor.restore(plans);
    if ready.send(restored).is_ok() {
        actor.run(mailbox);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sysctl_record_alone_counts_as_leftover_state() {
        let dir = tempfile::tempdir().unwrap();
        let config = NetworkConfig::new(dir.path().to_owned());
        assert!(!config.is_left());
        std::fs::write(config.sysctls_file(), "{}").unwrap();
        assert!(config.is_left());
    }
}
