//! Snapshot transfer in chunks of about a megabyte, so that neither side holds two copies.

use stead_model::StoredRow;
use stead_state::{State, Table};

use super::wire::{Part, PartEnd};
use crate::error::RpcError;
use crate::format::{Ballot, SnapshotHead};
use crate::types::{Snapshot, SnapshotMeta, Vote};

/// Approximate size of a chunk.
const PART_BYTES: usize = 1 << 20;

/// Splits a snapshot into chunks.
pub(super) struct Parts<'a> {
    vote: Ballot,
    sending: u64,
    number: u32,
    taken: &'a Snapshot,
    rows: Box<dyn Iterator<Item = StoredRow> + Send + 'a>,
}

impl<'a> Parts<'a> {
    pub(super) fn new(vote: Vote, sending: u64, taken: &'a Snapshot) -> Self {
        let rows = Box::new(taken.snapshot.stored_rows());
        Self { vote: Ballot::from(&vote), sending, number: 0, taken, rows }
    }

    pub(super) fn next_part(&mut self) -> Part {
        let state = &self.taken.snapshot;
        let (mut rows, mut bytes, mut is_last) = (Vec::new(), 0, false);
        while bytes < PART_BYTES && !is_last {
            match self.rows.next() {
                None => is_last = true,
                Some(row) => {
                    bytes += row.2.get().len();
                    rows.push(row);
                }
            }
        }
        let end = is_last.then(|| PartEnd {
            head: SnapshotHead::from(&self.taken.meta),
            index: state.index(),
            tables: Table::ALL
                .map(|table| (table.name().to_owned(), state.table_index(table)))
                .to_vec(),
        });
        let number = self.number;
        self.number = self.number.saturating_add(1);
        Part { vote: self.vote, sending: self.sending, number, rows, end }
    }
}

/// A snapshot assembled from the chunks received so far.
#[derive(Debug)]
pub(super) struct Incoming {
    sending: u64,
    next: u32,
    state: State,
}

/// Adds a chunk. Returns the snapshot after the last one.
pub(super) fn take(
    incoming: &mut Option<Incoming>,
    part: Part,
) -> Result<Option<(SnapshotMeta, State)>, RpcError> {
    if part.number == 0 {
        *incoming = Some(Incoming { sending: part.sending, next: 0, state: State::new() });
    }
    let Some(so_far) = incoming.as_mut().filter(|so_far| so_far.sending == part.sending) else {
        return Err(RpcError::SnapshotPart { found: part.number, wanted: 0 });
    };
    if part.number != so_far.next {
        return Err(RpcError::SnapshotPart { found: part.number, wanted: so_far.next });
    }
    so_far.next = so_far.next.saturating_add(1);
    for StoredRow(table, key, value) in part.rows {
        // A newer server may send tables that this version does not have.
        let Some(table) = Table::named(&table) else { continue };
        so_far
            .state
            .restore_row(table, &key, value.get())
            .map_err(|source| RpcError::SnapshotRow { source })?;
    }
    let Some(end) = part.end else { return Ok(None) };
    let Some(mut done) = incoming.take() else { return Ok(None) };
    let tables = end.tables.iter().map(|(name, index)| (name.as_str(), *index));
    done.state.restore_indexes(end.index, tables);
    Ok(Some((end.head.into(), done.state)))
}
