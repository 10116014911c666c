//! Measures this host's disks, and on the leader collects the measurements of all nodes.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use futures::future::join_all;
use http::Method;
use nix::sys::statvfs::statvfs;
use stead_alert::detect::disks::{self, Disk};
use stead_http::Body;
use stead_model::{Node, NodeStatus};
use stead_sys::tasks;

use super::{Maintenance, Store, now};
use crate::agent::maintenance::calls::read_json;

const INTERVAL: Duration = Duration::from_secs(10);
const QUERY_TIMEOUT: Duration = Duration::from_secs(10);

/// Checks the disks of all nodes, and those of this server if it is not a node.
pub(super) async fn watch(cx: &Maintenance, store: &Store) {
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
        hosts.sort_by(|a, b| (&a.0, a.1.is_none()).cmp(&(&b.0, b.1.is_none())));
        hosts.dedup_by(|a, b| a.0 == b.0);
        cx.alerts.journal.edit(store, |ledger| disks::scan(ledger, &hosts, now()));
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Returns the name of a node, and its disks if it responds.
async fn query(cx: &Maintenance, node: &Arc<Node>) -> (String, Option<Vec<Disk>>) {
    let call = async {
        if node.status == NodeStatus::Down {
            return None;
        }
        let body = cx.call_node(node, Method::GET, "client/alerts/disks", Body::empty()).await;
        read_json::<Vec<Disk>>(body.ok()?).await.ok()
    };
    (node.name.clone(), tokio::time::timeout(QUERY_TIMEOUT, call).await.ok().flatten())
}

/// Measures the local file systems and that of the data directory.
pub(super) async fn measure(cx: &Maintenance) -> io::Result<Vec<Disk>> {
    let data_dir = cx.config.data_dir.clone();
    tasks::blocking(move || {
        let mounts = fs::read("/proc/self/mounts")?;
        let paths = disks::mount_points(&String::from_utf8_lossy(&mounts));
        let mut found: Vec<_> = paths.iter().filter_map(|it| measure_one(Path::new(it))).collect();
        // Btrfs subvolumes have their own device numbers, but the size of their file system.
        let is_new = |data: &Measured| {
            found.iter().all(|it| it.device != data.device && it.blocks != data.blocks)
        };
        let data = measure_one(&data_dir).filter(is_new);
        found.extend(data);
        Ok(found.into_iter().map(|it| it.disk).collect())
    })
    .await
}

struct Measured {
    device: u64,
    blocks: u64,
    disk: Disk,
}

fn measure_one(path: &Path) -> Option<Measured> {
    let (stats, device) = (statvfs(path).ok()?, fs::metadata(path).ok()?.dev());
    let bytes = |blocks: u64| blocks.saturating_mul(stats.fragment_size());
    let disk = Disk {
        path: path.to_string_lossy().into_owned(),
        used: bytes(stats.blocks().saturating_sub(stats.blocks_free())),
        available: bytes(stats.blocks_available()),
        used_inodes: stats.files().saturating_sub(stats.files_free()),
        free_inodes: stats.files_free(),
    };
    Some(Measured { device, blocks: stats.blocks(), disk })
}
