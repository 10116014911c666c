//! Applies a snapshot restore: collects the chunks, then replaces the state. `crate::restore` has a
//! diagram of the steps.

use std::sync::Arc;

use stead_model::{Allocation, Node, NodeStatus};

use super::row::ensure_pool;
use super::transaction::Transaction;
use crate::command::{ApplyError, Reply, RowTable};
use crate::key::Table;
use crate::login::ACL_PREFIX;
use crate::restore::{RestoreChunk, RestoreStep};
use crate::tables::State;

pub(super) fn apply(tx: &mut Transaction<'_>, step: &RestoreStep) -> Result<Reply, ApplyError> {
    match step {
        RestoreStep::Begin { id, index } => {
            tx.state.index = tx.index.max(*index);
            tx.clear_restore_chunks();
            tx.put_restore_chunk(RestoreChunk { id: id.clone(), number: 0, rows: Vec::new() });
        }
        RestoreStep::Rows(chunk) => {
            check_chunk_count(tx.state, &chunk.id, chunk.number as usize)?;
            tx.put_restore_chunk(chunk.clone());
        }
        RestoreStep::End { id, parts } => {
            check_chunk_count(tx.state, id, *parts)?;
            let restored = restored(tx)?;
            *tx.state = restored;
            tx.is_replaced = true;
            let pools: Vec<_> = tx.state.nodes().map(|node| node.node_pool.clone()).collect();
            for pool in &pools {
                ensure_pool(tx, pool);
            }
            super::host_volume::follow_restore(tx);
        }
        RestoreStep::Forget => tx.clear_restore_chunks(),
    }
    Ok(Reply::Done)
}

/// Checks that restore `id` is in progress and has exactly `parts` chunks.
fn check_chunk_count(state: &State, id: &str, parts: usize) -> Result<(), ApplyError> {
    let is_same_restore = state.restore_chunks.get(&0).is_some_and(|first| first.id == id);
    if is_same_restore && state.restore_chunks.len() == parts {
        return Ok(());
    }
    let text = "the restore was aborted or superseded by another; start it again";
    Err(ApplyError::Conflict(text.to_owned()))
}

/// Builds the state from the received chunks, at the current index.
fn restored(tx: &Transaction<'_>) -> Result<State, ApplyError> {
    let mut state = State::new();
    for row in tx.state.restore_chunks.values().flat_map(|chunk| &chunk.rows) {
        // A snapshot from a newer version may contain unknown tables.
        let Some(table) = Table::named(&row.0) else { continue };
        let restored = state.restore_row(table, &row.1, row.2.get());
        restored.map_err(|error| ApplyError::Invalid(error.to_string()))?;
    }
    // Nodes from the snapshot are not ready until they send a heartbeat. Currently registered nodes
    // override the snapshot.
    for node in state.nodes.values().cloned().collect::<Vec<_>>() {
        state.insert_node(Node { status: NodeStatus::Initializing, ..Node::clone(&node) });
    }
    for node in tx.state.nodes.values() {
        state.nodes.insert(node.id.clone(), Arc::clone(node));
    }
    // Bump the index, so that nodes which have seen newer updates fetch these allocations again.
    for alloc in state.allocs.values().cloned().collect::<Vec<_>>() {
        let alloc = Allocation { alloc_modify_index: tx.index, ..Allocation::clone(&alloc) };
        state.allocs.insert(alloc.id.clone(), Arc::new(alloc));
    }
    // Keep the current salts: a leaked secret that was rotated must not become valid again.
    for (key, salt) in
        tx.state.rows(RowTable::Salts).filter(|(key, _)| !key.starts_with(ACL_PREFIX))
    {
        state.plain_mut(RowTable::Salts).insert(Arc::clone(key), Arc::clone(salt));
    }
    state.remove_one_time_tokens();
    state.keep_csi_secrets(tx.state);
    if state.cluster_id.is_none() {
        state.cluster_id.clone_from(&tx.state.cluster_id);
    }
    let tables = Table::ALL.map(|table| (table.name(), tx.index));
    state.restore_indexes(tx.index, tables);
    Ok(state)
}
