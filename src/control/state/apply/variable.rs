//! Applies changes to variables and their locks. Items arrive already encrypted.

use std::sync::Arc;

use stead_model::{
    Index, RootKeyState, Sealed, SealedVariable, VariableKey, VariableLock, VariableMetadata,
};

use super::root_key;
use super::transaction::Transaction;
use crate::command::{ApplyError, LockOperation, RekeyedVariable, Reply};

/// Writes a variable, subject to the check-and-set index and its lock.
pub(super) fn put(
    tx: &mut Transaction<'_>,
    key: &VariableKey,
    sealed: &Sealed,
    (check_index, lock_id): (Option<Index>, &str),
) -> Result<Reply, ApplyError> {
    let old = tx.state.variable(key).cloned();
    check(tx, old.as_deref(), check_index, lock_id)?;
    write(tx, key, sealed, old.and_then(|old| old.metadata.lock.clone()))
}

/// Deletes a variable.
pub(super) fn delete(
    tx: &mut Transaction<'_>,
    key: &VariableKey,
    check_index: Option<Index>,
) -> Result<Reply, ApplyError> {
    let old = tx.state.variable(key).cloned();
    check(tx, old.as_deref(), check_index, "")?;
    tx.remove_variable(key);
    root_key::finish_rekeying(tx);
    Ok(Reply::Done)
}

/// Acquires, renews or releases a variable's lock.
pub(super) fn lock(
    tx: &mut Transaction<'_>,
    key: &VariableKey,
    operation: &LockOperation,
) -> Result<Reply, ApplyError> {
    let old = tx.state.variable(key).cloned();
    match operation {
        LockOperation::Acquire { lock, sealed, keeps_items } => {
            let taken = old.as_ref().and_then(|old| old.metadata.lock.as_ref());
            if taken.is_some_and(|lock| !lock.is_free_at(tx.time)) {
                return Err(locked());
            }
            let lock = VariableLock { until: tx.time.plus(lock.ttl), ..lock.clone() };
            let Some(old) = old.filter(|_| *keeps_items) else {
                return write(tx, key, sealed, Some(lock));
            };
            let mut variable = SealedVariable::clone(&old);
            variable.metadata.lock = Some(lock);
            Ok(reply(&tx.put_variable(variable)))
        }
        LockOperation::Renew(id) => {
            let (mut variable, lock) = take_held_lock(tx, old, id)?;
            variable.metadata.lock = Some(VariableLock { until: tx.time.plus(lock.ttl), ..lock });
            Ok(reply(&tx.put_variable_silently(variable)))
        }
        LockOperation::Release(id) => {
            let (variable, _) = take_held_lock(tx, old, id)?;
            Ok(reply(&tx.put_variable(variable)))
        }
    }
}

/// Stores re-encrypted variables. Skips any that have changed since, or whose new key is no longer
/// active.
pub(super) fn rekey(tx: &mut Transaction<'_>, rekeyed: &[RekeyedVariable]) -> Reply {
    for RekeyedVariable { key, modify_index, sealed } in rekeyed {
        let old = tx.state.variable(key).filter(|old| old.metadata.modify_index == *modify_index);
        if let Some(old) = old.cloned().filter(|_| uses_active_key(tx, sealed)) {
            let metadata = old.metadata.clone();
            tx.put_variable_silently(SealedVariable { metadata, sealed: sealed.clone() });
        }
    }
    root_key::finish_rekeying(tx);
    Reply::Done
}

/// Checks the lock and the check-and-set index. A locked variable requires the holder's `lock_id`,
/// and a given `lock_id` must be held.
fn check(
    tx: &Transaction<'_>,
    old: Option<&SealedVariable>,
    check_index: Option<Index>,
    lock_id: &str,
) -> Result<(), ApplyError> {
    let lock = old.and_then(|old| old.metadata.lock_at(tx.time));
    if lock.map_or("", |lock| &lock.id) != lock_id {
        return Err(locked());
    }
    let current = old.map_or(0, |old| old.metadata.modify_index);
    if check_index.is_some_and(|expected| expected != current) {
        return Err(ApplyError::Conflict(format!("the variable was changed at index {current}")));
    }
    Ok(())
}

/// Stores a variable's items, and its lock unless the TTL and lock delay have both passed.
fn write(
    tx: &mut Transaction<'_>,
    key: &VariableKey,
    sealed: &Sealed,
    lock: Option<VariableLock>,
) -> Result<Reply, ApplyError> {
    if !uses_active_key(tx, sealed) {
        return Err(ApplyError::Conflict(format!("variable `{key}`: the root key was rotated")));
    }
    let old = tx.state.variable(key).map(|old| &old.metadata);
    let metadata = VariableMetadata {
        key: key.clone(),
        create_index: old.map_or(tx.index, |old| old.create_index),
        create_time: old.map_or(tx.time, |old| old.create_time),
        modify_index: tx.index,
        modify_time: tx.time,
        lock: lock.filter(|lock| !lock.is_free_at(tx.time)),
    };
    let variable = SealedVariable { metadata, sealed: sealed.clone() };
    let written = if stead_model::audit::is_page(key) {
        tx.put_variable_silently(variable)
    } else {
        tx.put_variable(variable)
    };
    root_key::finish_rekeying(tx);
    Ok(reply(&written))
}

fn uses_active_key(tx: &Transaction<'_>, sealed: &Sealed) -> bool {
    let key = tx.state.root_key(&sealed.key_id);
    key.is_some_and(|key| key.state == RootKeyState::Active)
}

/// Splits a variable from its lock. Fails unless the lock is held under `id`.
fn take_held_lock(
    tx: &Transaction<'_>,
    old: Option<Arc<SealedVariable>>,
    id: &str,
) -> Result<(SealedVariable, VariableLock), ApplyError> {
    let mut variable = SealedVariable::clone(&*old.ok_or_else(locked)?);
    let is_held = variable.metadata.lock_at(tx.time).is_some_and(|lock| lock.id == id);
    let lock = variable.metadata.lock.take().filter(|_| is_held).ok_or_else(locked)?;
    Ok((variable, lock))
}

fn locked() -> ApplyError {
    ApplyError::Locked("attempting to modify locked variable".to_owned())
}

fn reply(variable: &SealedVariable) -> Reply {
    Reply::Variable(Box::new(variable.metadata.clone()))
}
