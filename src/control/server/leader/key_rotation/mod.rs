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
    CreateFirst,
    /// The active key is ageing: create a successor that becomes active at this time.
    Prepublish(Timestamp),
    /// A prepublished key has reached its publish time.
    Activate(KeyId),
    /// Some variables are encrypted with a rekeying key.
    Rekey,
    /// Nothing to do until this time.
    Sleep(Option<Timestamp>),
}

/// Returns the next step. `interval` is the rotation period, and zero disables rotation.
pub(crate) fn next_step(state: &State, interval: Nanos, now: Timestamp) -> Step {
    let Some(active) = state.active_root_key() else { return Step::CreateFirst };
    let waiting = state.root_keys().filter(|key| key.state == RootKeyState::Prepublished);
    let waiting = waiting.min_by_key(|key| key.publish_time);
    if let Some(key) = waiting.filter(|key| key.publish_time <= now) {
        return Step::Activate(key.id.clone());
    }
    if variables_to_rekey(state).next().is_some() {
        return Step::Rekey;
    }
    if let Some(key) = waiting {
        return Step::Sleep(Some(key.publish_time));
    }
    if interval == Nanos::ZERO {
        return Step::Sleep(None);
    }
    let half = Nanos(interval.0 / 2);
    let prepublish_at = active.create_time.max(active.publish_time).plus(half);
    // Count from now, so that verifiers get the full notice even after a long outage.
    if prepublish_at <= now {
        Step::Prepublish(now.plus(half))
    } else {
        Step::Sleep(Some(prepublish_at))
    }
}

/// Returns the variables that are encrypted with a rekeying key.
pub(crate) fn variables_to_rekey(state: &State) -> impl Iterator<Item = &Arc<SealedVariable>> {
    state.variables().filter(|variable| {
        let key = state.root_key(&variable.sealed.key_id);
        key.is_some_and(|key| key.state == RootKeyState::Rekeying)
    })
}
