//! Runs the node's Connect proxy for the allocations of its client.
//!
//! ```text
//! client ──members──▶ `controller` ──listeners, certificates, feed──▶ proxy process
//!    ▲───readiness───────┘   ▲ ▲
//!                     feed ──┘ └── `leaf`: one certificate per service and allocation
//! ```
//!
//! Without members or `native` tasks, nothing runs and the leader is not queried. While the servers
//! are unreachable, the proxy keeps the configuration that it has, even that of an earlier agent.

mod controller;
mod leaf;
mod native;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use stead_client::ClientEndpoint;
use stead_feature::Context;
use stead_model::AllocId;
use stead_sys::tasks::TaskSet;
use stead_view::ConnectNode;
use tokio::sync::{Notify, watch};

use crate::catalog::Feed;
use crate::proxy::Proxy;

/// The proxy's directory in the data directory.
const DIR: &str = "connect";
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// The Connect proxy of one agent.
#[derive(Debug)]
pub(super) struct Node {
    cx: Arc<Context>,
    proxy: Proxy,
    tasks: TaskSet,
    /// The leader's last feed, while the node has members or native tasks.
    feed: watch::Sender<Option<Arc<Feed>>>,
    /// Notified when a certificate request has succeeded or failed.
    signed: Notify,
    /// The causes for which members lack their current configuration.
    problems: watch::Sender<BTreeMap<AllocId, String>>,
    native_leaves: native::Leaves,
}

impl Node {
    pub(super) fn new(cx: &Arc<Context>) -> Arc<Self> {
        Arc::new(Self {
            cx: Arc::clone(cx),
            proxy: Proxy::new(cx.config.data_dir.join(DIR), "/proc/self/exe"),
            tasks: TaskSet::new("connect", &cx.tasks.stop_token()),
            feed: watch::Sender::default(),
            signed: Notify::new(),
            problems: watch::Sender::default(),
            native_leaves: native::Leaves::default(),
        })
    }

    /// Starts the controller, if the agent has a client.
    pub(super) fn start(self: &Arc<Self>) {
        let Some(client) = self.cx.node.clone() else { return };
        let (node, stop) = (Arc::clone(self), self.tasks.stop_token());
        self.tasks.spawn("controller", async move {
            tokio::select! {
                () = stop.cancelled() => {}
                () = node.follow_feed(&client) => {}
                () = Box::pin(controller::run(&node, &client)) => {}
            }
        });
    }

    /// Stops the proxy, after a shutdown has stopped the tasks.
    pub(super) async fn stop_proxy(&self) {
        self.tasks.shutdown(STOP_TIMEOUT).await;
        self.proxy.stop().await;
    }

    pub(super) async fn status(&self) -> ConnectNode {
        let status = self.proxy.status().await;
        let describe = |id: &AllocId, text: &str| format!("allocation {}: {text}", id.short());
        let mut problems: Vec<String> =
            self.problems.borrow().iter().map(|(id, cause)| describe(id, cause)).collect();
        for (id, alloc) in &status.allocations {
            let failed = alloc.errors.iter().map(|(upstream, cause)| {
                describe(id, &format!("the last connection to {upstream} failed: {cause}"))
            });
            problems.extend(failed);
        }
        ConnectNode {
            status: if status.pid.is_some() { "running" } else { "stopped" }.to_owned(),
            pid: status.pid.unwrap_or_default(),
            connections: status.allocations.values().map(|alloc| alloc.connections).sum(),
            denied: status.allocations.values().map(|alloc| alloc.denied).sum(),
            problems,
            ..ConnectNode::default()
        }
    }

    async fn follow_feed(&self, client: &ClientEndpoint) {
        let mut known: Option<String> = None;
        while self.wait_for_use(client, true).await {
            let next = tokio::select! {
                next = self.cx.next_catalog::<Feed>("connect/catalog", known.as_deref()) => {
                    Some(next)
                }
                _ = self.wait_for_use(client, false) => None,
            };
            known = next.as_ref().map(|next| next.digest.clone());
            let next = next.map(|next| Arc::new(next.value));
            let previous = self.feed.send_replace(next.clone());
            if previous.zip(next).is_some_and(|(old, new)| old.base.roots != new.base.roots) {
                self.native_leaves.retain(|_| false);
            }
        }
    }

    /// Waits until Connect is used on the node, or is not, and meanwhile drops the certificates of
    /// native tasks that have stopped. Returns false if the client has stopped.
    async fn wait_for_use(&self, client: &ClientEndpoint, is_used: bool) -> bool {
        let (mut members, mut native) = (client.connect_members(), client.native_allocs());
        loop {
            self.native_leaves.retain(|alloc| native.borrow().contains_key(alloc));
            let has_members = !members.borrow().is_empty();
            let has_native = !native.borrow().is_empty();
            if (has_members || has_native) == is_used {
                return true;
            }
            let changed = tokio::select! {
                changed = members.changed() => changed,
                changed = native.changed() => changed,
            };
            if changed.is_err() {
                return false;
            }
        }
    }
}
