//! Claims, stages and publishes a volume before a task starts. Cancel safe: `detach` undoes any
//! prefix of the steps.

use std::path::{Path, PathBuf};
use std::time::Duration;

use stead_model::csi::{self, AttachmentMode, ClaimResponse, Publication, ServerCall};
use stead_model::volume::VolumeRequest;
use stead_model::{AllocId, Allocation};

use super::error::MountError;
use super::host::{self, MountState};
use super::layout::{self, MountKey, VolumeKey};
use super::record::{MountRecord, Phase};
use super::registry::{Instance, Service};
use super::{report_if_slow, volume_event};
use crate::context::ClientContext;
use crate::task::event::TaskEventKind;
use crate::upstream::retry_after;

/// Time to wait for the claim, and then for the plugin. After a reboot, the plugin may have to pull
/// its image. The task's restart policy decides about further attempts.
const WAIT_TIMEOUT: Duration = Duration::from_mins(10);
/// Deadline of one claim request.
const CLAIM_CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// Number of failed claim requests after which the cause is reported.
const QUIET_FAILURES: usize = 4;
/// Delay before a claim that is still waiting is requested again.
const CLAIM_INTERVAL: Duration = Duration::from_millis(50);

/// A volume that is ready for a task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Published {
    /// Host path of the file system or the device.
    pub path: PathBuf,
    pub is_block: bool,
}

/// Mounts the volume of the group's `volume` block `name` on the host, unless it is mounted.
pub(crate) async fn attach(
    client: &ClientContext,
    alloc: &Allocation,
    name: &str,
    request: &VolumeRequest,
    emit: &impl Fn(TaskEventKind),
) -> Result<Published, MountError> {
    let id = csi::volume_id(request, alloc.index().unwrap_or(0));
    let report = |what: &str| emit(volume_event(format!("Volume `{id}`: {what}")));
    let volume = VolumeKey { namespace: alloc.namespace.clone(), id: id.clone() };
    let key = MountKey { alloc: alloc.id.clone(), volume, read_only: request.read_only };
    let boot_id = host::boot_id()?;
    if let Some(published) = find_mounted(client, &key, &boot_id).await? {
        return Ok(published);
    }
    let publication = claim(client, &alloc.id, name, &boot_id, &report).await?;
    let plugin = &publication.plugin_id;
    let healthy = client.csi.plugins.healthy(plugin, Service::Node, WAIT_TIMEOUT);
    let waiting = || report(&format!("waiting for CSI plugin `{plugin}` to become healthy"));
    let instance = report_if_slow(healthy, waiting).await?;
    let waiting = || report("waiting for another operation on the volume");
    let _lock = report_if_slow(client.csi.lock(&key.volume), waiting).await;
    // Another task of the group may have mounted it in the meantime.
    if let Some(published) = find_mounted(client, &key, &boot_id).await? {
        return Ok(published);
    }
    let mut record = MountRecord {
        key,
        plugin: plugin.clone(),
        external_id: publication.external_id.clone(),
        is_block: publication.capability.attachment_mode == AttachmentMode::BlockDevice,
        boot_id,
        phase: Phase::Publishing,
        failures: 0,
    };
    record.enter(&client.journal, Phase::Publishing).await?;
    publish(client, &instance, &record, &publication, &report).await?;
    record.enter(&client.journal, Phase::Published).await?;
    Ok(Published { path: target(client, &record), is_block: record.is_block })
}

fn target(client: &ClientContext, record: &MountRecord) -> PathBuf {
    layout::plugin_dir(&client.csi.root, &record.plugin).join(record.key.target())
}

/// Returns the mount if it was completed since the last boot, and still works.
async fn find_mounted(
    client: &ClientContext,
    key: &MountKey,
    boot_id: &str,
) -> Result<Option<Published>, MountError> {
    let record = MountRecord::find(&client.journal, key);
    let Some(record) = record.filter(|one| one.phase == Phase::Published && one.boot_id == boot_id)
    else {
        return Ok(None);
    };
    let (path, is_block) = (target(client, &record), record.is_block);
    let is_usable = host::state(path.clone(), is_block).await? == MountState::Usable;
    Ok(is_usable.then_some(Published { path, is_block }))
}

/// Requests the claim until the leader grants or refuses it, and reports each new reason to wait.
async fn claim(
    client: &ClientContext,
    alloc: &AllocId,
    request: &str,
    boot_id: &str,
    report: &impl Fn(&str),
) -> Result<Box<Publication>, MountError> {
    let (alloc_id, request, boot_id) = (alloc.clone(), request.to_owned(), boot_id.to_owned());
    let call = ServerCall::Claim { alloc_id, request, boot_id };
    let mut reported = String::new();
    let attempts = async {
        let mut failures = 0;
        loop {
            let response = client.call_server::<ClaimResponse>(call.clone());
            let (reason, is_failure) = match tokio::time::timeout(CLAIM_CALL_TIMEOUT, response)
                .await
            {
                Ok(Ok(ClaimResponse::Granted(publication))) => return Ok(publication),
                Ok(Ok(ClaimResponse::Refused { reason })) => {
                    return Err(MountError::ClaimRefused(reason));
                }
                Ok(Ok(ClaimResponse::Waiting { reason })) => (reason, false),
                Ok(Err(error)) => (format!("failed to claim it, retrying: {error}"), true),
                Err(_) => ("the servers did not respond to the claim, retrying".to_owned(), true),
            };
            failures = if is_failure { failures + 1 } else { 0 };
            if reason != reported && (!is_failure || failures > QUIET_FAILURES) {
                report(&reason);
                reported = reason;
            }
            tokio::time::sleep(if is_failure { retry_after(failures) } else { CLAIM_INTERVAL })
                .await;
        }
    };
    let result = tokio::time::timeout(WAIT_TIMEOUT, attempts).await;
    result.unwrap_or(Err(MountError::ClaimTimeout(reported)))
}

/// Stages and publishes the volume, and checks that it has reached the host.
async fn publish(
    client: &ClientContext,
    instance: &Instance,
    record: &MountRecord,
    publication: &Publication,
    report: &impl Fn(&str),
) -> Result<(), MountError> {
    let (key, plugin) = (&record.key, &record.plugin);
    let (base, paths) = (layout::plugin_dir(&client.csi.root, plugin), instance.paths(key));
    let (target, staging) = (base.join(key.target()), base.join(key.volume.staging()));
    let waiting = |call| report(&format!("waiting for CSI plugin `{plugin}` to finish {call}"));
    for path in [&target, &staging] {
        if host::state(path.clone(), false).await? == MountState::Broken {
            host::unmount(path.clone()).await?;
        }
    }
    if !paths.staging.is_empty() && !is_staged(client, record).await? {
        host::create_dir(&base, &key.volume.staging()).await?;
        let staged = instance.client.stage(publication, &paths.staging);
        report_if_slow(staged, || waiting("NodeStageVolume")).await?;
    }
    host::create_dir(&base, key.target().parent().unwrap_or_else(|| Path::new(""))).await?;
    let published = instance.client.publish(publication, &paths);
    report_if_slow(published, || waiting("NodePublishVolume")).await?;
    let is_usable = host::state(target.clone(), record.is_block).await? == MountState::Usable;
    if !is_usable || host::binds_bare_dir(target, staging).await? {
        return Err(MountError::NotMounted(plugin.clone()));
    }
    Ok(())
}

/// Returns whether the volume is published for another allocation. Not every plugin accepts a
/// repeated `NodeStageVolume`.
async fn is_staged(client: &ClientContext, record: &MountRecord) -> Result<bool, MountError> {
    for other in record.siblings(&client.journal) {
        if find_mounted(client, &other.key, &record.boot_id).await?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}
