//! Variables and root keys: encryption, rotation, and re-encryption across a restart.

use std::time::Duration;

use stead_model::root_key::Rotation;
use stead_model::{Items, KeyId, Nanos, RootKeyState, VariableKey};
use stead_raft::{RaftConfig, Storage};
use stead_server::secrets::{KeyEncryptionKey, Keyring};
use stead_server::{Contested, PutVariable, Server, ServerConfig};
use stead_state::State;

use super::harness::Crowd;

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
async fn a_variable_is_there_when_it_was_put_and_conflicts_show_what_is() {
    let crowd = Crowd::new().await;
    let server = &crowd.server;
    let made = server.put_variable(put("a/b", "one")).await.unwrap().unwrap();
    assert_eq!(value(server, "a/b").as_deref(), Some("one"));
    let late = PutVariable { check_index: Some(0), ..put("a/b", "two") };
    assert_eq!(
        server.put_variable(late).await.unwrap(),
        Err(Contested::Changed(Box::new(made.clone())))
    );
    assert_eq!(server.variables("default", "a/"), [made.metadata]);
    assert_eq!(server.variables("other", ""), []);
    let key = VariableKey::new("default", "a/b");
    server.delete_variable(&key, None).await.unwrap().unwrap();
    assert_eq!(value(server, "a/b"), None);
    for (wrong, why) in [(put("nomad/x", ""), "reserved"), (put("x", &"x".repeat(65_536)), "large")]
    {
        assert!(server.put_variable(wrong).await.is_err(), "{why}");
    }
    crowd.shutdown().await;
}

#[tokio::test]
async fn what_is_sealed_again_goes_on_where_a_stopped_server_left_it() {
    let dir = tempfile::tempdir().unwrap();
    let storage = Storage::Directory(dir.path().to_owned());
    let start = || async {
        let keyring = Keyring::new(KeyEncryptionKey::open(dir.path()).unwrap());
        let config = ServerConfig { keyring, ..ServerConfig::default() };
        let log = RaftConfig { storage: storage.clone(), ..RaftConfig::in_memory() };
        Crowd::with(config, log).await
    };
    let path = |n: usize| format!("v{n}");
    let with = |state: &State, key: &KeyId| {
        state.variables().filter(|variable| variable.sealed.key_id == *key).count()
    };
    let crowd = start().await;
    for n in 0..40 {
        let large = format!("{n}:{}", "x".repeat(50_000));
        crowd.server.put_variable(put(&path(n), &large)).await.unwrap().unwrap();
    }
    let first = active(&crowd.server.state());
    let indexes = |state: &State| -> Vec<u64> {
        state.variables().map(|variable| variable.metadata.modify_index).collect()
    };
    let before = indexes(&crowd.server.state());
    crowd.server.rotate_root_key(Rotation::Full).await.unwrap();
    crowd.until("some variables are re-encrypted", |state| with(state, &first) < 40).await;
    let left = with(&crowd.server.state(), &first);
    crowd.shutdown().await;
    println!("{left} of 40 were left when the server stopped");

    let crowd = start().await;
    let is_done = |state: &State| {
        state.root_key(&first).is_some_and(|key| key.state == RootKeyState::Inactive)
    };
    let state = crowd.until("all variables are re-encrypted", is_done).await;
    assert_eq!(with(&state, &active(&state)), 40);
    assert_eq!(indexes(&state), before, "re-encryption does not change modify indexes");
    for n in 0..40 {
        assert!(value(&crowd.server, &path(n)).unwrap().starts_with(&format!("{n}:x")));
    }
    crowd.server.remove_root_key(&first).await.unwrap();
    crowd.shutdown().await;
}

#[tokio::test]
async fn a_prepublished_key_takes_over_at_its_time() {
    let crowd = Crowd::new().await;
    crowd.until("there is a first key", |state| state.active_root_key().is_some()).await;
    let soon = Duration::from_millis(50);
    let at = stead_sys::clock::unix_nanos() + i64::try_from(soon.as_nanos()).unwrap();
    let rotation = Rotation::Prepublish(stead_model::Timestamp(at));
    let (_, key) = crowd.server.rotate_root_key(rotation).await.unwrap();
    assert_ne!(active(&crowd.server.state()), key.id);
    crowd.until("the next key is active", |state| active(state) == key.id).await;
    assert!(stead_sys::clock::unix_nanos() >= at);
    crowd.shutdown().await;
}

#[tokio::test]
async fn root_keys_follow_one_another_by_themselves() {
    let rotate_every = Nanos::from_millis(100);
    let config = ServerConfig { rotate_every, ..ServerConfig::default() };
    let crowd = Crowd::with(config, RaftConfig::in_memory()).await;
    crowd.until("there is a first key", |state| state.active_root_key().is_some()).await;
    let first = active(&crowd.server.state());
    crowd.until("the successor is prepublished", |state| state.root_keys().count() == 2).await;
    crowd.until("the successor is active", |state| active(state) != first).await;
    let state = crowd.server.state();
    assert_eq!(state.root_key(&first).unwrap().state, RootKeyState::Inactive);
    crowd.shutdown().await;
}
