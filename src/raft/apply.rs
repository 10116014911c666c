//! What the commands of an entry do to a state, once they are agreed on or ahead of that.
//!
//! A lone writer waits for the disk and then for the state machine. [`apply()`] decides by the state and the command alone, and a
//! state is copied for next to nothing: so it may run on a copy while the disk syncs (speculative execution). Nobody sees the copy
//! unless the entry is committed and follows the very state that was copied.

use std::sync::Arc;

use stead_model::Index;
use stead_state::{Change, Command, EventBatch, Reply, State, apply};

/// What became of each command of a batch, and the state's index afterwards.
#[derive(Debug, Clone, Default)]
pub struct Answers(pub(crate) Vec<(Index, Reply)>);

/// What a few entries changed.
#[derive(Default)]
pub(crate) struct Effects {
    pub(crate) changes: Vec<Change>,
    pub(crate) batches: Vec<EventBatch>,
    /// Whether a snapshot took the place of all rows.
    pub(crate) is_replaced: bool,
}

impl Effects {
    /// Applies `commands` to `state` and adds what they changed.
    pub(crate) fn apply(&mut self, state: &mut State, commands: Vec<Command>) -> Answers {
        let answers = commands.into_iter().map(|command| {
            let index = state.index().saturating_add(1);
            let applied = apply(state, &command, index);
            self.is_replaced |= applied.is_replaced;
            self.changes.extend(applied.changes);
            self.batches.push(EventBatch { index, events: applied.events });
            (state.index(), applied.reply)
        });
        Answers(answers.collect())
    }
}

/// What would become of `base` by commands that are not agreed on yet.
pub(crate) struct Speculation {
    pub(crate) base: Arc<State>,
    pub(crate) state: State,
    pub(crate) effects: Effects,
    pub(crate) answers: Answers,
}

impl Speculation {
    pub(crate) fn new(base: Arc<State>, commands: Vec<Command>) -> Self {
        let (mut state, mut effects) = (State::clone(&base), Effects::default());
        let answers = effects.apply(&mut state, commands);
        Self { base, state, effects, answers }
    }

    /// Whether it holds after the snapshot `published` and what was applied `since`. An equal index would not do: the snapshot of
    /// another cluster may have it.
    pub(crate) fn holds(&self, published: &Arc<State>, since: &Effects) -> bool {
        Arc::ptr_eq(&self.base, published) && since.batches.is_empty()
    }
}
