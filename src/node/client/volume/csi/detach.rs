//! Unpublishes and unstages the volumes of allocations that have stopped, and releases their claims.
//!
//! If the plugin fails or is gone, the agent unmounts the volume itself, and repeats the calls once
//! the plugin is back. A claim is released only when the host has no mount of the allocation.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use serde_json::Value;
use stead_model::AllocId;
use stead_model::csi::ServerCall;
use stead_sys::error;

use super::error::MountError;
use super::layout::{self, MountKey, VolumeKey};
use super::record::{MountRecord, Phase};
use super::registry::{Instance, Service};
use super::{host, report_if_slow, volume_event};
use crate::context::ClientContext;
use crate::volume::propagation;

/// Time for which an allocation's teardown waits for its volumes. The work then continues in the
/// background, and the claims stay until it is done.
const TEARDOWN_WAIT: Duration = Duration::from_secs(30);
/// Time to wait for a plugin whose task is restarting. The default restart delay is 15 s.
const RESTARTING_PLUGIN_WAIT: Duration = Duration::from_secs(20);
/// Time to wait for a plugin that has no task. The agent may not have recovered the task yet.
const MISSING_PLUGIN_WAIT: Duration = Duration::from_secs(2);
/// Deadline of the request that releases a claim. The leader releases the claim itself otherwise.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);
/// Number of times that a plugin is asked to clean up after the agent has unmounted a volume.
const MAX_CLEANUP_FAILURES: u32 = 10;
/// Time in which a plugin must unmount its volumes at a host shutdown, after their users have stopped.
const HALT_WAIT: Duration = Duration::from_mins(2);

/// Detaches the volumes of an allocation whose tasks have stopped. Failures are reported as task
/// events, and retried. Idempotent.
pub(crate) async fn release(client: &Arc<ClientContext>, alloc: &AllocId) {
    let records = MountRecord::select(&client.journal, |one| one.key.alloc == *alloc);
    let volumes: BTreeSet<VolumeKey> = records.into_iter().map(|one| one.key.volume).collect();
    if volumes.is_empty() {
        return;
    }
    let (owned, alloc) = (Arc::clone(client), alloc.clone());
    let work = async move {
        join_all(volumes.into_iter().map(|volume| release_volume(&owned, &alloc, volume))).await;
    };
    let (work, stop) =
        (client.csi.tasks.persist("csi detach", work), client.csi.tasks.stop_token());
    stop.run_until_cancelled(tokio::time::timeout(TEARDOWN_WAIT, work)).await;
}

async fn release_volume(client: &ClientContext, alloc: &AllocId, volume: VolumeKey) {
    if let Err(error) = detach_volume(client, alloc, &volume).await {
        let cause = error::chain(&error);
        tracing::warn!(%alloc, volume = %volume.id, cause, "failed to detach a CSI volume");
        let message = format!("Volume `{}`: failed to detach it, retrying: {cause}", volume.id);
        client.csi.users.emit(alloc, &volume_event(message));
        return;
    }
    let VolumeKey { namespace, id: volume_id } = volume;
    let call = ServerCall::Release { alloc_id: alloc.clone(), namespace, volume_id };
    drop(tokio::time::timeout(RELEASE_TIMEOUT, client.call_server::<Value>(call)).await);
}

fn mount_keys(alloc: &AllocId, volume: &VolumeKey) -> [MountKey; 2] {
    [false, true].map(|read_only| MountKey {
        alloc: alloc.clone(),
        volume: volume.clone(),
        read_only,
    })
}

/// Removes the allocation's mounts of a volume. Its tasks must have stopped.
pub(super) async fn detach_volume(
    client: &ClientContext,
    alloc: &AllocId,
    volume: &VolumeKey,
) -> Result<(), MountError> {
    let _lock = client.csi.lock(volume).await;
    for key in mount_keys(alloc, volume) {
        let record = MountRecord::find(&client.journal, &key);
        if let Some(record) = record.filter(|one| one.phase != Phase::Unmounted) {
            detach(client, record).await?;
        }
    }
    Ok(())
}

/// Unmounts what the journal does not know, for example because it was lost.
pub(super) async fn unmount_unknown(
    client: &ClientContext,
    plugin: &str,
    alloc: &AllocId,
    volume: &VolumeKey,
) -> Result<(), MountError> {
    let _lock = client.csi.lock(volume).await;
    let base = layout::plugin_dir(&client.csi.root, plugin);
    for key in mount_keys(alloc, volume) {
        host::remove_target(base.join(key.target())).await?;
    }
    if MountRecord::select(&client.journal, |one| one.key.volume == *volume).is_empty() {
        host::unmount(base.join(volume.staging())).await?;
    }
    Ok(())
}

/// The caller holds the volume's lock.
async fn detach(client: &ClientContext, mut record: MountRecord) -> Result<(), MountError> {
    let (journal, plugins) = (&client.journal, &client.csi.plugins);
    record.enter(journal, Phase::Detaching).await?;
    let report = |what: String| {
        let message = format!("Volume `{}`: {what}", record.key.volume.id);
        client.csi.users.emit(&record.key.alloc, &volume_event(message));
    };
    let is_last = record.siblings(journal).is_empty();
    let calls = async {
        let has_task = plugins.find(&record.plugin, Service::Node).is_some();
        let wait = if has_task { RESTARTING_PLUGIN_WAIT } else { MISSING_PLUGIN_WAIT };
        let instance = plugins.healthy(&record.plugin, Service::Node, wait).await?;
        call_plugin(&instance, &record, is_last).await
    };
    let waiting = || report(format!("waiting for CSI plugin `{}` to unmount it", record.plugin));
    let result = report_if_slow(calls, waiting).await;
    if let Err(error) = &result {
        let cause = error::chain(error);
        tracing::warn!(volume = %record.key.volume.id, cause, "unmounting a CSI volume without its plugin");
        report(format!("unmounting it without the plugin: {cause}"));
    }
    unmount(client, &record, is_last).await?;
    match result {
        Ok(()) => record.remove(journal).await?,
        Err(_) => record.enter(journal, Phase::Unmounted).await?,
    }
    propagation::remove_unused(client).await;
    Ok(())
}

async fn call_plugin(
    instance: &Instance,
    record: &MountRecord,
    is_last: bool,
) -> Result<(), MountError> {
    let paths = instance.paths(&record.key);
    instance.client.unpublish(&record.external_id, &paths.target).await?;
    if is_last && !paths.staging.is_empty() {
        instance.client.unstage(&record.external_id, &paths.staging).await?;
    }
    Ok(())
}

/// Removes the mounts and directories that the plugin has left.
async fn unmount(
    client: &ClientContext,
    record: &MountRecord,
    is_last: bool,
) -> Result<(), MountError> {
    let base = layout::plugin_dir(&client.csi.root, &record.plugin);
    host::remove_target(base.join(record.key.target())).await?;
    if is_last {
        host::unmount(base.join(record.key.volume.staging())).await?;
    }
    Ok(())
}

/// Continues each detach of a plugin's volumes that has failed or was done without the plugin.
pub(super) async fn retry_cleanups(client: &ClientContext, plugin: &str) {
    let is_pending = |one: &MountRecord| {
        one.plugin == plugin && matches!(one.phase, Phase::Detaching | Phase::Unmounted)
    };
    let records = MountRecord::select(&client.journal, is_pending);
    let results = join_all(records.iter().map(|one| retry_cleanup(client, &one.key))).await;
    for error in results.into_iter().filter_map(Result::err) {
        tracing::warn!(plugin, cause = error::chain(&error), "failed to clean up a CSI volume");
    }
}

async fn retry_cleanup(client: &ClientContext, key: &MountKey) -> Result<(), MountError> {
    let _lock = client.csi.lock(&key.volume).await;
    let journal = &client.journal;
    let Some(mut record) = MountRecord::find(journal, key) else { return Ok(()) };
    match record.phase {
        Phase::Publishing | Phase::Published => return Ok(()),
        Phase::Detaching => return detach(client, record).await,
        Phase::Unmounted => {}
    }
    let instance =
        client.csi.plugins.healthy(&record.plugin, Service::Node, Duration::ZERO).await?;
    let is_last = record.siblings(journal).is_empty();
    let result = call_plugin(&instance, &record, is_last).await;
    unmount(client, &record, is_last).await?;
    record.failures += 1;
    if result.is_ok() || record.failures >= MAX_CLEANUP_FAILURES {
        record.remove(journal).await?;
    } else {
        record.enter(journal, Phase::Unmounted).await?;
    }
    result
}

/// Unmounts the volumes of a plugin task during a host shutdown, after their users have
/// stopped. The records and claims stay for the next boot.
pub(crate) async fn before_halt(client: &ClientContext, alloc: &AllocId, task: &str) {
    let instance = client.csi.plugins.of_task(&(alloc.clone(), task.to_owned()));
    let Some(instance) = instance.filter(|one| one.config.kind.is_node()) else { return };
    let plugin = &instance.config.id;
    // A user in the plugin's own allocation may still run.
    let is_user = |one: &MountRecord| one.plugin == *plugin && one.key.alloc != *alloc;
    let records = MountRecord::select(&client.journal, is_user);
    let volumes: BTreeSet<&VolumeKey> = records.iter().map(|one| &one.key.volume).collect();
    let all = volumes.into_iter().map(|volume| {
        let users = records.iter().filter(|one| one.key.volume == *volume).collect();
        unmount_for_halt(client, &instance, users)
    });
    if tokio::time::timeout(HALT_WAIT, join_all(all)).await.is_err() {
        tracing::warn!(plugin, "timed out waiting for a CSI plugin to unmount its volumes");
    }
}

/// `users` are the records of one volume.
async fn unmount_for_halt(client: &ClientContext, instance: &Instance, users: Vec<&MountRecord>) {
    for (index, record) in users.iter().enumerate() {
        let _lock = client.csi.lock(&record.key.volume).await;
        if let Err(error) = call_plugin(instance, record, index + 1 == users.len()).await {
            tracing::warn!(
                cause = error::chain(&error),
                "failed to unmount a CSI volume at shutdown"
            );
        }
    }
}
