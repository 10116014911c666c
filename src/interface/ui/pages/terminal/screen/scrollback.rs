//! Rows that have left the screen and that the browser does not have yet.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::VecDeque;

/// Maximum number of rows. The browser keeps as many.
pub(super) const MAX_ROWS: usize = 2_000;
const MAX_BYTES: usize = 512 * 1024;
/// New rows per frame from which the output counts as a flood.
const FLOOD_ROWS: usize = 100;

/// A bounded queue of encoded rows.
#[derive(Debug, Default)]
pub(super) struct Scrollback {
    rows: VecDeque<String>,
    bytes: usize,
    /// Rows added since the last frame.
    recent: usize,
    /// Whether the browser's rows were erased, or no longer adjoin these.
    is_cleared: bool,
}

impl Scrollback {
    pub(super) fn push(&mut self, row: String) {
        (self.bytes, self.recent) = (self.bytes + row.len(), self.recent.saturating_add(1));
        self.rows.push_back(row);
        while self.rows.len() > MAX_ROWS || self.bytes > MAX_BYTES {
            self.bytes -= self.rows.pop_front().map_or(0, |row| row.len());
            self.is_cleared = true;
        }
    }

    pub(super) fn clear(&mut self) {
        *self = Self { is_cleared: true, ..Self::default() };
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Returns whether many rows were added since the last call.
    pub(super) fn is_flooded(&mut self) -> bool {
        std::mem::take(&mut self.recent) > FLOOD_ROWS
    }

    /// Removes the rows. Also returns whether the browser must discard its own.
    pub(super) fn take(&mut self) -> (bool, Vec<String>) {
        let taken = std::mem::take(self);
        (taken.is_cleared, taken.rows.into())
    }
}
