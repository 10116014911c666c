//! Opens the network subsystem when an allocation first needs it.
//!
//! An agent without such allocations does not touch the host's links or nftables, and starts
//! faster.

use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use stead_network::types::Published;
use stead_network::{Network, NetworkConfig, NetworkError, NetworkPlan};
use stead_sys::error;
use stead_sys::tasks::Stop;
use tokio::sync::{OnceCell, watch};

/// Network subsystem that is opened on first use.
#[derive(Debug, Clone)]
pub struct Networks {
    config: Option<NetworkConfig>,
    /// Current addresses of the node. Never held across an await.
    hosts: Arc<Mutex<Vec<Vec<IpAddr>>>>,
    room: Arc<OnceCell<Network>>,
    /// Whether recovery has finished. All users wait for it, so no allocation fails because of a
    /// failed recovery. In that case the agent exits.
    settled: Arc<watch::Sender<bool>>,
    stop: Stop,
}

impl Networks {
    /// Does not open the network. The caller must run recovery next.
    pub fn new(config: Option<NetworkConfig>, stop: &Stop) -> Self {
        let hosts = config.as_ref().map(|config| config.settings.host_networks.clone());
        let hosts = Arc::new(Mutex::new(hosts.unwrap_or_default()));
        let (room, settled) = (Arc::default(), Arc::new(watch::channel(false).0));
        Self { config, hosts, room, settled, stop: stop.clone() }
    }

    /// Opens the network if the previous agent left any state behind: `plans`, or networks that it
    /// created but had not journaled.
    pub async fn take_over(&self, plans: Vec<NetworkPlan>) -> Result<(), NetworkError> {
        if let Some(config) = &self.config
            && (config.is_left() || !plans.is_empty())
        {
            self.room.get_or_try_init(|| open(config.clone(), plans, &self.stop)).await?;
        }
        self.settled.send_replace(true);
        Ok(())
    }

    async fn settled(&self) {
        // Cannot fail: `self` holds the sender.
        drop(self.settled.subscribe().wait_for(|settled| *settled).await);
    }

    /// Opens the network if necessary. Returns `None` if this node cannot create networks.
    pub async fn get(&self) -> Result<Option<&Network>, NetworkError> {
        let Some(config) = &self.config else { return Ok(None) };
        self.settled().await;
        let open = || {
            let mut config = config.clone();
            config.settings.host_networks.clone_from(&self.hosts());
            open(config, Vec::new(), &self.stop)
        };
        self.room.get_or_try_init(open).await.map(Some)
    }

    fn hosts(&self) -> MutexGuard<'_, Vec<Vec<IpAddr>>> {
        self.hosts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Moves the published ports to the node's new addresses.
    pub async fn follow(&self, hosts: Vec<Vec<IpAddr>>, published: Vec<Published>) {
        self.hosts().clone_from(&hosts);
        let Some(room) = self.opened().await else { return };
        match room.follow(hosts, published).await {
            Ok(unheld) => tell_unheld(unheld),
            Err(error) => {
                tracing::warn!(error = %error::chain(&error), "failed to publish ports on the node's new addresses");
            }
        }
    }

    /// Returns the network if it is already open.
    pub async fn opened(&self) -> Option<&Network> {
        self.settled().await;
        self.room.get()
    }
}

async fn open(
    config: NetworkConfig,
    plans: Vec<NetworkPlan>,
    stop: &Stop,
) -> Result<Network, NetworkError> {
    let (network, restored) = Network::open(config, plans, stop).await?;
    for alloc in restored.missing {
        tracing::info!(%alloc, "allocation network is missing; recreating it");
    }
    tell_unheld(restored.unheld);
    Ok(network)
}

fn tell_unheld(unheld: Vec<(String, NetworkError)>) {
    for (alloc, error) in unheld {
        tracing::warn!(%alloc, error = %error::chain(&error), "failed to rebind a published port");
    }
}
