//! The snapshot of the volumes that the updated tasks can write. It is staged beside the volumes
//! during the update, and in the trash afterwards. [`super::shared`] has those of several jobs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use stead_backup::feature::node as volumes;
use stead_backup::local::uses;
use stead_backup::manifest::{Item, JobRef};
use stead_feature::{Store, fail};
use stead_http::node_api::{NodeApiError, NodeApiResult};
use stead_model::{JobKey, Node, NodeId, NodeStatus, project};
use stead_sys::error::{Error, ErrorKind};
use stead_sys::escape::ShellWord;
use stead_view::TrashEntry;

use crate::feature::{RECORDS, Updates};
use crate::record::{Journal, Record};

/// The prefix of the IDs of snapshots on the nodes.
pub(super) const ID_PREFIX: &str = "update-";
/// Exists while a node may have a copy that its update has failed to move to the trash.
pub(super) const LEFTOVERS: &str = "updates/leftovers";

fn id(journal: &Journal) -> String {
    format!("{ID_PREFIX}{}", journal.run.id)
}

pub(super) fn node(store: &Store, id: &NodeId) -> NodeApiResult<Arc<Node>> {
    let node = store.0.state().node(id).cloned();
    node.ok_or_else(|| fail(ErrorKind::NotFound, format!("node {} no longer exists", id.short())))
}

/// The volumes that the updated tasks can write.
#[derive(Debug, Default)]
pub(super) struct Selection {
    /// Those that only this job uses, by node.
    pub volumes: BTreeMap<NodeId, Vec<Item>>,
    /// The groups that stop while `volumes` are copied or replaced.
    pub groups: BTreeSet<String>,
    /// The names of those that another job uses, or uses a part of.
    pub shared: BTreeSet<String>,
    /// The host paths of `shared`, by node.
    pub shared_paths: BTreeMap<NodeId, Vec<String>>,
}

/// Returns the nodes with the data of the updated tasks.
fn data_nodes(store: &Store, journal: &Journal) -> BTreeSet<NodeId> {
    let (state, key) = (store.0.state(), journal.key());
    let is_updated = |group: &str| journal.run.changes.iter().any(|change| change.group == group);
    let allocs = state.allocs_by_job(&key).filter(|alloc| {
        is_updated(&alloc.task_group)
            && !alloc.is_server_terminal()
            && alloc.next_allocation.is_empty()
    });
    let claims = store.0.volume_claims(&key).into_iter().filter(|it| is_updated(&it.group));
    if let Some(job) = state.job(&key).filter(|job| job.is_parent()) {
        // The next run can be on any node.
        let mut groups = job.task_groups.iter().filter(|group| is_updated(&group.name));
        if !groups.any(|group| uses::declared(job, group, 0).iter().any(|it| it.writes)) {
            return BTreeSet::new();
        }
        let ready = state.nodes().filter(|node| node.status == NodeStatus::Ready);
        let claimed = claims.map(|claim| claim.node_id).filter(|id| state.node(id).is_some());
        return ready.map(|node| node.id.clone()).chain(claimed).collect();
    }
    let candidates: [BTreeSet<NodeId>; 3] = [
        allocs.map(|alloc| alloc.node_id.clone()).collect(),
        claims.map(|claim| claim.node_id).collect(),
        journal.volumes.keys().cloned().collect(),
    ];
    candidates.into_iter().find(|nodes| !nodes.is_empty()).unwrap_or_default()
}

/// Selects the volumes for the snapshot. A rollback of a shared volume would discard the writes of
/// another job. The runs of a periodic or parameterized job count as other jobs.
pub(super) async fn select(
    cx: &Updates,
    store: &Store,
    journal: &Journal,
    tasks: &[(String, String)],
) -> NodeApiResult<Selection> {
    let (key, mut selected) = (journal.key(), Selection::default());
    let is_own = |user: &JobRef| *user.namespace == *key.namespace && *user.id == *key.id;
    let is_parent = store.0.state().job(&key).is_some_and(|job| job.is_parent());
    for id in data_nodes(store, journal).into_iter().filter(|_| !tasks.is_empty()) {
        let node = node(store, &id)?;
        retire_leftovers(cx, store, &node).await?;
        for written in volumes::written_by(&cx.backups, &node, &key, tasks).await? {
            selected.groups.extend(tasks.iter().map(|(group, _)| group.clone()));
            let mut others =
                written.other_users.iter().map(|(job, ..)| job).filter(|it| !is_own(it));
            if !is_parent && others.clone().all(|job| is_one_off(store, job)) {
                if let Some(job) = others.next() {
                    return Err(used_by_one_off(&written.item.name, job));
                }
                selected.groups.extend(written.other_users.into_iter().map(|(_, group, _)| group));
                selected.volumes.entry(id.clone()).or_default().push(written.item);
            } else {
                selected.shared.insert(written.item.name);
                selected.shared_paths.entry(id.clone()).or_default().push(written.item.host_path);
            }
        }
    }
    Ok(selected)
}

/// Whether `user` is the job of a `compose run`. Its container can outlive a purge by a moment.
fn is_one_off(store: &Store, user: &JobRef) -> bool {
    let state = store.0.state();
    let job = state.job(&JobKey::new(user.namespace.as_str(), user.id.as_str()));
    user.id.contains(project::ONE_OFF_INFIX) && job.is_none_or(|job| project::is_one_off(job))
}

fn used_by_one_off(volume: &str, job: &JobRef) -> NodeApiError {
    let text =
        format!("a container of `compose run` uses {volume}, so a rollback could not restore it");
    let hint = format!("wait until it exits, or run `stead job stop {}`", ShellWord(&job.id));
    Error::conflict(text).hint(hint).into()
}

/// Applies [`retire_leftovers`] to all nodes, if one may have any. Returns whether that is done.
pub(super) async fn retire_all_leftovers(cx: &Updates, store: &Store) -> bool {
    if !store.contains(LEFTOVERS) {
        return true;
    }
    let (nodes, mut is_done): (Vec<Arc<Node>>, _) =
        (store.0.state().nodes().cloned().collect(), true);
    for node in &nodes {
        is_done &=
            node.status == NodeStatus::Ready && retire_leftovers(cx, store, node).await.is_ok();
    }
    is_done && store.delete(LEFTOVERS).await.is_ok()
}

/// Moves the copies of the updates that finished while the node was unreachable to the trash.
async fn retire_leftovers(cx: &Updates, store: &Store, node: &Arc<Node>) -> NodeApiResult<()> {
    let records = store.list::<Record>(RECORDS)?;
    let kept = records.values().filter_map(|it| it.kept.as_ref()).filter(|it| it.keeps_snapshot);
    let kept: Vec<String> = kept.map(id).collect();
    for pending in volumes::pending(&cx.backups, node).await? {
        if pending.starts_with(ID_PREFIX) && !kept.contains(&pending) {
            volumes::commit(&cx.backups, node, &pending, "an earlier image update", true).await?;
        }
    }
    Ok(())
}

/// Takes the snapshot. No task may use the volumes.
pub(super) async fn take(cx: &Updates, store: &Store, journal: &Journal) -> NodeApiResult<()> {
    for (node_id, paths) in &journal.volumes {
        volumes::snapshot(&cx.backups, &node(store, node_id)?, &id(journal), paths).await?;
    }
    Ok(())
}

fn unavailable(name: &str) -> NodeApiError {
    let text = format!(
        "the snapshot of {name} is no longer on the volume's node, or the job is not the volume's \
         only user"
    );
    Error::conflict(text).hint("see `stead trash list`, or use `stead backup restore`").into()
}

/// Stages the snapshot of the `earlier` update for the rollback of `journal`, and reduces `selected`
/// to the nodes that have a part of it. Fails unless the snapshot is complete.
pub(super) async fn stage(
    cx: &Updates,
    store: &Store,
    journal: &Journal,
    earlier: &Journal,
    selected: &mut Selection,
) -> NodeApiResult<()> {
    let mut missing: Vec<&String> = earlier.volumes.values().flatten().collect();
    let mut parts: BTreeMap<NodeId, Vec<String>> = BTreeMap::new();
    for (node_id, items) in &selected.volumes {
        let node = node(store, node_id)?;
        let mut found: Vec<(String, String)> = Vec::new();
        if !earlier.keeps_snapshot {
            let entries = volumes::trash(&cx.backups, &node).await?.into_iter().filter(|entry| {
                entry.is_snapshot
                    && entry.operation == id(earlier)
                    && items.iter().any(|item| item.host_path == entry.host_path)
            });
            found.extend(entries.map(|entry| (entry.name, entry.id)));
        } else if volumes::pending(&cx.backups, &node).await?.contains(&id(earlier)) {
            found.extend(items.iter().map(|item| (item.host_path.clone(), String::new())));
        }
        for (name, entry) in found {
            if let Some(at) = missing.iter().position(|wanted| **wanted == name) {
                missing.swap_remove(at);
                parts.entry(node_id.clone()).or_default().push(entry);
            }
        }
    }
    if let Some(name) = missing.first() {
        return Err(unavailable(name));
    }
    selected.volumes.retain(|node, _| parts.contains_key(node));
    for (node_id, entries) in parts.iter().filter(|_| !earlier.keeps_snapshot) {
        volumes::stage_trash(&cx.backups, &node(store, node_id)?, &id(journal), entries).await?;
    }
    Ok(())
}

/// Replaces the volumes with the snapshot. No task may use them. `is_undo` for a manual rollback.
pub(super) async fn restore(
    cx: &Updates,
    store: &Store,
    journal: &Journal,
    is_undo: bool,
) -> NodeApiResult<()> {
    for node_id in journal.volumes.keys() {
        let (node, id) = (node(store, node_id)?, id(journal));
        if is_undo {
            volumes::swap(&cx.backups, &node, &id).await?;
        } else {
            volumes::roll_back_failed_update(&cx.backups, &node, &id).await?;
        }
    }
    Ok(())
}

/// Moves the snapshot, or the data that it has replaced, to the trash. Deletes it unless `keep`.
pub(super) async fn retire(
    cx: &Updates,
    store: &Store,
    journal: &Journal,
    keep: bool,
) -> NodeApiResult<Vec<TrashEntry>> {
    let update = format!("image update {:.8} of job {}", journal.run.id, journal.run.job_id);
    let cause = if journal.failure.is_empty() { update } else { format!("rollback of {update}") };
    let mut entries = Vec::new();
    for node_id in journal.volumes.keys() {
        let Ok(node) = node(store, node_id) else { continue };
        entries.extend(volumes::commit(&cx.backups, &node, &id(journal), &cause, keep).await?);
    }
    Ok(entries)
}
