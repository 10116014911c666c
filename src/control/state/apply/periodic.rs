//! Records the last launch of each periodic job. The record outlives garbage-collected children.

use std::sync::Arc;

use serde_json::json;
use stead_model::{Job, JobKey};

use super::transaction::Transaction;
use crate::command::RowTable;
use crate::key::job_row_key;
use crate::row::Row;

/// Records a launch if `child` is an instance of a periodic job.
pub(super) fn record(tx: &mut Transaction<'_>, parent: &JobKey, child: &Job) {
    if child.dispatched || tx.state.job(parent).is_none_or(|parent| parent.periodic.is_none()) {
        return;
    }
    let key: Arc<str> = job_row_key(parent).into();
    let existing = tx.state.row(RowTable::PeriodicLaunches, &key);
    let created = existing.map_or(tx.index, |row| row.create_index);
    let value = json!({
        "Namespace": &*parent.namespace,
        "ID": &*parent.id,
        "Launch": tx.time.0,
    });
    if let Some(row) = Row::new(value, created, tx.index) {
        tx.put_row(RowTable::PeriodicLaunches, key, row);
    }
}

/// Deletes a job's launch record.
pub(super) fn remove(tx: &mut Transaction<'_>, key: &JobKey) {
    tx.remove_row(RowTable::PeriodicLaunches, &Arc::from(job_row_key(key)));
}
