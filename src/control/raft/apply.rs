//! Applies the commands of a log entry to a state, after commit or speculatively.
//!
//! A single writer would wait for the fsync and then for the state machine. [`apply()`] depends
//! only on the state and the command, and cloning a state is cheap, so it can run on a copy during
//! the fsync. The copy is published only if the entry commits and directly follows the state that
//! was copied.

use std::sync::Arc;

use stead_model::Index;
use stead_state::{Change, Command, EventBatch, Reply, State, apply};

/// The state index and the reply for each command of a batch.
#[derive(Debug, Clone, Default)]
pub struct BatchReplies(pub(crate) Vec<(Index, Reply)>);

/// Rows and events changed by one or more entries.
#[derive(Default)]
pub(crate) struct StateDelta {
    pub(crate) changes: Vec<Change>,
    pub(crate) batches: Vec<EventBatch>,
    /// Whether a snapshot restore replaced all rows.
    pub(crate) is_replaced: bool,
}

impl StateDelta {
    /// Applies `commands` to `state` and accumulates their changes.
    pub(crate) fn apply(&mut self, state: &mut State, commands: Vec<Command>) -> BatchReplies {
        let replies = commands.into_iter().map(|command| {
            let index = state.index().saturating_add(1);
            let applied = apply(state, &command, index);
            self.is_replaced |= applied.is_replaced;
            self.changes.extend(applied.changes);
            self.batches.push(EventBatch { index, events: applied.events });
            (state.index(), applied.reply)
        });
        BatchReplies(replies.collect())
    }
}

/// The result of applying uncommitted commands to a copy of `base`.
pub(crate) struct Speculation {
    pub(crate) base: Arc<State>,
    pub(crate) state: State,
    pub(crate) delta: StateDelta,
    pub(crate) replies: BatchReplies,
}

impl Speculation {
    pub(crate) fn new(base: Arc<State>, commands: Vec<Command>) -> Self {
        let (mut state, mut delta) = (State::clone(&base), StateDelta::default());
        let replies = delta.apply(&mut state, commands);
        Self { base, state, delta, replies }
    }

    /// Returns whether the speculation started from `published` and nothing has been applied
    /// `since`. Comparing indexes is not enough, because a snapshot from another cluster may have
    /// the same index.
    pub(crate) fn is_valid(&self, published: &Arc<State>, since: &StateDelta) -> bool {
        Arc::ptr_eq(&self.base, published) && since.batches.is_empty()
    }
}
