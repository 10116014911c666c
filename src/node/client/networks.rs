//! Opens the network subsystem when an allocation first needs it.
//!
//! An agent without such allocations does not touch the host's links or nftables, and starts
//! faster.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use stead_model::endpoint::Planned;
use stead_model::isolation::Membership;
use stead_network::access::AllocAccess;
use stead_network::endpoint::{self, Assignment};
use stead_network::firewall::FirewallEffect;
use stead_network::ipam::{Subnet4, Subnet6};
use stead_network::types::PortBindings;
use stead_network::undeclared::HostTasks;
use stead_network::{Exposure, Network, NetworkConfig, NetworkError, NetworkPlan};
use stead_sys::error;
use stead_sys::tasks::{CancellationToken, blocking};
use tokio::sync::{OnceCell, watch};

use crate::journal::AllocRow;

/// Network subsystem that is opened on first use.
#[derive(Debug, Clone)]
pub struct LazyNetwork {
    pub(crate) config: Option<NetworkConfig>,
    /// Current addresses of the node. Never held across an await.
    hosts: Arc<Mutex<Vec<Vec<IpAddr>>>>,
    inner: Arc<OnceCell<Network>>,
    /// The bridge's subnet, which is settled when the network opens.
    subnet: Arc<OnceLock<Subnet4>>,
    /// The subnet that the servers have assigned last.
    assigned: watch::Sender<Option<Subnet4>>,
    /// Whether recovery has finished. All users wait for it, so no allocation fails because of a
    /// failed recovery. In that case the agent exits.
    recovered: Arc<watch::Sender<bool>>,
    /// Settings of the port filter, with the audiences of the recovered allocations.
    exposure: Arc<Exposure>,
    peers: watch::Sender<Option<Vec<IpAddr>>>,
    /// The networks of the recovered allocations.
    members: Arc<BTreeMap<String, Membership>>,
    /// The recovered allocations whose undeclared ports are filtered.
    host_tasks: Arc<HostTasks>,
    is_open: watch::Sender<bool>,
    /// See [`Network::report_faults`].
    pub(crate) faults: watch::Sender<String>,
    stop: CancellationToken,
}

impl LazyNetwork {
    /// Does not open the network. The caller must run recovery next.
    pub fn new(config: Option<NetworkConfig>, stop: &CancellationToken) -> Self {
        let hosts = config.as_ref().map(|config| config.settings.host_networks.clone());
        let hosts = Arc::new(Mutex::new(hosts.unwrap_or_default()));
        let (inner, recovered) = (Arc::default(), Arc::new(watch::channel(false).0));
        let (peers, subnet) = (watch::channel(None).0, Arc::default());
        let exposure = Arc::new(Exposure { peers: peers.subscribe(), ..Exposure::default() });
        let faults = watch::channel(String::new()).0;
        Self {
            config,
            hosts,
            inner,
            subnet,
            recovered,
            exposure,
            peers,
            assigned: watch::channel(None).0,
            members: Arc::default(),
            host_tasks: Arc::default(),
            is_open: watch::channel(false).0,
            faults,
            stop: stop.clone(),
        }
    }

    /// Returns the path of the namespace of an allocation on the bridge.
    pub(crate) fn netns(&self, alloc_id: &str) -> Option<std::path::PathBuf> {
        Some(self.config.as_ref()?.netns(alloc_id))
    }

    /// Returns the addresses that the previous agent has assigned to projects, by allocation ID.
    pub(crate) fn recorded_endpoints(&self) -> BTreeMap<String, Assignment> {
        self.config.as_ref().map(endpoint::recorded).unwrap_or_default()
    }

    /// See [`endpoint::conflict::predict`]. Neither opens the network nor settles its subnet.
    pub(crate) async fn conflict(&self, planned: Planned) -> std::io::Result<Option<String>> {
        let Some(mut config) = self.config.clone() else { return Ok(None) };
        if let Some(subnet) = self.subnet.get().copied().or_else(|| *self.assigned.borrow()) {
            config.settings.subnet_v4 = subnet;
        }
        blocking(move || endpoint::conflict::predict(&config, planned)).await
    }

    /// Configures the port filter. `allocs` are the audiences of the recovered allocations.
    pub(crate) fn with_exposure(mut self, safe_defaults: bool, allocs: Vec<AllocAccess>) -> Self {
        let exposure = Arc::make_mut(&mut self.exposure);
        (exposure.safe_defaults, exposure.allocs) = (safe_defaults, allocs);
        self
    }

    /// Sets the recovered allocations, whose isolation continues.
    pub(crate) fn with_members(mut self, rows: &[&AllocRow]) -> Self {
        let member =
            |row: &&AllocRow| Some((row.alloc.id.to_string(), Membership::of(&row.alloc)?));
        self.members = Arc::new(rows.iter().filter_map(member).collect());
        self
    }

    pub(crate) fn with_host_tasks(self, tasks: HostTasks) -> Self {
        Self { host_tasks: Arc::new(tasks), ..self }
    }

    /// Waits until an allocation or the recovery has opened the network.
    pub(crate) async fn once_open(&self) -> Option<&Network> {
        drop(self.is_open.subscribe().wait_for(|is_open| *is_open).await);
        self.get().await.ok().flatten()
    }

    /// Watches the effects of the host's firewall on tasks.
    pub(crate) fn firewall(&self) -> watch::Receiver<Vec<FirewallEffect>> {
        self.exposure.firewall.subscribe()
    }

    /// Sets the public addresses of the cluster's nodes.
    pub(crate) async fn set_peers(&self, peers: Vec<IpAddr>) {
        self.peers.send_replace(Some(peers));
        self.update_access(Vec::new()).await;
    }

    /// Replaces the audiences of the given allocations.
    pub(crate) async fn update_access(&self, changed: Vec<AllocAccess>) {
        let Some(inner) = self.opened().await else { return };
        match inner.update_access(changed).await {
            Ok(failures) => log_bind_failures(failures),
            Err(error) => {
                tracing::warn!(error = %error::chain(&error), "failed to update the port filter");
            }
        }
    }

    /// Opens the network if the previous agent left any state behind: `plans`, or networks that it
    /// created but had not journaled.
    pub async fn take_over(&self, plans: Vec<NetworkPlan>) -> Result<(), NetworkError> {
        if let Some(config) = &self.config
            && (config.is_left() || !plans.is_empty())
        {
            self.inner.get_or_try_init(|| open(self.settle(config), plans, self)).await?;
        }
        // The tasks keep running on a kernel that cannot filter their ports.
        if let Some(config) = self.config.as_ref().filter(|_| !self.host_tasks.allocs.is_empty())
            && let Err(error) =
                self.inner.get_or_try_init(|| open(self.settle(config), Vec::new(), self)).await
        {
            tracing::warn!(error = %error::chain(&error), "failed to filter undeclared ports");
        }
        self.recovered.send_replace(true);
        Ok(())
    }

    /// Gives the bridge `subnet`, unless its subnet is already settled. Returns whether it has it.
    pub async fn use_subnet(&self, subnet: Subnet4) -> bool {
        self.recovered().await;
        self.assigned.send_replace(Some(subnet));
        self.subnet.get().is_none_or(|settled| *settled == subnet)
    }

    /// Returns the bridge's IPv6 subnet.
    pub(crate) fn subnet_v6(&self) -> Option<Subnet6> {
        self.config.as_ref()?.settings.subnet_v6
    }

    /// Returns the bridge, for the interim DNS server.
    pub fn interim_bridge(&self) -> Option<stead_network::interim_dns::Bridge> {
        Some(stead_network::interim_dns::Bridge::of(&self.settle(self.config.as_ref()?)))
    }

    /// Returns `config` with the subnet that the bridge keeps from now on.
    fn settle(&self, config: &NetworkConfig) -> NetworkConfig {
        let mut config = config.clone();
        // The borrow keeps `use_subnet` waiting.
        let assigned = self.assigned.borrow();
        config.settings.subnet_v4 =
            *self.subnet.get_or_init(|| assigned.unwrap_or(config.settings.subnet_v4));
        config
    }

    async fn recovered(&self) {
        // Cannot fail: `self` holds the sender.
        drop(self.recovered.subscribe().wait_for(|recovered| *recovered).await);
    }

    /// Opens the network if necessary. Returns `None` if this node cannot create networks.
    pub async fn get(&self) -> Result<Option<&Network>, NetworkError> {
        let Some(config) = &self.config else { return Ok(None) };
        self.recovered().await;
        let open = || {
            let mut config = self.settle(config);
            config.settings.host_networks.clone_from(&self.hosts());
            open(config, Vec::new(), self)
        };
        self.inner.get_or_try_init(open).await.map(Some)
    }

    fn hosts(&self) -> MutexGuard<'_, Vec<Vec<IpAddr>>> {
        self.hosts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Moves the published ports to the node's new addresses.
    pub async fn follow(&self, hosts: Vec<Vec<IpAddr>>, published: Vec<PortBindings>) {
        self.hosts().clone_from(&hosts);
        let Some(inner) = self.opened().await else { return };
        match inner.follow(hosts, published).await {
            Ok(failures) => log_bind_failures(failures),
            Err(error) => {
                tracing::warn!(error = %error::chain(&error), "failed to publish ports on the node's new addresses");
            }
        }
    }

    /// Reports that a task of the allocation has started.
    pub fn task_started(&self, alloc_id: &str) {
        if let Some(network) = self.inner.get() {
            network.task_started(alloc_id);
        }
    }

    /// Returns the network if it is already open.
    pub async fn opened(&self) -> Option<&Network> {
        self.recovered().await;
        self.inner.get()
    }
}

async fn open(
    config: NetworkConfig,
    plans: Vec<NetworkPlan>,
    lazy: &LazyNetwork,
) -> Result<Network, NetworkError> {
    let mut startup = stead_network::Startup::default();
    (startup.plans, startup.exposure) = (plans, Exposure::clone(&lazy.exposure));
    startup.host_tasks = HostTasks::clone(&lazy.host_tasks);
    let (network, restored) = Network::start(config, startup, &lazy.stop).await?;
    network.report_faults(lazy.faults.clone())?;
    network.recover_members(BTreeMap::clone(&lazy.members))?;
    lazy.is_open.send_replace(true);
    for alloc in restored.missing {
        tracing::info!(%alloc, "allocation network is missing; recreating it");
    }
    log_bind_failures(restored.unheld);
    Ok(network)
}

fn log_bind_failures(failures: Vec<(String, NetworkError)>) {
    for (alloc, error) in failures {
        tracing::warn!(%alloc, error = %error::chain(&error), "failed to rebind a published port");
    }
}
