//! Operations of the agent's reload and shutdown on a running client.

use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError};

use stead_model::{JobType, Node};

use super::ClientEndpoint;
use crate::upstream::{SelfDrain, UpstreamError};

impl ClientEndpoint {
    /// Replaces the static metadata. Dynamic changes still take precedence. May block.
    pub fn set_configured_meta(&self, configured: BTreeMap<String, String>) {
        let mut meta = self.meta.lock().unwrap_or_else(PoisonError::into_inner);
        if meta.configured == configured {
            return;
        }
        meta.configured = configured;
        let all = meta.all();
        self.node.send_modify(|node| *node = Arc::new(Node { meta: all, ..Node::clone(node) }));
    }

    /// Fingerprints the host volume plugins again, in the background.
    pub fn reload_volume_plugins(&self) {
        self.client.host_volumes.needs_fingerprint.notify_one();
    }

    /// Sends a step of `drain_on_shutdown` to the servers. Returns whether the node is draining.
    pub async fn drain_self(&self, step: SelfDrain) -> Result<bool, UpstreamError> {
        self.client.upstream.drain_self(&self.node().id, step).await
    }

    /// Returns whether all allocations that a drain stops have ended.
    pub fn is_drained(&self, ignore_system_jobs: bool) -> bool {
        self.handles.borrow().values().all(|handle| {
            let snapshot = handle.snapshot.borrow();
            let is_system = |job: &Arc<stead_model::Job>| job.kind == JobType::System;
            snapshot.ended
                || (ignore_system_jobs && snapshot.alloc.job.as_ref().is_some_and(is_system))
        })
    }
}
