//! Tests of variables, locks and root keys.

use proptest::prelude::*;
use stead_model::root_key::Rotation;
use stead_model::{
    KeyId, Nanos, RootKey, RootKeyState, Sealed, VariableKey, VariableLock, VariableMetadata,
};

use super::properties::restored;
use super::*;
use crate::Table;
use crate::command::{LockOperation, SealedAgain};

fn path(path: &str) -> VariableKey {
    VariableKey::new("default", path)
}

fn rotate(id: &str, rotation: Rotation) -> Intent {
    let key = RootKey { id: id.into(), ..RootKey::default() };
    Intent::RotateRootKey { key: Box::new(key), rotation }
}

fn sealed(with: &str) -> Sealed {
    Sealed { key_id: with.into(), data: "…".into() }
}

fn put(at: &str, with: &str, check_index: Option<Index>, lock_id: &str) -> Intent {
    let (key, sealed, lock_id) = (path(at), sealed(with), lock_id.to_owned());
    Intent::PutVariable { key, sealed, check_index, lock_id }
}

fn acquire(id: &str) -> Intent {
    // The harness applies commands one second apart.
    let times = (Nanos::from_secs(5), Nanos::from_secs(2));
    let lock =
        VariableLock { id: id.into(), ttl: times.0, lock_delay: times.1, ..Default::default() };
    let operation = LockOperation::Acquire { lock, sealed: sealed("k"), keeps_items: true };
    Intent::LockVariable { key: path("a"), operation }
}

fn change(operation: LockOperation) -> Intent {
    Intent::LockVariable { key: path("a"), operation }
}

#[track_caller]
fn written(applied: Applied) -> VariableMetadata {
    let Reply::Variable(metadata) = applied.reply else { panic!("{:?}", applied.reply) };
    *metadata
}

#[test]
fn a_variable_is_written_at_the_index_it_is_assumed_at() {
    let mut world = World::new();
    assert!(matches!(world.refused(put("a", "k", None, "")), Refusal::Conflict(_)));
    world.ok(rotate("k", Rotation::First));
    world.ok(rotate("late", Rotation::First));
    assert_eq!(world.state.root_keys().count(), 1);
    let made = written(world.ok(put("a", "k", Some(0), "")));
    assert!(matches!(world.refused(put("a", "k", Some(0), "")), Refusal::Conflict(_)));
    let changed = written(world.ok(put("a", "k", Some(made.modify_index), "")));
    assert_eq!((changed.create_index, changed.create_time), (made.create_index, made.create_time));
    assert!(changed.modify_index > made.modify_index && changed.modify_time > made.modify_time);
    let delete = |check_index| Intent::DeleteVariable { key: path("a"), check_index };
    assert!(matches!(world.refused(delete(Some(1))), Refusal::Conflict(_)));
    world.ok(delete(None));
    world.ok(delete(None));
    assert_eq!(world.state.variables().count(), 0);
}

#[test]
fn a_lock_runs_out_by_itself_and_is_free_a_little_later() {
    let mut world = World::new();
    world.ok(rotate("k", Rotation::First));
    let taken = written(world.ok(acquire("me")));
    assert_eq!(taken.lock.as_ref().unwrap().id, "me");
    assert!(matches!(world.refused(acquire("you")), Refusal::Locked(_)));
    assert!(matches!(world.refused(put("a", "k", None, "")), Refusal::Locked(_)));
    let before = world.state.table_index(Table::Variables);
    let renewed = written(world.ok(change(LockOperation::Renew("me".into()))));
    assert_eq!(renewed.modify_index, taken.modify_index, "a renewal must not wake blocking queries");
    assert_eq!(world.state.table_index(Table::Variables), before);
    assert!(written(world.ok(put("a", "k", None, "me"))).lock.is_some());
    assert!(matches!(world.refused(put("a", "k", None, "you")), Refusal::Locked(_)));
    world.ok(Intent::Noop);
    world.ok(Intent::Noop);
    // Five seconds after the renewal the lock has expired, but the lock delay still applies.
    assert!(matches!(world.refused(put("a", "k", None, "me")), Refusal::Locked(_)));
    assert!(matches!(world.refused(acquire("you")), Refusal::Locked(_)));
    world.ok(put("a", "k", None, ""));
    world.ok(acquire("you"));
    let released = written(world.ok(change(LockOperation::Release("you".into()))));
    assert_eq!(released.lock, None);
    world.ok(acquire("them"));
}

#[test]
fn a_prepublished_key_waits_for_its_time() {
    let mut world = World::new();
    world.ok(rotate("k", Rotation::First));
    world.ok(rotate("next", Rotation::Prepublish(Timestamp(4_000_000_000))));
    let state = |world: &World, id: &str| world.state.root_key(&id.into()).unwrap().state;
    assert_eq!(state(&world, "next"), RootKeyState::Prepublished);
    let activate = Intent::ActivateRootKey("next".into());
    assert!(matches!(world.refused(activate.clone()), Refusal::Conflict(_)));
    world.ok(activate);
    assert_eq!(state(&world, "next"), RootKeyState::Active);
    assert_eq!(state(&world, "k"), RootKeyState::Inactive);
}

/// Derives an operation from three bytes.
fn step(state: &State, (op, a, b): (u8, u8, u8), serial: usize) -> Intent {
    let keys: Vec<KeyId> = state.root_keys().map(|key| key.id.clone()).collect();
    let some_key = keys.get(usize::from(a) % keys.len().max(1)).cloned().unwrap_or_default();
    let name = format!("v{}", b % 4);
    match op % 8 {
        0 => rotate(&serial.to_string(), [Rotation::First, Rotation::Now][usize::from(a % 2)]),
        1 => rotate(&serial.to_string(), Rotation::Full),
        2 => rotate(&serial.to_string(), Rotation::Prepublish(Timestamp(i64::from(a) << 28))),
        3 => Intent::ActivateRootKey(some_key),
        4 => Intent::RemoveRootKey(some_key),
        5 => {
            let active = state.active_root_key().map(|key| key.id.clone()).unwrap_or_default();
            put(&name, if a % 4 == 0 { some_key.as_str() } else { active.as_str() }, None, "")
        }
        6 => Intent::DeleteVariable { key: path(&name), check_index: None },
        _ => {
            let again = |variable: &Arc<stead_model::SealedVariable>| SealedAgain {
                key: variable.metadata.key.clone(),
                modify_index: variable.metadata.modify_index - u64::from(b % 5 == 0),
                sealed: sealed(some_key.as_str()),
            };
            Intent::SealAgain(state.variables().take(usize::from(a % 4)).map(again).collect())
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn every_variable_has_its_key_and_one_key_is_active(
        steps in proptest::collection::vec(any::<(u8, u8, u8)>(), 1..60),
    ) {
        let mut world = World::new();
        for (serial, numbers) in steps.into_iter().enumerate() {
            let intent = step(&world.state, numbers, serial);
            let before = world.state.clone();
            let applied = world.apply(intent);
            let state = &world.state;
            if matches!(applied.reply, Reply::Refused(_)) {
                prop_assert_eq!(dump(state), dump(&before));
            }
            let active = state.root_keys().filter(|key| key.state == RootKeyState::Active).count();
            let made = state.root_keys().any(|key| key.state != RootKeyState::Prepublished);
            prop_assert_eq!(active, usize::from(made));
            prop_assert!(state.variables().all(|v| state.root_key(&v.sealed.key_id).is_some()));
            for key in state.root_keys().filter(|key| key.state == RootKeyState::Rekeying) {
                prop_assert!(state.is_root_key_used(&key.id), "key {} is rekeying but unused", key.id);
            }
            prop_assert_eq!(dump(&restored(state)), dump(state));
        }
    }
}
