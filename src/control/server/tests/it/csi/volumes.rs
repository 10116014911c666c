//! The life of a volume's record: secrets, expansion, snapshots and deletion.

use serde_json::json;
use stead_model::csi::{NodeCall, Secrets, Snapshot};
use stead_model::root_key::Rotation;
use stead_model::{Manifest, RootKeyState, StoredRow};
use stead_raft::RaftConfig;
use stead_server::{PutCsiVolume, Server, ServerConfig, ServerError};
use stead_state::{RowTable, State};

use super::provider::{Lab, data, plugin_node, spec};
use crate::harness::TIMEOUT;

/// The rows of a snapshot, its manifest, and the key that opens it.
struct Backup(Vec<StoredRow>, Manifest, String);

impl Backup {
    fn of(server: &Server) -> Self {
        let manifest = Manifest { keyring: server.keyring().sealed(None), ..Manifest::default() };
        let state = server.state();
        let rows = state.stored_rows().filter(|row| row.0 != "nodes").collect();
        Self(rows, manifest, server.keyring().share())
    }

    async fn restore(self, server: &Server) {
        let Self(rows, manifest, key) = self;
        let checked = server.look_through(&manifest, Some(&key), rows.iter().cloned().map(Ok));
        let (sender, chunks) = tokio::sync::mpsc::channel(1);
        sender.send(Ok(rows)).await.expect("the channel has capacity");
        drop(sender);
        server
            .restore(checked.expect("the snapshot is valid"), chunks)
            .await
            .expect("it is restored");
    }
}

/// Returns the secret with which the plugin creates a snapshot of `data`.
async fn secret_of_snapshot(lab: &Lab) -> String {
    let request =
        Snapshot { source_volume_id: "data".into(), name: "s".into(), ..Snapshot::default() };
    let created = lab.server.create_csi_snapshot("default", request).await.expect("a snapshot");
    assert_eq!((&*created.id, &*created.plugin_id), ("snap-s", "p"));
    let call = lab.provider().calls.pop();
    let Some(NodeCall::CreateSnapshot { secrets, .. }) = call else { panic!("{call:?}") };
    secrets.0["passphrase"].clone()
}

#[tokio::test]
async fn secrets_are_encrypted_and_survive_rotation_and_restores() {
    let lab = Lab::start(ServerConfig::default(), RaftConfig::in_memory()).await;
    lab.harness.until("there is a first key", |state| state.active_root_key().is_some()).await;
    let before_volume = Backup::of(&lab.server);
    lab.join(plugin_node("a")).await;
    lab.create(&json!({})).await.unwrap();
    lab.server.rotate_root_key(Rotation::Full).await.unwrap();
    let is_rekeyed =
        |state: &State| state.root_keys().all(|key| key.state != RootKeyState::Rekeying);
    lab.harness.until("the secrets are re-encrypted", is_rekeyed).await;
    let with_volume = Backup::of(&lab.server);
    let stored: String = with_volume.0.iter().map(|row| row.2.get()).collect();
    assert!(
        stored.contains("ext-data") && !stored.contains("hunter2") && !stored.contains("swordfish")
    );

    // An update without secrets keeps them, and so does a restore from before the volume.
    lab.create(&json!({"Secrets": null})).await.unwrap();
    before_volume.restore(&lab.server).await;
    assert_eq!(secret_of_snapshot(&lab).await, "hunter2");
    lab.server.deregister_csi_volume("default", "data", false).await.unwrap();
    assert_eq!(lab.server.state().variables().count(), 0);
    lab.shutdown().await;

    let other = Lab::start(ServerConfig::default(), RaftConfig::in_memory()).await;
    with_volume.restore(&other.server).await;
    other.join(plugin_node("a")).await;
    assert_eq!(secret_of_snapshot(&other).await, "hunter2");
    other.shutdown().await;
}

#[tokio::test]
async fn a_volume_that_grows_while_unused_is_expanded_by_its_next_node() {
    let lab = Lab::new().await;
    lab.create(&json!({})).await.unwrap();
    assert_eq!(lab.provider().calls.len(), 1, "an unchanged specification needs no call");
    lab.provider().faults.insert("ControllerExpand", "quota");
    let error = lab.create(&json!({"RequestedCapacityMin": 200})).await.unwrap_err();
    assert_eq!(error.to_string(), "unable to expand volume: quota");
    lab.provider().faults.clear();
    let grown = lab.create(&json!({"RequestedCapacityMin": 200})).await.unwrap();
    assert!(grown.capacity == 200 && grown.node_expansion_pending);
    lab.run("db").await;
    lab.harness.until("the node expands it", |state| !data(state).node_expansion_pending).await;
    assert_eq!(lab.provider().count("NodeExpand"), 1);
    let error = lab.create(&json!({"RequestedCapacityMax": 150})).await.unwrap_err();
    assert!(error.to_string().contains("cannot shrink"), "{error}");
    lab.shutdown().await;
}

#[tokio::test]
async fn a_volume_is_deleted_only_when_unused_and_a_failure_leaves_it_usable() {
    let lab = Lab::new().await;
    let delete = || lab.server.delete_csi_volume("default", "data", Secrets::default());
    lab.provider().faults.insert("DeleteVolume", "protected");
    assert_eq!(delete().await.unwrap_err().to_string(), "protected");
    lab.provider().faults.clear();
    lab.run("db").await;
    let forced = lab.server.deregister_csi_volume("default", "data", true).await;
    let detached = lab.server.detach_csi_volume("default", "data", &"a".into()).await;
    for error in [delete().await, forced, detached].map(Result::unwrap_err) {
        assert!(
            error.to_string().starts_with("volume in use: data; hint: stop allocation"),
            "{error}"
        );
    }
    lab.stop("db").await;
    lab.harness
        .until("the job is stopping", |state| state.allocs().all(|one| one.is_terminal()))
        .await;
    delete().await.unwrap();
    assert!(lab.provider().attached.is_empty() && lab.server.state().csi_volumes().count() == 0);
    lab.shutdown().await;
}

#[tokio::test]
async fn another_namespace_cannot_reach_a_volume_by_its_name_or_external_id() {
    let lab = Lab::new().await;
    lab.server.put_row(RowTable::Namespaces, "team", json!({}), None).await.unwrap();
    let put = |changes, create, is_operator| {
        lab.server.put_csi_volume(PutCsiVolume { volume: spec(&changes), create, is_operator })
    };
    let same_name = put(json!({"Namespace": "team"}), true, false).await;
    assert!(same_name.unwrap_err().to_string().contains("unique `name`"));
    let clone = json!({"Namespace": "team", "Name": "copy", "CloneID": "ext-data"});
    assert!(matches!(put(clone, true, false).await, Err(ServerError::Denied(_))));
    let alias = json!({"Namespace": "team", "ExternalID": "ext-data"});
    assert!(matches!(put(alias.clone(), false, false).await, Err(ServerError::Denied(_))));
    assert_eq!(lab.provider().calls.len(), 1);
    put(alias, false, true).await.unwrap();
    assert_eq!(lab.provider().count("ValidateVolume"), 1);
    let deleted = lab.server.delete_csi_volume("team", "data", Secrets::default()).await;
    assert!(deleted.unwrap_err().to_string().contains("another volume is registered"));
    lab.shutdown().await;
}

#[tokio::test]
async fn changes_are_published_as_events_without_secrets() {
    let lab = Lab::new().await;
    let mut events = lab.server.watch().subscribe(Some(0));
    lab.run("db").await;
    lab.stop("db").await;
    lab.until_released().await;
    lab.server.deregister_csi_volume("default", "data", false).await.unwrap();
    let mut kinds = Vec::new();
    while kinds.last() != Some(&"CSIVolumeDeregistered") {
        let batch = tokio::time::timeout(TIMEOUT, events.next()).await.unwrap().unwrap();
        for event in batch.events.iter().filter(|event| event.topic() == "CSIVolume") {
            assert_eq!((event.namespace(), event.key()), ("default", "data"));
            let payload = event.to_model().payload["Volume"].to_string();
            assert!(payload.contains("ext-data"), "{payload}");
            assert!(
                !["hunter2", "swordfish", "/dev/sdb"].iter().any(|text| payload.contains(text))
            );
            kinds.push(event.kind);
        }
    }
    assert_eq!(kinds[..2], ["CSIVolumeRegistered", "CSIVolumeClaim"]);
    lab.shutdown().await;
}
