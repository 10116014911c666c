//! Root key rotation: decides when to create the first key, rotate, and re-encrypt the variables of
//! rekeying keys.
//!
//! A new key is published half a period before it becomes active, so that token verifiers have
//! fetched it by then. Old keys are retained while they are needed, because their tokens are valid
//! for as long as the tasks run.
//!
//! Pure: no I/O, clock or randomness.

pub(crate) mod runner;

use std::sync::Arc;

use stead_model::{KeyId, Nanos, RootKeyState, SealedVariable, Timestamp};
use stead_state::State;

/// The next action of the rotation loop.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Step {
    /// No key exists yet: create one.
    MakeFirst,
    /// The active key is ageing: create a successor that becomes active at this time.
    Prepublish(Timestamp),
    /// A prepublished key has reached its publish time.
    Activate(KeyId),
    /// Some variables are encrypted with a rekeying key.
    SealAgain,
    /// Nothing to do until this time.
    Sleep(Option<Timestamp>),
}

/// Returns the next step. `interval` is the rotation period, and zero disables rotation.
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
    // Count from now, so that verifiers get the full notice even after a long outage.
    if early <= now { Step::Prepublish(now.plus(half)) } else { Step::Sleep(Some(early)) }
}

/// Returns the variables that are encrypted with a rekeying key.
pub(crate) fn retired(state: &State) -> impl Iterator<Item = &Arc<SealedVariable>> {
    state.variables().filter(|variable| {
        let key = state.root_key(&variable.sealed.key_id);
        key.is_some_and(|key| key.state == RootKeyState::Rekeying)
    })
}
