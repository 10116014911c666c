//! Selects a controller plugin and calls plugins through their nodes.

use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use stead_model::csi::{CONTROLLER_TIMEOUT, ControllerInfo, NodeCall, PluginInfo};
use stead_model::{NodeId, NodeStatus};
use stead_state::{RowKey, Topic};

use super::secrets::Credentials;
use crate::leader::volume_watcher::View as _;
use crate::{Server, ServerError};

/// Time in addition to the plugin's timeout for which the leader waits, so that the node's more
/// precise error arrives first.
const RESPONSE_MARGIN: Duration = Duration::from_secs(10);

/// Maximum size of the JSON of a volume's specification, and of a plugin's response that is stored.
const MAX_STORED_BYTES: usize = 64 << 10;

/// A healthy controller plugin.
#[derive(Debug, Clone)]
pub(crate) struct Controller {
    pub(crate) node: NodeId,
    pub(crate) info: ControllerInfo,
}

/// Fails if `value` is too large to store.
pub(crate) fn check_size(name: &str, value: &impl Serialize) -> Result<(), ServerError> {
    let size = serde_json::to_vec(value).map_or(usize::MAX, |json| json.len());
    if size <= MAX_STORED_BYTES {
        return Ok(());
    }
    Err(ServerError::Invalid(format!(
        "the {name} has {size} bytes; the limit is {MAX_STORED_BYTES}"
    )))
}

impl Server {
    /// Returns a healthy controller of a plugin. The choice is stable, so that one instance sees all
    /// concurrent calls and can order them.
    pub(crate) fn csi_controller(&self, plugin: &str) -> Result<Controller, ServerError> {
        let state = self.state();
        let ready = state.nodes().filter(|node| node.status == NodeStatus::Ready);
        let healthy = ready.filter_map(|node| {
            let report = PluginInfo::controller_plugin(node, plugin).filter(|one| one.healthy)?;
            let is_leaving = state.alloc(&report.alloc_id).is_some_and(|alloc| alloc.is_terminal());
            Some((is_leaving, Controller { node: node.id.clone(), info: report.controller_info? }))
        });
        let best = healthy.min_by_key(|(is_leaving, _)| *is_leaving);
        best.map(|(_, controller)| controller).ok_or_else(|| {
            ServerError::Conflict(format!(
                "CSI plugin {plugin} has no healthy controller; hint: see `stead plugin status \
                 {plugin}`"
            ))
        })
    }

    /// Returns a healthy controller that has a capability. `missing` is the error if it lacks it.
    pub(super) fn capable_controller(
        &self,
        plugin: &str,
        is_capable: fn(&ControllerInfo) -> bool,
        missing: &str,
    ) -> Result<Controller, ServerError> {
        let controller = self.csi_controller(plugin)?;
        if is_capable(&controller.info) {
            Ok(controller)
        } else {
            Err(ServerError::Invalid(missing.to_owned()))
        }
    }

    /// Calls a plugin on `node`. Fails as soon as the node is lost. The error contains none of the
    /// `credentials`.
    pub(crate) async fn call_plugin<T: DeserializeOwned>(
        &self,
        node: &NodeId,
        call: NodeCall,
        credentials: &Credentials,
    ) -> Result<T, ServerError> {
        let changes = self.watch().wait_for(&[Topic::Row(RowKey::Node(node.clone()))]);
        let lost = async {
            while self.state().is_reachable(node) {
                changes.changed().await;
            }
        };
        let timeout = CONTROLLER_TIMEOUT.to_std() + RESPONSE_MARGIN;
        tokio::select! {
            biased;
            response = self.try_call_node(node, call, timeout) => response.map_err(|error| {
                ServerError::Conflict(credentials.redact(&error.to_string()))
            }),
            () = lost => Err(ServerError::Conflict(format!("node {} is unreachable", node.short()))),
        }
    }
}
