//! The mesh as a feature of the agent: the control plane of the WireGuard network between nodes.
//!
//! ```text
//! `node` ──announcement──▶ `leader` ──feed──▶ `node` ──▶ tunnel
//!   └── `state`: the keys and the last feed, on disk
//! ```
//!
//! [`plan`](crate::plan) decides, and [`Tunnel`] changes the host. Until a second node exists, the
//! node's controller waits in one blocking query, and nothing else runs.

mod leader;
mod node;
mod routes;

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use stead_feature::{Context, Feature, Route, StopPhase, fail};
use stead_http::node_api::NodeApiResult;
use stead_sys::error::{self, ErrorKind};
use stead_sys::tasks::CancellationToken;
use stead_view::MeshNode;
use tokio::sync::{Mutex, mpsc, oneshot};

use self::node::state::NodeState;
use self::node::{announcer, report};
use crate::plan::Settings;
use crate::{Tunnel, TunnelOptions};

/// The tunnel's directory in the data directory.
const DIR: &str = "mesh";
/// Maximum number of requests that wait for the controller's report.
const MAX_WAITING_REPORTS: usize = 16;
/// Time that a node that ends its tasks has to notify the leader.
const WITHDRAW_TIMEOUT: Duration = Duration::from_secs(2);

type ReportRequests = mpsc::Receiver<oneshot::Sender<MeshNode>>;

/// The agent's configuration, as far as the mesh depends on it.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Config {
    /// The `mesh` block.
    pub mesh: Settings,
    pub data_dir: PathBuf,
    /// Whether this agent was installed with the mesh as its default.
    pub is_on_by_default: bool,
    /// The bind address of RPC, if that is enabled.
    pub rpc_bind: Option<IpAddr>,
    /// The advertised RPC address of a server.
    pub rpc_advertise: Option<SocketAddr>,
    /// The addresses of the servers, if the agent has a client.
    pub servers: Option<Vec<IpAddr>>,
    /// The name of the bridge, if the client can create networks.
    pub bridge: Option<String>,
}

/// The mesh of one agent.
#[derive(Debug)]
pub struct Mesh {
    cx: Arc<Context>,
    config: Config,
    /// Held by the leader from reading its records until its write is committed.
    writing: Mutex<()>,
    reports: mpsc::Sender<oneshot::Sender<MeshNode>>,
    /// Held while the controller runs.
    controlling: Mutex<ReportRequests>,
    /// Stops the controller between two steps.
    stop: CancellationToken,
}

impl Feature for Mesh {
    fn routes() -> &'static [Route<Self>] {
        routes::ALL
    }

    /// Starts the controller, if the agent has a client that other nodes can join.
    fn start(self: Arc<Self>) {
        let Some(client) = self.cx.node.clone().filter(|_| self.config.rpc_bind.is_some()) else {
            return;
        };
        let mesh = Arc::clone(&self);
        self.cx.spawn("mesh controller", async move {
            let mut requests = mesh.controlling.lock().await;
            Box::pin(node::run(&mesh, &client, &mut requests)).await;
            requests.close();
        });
    }

    fn stop(&self, phase: StopPhase) -> BoxFuture<'_, ()> {
        async move {
            // A host that shuts down may still need the tunnel, as to unmount another node's NFS
            // export.
            if phase == StopPhase::Leaving {
                self.stop_tunnel().await;
            }
        }
        .boxed()
    }
}

impl Mesh {
    pub fn new(cx: &Arc<Context>, config: Config) -> Self {
        let (reports, requests) = mpsc::channel(MAX_WAITING_REPORTS);
        Self {
            cx: Arc::clone(cx),
            config,
            writing: Mutex::new(()),
            reports,
            controlling: Mutex::new(requests),
            stop: CancellationToken::new(),
        }
    }

    /// Removes the tunnel, after a shutdown has ended the tasks. Notifies the leader first, so that
    /// the other nodes reach this host directly again.
    async fn stop_tunnel(&self) {
        self.stop.cancel();
        let _stopped = self.controlling.lock().await;
        let mut tunnel = tunnel(&self.config);
        if tunnel.is_left() {
            let sent = tokio::time::timeout(WITHDRAW_TIMEOUT, announcer::withdraw(self)).await;
            if !matches!(sent, Ok(Ok(()))) {
                tracing::warn!("mesh: failed to notify the servers that this node has left");
            }
        }
        if let Err(error) = tunnel.remove().await {
            tracing::warn!(error = %error::chain(&error), "mesh: failed to remove the tunnel");
        }
    }

    /// Returns the state of this node's tunnel.
    async fn report(&self) -> NodeApiResult<MeshNode> {
        let node = self.cx.node()?.node();
        if self.config.rpc_bind.is_none() {
            return Ok(report::outside(&node));
        }
        let (reply, report) = oneshot::channel();
        let busy = || fail(ErrorKind::Busy, "the mesh controller is busy or has stopped");
        self.reports.try_send(reply).map_err(|_| busy())?;
        report.await.map_err(|_| busy())
    }
}

fn tunnel(config: &Config) -> Tunnel {
    Tunnel::new(TunnelOptions {
        dir: config.data_dir.join(DIR),
        program: "/proc/self/exe".into(),
        bridge: config.bridge.clone().unwrap_or_default(),
    })
}

/// Restores the last tunnel before any task starts, so that none sends unencrypted packets after a
/// reboot. Removes the tunnel of an agent that no longer takes part.
pub async fn restore(config: &Config) {
    let mut tunnel = tunnel(config);
    let result = if config.rpc_bind.is_none() || config.servers.is_none() || !config.mesh.enabled {
        tunnel.remove().await
    } else if let Some(desired) = NodeState::load(config).await.tunnel_config(config) {
        tunnel.apply(&desired).await.map(drop)
    } else {
        Ok(())
    };
    if let Err(error) = result {
        tracing::warn!(error = %error::chain(&error), "mesh: failed to restore the tunnel");
    }
}
