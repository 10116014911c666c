//! ◆ What is to be done with root keys: the first is made, a new one takes over from time to time, and what was sealed with
//! one that is to be retired is sealed again.
//!
//! A new key is published half a period before it takes over, so that everybody who checks tokens knows it by then. Old ones
//! stay for as long as something needs them: tokens that they signed are good for as long as their tasks run.

pub(crate) mod runner;

use std::sync::Arc;

use stead_model::{KeyId, Nanos, RootKeyState, SealedVariable, Timestamp};
use stead_state::State;

/// What is to be done next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Step {
    /// There is none yet.
    MakeFirst,
    /// The active one grows old: make its successor, which takes over then.
    Prepublish(Timestamp),
    /// Its time has come.
    Activate(KeyId),
    /// Something is sealed with keys that are to be retired.
    SealAgain,
    /// Nothing until then.
    Sleep(Option<Timestamp>),
}

/// Decides. `every`: for how long a key is active; never ending when that is zero.
pub(crate) fn next(state: &State, every: Nanos, now: Timestamp) -> Step {
    let Some(active) = state.active_root_key() else { return Step::MakeFirst };
    let waiting = state.root_keys().filter(|key| key.state == RootKeyState::Prepublished);
    let waiting = waiting.min_by_key(|key| key.publish_time);
    if let Some(key) = waiting.filter(|key| key.publish_time <= now) {
        return Step::Activate(key.id.clone());
    }
    if retired(state).next().is_some() {
        return Step::SealAgain;
    }
    if let Some(key) = waiting {
        return Step::Sleep(Some(key.publish_time));
    }
    if every == Nanos::ZERO {
        return Step::Sleep(None);
    }
    let half = Nanos(every.0 / 2);
    let early = active.create_time.max(active.publish_time).plus(half);
    // A server that was off for long gives others their time all the same.
    if early <= now { Step::Prepublish(now.plus(half)) } else { Step::Sleep(Some(early)) }
}

/// Variables that are sealed with a key that is to be retired.
pub(crate) fn retired(state: &State) -> impl Iterator<Item = &Arc<SealedVariable>> {
    state.variables().filter(|variable| {
        let key = state.root_key(&variable.sealed.key_id);
        key.is_some_and(|key| key.state == RootKeyState::Rekeying)
    })
}
