//! Tests of variables, locks and root keys.

use proptest::prelude::*;
use stead_model::root_key::Rotation;
use stead_model::{
    KeyId, Nanos, RootKey, RootKeyState, Sealed, VariableKey, VariableLock, VariableMetadata,
};

use super::properties::restored;
use super::*;
use crate::Table;
use crate::command::{LockOperation, RekeyedVariable};

fn path(path: &str) -> VariableKey {
    VariableKey::new("default", path)
}

fn rotate(id: &str, rotation: Rotation) -> Operation {
    let key = RootKey { id: id.into(), ..RootKey::default() };
    Operation::RotateRootKey { key: Box::new(key), rotation }
}

fn sealed(with: &str) -> Sealed {
    Sealed { key_id: with.into(), data: "…".into() }
}

fn put(at: &str, with: &str, check_index: Option<Index>, lock_id: &str) -> Operation {
    let (key, sealed, lock_id) = (path(at), sealed(with), lock_id.to_owned());
    Operation::PutVariable { key, sealed, check_index, lock_id }
}

fn acquire(id: &str) -> Operation {
    // The harness applies commands one second apart.
    let times = (Nanos::from_secs(5), Nanos::from_secs(2));
    let lock =
        VariableLock { id: id.into(), ttl: times.0, lock_delay: times.1, ..Default::default() };
    let operation = LockOperation::Acquire { lock, sealed: sealed("k"), keeps_items: true };
    Operation::LockVariable { key: path("a"), operation }
}

fn change(operation: LockOperation) -> Operation {
    Operation::LockVariable { key: path("a"), operation }
}

#[track_caller]
fn written(applied: Applied) -> VariableMetadata {
    let Reply::Variable(metadata) = applied.reply else { panic!("{:?}", applied.reply) };
    *metadata
}

#[test]
fn variable_writes_enforce_the_check_index() {
    let mut harness = Harness::new();
    assert!(matches!(harness.rejected(put("a", "k", None, "")), ApplyError::Conflict(_)));
    harness.ok(rotate("k", Rotation::First));
    harness.ok(rotate("late", Rotation::First));
    assert_eq!(harness.state.root_keys().count(), 1);
    let created = written(harness.ok(put("a", "k", Some(0), "")));
    assert!(matches!(harness.rejected(put("a", "k", Some(0), "")), ApplyError::Conflict(_)));
    let changed = written(harness.ok(put("a", "k", Some(created.modify_index), "")));
    assert_eq!(
        (changed.create_index, changed.create_time),
        (created.create_index, created.create_time)
    );
    assert!(
        changed.modify_index > created.modify_index && changed.modify_time > created.modify_time
    );
    let delete = |check_index| Operation::DeleteVariable { key: path("a"), check_index };
    assert!(matches!(harness.rejected(delete(Some(1))), ApplyError::Conflict(_)));
    harness.ok(delete(None));
    harness.ok(delete(None));
    assert_eq!(harness.state.variables().count(), 0);
}

#[test]
fn lock_expires_and_is_free_after_the_lock_delay() {
    let mut harness = Harness::new();
    harness.ok(rotate("k", Rotation::First));
    let taken = written(harness.ok(acquire("me")));
    assert_eq!(taken.lock.as_ref().unwrap().id, "me");
    assert!(matches!(harness.rejected(acquire("you")), ApplyError::Locked(_)));
    assert!(matches!(harness.rejected(put("a", "k", None, "")), ApplyError::Locked(_)));
    let before = harness.state.table_index(Table::Variables);
    let renewed = written(harness.ok(change(LockOperation::Renew("me".into()))));
    assert_eq!(
        renewed.modify_index, taken.modify_index,
        "a renewal must not wake blocking queries"
    );
    assert_eq!(harness.state.table_index(Table::Variables), before);
    assert!(written(harness.ok(put("a", "k", None, "me"))).lock.is_some());
    assert!(matches!(harness.rejected(put("a", "k", None, "you")), ApplyError::Locked(_)));
    harness.ok(Operation::Noop);
    harness.ok(Operation::Noop);
    // Five seconds after the renewal the lock has expired, but the lock delay still applies.
    assert!(matches!(harness.rejected(put("a", "k", None, "me")), ApplyError::Locked(_)));
    assert!(matches!(harness.rejected(acquire("you")), ApplyError::Locked(_)));
    harness.ok(put("a", "k", None, ""));
    harness.ok(acquire("you"));
    let released = written(harness.ok(change(LockOperation::Release("you".into()))));
    assert_eq!(released.lock, None);
    harness.ok(acquire("them"));
}

#[test]
fn a_prepublished_key_waits_for_its_time() {
    let mut harness = Harness::new();
    harness.ok(rotate("k", Rotation::First));
    harness.ok(rotate("next", Rotation::Prepublish(Timestamp(4_000_000_000))));
    let state = |harness: &Harness, id: &str| harness.state.root_key(&id.into()).unwrap().state;
    assert_eq!(state(&harness, "next"), RootKeyState::Prepublished);
    let activate = Operation::ActivateRootKey("next".into());
    assert!(matches!(harness.rejected(activate.clone()), ApplyError::Conflict(_)));
    harness.ok(activate);
    assert_eq!(state(&harness, "next"), RootKeyState::Active);
    assert_eq!(state(&harness, "k"), RootKeyState::Inactive);
}

/// Derives an operation from three bytes.
fn step(state: &State, (op, a, b): (u8, u8, u8), serial: usize) -> Operation {
    let keys: Vec<KeyId> = state.root_keys().map(|key| key.id.clone()).collect();
    let some_key = keys.get(usize::from(a) % keys.len().max(1)).cloned().unwrap_or_default();
    let name = format!("v{}", b % 4);
    match op % 8 {
        0 => rotate(&serial.to_string(), [Rotation::First, Rotation::Now][usize::from(a % 2)]),
        1 => rotate(&serial.to_string(), Rotation::Full),
        2 => rotate(&serial.to_string(), Rotation::Prepublish(Timestamp(i64::from(a) << 28))),
        3 => Operation::ActivateRootKey(some_key),
        4 => Operation::RemoveRootKey(some_key),
        5 => {
            let active = state.active_root_key().map(|key| key.id.clone()).unwrap_or_default();
            put(&name, if a % 4 == 0 { some_key.as_str() } else { active.as_str() }, None, "")
        }
        6 => Operation::DeleteVariable { key: path(&name), check_index: None },
        _ => {
            let again = |variable: &Arc<stead_model::SealedVariable>| RekeyedVariable {
                key: variable.metadata.key.clone(),
                modify_index: variable.metadata.modify_index - u64::from(b % 5 == 0),
                sealed: sealed(some_key.as_str()),
            };
            Operation::SealAgain(state.variables().take(usize::from(a % 4)).map(again).collect())
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn every_variable_has_its_key_and_one_key_is_active(
        steps in proptest::collection::vec(any::<(u8, u8, u8)>(), 1..60),
    ) {
        let mut harness = Harness::new();
        for (serial, numbers) in steps.into_iter().enumerate() {
            let operation = step(&harness.state, numbers, serial);
            let before = harness.state.clone();
            let applied = harness.apply(operation);
            let state = &harness.state;
            if matches!(applied.reply, Reply::Refused(_)) {
                prop_assert_eq!(dump(state), dump(&before));
            }
            let active = state.root_keys().filter(|key| key.state == RootKeyState::Active).count();
            let created = state.root_keys().any(|key| key.state != RootKeyState::Prepublished);
            prop_assert_eq!(active, usize::from(created));
            prop_assert!(state.variables().all(|v| state.root_key(&v.sealed.key_id).is_some()));
            for key in state.root_keys().filter(|key| key.state == RootKeyState::Rekeying) {
                prop_assert!(state.is_root_key_used(&key.id), "key {} is rekeying but unused", key.id);
            }
            prop_assert_eq!(dump(&restored(state)), dump(state));
        }
    }
}
