//! The node's description and events, for the features of the agent.

use std::sync::Arc;

use stead_model::Node;
use stead_model::endpoint::Planned;
use stead_network::ipam::Subnet6;
use tokio::sync::watch;

use super::ClientEndpoint;

impl ClientEndpoint {
    /// Watches the description of the node.
    pub fn watch_node(&self) -> watch::Receiver<Arc<Node>> {
        self.node.subscribe()
    }

    /// Logs a warning and records it as a node event, unless it was recorded recently.
    pub fn report_node_event(&self, message: &str) {
        self.client.emit_node_event(message);
    }

    /// Publishes a lasting fault of a part of the host's network. An empty `fault` ends it.
    pub fn report_network_fault(&self, part: &str, fault: &str) {
        crate::exposure::set_fault(&self.client, part, fault);
    }

    /// Returns the reason why the node would refuse the subnets or addresses of a job.
    pub async fn subnet_conflict(&self, planned: Planned) -> std::io::Result<Option<String>> {
        self.client.networks.conflict(planned).await
    }

    /// Returns the IPv6 subnet of the bridge, if the node can create one.
    pub fn bridge_subnet_v6(&self) -> Option<Subnet6> {
        self.client.networks.subnet_v6()
    }
}
