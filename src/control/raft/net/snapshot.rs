//! Snapshot transfer in chunks of about a megabyte, so that neither side holds two copies.

use stead_model::StoredRow;
use stead_state::{State, Table};

use super::wire::{InstallSnapshotMsg, SnapshotTrailer};
use crate::error::RpcError;
use crate::format::{SnapshotHeader, StoredVote};
use crate::types::{Snapshot, SnapshotMeta, Vote};

/// Approximate size of a chunk.
const CHUNK_BYTES: usize = 1 << 20;

/// Splits a snapshot into chunks.
pub(super) struct SnapshotChunks<'a> {
    vote: StoredVote,
    transfer_id: u64,
    number: u32,
    taken: &'a Snapshot,
    rows: Box<dyn Iterator<Item = StoredRow> + Send + 'a>,
}

impl<'a> SnapshotChunks<'a> {
    pub(super) fn new(vote: Vote, transfer_id: u64, taken: &'a Snapshot) -> Self {
        let rows = Box::new(taken.snapshot.stored_rows());
        Self { vote: StoredVote::from(&vote), transfer_id, number: 0, taken, rows }
    }

    pub(super) fn next_chunk(&mut self) -> InstallSnapshotMsg {
        let state = &self.taken.snapshot;
        let (mut rows, mut bytes, mut is_last) = (Vec::new(), 0, false);
        while bytes < CHUNK_BYTES && !is_last {
            match self.rows.next() {
                None => is_last = true,
                Some(row) => {
                    bytes += row.2.get().len();
                    rows.push(row);
                }
            }
        }
        let end = is_last.then(|| SnapshotTrailer {
            head: SnapshotHeader::from(&self.taken.meta),
            index: state.index(),
            tables: Table::ALL
                .map(|table| (table.name().to_owned(), state.table_index(table)))
                .to_vec(),
        });
        let number = self.number;
        self.number = self.number.saturating_add(1);
        InstallSnapshotMsg { vote: self.vote, sending: self.transfer_id, number, rows, end }
    }
}

/// A snapshot assembled from the chunks received so far.
#[derive(Debug)]
pub(super) struct PartialSnapshot {
    transfer_id: u64,
    next: u32,
    state: State,
}

/// Adds a chunk. Returns the snapshot after the last one.
pub(super) fn add_chunk(
    incoming: &mut Option<PartialSnapshot>,
    chunk: InstallSnapshotMsg,
) -> Result<Option<(SnapshotMeta, State)>, RpcError> {
    if chunk.number == 0 {
        *incoming =
            Some(PartialSnapshot { transfer_id: chunk.sending, next: 0, state: State::new() });
    }
    let Some(partial) = incoming.as_mut().filter(|partial| partial.transfer_id == chunk.sending)
    else {
        return Err(RpcError::SnapshotPart { found: chunk.number, wanted: 0 });
    };
    if chunk.number != partial.next {
        return Err(RpcError::SnapshotPart { found: chunk.number, wanted: partial.next });
    }
    partial.next = partial.next.saturating_add(1);
    for StoredRow(table, key, value) in chunk.rows {
        // A newer server may send tables that this version does not have.
        let Some(table) = Table::named(&table) else { continue };
        partial
            .state
            .restore_row(table, &key, value.get())
            .map_err(|source| RpcError::SnapshotRow { source })?;
    }
    let Some(end) = chunk.end else { return Ok(None) };
    let Some(mut done) = incoming.take() else { return Ok(None) };
    let tables = end.tables.iter().map(|(name, index)| (name.as_str(), *index));
    done.state.restore_indexes(end.index, tables);
    Ok(Some((end.head.into(), done.state)))
}
