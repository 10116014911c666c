//! Applies a snapshot restore: collects the chunks, then replaces the state. `crate::restore` has a
//! diagram of the steps.

use std::sync::Arc;

use stead_model::{Allocation, Node, NodeStatus};

use super::row::ensure_pool;
use super::transaction::Transaction;
use crate::command::{Refusal, Reply, RowTable};
use crate::key::Table;
use crate::restore::{Part, Restoration};
use crate::tables::State;

pub(super) fn carry_out(tx: &mut Transaction<'_>, step: &Restoration) -> Result<Reply, Refusal> {
    match step {
        Restoration::Begin { id, index } => {
            tx.state.index = tx.index.max(*index);
            tx.remove_parts();
            tx.put_part(Part { id: id.clone(), number: 0, rows: Vec::new() });
        }
        Restoration::Rows(part) => {
            expect(tx.state, &part.id, part.number as usize)?;
            tx.put_part(part.clone());
        }
        Restoration::End { id, parts } => {
            expect(tx.state, id, *parts)?;
            let restored = restored(tx)?;
            *tx.state = restored;
            tx.is_replaced = true;
            let pools: Vec<_> = tx.state.nodes().map(|node| node.node_pool.clone()).collect();
            for pool in &pools {
                ensure_pool(tx, pool);
            }
        }
        Restoration::Forget => tx.remove_parts(),
    }
    Ok(Reply::Done)
}

/// Checks that restore `id` is in progress and has exactly `parts` chunks.
fn expect(state: &State, id: &str, parts: usize) -> Result<(), Refusal> {
    let is_that = state.restoration.get(&0).is_some_and(|first| first.id == id);
    if is_that && state.restoration.len() == parts {
        return Ok(());
    }
    let text = "the restore was aborted or superseded by another; start it again";
    Err(Refusal::Conflict(text.to_owned()))
}

/// Builds the state from the received chunks, at the current index.
fn restored(tx: &Transaction<'_>) -> Result<State, Refusal> {
    let mut state = State::new();
    for row in tx.state.restoration.values().flat_map(|part| &part.rows) {
        // A snapshot from a newer version may contain unknown tables.
        let Some(table) = Table::named(&row.0) else { continue };
        let restored = state.restore_row(table, &row.1, row.2.get());
        restored.map_err(|error| Refusal::Invalid(error.to_string()))?;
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
    for (key, salt) in tx.state.rows(RowTable::Salts) {
        state.plain_mut(RowTable::Salts).insert(Arc::clone(key), Arc::clone(salt));
    }
    if state.cluster_id.is_none() {
        state.cluster_id.clone_from(&tx.state.cluster_id);
    }
    let tables = Table::ALL.map(|table| (table.name(), tx.index));
    state.restore_indexes(tx.index, tables);
    Ok(state)
}
