//! Keeps dynamic host volumes in step with their nodes, records the claims of sticky volumes, and
//! checks the volumes of a plan.

use std::collections::BTreeSet;
use std::sync::Arc;

use stead_model::host_volume::{HostVolume, TaskGroupClaim, VolumeState};
use stead_model::volume_claim::VolumeClaims;
use stead_model::volume_use::{VolumeUse, needs_own_copies};
use stead_model::{AllocId, Allocation, JobType, Node, NodeId, NodeStatus, Plan};

use super::transaction::Transaction;
use crate::command::RowTable;
use crate::host_volumes::record_key;
use crate::records::{RECORD_TABLE, Record};
use crate::row::Row;
use crate::tables::State;

/// Updates the volumes of a node that has changed.
pub(super) fn follow_node(tx: &mut Transaction<'_>, id: &NodeId) {
    for volume in tx.state.host_volumes_on(id) {
        refresh(tx, &volume);
    }
}

/// Updates the volumes of a node that was removed. Their records remain, so that no job starts on an
/// empty copy, unless the node has opted out.
pub(super) fn follow_removal(tx: &mut Transaction<'_>, node: &Node) {
    if !node.gc_volumes_on_node_gc {
        return follow_node(tx, &node.id);
    }
    for volume in tx.state.host_volumes_on(&node.id) {
        remove::<HostVolume>(tx, &record_key(&volume.namespace, &volume.id));
        remove_claims(tx, &volume);
    }
}

/// Updates all volumes after a restore, which may bring back some that were deleted.
pub(super) fn follow_restore(tx: &mut Transaction<'_>) {
    for volume in tx.state.host_volumes("*").collect::<Vec<_>>() {
        refresh(tx, &volume);
    }
}

/// Reacts to a row that was written or deleted, if it is a volume.
pub(super) fn follow_row(tx: &mut Transaction<'_>, table: RowTable, key: &str, row: &Row) {
    if table == RECORD_TABLE
        && key.starts_with(HostVolume::PREFIX)
        && let Ok(volume) = stead_sys::json::from_ref::<HostVolume>(&row.value)
    {
        if tx.state.row(table, key).is_some() {
            refresh(tx, &volume);
        } else {
            remove_claims(tx, &volume);
        }
    }
}

/// Derives the state, the pool and the path of a volume from its node.
fn refresh(tx: &mut Transaction<'_>, stored: &HostVolume) {
    let mut volume = stored.clone();
    let node = tx.state.node(&volume.node_id);
    if let Some(node) = node {
        volume.node_pool.clone_from(&node.node_pool);
    }
    let alive = node.filter(|node| node.status != NodeStatus::Down);
    let listed = alive.and_then(|node| node.host_volumes.get(&volume.node_key()));
    match listed.filter(|info| info.id == volume.id) {
        Some(info) => {
            volume.state = VolumeState::Ready;
            volume.host_path.clone_from(&info.path);
        }
        None if volume.state == VolumeState::Pending => {}
        None => volume.state = VolumeState::Unavailable,
    }
    if volume != *stored {
        put(tx, &record_key(&volume.namespace, &volume.id), &volume);
    }
}

/// Claims the sticky volumes of a new allocation for its group.
pub(super) fn claim(tx: &mut Transaction<'_>, alloc: &Allocation) {
    let has_sticky = alloc.group().is_some_and(|group| group.volumes.values().any(|v| v.sticky));
    let Some(job) = alloc.job.as_deref().filter(|_| has_sticky) else { return };
    let Some(node) = tx.state.node(&alloc.node_id).cloned() else { return };
    if matches!(job.kind, JobType::System | JobType::Sysbatch) {
        return;
    }
    let job_id = VolumeClaims::owner(job).id.to_string();
    for used in VolumeUse::of_alloc(alloc).into_iter().filter(VolumeUse::is_sticky) {
        let located = used.locate(&node, &alloc.namespace);
        let Some((_, info)) = located.filter(|(_, info)| !info.id.is_empty()) else { continue };
        // The derived ID gives a group one claim for each volume.
        let name = format!("{}\0{job_id}\0{}", info.id, alloc.task_group);
        let claim = TaskGroupClaim {
            id: uuid::Uuid::new_v5(&uuid::Uuid::NAMESPACE_OID, name.as_bytes()).to_string(),
            namespace: alloc.namespace.clone(),
            job_id: job_id.clone(),
            task_group_name: alloc.task_group.clone(),
            alloc_id: alloc.id.clone(),
            volume_id: info.id.clone(),
            volume_name: used.name.clone(),
            ..TaskGroupClaim::default()
        };
        put(tx, &record_key(&claim.namespace, &claim.id), &claim);
    }
}

fn remove_claims(tx: &mut Transaction<'_>, volume: &HostVolume) {
    let claims = tx.state.task_group_claims(&volume.namespace);
    for claim in claims.filter(|claim| claim.volume_id == volume.id).collect::<Vec<_>>() {
        remove::<TaskGroupClaim>(tx, &record_key(&claim.namespace, &claim.id));
    }
}

fn put<T: Record>(tx: &mut Transaction<'_>, key: &str, record: &T) {
    let key = T::row_key(key);
    let created = tx.state.row(RECORD_TABLE, &key).map_or(tx.index, |row| row.create_index);
    let value = serde_json::to_value(record).unwrap_or_default();
    if let Some(row) = Row::new(value, created, tx.index) {
        tx.put_row(RECORD_TABLE, key.into(), row);
    }
}

fn remove<T: Record>(tx: &mut Transaction<'_>, key: &str) {
    tx.remove_row(RECORD_TABLE, &Arc::from(T::row_key(key)));
}

/// Checks the new allocations among `placed` against the changes since the plan's snapshot.
pub(super) fn check_plan(
    state: &State,
    plan: &Plan,
    node: &Node,
    placed: &[Allocation],
) -> Result<(), String> {
    for alloc in placed.iter().filter(|alloc| state.alloc(&alloc.id).is_none()) {
        for used in VolumeUse::of_alloc(alloc) {
            let check = PlanCheck { state, plan, node, alloc, used: &used };
            let result = check.access().and_then(|()| check.location());
            result.map_err(|reason| format!("host volume `{}`: {reason}", used.name))?;
        }
    }
    Ok(())
}

/// One volume of one new allocation.
struct PlanCheck<'a> {
    state: &'a State,
    plan: &'a Plan,
    node: &'a Node,
    alloc: &'a Allocation,
    used: &'a VolumeUse,
}

impl PlanCheck<'_> {
    /// Returns the allocations that the plan stops.
    fn stopped(&self) -> BTreeSet<&AllocId> {
        let parts = self.plan.node_update.values().chain(self.plan.node_preemptions.values());
        parts.flatten().map(|alloc| &alloc.id).collect()
    }

    /// Checks that a dynamic volume still allows the request.
    fn access(&self) -> Result<(), String> {
        let Self { state, node, alloc, used, .. } = *self;
        let located = used.locate(node, &alloc.namespace);
        let Some((_, info)) = located.filter(|(_, info)| !info.id.is_empty()) else {
            return Ok(());
        };
        if used.request.is_some() {
            let volume = state.host_volume(&alloc.namespace, &info.id);
            used.check_capability(&volume.ok_or("it was deleted")?)?;
        }
        let stopped = self.stopped();
        let writer = state.allocs_by_node_non_terminal(&node.id).find(|other| {
            other.namespace == alloc.namespace
                && !stopped.contains(&other.id)
                && VolumeUse::of_alloc(other).iter().any(|theirs| used.conflicts_with(theirs))
        });
        writer.map_or(Ok(()), |other| Err(format!("job `{}` writes it", other.job_id)))
    }

    /// Checks that a named volume was not given to another node since the plan's snapshot.
    fn location(&self) -> Result<(), String> {
        let Self { state, plan, node, alloc, used } = *self;
        let may_copy = || {
            let owner = alloc.job.as_deref().zip(alloc.group());
            owner.is_some_and(|(job, group)| needs_own_copies(job, group))
        };
        if !used.is_pinned_by_name() || used.locate(node, &alloc.namespace).is_some() || may_copy()
        {
            return Ok(());
        }
        let volumes = state.host_volumes(&alloc.namespace).filter(|volume| used.selects(volume));
        let mut holders: Vec<_> = volumes.map(|one| (one.node_id, one.create_index)).collect();
        if holders.is_empty() {
            let (users, stopped) = (state.named_volume_users(&alloc.namespace), self.stopped());
            let users = users.into_iter().filter(|user| user.name == used.name);
            let users = users.filter(|user| !stopped.contains(&user.alloc_id));
            holders.extend(users.map(|user| (user.node_id, user.create_index)));
        }
        // The scheduler has seen the older holders. 0.1.0 ignored them, and its plans stay valid.
        let is_new = holders.iter().any(|(_, created)| *created > plan.snapshot_index);
        if is_new && holders.iter().all(|(holder, _)| *holder != node.id) {
            return Err("it is on another node".to_owned());
        }
        Ok(())
    }
}
