//! Applies root key rotation, activation and removal. `model::root_key` has the state diagram.

use stead_model::root_key::Rotation;
use stead_model::{KeyId, RootKey, RootKeyState, Timestamp};

use super::transaction::Transaction;
use crate::command::{ApplyError, Reply};

/// Adds a key and updates the states of the existing ones.
pub(super) fn rotate(tx: &mut Transaction<'_>, key: &RootKey, rotation: Rotation) -> Reply {
    let (state, publish_time) = match rotation {
        Rotation::First if tx.state.active_root_key().is_some() => return Reply::Done,
        Rotation::First | Rotation::Now | Rotation::Full => {
            (RootKeyState::Active, Timestamp::NEVER)
        }
        Rotation::Prepublish(at) => (RootKeyState::Prepublished, at),
    };
    match rotation {
        Rotation::First | Rotation::Now => update_states(tx, |_, key| key.state.after_rotation()),
        Rotation::Full => update_states(tx, |_, key| key.state.after_full_rotation()),
        Rotation::Prepublish(_) => {}
    }
    tx.put_root_key(RootKey { state, publish_time, create_index: tx.index, ..key.clone() });
    finish_rekeying(tx);
    Reply::Done
}

/// Activates a prepublished key.
pub(super) fn activate(tx: &mut Transaction<'_>, id: &KeyId) -> Result<Reply, ApplyError> {
    let key = tx.state.root_key(id).cloned().ok_or_else(not_found)?;
    if key.state != RootKeyState::Prepublished || key.publish_time > tx.time {
        return Err(ApplyError::Conflict(format!("root key {id} is not due for activation")));
    }
    update_states(tx, |_, key| key.state.after_rotation());
    tx.put_root_key(RootKey { state: RootKeyState::Active, ..RootKey::clone(&key) });
    Ok(Reply::Done)
}

/// Removes an unused key. Unlike in Nomad, there is no `force` that removes a key in use and loses
/// the data it encrypts.
pub(super) fn remove(tx: &mut Transaction<'_>, id: &KeyId) -> Result<Reply, ApplyError> {
    let key = tx.state.root_key(id).ok_or_else(not_found)?;
    if key.state == RootKeyState::Active {
        let text = "active root key cannot be deleted - call rotate first";
        return Err(ApplyError::Conflict(text.to_owned()));
    }
    if tx.state.is_root_key_used(id) {
        let text = "root key in use, cannot delete: variables are encrypted with it; run `operator root \
         keyring rotate -full` to re-encrypt them";
        return Err(ApplyError::Conflict(text.to_owned()));
    }
    if tx.state.has_root_key_signed(key) {
        let text = "root key in use, cannot delete: running tasks have tokens signed with it; retry \
         after they have been replaced";
        return Err(ApplyError::Conflict(text.to_owned()));
    }
    tx.remove_root_key(id);
    Ok(Reply::Done)
}

fn not_found() -> ApplyError {
    ApplyError::NotFound("root key not found".to_owned())
}

/// Marks rekeying keys inactive once no variable is encrypted with them.
pub(super) fn finish_rekeying(tx: &mut Transaction<'_>) {
    update_states(tx, |tx, key| {
        let is_done = key.state == RootKeyState::Rekeying && !tx.state.is_root_key_used(&key.id);
        if is_done { RootKeyState::Inactive } else { key.state }
    });
}

fn update_states(tx: &mut Transaction<'_>, next: fn(&Transaction<'_>, &RootKey) -> RootKeyState) {
    let next = |key: &RootKey| Some(next(tx, key)).filter(|state| *state != key.state);
    let changed: Vec<RootKey> = tx
        .state
        .root_keys()
        .filter_map(|key| Some(RootKey { state: next(key)?, ..RootKey::clone(key) }))
        .collect();
    for key in changed {
        tx.put_root_key(key);
    }
}
