//! ◇ The network room, opened when an allocation first needs it: an agent that runs none leaves the machine's links and
//! tables alone, and does not wait for them at its start.

use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use stead_network::types::Published;
use stead_network::{Network, NetworkConfig, NetworkError, NetworkPlan};
use stead_sys::error;
use stead_sys::tasks::Stop;
use tokio::sync::{OnceCell, watch};

/// The network room, when there is one.
#[derive(Debug, Clone)]
pub struct Networks {
    config: Option<NetworkConfig>,
    /// The node's addresses as they are now. Locked for moments only.
    hosts: Arc<Mutex<Vec<Vec<IpAddr>>>>,
    room: Arc<OnceCell<Network>>,
    /// Whether what an earlier agent left is taken over. Until then nobody gets the room, and so nothing is given up for the want
    /// of it: where that fails the agent ends.
    settled: Arc<watch::Sender<bool>>,
    stop: Stop,
}

impl Networks {
    /// Opens nothing yet. [`Networks::take_over`] is to follow.
    pub fn new(config: Option<NetworkConfig>, stop: &Stop) -> Self {
        let hosts = config.as_ref().map(|config| config.settings.host_networks.clone());
        let hosts = Arc::new(Mutex::new(hosts.unwrap_or_default()));
        let (room, settled) = (Arc::default(), Arc::new(watch::channel(false).0));
        Self { config, hosts, room, settled, stop: stop.clone() }
    }

    /// Opens the room when an earlier agent left networks: `plans`, or what it did not come to write down.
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
        // Its other end is `self`.
        drop(self.settled.subscribe().wait_for(|settled| *settled).await);
    }

    /// The room; none on a node that may make no networks.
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

    /// The node's addresses are these now: what is published answers there.
    pub async fn follow(&self, hosts: Vec<Vec<IpAddr>>, published: Vec<Published>) {
        self.hosts().clone_from(&hosts);
        let Some(room) = self.opened().await else { return };
        match room.follow(hosts, published).await {
            Ok(unheld) => tell_unheld(unheld),
            Err(error) => {
                tracing::warn!(error = %error::chain(&error), "ports are not published at the node's new addresses");
            }
        }
    }

    /// The room if anybody needed it so far, this agent or an earlier one.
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
        tracing::info!(%alloc, "its network is gone and is made anew");
    }
    tell_unheld(restored.unheld);
    Ok(network)
}

fn tell_unheld(unheld: Vec<(String, NetworkError)>) {
    for (alloc, error) in unheld {
        tracing::warn!(%alloc, error = %error::chain(&error), "a port of it was taken meanwhile");
    }
}
