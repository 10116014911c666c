//! Applies changes to plain JSON rows (namespaces, node pools, configuration) and the cluster ID.

use std::sync::Arc;

use serde_json::{Value, json};
use stead_model::Index;

use super::transaction::Transaction;
use super::{host_volume, region};
use crate::command::{ApplyError, Reply, RowTable};
use crate::row::Row;

/// Writes a row, unless `check_index` differs from its modify index.
pub(super) fn put(
    tx: &mut Transaction<'_>,
    table: RowTable,
    key: &str,
    value: &Value,
    check_index: Option<Index>,
) -> Result<Reply, ApplyError> {
    let existing = tx.state.row(table, key).cloned();
    let current = existing.as_ref().map_or(0, |row| row.modify_index);
    if check_index.is_some_and(|expected| expected != current) {
        return Err(ApplyError::Conflict(format!("`{key}` was changed at index {current}")));
    }
    let created = existing.map_or(tx.index, |row| row.create_index);
    let Some(row) = Row::new(value.clone(), created, tx.index) else {
        return Err(ApplyError::Invalid(format!("`{key}` is not a JSON object")));
    };
    tx.put_row(table, key.into(), row);
    if let Some(row) = tx.state.row(table, key).cloned() {
        host_volume::follow_row(tx, table, key, &row);
    }
    region::follow_row(tx, table, key);
    Ok(Reply::Done)
}

/// Deletes a row.
pub(super) fn delete(
    tx: &mut Transaction<'_>,
    table: RowTable,
    key: &str,
) -> Result<Reply, ApplyError> {
    let removed = tx.remove_row(table, &Arc::from(key));
    let removed = removed.ok_or_else(|| ApplyError::NotFound(format!("`{key}` not found")))?;
    host_volume::follow_row(tx, table, key, &removed);
    Ok(Reply::Done)
}

/// Creates a node pool if it does not exist. As in Nomad, the first node that names a pool creates
/// it.
pub(super) fn ensure_pool(tx: &mut Transaction<'_>, name: &str) {
    if name.is_empty() || tx.state.row(RowTable::NodePools, name).is_some() {
        return;
    }
    let value =
        json!({ "Name": name, "Description": "", "Meta": null, "SchedulerConfiguration": null });
    if let Some(row) = Row::new(value, tx.index, tx.index) {
        tx.put_row(RowTable::NodePools, name.into(), row);
    }
}

/// Sets the cluster ID unless it is already set.
pub(super) fn set_cluster_id(tx: &mut Transaction<'_>, id: &str) -> Reply {
    if tx.state.cluster_id().is_none() {
        tx.set_cluster_id(id);
    }
    Reply::Done
}
