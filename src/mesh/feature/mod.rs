//! The control plane of the WireGuard network between nodes.
//!
//! ```text
//! node: `controller` ──announcement──▶ `leader` ──catalog──▶ `controller` ──▶ tunnel
//!          └── `state`: the keys and the last catalog, on disk
//! ```
//!
//! `stead_mesh::plan` decides, and `stead_mesh::Tunnel` changes the host. `announcer` describes the
//! node, `report` explains its tunnel, and `status` collects the reports. Until a second node
//! exists, the controller waits in one blocking query, and nothing else runs.

mod announcer;
mod controller;
mod leader;
mod report;
mod state;
mod status;

use std::sync::Arc;
use std::time::Duration;

use stead_http::feature_api::{FeatureRequest, FeatureResponse};
use stead_http::node_api::NodeApiResult;
use stead_mesh::{Tunnel, TunnelOptions};
use stead_sys::error::{self, ErrorKind};
use stead_sys::tasks::CancellationToken;
use stead_view::MeshNode;
use tokio::sync::{Mutex, mpsc, oneshot};

use self::state::NodeState;
use super::config::Config;
use super::features::{Context, fail, respond, unknown_route};

/// The tunnel's directory in the data directory.
const DIR: &str = "mesh";
/// Maximum number of requests that wait for the controller's report.
const MAX_WAITING_REPORTS: usize = 16;
/// Time that a node that ends its tasks has to notify the leader.
const WITHDRAW_TIMEOUT: Duration = Duration::from_secs(2);

type ReportRequests = mpsc::Receiver<oneshot::Sender<MeshNode>>;

#[derive(Debug)]
pub(super) struct Mesh {
    cx: Arc<Context>,
    /// Whether this agent was installed with the mesh as its default.
    is_on_by_default: bool,
    /// Held by the leader from reading its records until its write is committed.
    writing: Mutex<()>,
    reports: mpsc::Sender<oneshot::Sender<MeshNode>>,
    /// Held while the controller runs.
    controlling: Mutex<ReportRequests>,
    /// Stops the controller between two steps.
    stop: CancellationToken,
}

impl Mesh {
    pub(super) fn new(cx: &Arc<Context>) -> Arc<Self> {
        let (reports, requests) = mpsc::channel(MAX_WAITING_REPORTS);
        let config = &cx.config;
        Arc::new(Self {
            cx: Arc::clone(cx),
            is_on_by_default: config.safe_defaults
                && super::safe_defaults::includes_mesh(&config.data_dir),
            writing: Mutex::new(()),
            reports,
            controlling: Mutex::new(requests),
            stop: CancellationToken::new(),
        })
    }

    /// Starts the controller, if the agent has a client that other nodes can join.
    pub(super) fn start(self: &Arc<Self>) {
        let Some(node) = self.cx.node.clone().filter(|_| self.cx.config.tls.is_some()) else {
            return;
        };
        let mesh = Arc::clone(self);
        self.cx.spawn("mesh controller", async move {
            let mut requests = mesh.controlling.lock().await;
            Box::pin(controller::run(&mesh, &node, &mut requests)).await;
            requests.close();
        });
    }

    /// Removes the tunnel, after a shutdown has ended the tasks. Notifies the leader first, so that
    /// the other nodes reach this host directly again.
    pub(super) async fn stop_tunnel(&self) {
        self.stop.cancel();
        let _stopped = self.controlling.lock().await;
        let mut tunnel = tunnel(&self.cx.config);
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

    pub(super) async fn serve(
        self: &Arc<Self>,
        request: FeatureRequest<'_>,
    ) -> NodeApiResult<FeatureResponse> {
        match request.path {
            "client/mesh" => respond(&self.report().await?),
            "mesh/config" => leader::configure(self, request).await,
            "mesh/rotate" => leader::rotate(self).await,
            "mesh/status" => respond(&status::collect(self).await?),
            "node-call/mesh/announce" => leader::announce(self, request).await,
            "node-call/mesh/catalog" => leader::catalog(self, request).await,
            _ => Err(unknown_route(&request)),
        }
    }

    /// Returns the state of this node's tunnel.
    async fn report(&self) -> NodeApiResult<MeshNode> {
        let node = self.cx.node()?.node();
        if self.cx.config.tls.is_none() {
            return Ok(report::outside(&node));
        }
        let (reply, report) = oneshot::channel();
        let busy = || fail(ErrorKind::Busy, "the mesh controller is busy or has stopped");
        self.reports.try_send(reply).map_err(|_| busy())?;
        report.await.map_err(|_| busy())
    }
}

fn tunnel(config: &Config) -> Tunnel {
    let network = config.client.as_ref().and_then(|client| client.node.network.as_ref());
    Tunnel::new(TunnelOptions {
        dir: config.data_dir.join(DIR),
        program: "/proc/self/exe".into(),
        bridge: network.map(|network| network.bridge.clone()).unwrap_or_default(),
    })
}

/// Restores the last tunnel before any task starts, so that none sends unencrypted packets after a
/// reboot. Removes the tunnel of an agent that no longer takes part.
pub(super) async fn restore(config: &Config) {
    let mut tunnel = tunnel(config);
    let result = if config.tls.is_none() || config.client.is_none() || !config.mesh.enabled {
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
