//! The lifecycle of stored RSA keys on a running server.

use std::path::Path;

use serde_json::Value;
use stead_model::root_key::Rotation;
use stead_model::task::WorkloadIdentity;
use stead_model::{Allocation, Job, Manifest, Task, TaskGroup};
use stead_raft::{Member, MemberChange, RaftConfig, Storage};
use stead_sys::tasks::CancellationToken;
use tokio::sync::mpsc;

use super::*;
use crate::secrets::{KeyEncryptionKey, Keyring};
use crate::{ServerConfig, Workload};

const TIMEOUT: Duration = Duration::from_mins(2);

/// Starts a single server with its data in `dir`, and returns it with its active root key's ID.
async fn start(dir: &Path) -> (Server, KeyId) {
    let storage = Storage::Directory(dir.to_owned());
    let raft = stead_raft::open(RaftConfig { storage, ..RaftConfig::in_memory() }).await.unwrap();
    let keyring = Keyring::new(KeyEncryptionKey::open(dir).unwrap());
    let config = ServerConfig { keyring, ..ServerConfig::default() };
    let server = Server::start(raft, config, &CancellationToken::new());
    assert!(server.wait_until_leading(TIMEOUT).await);
    let id = server.active_root_key().await.unwrap().id.clone();
    (server, id)
}

async fn stop(server: Server) {
    assert!(server.shutdown(TIMEOUT).await);
    server.raft().shutdown().await;
}

async fn wait_until(server: &Server, condition: impl Fn(&State) -> bool) {
    let mut states = server.watch().follow();
    let reached = tokio::time::timeout(TIMEOUT, states.wait_for(|state| condition(state))).await;
    assert!(reached.is_ok_and(|state| state.is_ok()));
}

async fn jwks(server: &Server) -> Vec<Value> {
    server.public_keys().await.unwrap().1
}

/// Returns a task whose identity `both` is signed with RSA and is also valid for the API.
fn workload() -> Workload {
    let audience = vec!["nomadproject.io".to_owned(), "vault.io".to_owned()];
    let identity = WorkloadIdentity { name: "both".into(), audience, ..Default::default() };
    let task = Task { name: "main".into(), identities: vec![identity], ..Task::default() };
    let group = TaskGroup { tasks: vec![task], ..TaskGroup::default() };
    let job = Job { task_groups: vec![group].into(), ..Job::default() };
    let alloc = Allocation { job: Some(Arc::new(job)), ..Allocation::default() };
    Workload::new(&State::new(), Arc::new(alloc), "main")
}

#[tokio::test]
async fn key_is_generated_on_first_use_and_survives_restart_and_restore() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let (server, id) = start(dirs[0].path()).await;
    assert_eq!(stored_rsa_key(&server.state(), &id), None, "start-up generates nothing");
    let workload = workload();
    let (token, keys) = tokio::join!(server.sign_identity(&workload, "both"), jwks(&server));
    let token = stead_model::jwt::Token::read(&token.unwrap()).unwrap();
    assert_eq!((keys.len(), &keys[0]["kid"], &keys[0]["alg"]), (2, &json!(id), &json!("RS256")));
    stop(server).await;

    let (server, _) = start(dirs[0].path()).await;
    assert_eq!(jwks(&server).await, keys);
    let rows: Vec<_> = server.state().stored_rows().collect();
    let manifest = Manifest { keyring: server.keyring().sealed(None), ..Manifest::default() };
    let kek = server.keyring().share();
    stop(server).await;

    let (other, _) = start(dirs[1].path()).await;
    let snapshot = other.look_through(&manifest, Some(&kek), rows.iter().cloned().map(Ok)).unwrap();
    let (sender, chunks) = mpsc::channel(1);
    sender.send(Ok(rows)).await.unwrap();
    drop(sender);
    other.restore(snapshot, chunks).await.unwrap();
    assert_eq!(jwks(&other).await, keys);
    let state = other.state();
    let (root_key, stored) = (state.root_key(&id).unwrap(), stored_rsa_key(&state, &id));
    let signer = other.keyring().signer(root_key, stored.as_deref(), token.algorithm).unwrap();
    assert!(signer.verify(&token));
    stop(other).await;
}

#[tokio::test]
async fn removing_a_root_key_deletes_only_its_rsa_key() {
    let dir = tempfile::tempdir().unwrap();
    let (server, old) = start(dir.path()).await;
    server.rotate_management_token().await.unwrap();
    let management_token = server.management_token();
    let (_, new) = server.rotate_root_key(Rotation::Now).await.unwrap();
    let keys = jwks(&server).await;
    assert_eq!(keys.len(), 4);
    server.remove_root_key(&old).await.unwrap();
    wait_until(&server, |state| stored_rsa_key(state, &old).is_none()).await;
    assert_eq!(keys[0]["kid"], json!(new.id));
    assert_eq!(jwks(&server).await, keys[..2]);
    assert_eq!(server.management_token(), management_token);
    stop(server).await;
}

#[tokio::test]
async fn root_keys_keep_the_old_format_until_every_server_is_upgraded() {
    let dir = tempfile::tempdir().unwrap();
    let (server, _) = start(dir.path()).await;
    let peer_id = server.raft().id().wrapping_add(1);
    let peer = |version: &str| Member { version: version.to_owned(), ..Member::default() };
    server.raft().change_members(MemberChange::TakeIn(peer_id, peer("0.1.0"))).await.unwrap();
    let knows = async |version: &str| {
        let mut members = server.raft().follow_members();
        let found = members.wait_for(|all| all.iter().any(|one| one.member.version == version));
        assert!(tokio::time::timeout(TIMEOUT, found).await.is_ok());
    };
    knows("0.1.0").await;
    let (_, legacy) = server.rotate_root_key(Rotation::Now).await.unwrap();
    assert!(!has_generated_rsa_key(&legacy.id));

    server.raft().change_members(MemberChange::Update(peer_id, peer("9.0.0"))).await.unwrap();
    knows("9.0.0").await;
    let (_, generated) = server.rotate_root_key(Rotation::Now).await.unwrap();
    // With a second server, the leader stores the key without waiting for its first use.
    wait_until(&server, |state| stored_rsa_key(state, &generated.id).is_some()).await;
    assert_eq!(stored_rsa_key(&server.state(), &legacy.id), None);
    let derived = server.keyring().public_keys(&legacy).unwrap();
    assert!(jwks(&server).await.contains(&derived[0]));
    stop(server).await;
}
