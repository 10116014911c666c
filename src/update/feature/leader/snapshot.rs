//! The snapshot of a job's volumes, which stays on their nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use stead_backup::feature::node as volumes;
use stead_backup::local::inventory;
use stead_backup::manifest::{Item, JobRef, Kind};
use stead_feature::{Store, fail};
use stead_http::node_api::NodeApiResult;
use stead_model::named_volume::Backing;
use stead_model::volume_use::VolumeUse;
use stead_model::{Job, Node, NodeId, host_data};
use stead_sys::error::ErrorKind;

use crate::feature::{RECORDS, Updates};
use crate::record::{Journal, Record};

/// The prefix of the IDs of snapshots on the nodes.
const ID_PREFIX: &str = "update-";

fn id(journal: &Journal) -> String {
    format!("{ID_PREFIX}{}", journal.run.id)
}

fn node(store: &Store, id: &NodeId) -> NodeApiResult<Arc<Node>> {
    let node = store.0.state().node(id).cloned();
    node.ok_or_else(|| fail(ErrorKind::NotFound, format!("node {} no longer exists", id.short())))
}

/// The volumes of a job.
#[derive(Debug, Default)]
pub(crate) struct Selection {
    /// The host paths of those that only this job uses, by node.
    pub volumes: BTreeMap<NodeId, Vec<String>>,
    /// The names of those that another job uses, or uses a part of.
    pub shared: BTreeSet<String>,
}

/// Selects the volumes for the snapshot. A rollback of a shared volume would discard the writes of
/// another job.
pub(super) async fn select(cx: &Updates, store: &Store, job: &Job) -> NodeApiResult<Selection> {
    let nodes: BTreeSet<NodeId> = {
        let (state, key) = (store.0.state(), job.key());
        let allocs = state.allocs_by_job(&key).filter(|alloc| {
            let is_written = |used: &VolumeUse| used.writes && used.backing == Backing::Local;
            let has_data = VolumeUse::of_alloc(alloc).iter().any(is_written)
                || alloc.group().is_some_and(|it| host_data::writable_paths(it).next().is_some());
            has_data && !alloc.is_server_terminal() && alloc.next_allocation.is_empty()
        });
        allocs.map(|alloc| alloc.node_id.clone()).collect()
    };
    let is_own = |user: &JobRef| user.namespace == job.namespace && user.id == job.id;
    let mut selected = Selection::default();
    for id in nodes {
        let node = node(store, &id)?;
        discard_leftovers(cx, store, &node).await?;
        let mut items = volumes::inventory(&cx.backups, &node).await?;
        items.retain(|item| item.kind == Kind::Volume && !item.host_path.is_empty());
        for item in items.iter().filter(|item| item.jobs.iter().any(is_own)) {
            let path = Path::new(&item.host_path);
            let is_foreign_part = |other: &Item| {
                Path::new(&other.host_path).starts_with(path) && !other.jobs.iter().all(is_own)
            };
            if !items.iter().any(is_foreign_part) {
                selected.volumes.entry(id.clone()).or_default().push(item.host_path.clone());
            } else if !inventory::is_system(path) {
                selected.shared.insert(item.name.clone());
            }
        }
    }
    Ok(selected)
}

/// Deletes the snapshots of earlier updates that ended while the node was unreachable.
async fn discard_leftovers(cx: &Updates, store: &Store, node: &Arc<Node>) -> NodeApiResult<()> {
    let records = store.list::<Record>(RECORDS)?;
    let kept: Vec<String> = records.values().filter_map(|it| it.kept.as_ref()).map(id).collect();
    for pending in volumes::pending(&cx.backups, node).await? {
        if pending.starts_with(ID_PREFIX) && !kept.contains(&pending) {
            volumes::commit(&cx.backups, node, &pending, "update", true).await?;
        }
    }
    Ok(())
}

/// Takes the snapshot. No task of the job may run.
pub(super) async fn take(cx: &Updates, store: &Store, journal: &Journal) -> NodeApiResult<()> {
    for (node_id, paths) in &journal.volumes {
        volumes::snapshot(&cx.backups, &node(store, node_id)?, &id(journal), paths).await?;
    }
    Ok(())
}

/// Replaces the volumes with the snapshot. No task of the job may run.
pub(crate) async fn restore(cx: &Updates, store: &Store, journal: &Journal) -> NodeApiResult<()> {
    for node_id in journal.volumes.keys() {
        volumes::rollback(&cx.backups, &node(store, node_id)?, &id(journal)).await?;
    }
    Ok(())
}

/// Deletes the snapshot, or the data that it has replaced. Continues after a failure.
pub(super) async fn discard(cx: &Updates, store: &Store, journal: &Journal) -> NodeApiResult<()> {
    let mut result = Ok(());
    for node_id in journal.volumes.keys() {
        let Ok(node) = node(store, node_id) else { continue };
        result = result
            .and(volumes::commit(&cx.backups, &node, &id(journal), "update", true).await.map(drop));
    }
    result
}
