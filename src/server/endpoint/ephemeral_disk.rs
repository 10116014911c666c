//! Relays an ephemeral disk from the node of a predecessor to the node of its successor.

use std::time::Duration;

use serde_json::Value;
use stead_model::ephemeral_disk::{ServerCall, Source, predecessors};
use stead_model::volume_call::encode;
use stead_model::{AllocId, Allocation, NodeId, NodeStatus};

use crate::{Server, ServerError};

/// Time that the predecessor's node has to respond to one call.
const CALL_TIMEOUT: Duration = Duration::from_secs(20);

impl Server {
    /// Handles a call from `node` about the disk of one of its allocations.
    pub(crate) async fn disk_call(
        &self,
        node: &NodeId,
        call: ServerCall,
    ) -> Result<Value, ServerError> {
        match call {
            ServerCall::Sources(alloc) => Ok(encode(&self.disk_sources(node, &alloc)?)?),
            ServerCall::Forward { alloc, call } => {
                let sources = self.disk_sources(node, &alloc)?;
                let Some(source) = sources.iter().find(|one| one.alloc == call.source) else {
                    let (alloc, source) = (alloc.short(), call.source.short());
                    let text = format!("alloc {alloc} does not replace alloc {source}");
                    return Err(ServerError::Denied(text));
                };
                self.call_node(&source.node, call, CALL_TIMEOUT).await
            }
        }
    }

    fn disk_sources(&self, node: &NodeId, id: &AllocId) -> Result<Vec<Source>, ServerError> {
        let state = self.state();
        let alloc = state.alloc(id).filter(|alloc| alloc.node_id == *node && !alloc.is_terminal());
        let Some(alloc) = alloc else {
            return Err(ServerError::Denied(format!("alloc {} has been stopped", id.short())));
        };
        let source = |previous: &Allocation| {
            let is_reachable = state.node(&previous.node_id).is_some_and(|node| {
                let version = node.attributes.get("stead.version");
                !matches!(node.status, NodeStatus::Down | NodeStatus::Disconnected)
                    && !version.is_some_and(|version| version.starts_with("0.1."))
            });
            Source {
                alloc: previous.id.clone(),
                node: previous.node_id.clone(),
                node_name: previous.node_name.clone(),
                is_reachable,
            }
        };
        let found = predecessors(alloc, |id| state.alloc(id).map(|alloc| &**alloc));
        Ok(found.into_iter().map(source).collect())
    }
}
