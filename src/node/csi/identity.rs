//! The calls that describe a plugin: its name, health and capabilities.

use stead_model::csi::{ControllerInfo, NodeInfo, PluginType};

use crate::client::Client;
use crate::error::{Cause, CsiError, clean};
use crate::messages::{
    CapabilitiesResponse, GetPluginInfoResponse, NodeGetInfoResponse, ProbeResponse,
};

/// Maximum size of a node's ID and topology together. They are replicated with the node.
const MAX_NODE_INFO_BYTES: usize = 4096;

/// A plugin's description of itself.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Fingerprint {
    /// Name of the plugin.
    pub provider: String,
    /// Version of the plugin.
    pub version: String,
    /// Whether its volumes need a controller.
    pub requires_controller: bool,
    /// Whether its volumes are accessible only from some nodes.
    pub requires_topologies: bool,
    /// Set if this instance offers the controller service.
    pub controller: Option<ControllerInfo>,
    /// Set if this instance offers the node service.
    pub node: Option<NodeInfo>,
}

impl Client {
    /// Calls `Probe`, and fails unless the plugin is ready.
    pub async fn probe(&self) -> Result<(), CsiError> {
        const PATH: &str = "/csi.v1.Identity/Probe";
        let response: ProbeResponse = self.query(PATH).await?;
        // A plugin that omits the field is ready.
        if response.ready == Some(false) {
            return Err(self.error(PATH, Cause::Response("the plugin is not ready".to_owned())));
        }
        Ok(())
    }

    /// Probes the plugin, and queries the services of its type.
    pub async fn fingerprint(&self, kind: PluginType) -> Result<Fingerprint, CsiError> {
        const CONTROLLER_SERVICE: i32 = 1;
        const VOLUME_ACCESSIBILITY_CONSTRAINTS: i32 = 2;
        self.probe().await?;
        let info: GetPluginInfoResponse = self.query("/csi.v1.Identity/GetPluginInfo").await?;
        let services: CapabilitiesResponse =
            self.query("/csi.v1.Identity/GetPluginCapabilities").await?;
        let requires_controller = services.has(CONTROLLER_SERVICE);
        // A monolith need not have a controller.
        let is_controller =
            kind == PluginType::Controller || (kind.is_controller() && requires_controller);
        Ok(Fingerprint {
            provider: clean(&info.name, &[]),
            version: clean(&info.vendor_version, &[]),
            requires_controller,
            requires_topologies: services.has(VOLUME_ACCESSIBILITY_CONSTRAINTS),
            controller: if is_controller { Some(self.controller_info().await?) } else { None },
            node: if kind.is_node() { Some(self.node_info().await?) } else { None },
        })
    }

    async fn controller_info(&self) -> Result<ControllerInfo, CsiError> {
        let calls: CapabilitiesResponse =
            self.query("/csi.v1.Controller/ControllerGetCapabilities").await?;
        // The values of `ControllerServiceCapability.RPC.Type`.
        Ok(ControllerInfo {
            supports_create_delete: calls.has(1),
            supports_attach_detach: calls.has(2),
            supports_list_volumes: calls.has(3),
            supports_get_capacity: calls.has(4),
            supports_create_delete_snapshot: calls.has(5),
            supports_list_snapshots: calls.has(6),
            supports_clone: calls.has(7),
            supports_read_only_attach: calls.has(8),
            supports_expand: calls.has(9),
            supports_list_volumes_attached_nodes: calls.has(10),
            supports_condition: calls.has(11),
            supports_get: calls.has(12),
        })
    }

    async fn node_info(&self) -> Result<NodeInfo, CsiError> {
        const PATH: &str = "/csi.v1.Node/NodeGetInfo";
        let calls: CapabilitiesResponse = self.query("/csi.v1.Node/NodeGetCapabilities").await?;
        let info: NodeGetInfoResponse = self.query(PATH).await?;
        if info.node_id.is_empty() || prost::Message::encoded_len(&info) > MAX_NODE_INFO_BYTES {
            let text = format!(
                "expected a node ID, and at most {MAX_NODE_INFO_BYTES} bytes with the topology"
            );
            return Err(self.error(PATH, Cause::Response(text)));
        }
        // The values of `NodeServiceCapability.RPC.Type`.
        Ok(NodeInfo {
            id: info.node_id,
            // Nomad reports "no limit" this way.
            max_volumes: if info.max_volumes_per_node > 0 {
                info.max_volumes_per_node
            } else {
                i64::MAX
            },
            accessible_topology: info.accessible_topology.map(Into::into),
            requires_node_stage_volume: calls.has(1),
            supports_stats: calls.has(2),
            supports_expand: calls.has(3),
            supports_condition: calls.has(4),
        })
    }
}
