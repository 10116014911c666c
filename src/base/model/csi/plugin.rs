//! CSI plugins: a task's `csi_plugin` block, a node's report, and the cluster's view.
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::Topology;
use crate::id::{AllocId, NodeId};
use crate::node::Node;
use crate::task::Task;
use crate::time::{self, Nanos, Timestamp};
use crate::{Index, go_json};

stead_sys::text_enum! {
    /// The CSI services that a plugin task offers.
    #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
    #[serde(rename_all = "lowercase")]
    pub enum PluginType {
        /// Stages and publishes volumes on its node.
        Node = "node",
        /// Creates and attaches volumes at the provider.
        Controller = "controller",
        /// Both.
        Monolith = "monolith",
    }
    /// Returns the name in job files and JSON.
    pub fn as_str;
}

impl PluginType {
    /// Whether the task offers the node service.
    pub fn is_node(self) -> bool {
        self != Self::Controller
    }

    /// Whether the task offers the controller service.
    pub fn is_controller(self) -> bool {
        self != Self::Node
    }
}

/// A task's `csi_plugin` block, with its defaults applied.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct PluginConfig {
    /// Plugin ID, shared by the whole cluster.
    #[serde(rename = "ID")]
    pub id: String,
    /// Offered services.
    #[serde(rename = "Type")]
    pub kind: PluginType,
    /// Directory in the task in which the plugin creates `csi.sock`.
    #[serde(default)]
    pub mount_dir: String,
    /// Directory in the task under which volumes are staged and published.
    #[serde(default)]
    pub stage_publish_base_dir: String,
    /// Time within which the plugin must become healthy.
    #[serde(default)]
    pub health_timeout: Nanos,
}

impl PluginConfig {
    /// Returns the block of `task`, if it is a plugin.
    pub fn of(task: &Task) -> Option<Self> {
        stead_sys::json::from_ref(task.csi_plugin_config.as_ref()?).ok()
    }
}

/// A node's report of one plugin: the value in `Node::csi_controller_plugins` or
/// `Node::csi_node_plugins`, under the plugin's ID. A monolith is in both.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
#[expect(clippy::struct_excessive_bools, reason = "Nomad's report has these flags")]
pub struct PluginInfo {
    /// Plugin ID.
    #[serde(rename = "PluginID")]
    pub plugin_id: String,
    /// The allocation that runs the plugin.
    #[serde(rename = "AllocID")]
    pub alloc_id: AllocId,
    /// Whether the plugin is ready for calls.
    pub healthy: bool,
    /// `healthy`, or the cause of the failure.
    pub health_description: String,
    /// Time of the last change.
    #[serde(with = "time::rfc3339")]
    pub update_time: Timestamp,
    /// The name from `GetPluginInfo`.
    pub provider: String,
    /// The version from `GetPluginInfo`.
    pub provider_version: String,
    /// Whether the plugin has the `CONTROLLER_SERVICE` capability.
    pub requires_controller_plugin: bool,
    /// Whether the plugin has the `VOLUME_ACCESSIBILITY_CONSTRAINTS` capability.
    pub requires_topologies: bool,
    /// Set in the report of a controller plugin.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub controller_info: Option<ControllerInfo>,
    /// Set in the report of a node plugin.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node_info: Option<NodeInfo>,
}

impl PluginInfo {
    /// Returns the report of the node plugin `id` on `node`.
    pub fn node_plugin(node: &Node, id: &str) -> Option<Self> {
        stead_sys::json::from_ref(node.csi_node_plugins.get(id)?).ok()
    }

    /// Returns the report of the controller plugin `id` on `node`.
    pub fn controller_plugin(node: &Node, id: &str) -> Option<Self> {
        stead_sys::json::from_ref(node.csi_controller_plugins.get(id)?).ok()
    }

    /// Returns the JSON that a node stores.
    pub fn to_value(&self) -> Value {
        serde_json::to_value(self).unwrap_or_default()
    }
}

/// The capabilities of a controller plugin.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
#[expect(clippy::struct_excessive_bools, reason = "one flag for each CSI capability")]
pub struct ControllerInfo {
    /// `CREATE_DELETE_VOLUME`.
    pub supports_create_delete: bool,
    /// `PUBLISH_UNPUBLISH_VOLUME`.
    pub supports_attach_detach: bool,
    /// `LIST_VOLUMES`.
    pub supports_list_volumes: bool,
    /// `GET_CAPACITY`.
    pub supports_get_capacity: bool,
    /// `CREATE_DELETE_SNAPSHOT`.
    pub supports_create_delete_snapshot: bool,
    /// `LIST_SNAPSHOTS`.
    pub supports_list_snapshots: bool,
    /// `CLONE_VOLUME`.
    pub supports_clone: bool,
    /// `PUBLISH_READONLY`.
    pub supports_read_only_attach: bool,
    /// `EXPAND_VOLUME`.
    pub supports_expand: bool,
    /// `LIST_VOLUMES_PUBLISHED_NODES`.
    pub supports_list_volumes_attached_nodes: bool,
    /// `VOLUME_CONDITION`.
    pub supports_condition: bool,
    /// `GET_VOLUME`.
    pub supports_get: bool,
}

/// The identity and capabilities of a node plugin.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
#[expect(clippy::struct_excessive_bools, reason = "one flag for each CSI capability")]
pub struct NodeInfo {
    /// The provider's ID of the node.
    #[serde(rename = "ID")]
    pub id: String,
    /// Maximum number of attached volumes. Both 0 and Nomad's `i64::MAX` mean no limit.
    pub max_volumes: i64,
    /// Location of the node.
    pub accessible_topology: Option<Topology>,
    /// `STAGE_UNSTAGE_VOLUME`.
    pub requires_node_stage_volume: bool,
    /// `GET_VOLUME_STATS`.
    pub supports_stats: bool,
    /// `EXPAND_VOLUME`.
    pub supports_expand: bool,
    /// `VOLUME_CONDITION`.
    pub supports_condition: bool,
}

/// All instances of a plugin. Derived from the nodes and jobs, and never stored.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Plugin {
    /// Plugin ID.
    #[serde(rename = "ID")]
    pub id: String,
    /// The name that the plugin reports.
    pub provider: String,
    /// The version that the plugin reports.
    pub version: String,
    /// Whether volumes need a healthy controller.
    pub controller_required: bool,
    /// Controller plugins by node.
    #[serde(deserialize_with = "go_json::deserialize")]
    pub controllers: BTreeMap<NodeId, PluginInfo>,
    /// Node plugins by node.
    #[serde(deserialize_with = "go_json::deserialize")]
    pub nodes: BTreeMap<NodeId, PluginInfo>,
    /// List stubs of the plugin's allocations.
    #[serde(deserialize_with = "go_json::deserialize")]
    pub allocations: Vec<Value>,
    /// Number of healthy controller plugins.
    pub controllers_healthy: usize,
    /// Number of controller plugins that should run.
    pub controllers_expected: usize,
    /// Number of healthy node plugins.
    pub nodes_healthy: usize,
    /// Number of node plugins that should run.
    pub nodes_expected: usize,
    /// Raft index at which the plugin's first job was created.
    pub create_index: Index,
    /// Raft index of the last change to one of its jobs or nodes.
    pub modify_index: Index,
    /// Submission time of its first job.
    pub create_time: Timestamp,
    /// Time of the last submission or report.
    pub modify_time: Timestamp,
}

impl Plugin {
    /// Returns the list entry.
    pub fn stub(&self) -> PluginStub {
        PluginStub {
            id: self.id.clone(),
            provider: self.provider.clone(),
            controller_required: self.controller_required,
            controllers_healthy: self.controllers_healthy,
            controllers_expected: self.controllers_expected,
            nodes_healthy: self.nodes_healthy,
            nodes_expected: self.nodes_expected,
            create_index: self.create_index,
            modify_index: self.modify_index,
        }
    }
}

/// A plugin in a list. The fields are those of [`Plugin`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct PluginStub {
    #[serde(rename = "ID")]
    pub id: String,
    pub provider: String,
    pub controller_required: bool,
    pub controllers_healthy: usize,
    pub controllers_expected: usize,
    pub nodes_healthy: usize,
    pub nodes_expected: usize,
    pub create_index: Index,
    pub modify_index: Index,
}
