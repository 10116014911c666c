//! The state of each node's proxy, which servers read on demand.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use http_body_util::{BodyExt as _, Limited};
use serde::{Deserialize, Serialize};
use stead_http::Body;
use stead_http::middleware::forward::Destination;
use stead_model::{Index, Node, NodeStatus};
use stead_network::local_peer::host_addresses;
use stead_sys::sort::Order as _;
use tokio::time::timeout;

use super::Ingress;
use super::feed::Guards;
use super::node::controller::Listener;
use super::node::controller::external::Selection;

/// Maximum wait of a report for a table.
const APPLY_TIMEOUT: Duration = Duration::from_secs(2);
/// Time that a node has to respond.
const REPORT_TIMEOUT: Duration = Duration::from_secs(3);
const MAX_REPORT_BYTES: usize = 16 << 20;

/// The response of `GET /v1/client/ingress`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Report {
    /// Whether the node has the ingress enabled.
    pub enabled: bool,
    /// Whether the proxy's table is at least as new as the requested index.
    pub is_current: bool,
    /// The entry points that routes need.
    pub listeners: Vec<Listener>,
    /// The reason why the proxy does not have the latest table.
    pub error: Option<String>,
    pub proxy: stead_proxy::Status,
    /// The addresses of the node's interfaces.
    pub addresses: Vec<IpAddr>,
    /// `None` from a release that protects no port.
    pub protection: Option<super::protection::Status>,
    /// The backends of the routes to hosts outside the cluster.
    pub external: Selection,
    /// The routes on which the proxy requires a client certificate.
    pub with_client_certs: Vec<String>,
    /// `None` from a release that ignores the leader's.
    pub guards: Option<Guards>,
}

/// A node with its report, or with the reason why there is none.
#[derive(Debug)]
pub(super) struct NodeReport {
    pub node: Arc<Node>,
    pub report: Result<Report, String>,
}

impl Ingress {
    /// Waits until the table reflects the state at `index`. Returns `false` after `limit`.
    pub(super) async fn wait_until_applied(&self, index: Index, limit: Duration) -> bool {
        if self.applied.borrow().index >= index {
            return true;
        }
        self.refresh.notify_one();
        let mut applied = self.applied.subscribe();
        let reached = async { applied.wait_for(|applied| applied.index >= index).await.is_ok() };
        timeout(limit, reached).await.unwrap_or(false)
    }

    /// Returns this node's report, after a short wait for the table of `index`.
    pub(super) async fn report(&self, index: Index) -> Report {
        let is_current = self.wait_until_applied(index, APPLY_TIMEOUT).await;
        let on_lan = self.applied.borrow().on_lan.clone();
        let ((), cut_off) = tokio::join!(self.proxy.probe(), super::node::lan::probe(on_lan));
        let mut proxy = self.proxy.status().await;
        proxy.failed_backends.extend(cut_off);
        let protection = Some(self.protection_status().await);
        let applied = self.applied.borrow();
        let (listeners, error) = (applied.listeners.clone(), applied.error.clone());
        let (enabled, addresses) = (self.settings().enabled, host_addresses());
        Report {
            external: applied.external.clone(),
            with_client_certs: applied.with_client_certs.clone(),
            guards: Some(Guards::of(&self.settings())),
            enabled,
            is_current,
            listeners,
            error,
            proxy,
            addresses,
            protection,
        }
    }

    /// Returns the reports of all nodes that are not down, sorted by name. Each node first waits
    /// briefly for the table of the Raft index `index`. Servers only.
    pub(super) async fn reports(&self, index: Index) -> Vec<NodeReport> {
        let others = self.other_nodes().into_iter().map(|node| async move {
            let fetched = timeout(REPORT_TIMEOUT, self.fetch_report(&node, index)).await;
            let report = fetched.unwrap_or_else(|_| Err("the node did not respond".to_owned()));
            NodeReport { node, report }
        });
        let others: Vec<_> = others.collect();
        let own = async {
            let node = self.node.as_ref()?.node();
            Some(NodeReport { node, report: Ok(self.report(index).await) })
        };
        let (own, mut reports) = tokio::join!(own, join_all(others));
        reports.extend(own);
        reports.order_by(|a, b| a.node.name.cmp(&b.node.name));
        reports
    }

    /// Returns the nodes that are not down, except this agent's. Empty without a server.
    pub(super) fn other_nodes(&self) -> Vec<Arc<Node>> {
        let Some(server) = &self.server else { return Vec::new() };
        let (state, own) = (server.state(), self.node.as_ref().map(|node| node.node().id.clone()));
        let live = state.nodes().filter(|node| node.status != NodeStatus::Down);
        live.filter(|node| Some(&node.id) != own.as_ref()).cloned().collect()
    }

    async fn fetch_report(&self, node: &Arc<Node>, index: Index) -> Result<Report, String> {
        let others = self.others.as_ref().ok_or("RPC is not enabled on the server")?;
        let request = http::Request::get(format!("/v1/client/ingress?applied={index}"));
        let request = request.body(Body::empty()).map_err(|error| error.to_string())?;
        let response = others.ask(Destination::Node(Arc::clone(node)), request).await;
        let response = response.map_err(|error| error.text)?;
        if !response.status().is_success() {
            return Err("the node runs a release without an ingress".to_owned());
        }
        let body = Limited::new(response.into_body(), MAX_REPORT_BYTES).collect().await;
        let body = body.map_err(|error| error.to_string())?.to_bytes();
        stead_sys::json::from_slice(&body).map_err(|error| error.to_string())
    }
}
