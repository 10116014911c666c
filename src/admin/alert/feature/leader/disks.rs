//! Collects the measurements of the disks of all nodes.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use stead_feature::{Store, now};
use stead_model::{Node, NodeStatus};
use stead_sys::sort::Order as _;

use crate::detect::disks::{self, Disk};
use crate::feature::Alerts;
use crate::feature::node::measure;

const INTERVAL: Duration = Duration::from_secs(10);
const QUERY_TIMEOUT: Duration = Duration::from_secs(10);

/// Checks the disks of all nodes, and those of this server if it is not a node.
pub(crate) async fn watch(cx: &Alerts, store: &Store) {
    let stop = cx.tasks.stop_token();
    while !stop.is_cancelled() {
        let nodes: Vec<Arc<Node>> = store.0.state().nodes().cloned().collect();
        let mut hosts = join_all(nodes.iter().map(|node| query(cx, node))).await;
        for server in store.0.raft().members() {
            if hosts.iter().all(|(name, _)| *name != server.member.name) {
                let is_own = server.id == store.0.raft().id();
                hosts
                    .push((server.member.name, if is_own { measure(cx).await.ok() } else { None }));
            }
        }
        // A host that was installed again has an old node of the same name, without a report.
        hosts.order_by(|a, b| (&a.0, a.1.is_none()).cmp(&(&b.0, b.1.is_none())));
        hosts.dedup_by(|a, b| a.0 == b.0);
        cx.journal.edit(store, |ledger| disks::scan(ledger, &hosts, now()));
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Returns the name of a node, and its disks if it responds.
async fn query(cx: &Alerts, node: &Arc<Node>) -> (String, Option<Vec<Disk>>) {
    let call = async {
        if node.status == NodeStatus::Down {
            return None;
        }
        cx.get_node(node, "client/alerts/disks").await.ok()
    };
    (node.name.clone(), tokio::time::timeout(QUERY_TIMEOUT, call).await.ok().flatten())
}
