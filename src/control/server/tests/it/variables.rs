//! Variables and root keys: encryption, rotation, and re-encryption across a restart.

use std::time::Duration;

use stead_model::root_key::Rotation;
use stead_model::{Items, KeyId, Nanos, RootKeyState, VariableKey};
use stead_raft::{RaftConfig, Storage};
use stead_server::secrets::{KeyEncryptionKey, Keyring};
use stead_server::{PutVariable, Server, ServerConfig, VariableConflict};
use stead_state::State;

use super::harness::Harness;

fn items(value: &str) -> Items {
    Items([("key".to_owned(), value.to_owned())].into())
}

fn put(path: &str, value: &str) -> PutVariable {
    let key = VariableKey::new("default", path);
    PutVariable { key, items: items(value), ..PutVariable::default() }
}

fn active(state: &State) -> KeyId {
    state.active_root_key().unwrap().id.clone()
}

fn value(server: &Server, path: &str) -> Option<String> {
    let found = server.variable("default", path).unwrap()?;
    found.items.0.get("key").cloned()
}

#[tokio::test]
async fn variable_round_trips_and_conflict_returns_the_current_value() {
    let harness = Harness::new().await;
    let server = &harness.server;
    let created = server.put_variable(put("a/b", "one")).await.unwrap().unwrap();
    assert_eq!(value(server, "a/b").as_deref(), Some("one"));
    let late = PutVariable { check_index: Some(0), ..put("a/b", "two") };
    assert_eq!(
        server.put_variable(late).await.unwrap(),
        Err(VariableConflict::Changed(Box::new(created.clone())))
    );
    assert_eq!(server.variables("default", "a/"), [created.metadata]);
    assert_eq!(server.variables("other", ""), []);
    let key = VariableKey::new("default", "a/b");
    server.delete_variable(&key, None).await.unwrap().unwrap();
    assert_eq!(value(server, "a/b"), None);
    for (wrong, why) in [(put("nomad/x", ""), "reserved"), (put("x", &"x".repeat(65_536)), "large")]
    {
        assert!(server.put_variable(wrong).await.is_err(), "{why}");
    }
    harness.shutdown().await;
}

#[tokio::test]
async fn rekeying_resumes_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let storage = Storage::Directory(dir.path().to_owned());
    let start = || async {
        let keyring = Keyring::new(KeyEncryptionKey::open(dir.path()).unwrap());
        let config = ServerConfig { keyring, ..ServerConfig::default() };
        let log = RaftConfig { storage: storage.clone(), ..RaftConfig::in_memory() };
        Harness::with(config, log).await
    };
    let path = |n: usize| format!("v{n}");
    let with = |state: &State, key: &KeyId| {
        state.variables().filter(|variable| variable.sealed.key_id == *key).count()
    };
    let harness = start().await;
    for n in 0..40 {
        let large = format!("{n}:{}", "x".repeat(50_000));
        harness.server.put_variable(put(&path(n), &large)).await.unwrap().unwrap();
    }
    let first = active(&harness.server.state());
    let indexes = |state: &State| -> Vec<u64> {
        state.variables().map(|variable| variable.metadata.modify_index).collect()
    };
    let before = indexes(&harness.server.state());
    harness.server.rotate_root_key(Rotation::Full).await.unwrap();
    harness.until("some variables are re-encrypted", |state| with(state, &first) < 40).await;
    let left = with(&harness.server.state(), &first);
    harness.shutdown().await;
    println!("{left} of 40 were left when the server stopped");

    let harness = start().await;
    let is_done = |state: &State| {
        state.root_key(&first).is_some_and(|key| key.state == RootKeyState::Inactive)
    };
    let state = harness.until("all variables are re-encrypted", is_done).await;
    assert_eq!(with(&state, &active(&state)), 40);
    assert_eq!(indexes(&state), before, "re-encryption does not change modify indexes");
    for n in 0..40 {
        assert!(value(&harness.server, &path(n)).unwrap().starts_with(&format!("{n}:x")));
    }
    harness.server.remove_root_key(&first).await.unwrap();
    harness.shutdown().await;
}

#[tokio::test]
async fn prepublished_key_activates_at_its_publish_time() {
    let harness = Harness::new().await;
    harness.until("there is a first key", |state| state.active_root_key().is_some()).await;
    let soon = Duration::from_millis(50);
    let at = stead_sys::clock::unix_nanos() + i64::try_from(soon.as_nanos()).unwrap();
    let rotation = Rotation::Prepublish(stead_model::Timestamp(at));
    let (_, key) = harness.server.rotate_root_key(rotation).await.unwrap();
    assert_ne!(active(&harness.server.state()), key.id);
    harness.until("the next key is active", |state| active(state) == key.id).await;
    assert!(stead_sys::clock::unix_nanos() >= at);
    harness.shutdown().await;
}

#[tokio::test]
async fn root_keys_rotate_automatically() {
    let rotate_every = Nanos::from_millis(100);
    let config = ServerConfig { rotate_every, ..ServerConfig::default() };
    let harness = Harness::with(config, RaftConfig::in_memory()).await;
    harness.until("there is a first key", |state| state.active_root_key().is_some()).await;
    let first = active(&harness.server.state());
    harness.until("the successor is prepublished", |state| state.root_keys().count() == 2).await;
    harness.until("the successor is active", |state| active(state) != first).await;
    let state = harness.server.state();
    assert_eq!(state.root_key(&first).unwrap().state, RootKeyState::Inactive);
    harness.shutdown().await;
}
