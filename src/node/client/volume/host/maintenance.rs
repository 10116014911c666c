//! Background work: fingerprints the plugins, restores the volumes when the agent starts, and reports
//! them to the leader. It polls only while a volume is unavailable.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use stead_model::host_volume::{HostVolume, ServerCall, VolumeState};
use stead_sys::backoff::Backoff;
use stead_sys::error::ErrorKind;
use stead_sys::tasks::TaskSet;
use tokio::sync::{oneshot, watch};

use super::record::{self, KIND, Phase, Record};
use super::{Entry, IO_TIMEOUT, Stage, Status, calls, plugin, provision, publish, set_entry};
use crate::context::ClientContext;
use crate::upstream::retry_after;
use crate::volume::guard;

/// Time that the node's first registration waits for the plugins' versions.
const FINGERPRINT_WAIT: Duration = Duration::from_millis(250);
/// Delay before a new named volume is stored and listed, which keeps the syncs and the registration
/// out of its task's start. The leader already has the volume's record.
const SAVE_DELAY: Duration = Duration::from_millis(150);
/// Delays between checks of an unavailable volume.
const CHECK_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_mins(1));
/// Delay before volumes that the leader did not accept are reported again.
const RESYNC_DELAY: Duration = Duration::from_secs(30);
const MAX_CONCURRENT_CHECKS: usize = 16;

/// Lists the journal's volumes in the node, and starts the background work. `registered` counts the
/// node's registrations with a cluster that may not know its volumes.
pub(crate) async fn start(
    client: &Arc<ClientContext>,
    registered: watch::Receiver<u64>,
    tasks: &TaskSet,
) {
    for record in client.journal.records::<Record>(KIND).into_values() {
        let entry = Entry { record, status: Status::Unchecked };
        client.host_volumes.state().entries.insert(entry.record.volume.node_key(), entry);
    }
    publish(client);
    let (client, stop) = (Arc::clone(client), tasks.stop_token());
    let (done, fingerprinted) = oneshot::channel();
    tasks.spawn("host volumes", async move {
        let volumes = async {
            load_manifests(&client).await;
            let (sync, reserve) =
                (sync_loop(&client, registered), super::image::reserve_loop(&client));
            let review = super::image_content::review_loop(&client);
            tokio::join!(check_loop(&client), save_loop(&client), sync, reserve, review);
        };
        let disks = guard::record_initial(&client, &client.host_volumes.settings.dir);
        let all = async { tokio::join!(fingerprint_loop(&client, done), volumes, disks) };
        stop.run_until_cancelled(Box::pin(all)).await;
    });
    drop(tokio::time::timeout(FINGERPRINT_WAIT, fingerprinted).await);
}

#[expect(clippy::infinite_loop, reason = "the caller cancels it")]
async fn fingerprint_loop(client: &ClientContext, first: oneshot::Sender<()>) {
    fingerprint(client).await;
    drop(first);
    loop {
        client.host_volumes.needs_fingerprint.notified().await;
        fingerprint(client).await;
        client.host_volumes.needs_check.notify_one();
    }
}

async fn fingerprint(client: &ClientContext) {
    let volumes = &client.host_volumes;
    let dir = &volumes.settings.plugin_dir;
    let ids = volumes.access(dir, IO_TIMEOUT, plugin::list).await.unwrap_or_else(|error| {
        client.emit_node_event(&format!("Failed to read {}: {error}", dir.display()));
        Vec::new()
    });
    volumes.state().plugins.retain(|id, _| ids.contains(id));
    publish(client);
    let probe = |id: String| async move {
        match plugin::fingerprint(dir, &id).await {
            Ok(version) => drop(volumes.state().plugins.insert(id, version)),
            Err(reason) => {
                volumes.state().plugins.remove(&id);
                client.emit_node_event(&format!("Host volume plugin is unavailable: {reason}"));
            }
        }
        publish(client);
    };
    futures::future::join_all(ids.into_iter().map(probe)).await;
}

/// Adds the volumes that the journal has lost, and follows those that were moved.
async fn load_manifests(client: &ClientContext) {
    let volumes = &client.host_volumes;
    let dir = &volumes.settings.dir;
    let found = volumes.access(dir, IO_TIMEOUT, record::read_manifests).await;
    let records = found.unwrap_or_else(|error| {
        client.emit_node_event(&format!("Failed to read {}: {error}", dir.display()));
        Vec::new()
    });
    for record in records {
        let mut state = volumes.state();
        let key = record.volume.node_key();
        let is_moved = |known: &Record| {
            known.volume.id == record.volume.id && known.volumes_dir != record.volumes_dir
        };
        if state.entries.get(&key).is_none_or(|known| is_moved(&known.record)) {
            state.entries.insert(key, Entry { record, status: Status::Unchecked });
        }
    }
    publish(client);
    volumes.stage.send_replace(Stage::Loaded);
}

fn keys_with(client: &ClientContext, matches: fn(&Status) -> bool) -> Vec<String> {
    let state = client.host_volumes.state();
    let found = state.entries.iter().filter(|(_, entry)| matches(&entry.status));
    found.map(|(key, _)| key.clone()).collect()
}

fn needs_check(status: &Status) -> bool {
    matches!(status, Status::Unchecked | Status::Unavailable(_))
}

#[expect(clippy::infinite_loop, reason = "the caller cancels it")]
async fn check_loop(client: &ClientContext) {
    let (volumes, mut delays) = (&client.host_volumes, CHECK_BACKOFF.start());
    loop {
        let check = |key: String| async move {
            let _lock = volumes.lock(&key).await;
            if let Some(entry) = volumes.entry(&key).filter(|entry| needs_check(&entry.status)) {
                // A failure is reported as a node event.
                drop(provision::ensure(client, entry).await);
            }
        };
        let keys = futures::stream::iter(keys_with(client, needs_check));
        keys.for_each_concurrent(MAX_CONCURRENT_CHECKS, check).await;
        if keys_with(client, needs_check).is_empty() {
            delays.reset();
            volumes.needs_check.notified().await;
        } else {
            // A reason that changes with every attempt must not cause a busy loop.
            tokio::time::sleep(CHECK_BACKOFF.first()).await;
            let rest = delays.advance().saturating_sub(CHECK_BACKOFF.first());
            drop(tokio::time::timeout(rest, volumes.needs_check.notified()).await);
        }
    }
}

#[expect(clippy::infinite_loop, reason = "the caller cancels it")]
async fn save_loop(client: &ClientContext) {
    let volumes = &client.host_volumes;
    loop {
        volumes.needs_save.notified().await;
        tokio::time::sleep(SAVE_DELAY).await;
        for key in keys_with(client, |status| *status == Status::Unsaved) {
            let _lock = volumes.lock(&key).await;
            let Some(Entry { record, status: Status::Unsaved }) = volumes.entry(&key) else {
                continue;
            };
            let status = match record.save(client).await {
                Ok(()) => Status::Ready,
                Err(cause) => Status::Unavailable(format!("{}: {cause}", record.subject())),
            };
            set_entry(client, record, status);
        }
    }
}

async fn sync_loop(client: &ClientContext, mut registered: watch::Receiver<u64>) {
    let (volumes, mut failures) = (&client.host_volumes, 0);
    while registered.wait_for(|times| *times > 0).await.is_ok() {
        let synced = sync(client).await;
        match synced {
            Err(ErrorKind::Unavailable | ErrorKind::Busy) => {
                failures += 1;
                tokio::time::sleep(retry_after(failures)).await;
                continue;
            }
            // Servers of an older version have no volumes.
            Ok(_) | Err(_) => failures = 0,
        }
        volumes.stage.send_replace(Stage::Synced);
        tokio::select! {
            _ = registered.changed() => {}
            () = volumes.needs_sync.notified() => {}
            // After the node's ID has changed, the leader waits until the old node is down.
            () = tokio::time::sleep(RESYNC_DELAY), if synced == Ok(false) => {}
        }
    }
}

/// Reports the volumes to the leader, and adopts those that only the leader knows. Returns whether
/// the leader has a record of each.
async fn sync(client: &ClientContext) -> Result<bool, ErrorKind> {
    let manager = &client.host_volumes;
    let node_id = client.node.borrow().id.clone();
    let guard = manager.syncing.lock().await;
    let volumes: Vec<HostVolume> = (manager.state().entries.values())
        .filter(|entry| entry.record.phase == Phase::Created)
        .map(|entry| HostVolume { node_id: node_id.clone(), ..entry.record.volume.clone() })
        .collect();
    let mut unrecorded: BTreeSet<String> = volumes.iter().map(|one| one.id.clone()).collect();
    let known = client.call_server::<Vec<HostVolume>>(ServerCall::Sync { volumes }).await;
    drop(guard);
    let known = known.map_err(|error| {
        tracing::debug!(%error, "failed to report the host volumes");
        error.kind
    })?;
    for volume in known.into_iter().filter(|volume| calls::validate(volume).is_ok()) {
        unrecorded.remove(&volume.id);
        adopt(client, Record::new(volume, &manager.settings.dir)).await;
    }
    Ok(unrecorded.is_empty())
}

/// Adds a volume that the node does not know. It is listed only if a check finds its data.
async fn adopt(client: &ClientContext, record: Record) {
    let (volumes, key) = (&client.host_volumes, record.volume.node_key());
    if volumes.entry(&key).is_some() {
        return;
    }
    // The task that requested a pending named volume may not have created it yet.
    let is_pending = record.volume.is_named() && record.volume.state == VolumeState::Pending;
    let exists = |path: &Path| path.metadata().map(drop);
    if is_pending && volumes.access(record.path(), IO_TIMEOUT, exists).await.is_err() {
        return;
    }
    let mut state = volumes.state();
    if !state.deleted.contains(&record.volume.id) {
        let status = Status::Unavailable(String::new());
        state.entries.entry(key).or_insert(Entry { record, status });
        volumes.needs_check.notify_one();
    }
}
