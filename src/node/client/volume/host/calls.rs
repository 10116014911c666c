//! Serves the leader's calls.

use std::sync::Arc;

use serde_json::Value;
use stead_model::host_volume::{
    Deletion, HostVolume, MAX_VOLUMES_PER_NODE, NodeCall, Provisioned, VolumeUsage,
};
use stead_model::trash::Trashed;
use stead_model::volume_call::{CallError, encode};

use super::mkdir::Parameters;
use super::record::{Origin, Phase, Record};
use super::{Entry, HostVolumes, Stage, Status, parking, provision, trash, usage};
use crate::context::ClientContext;
use crate::volume::guard;

/// Runs one call of the leader.
pub(crate) async fn serve(client: &Arc<ClientContext>, call: NodeCall) -> Result<Value, CallError> {
    client.host_volumes.reached(Stage::Loaded).await;
    match call {
        NodeCall::Create(volume) => encode(&put(client, *volume, Origin::Plugin).await?),
        NodeCall::Register(volume) => encode(&put(client, *volume, Origin::Registered).await?),
        NodeCall::Delete { volume, confirmed } => {
            encode(&delete(client, *volume, DeleteOptions { confirmed, no_trash: false }).await?)
        }
        NodeCall::Usage { id } => {
            let record = find(&client.host_volumes, &id)
                .ok_or_else(|| CallError::NotFound(format!("the node has no volume {id}")))?;
            encode(&usage::measure(client, &record).await.map_err(CallError::Failed)?)
        }
    }
}

/// The choices of a deletion.
#[derive(Debug, Clone, Copy)]
pub(crate) struct DeleteOptions {
    /// Whether a volume that holds data is deleted.
    pub confirmed: bool,
    /// Whether the data is deleted at once.
    pub no_trash: bool,
}

/// Deletes a volume, and responds with its trash entries.
pub(crate) async fn serve_trash(
    client: &ClientContext,
    volume: HostVolume,
    options: DeleteOptions,
) -> Result<Value, CallError> {
    client.host_volumes.reached(Stage::Loaded).await;
    let operation = trash::deletion_id(&volume.id);
    let deletion = delete(client, volume, options).await?;
    let entries = crate::volume::trash::created_by(client, &operation).await;
    encode(&Trashed { deletion, entries })
}

fn find(volumes: &HostVolumes, id: &str) -> Option<Record> {
    let state = volumes.state();
    state.entries.values().map(|entry| &entry.record).find(|one| one.volume.id == id).cloned()
}

/// Checks the fields that become a file name or a key.
pub(super) fn validate(volume: &HostVolume) -> Result<(), String> {
    let is_id = |c: char| c.is_ascii_alphanumeric() || c == '-';
    if volume.id.is_empty() || !volume.id.chars().all(is_id) {
        return Err(format!("invalid volume ID {:?}: expected a UUID", volume.id));
    }
    if volume.name.is_empty() || volume.name.contains('/') {
        return Err(format!("invalid volume name {:?}: expected a name without `/`", volume.name));
    }
    Ok(())
}

/// Fails if the node cannot take a new volume under this key.
pub(super) fn check_vacancy(volumes: &HostVolumes, volume: &HostVolume) -> Result<(), String> {
    let name = &volume.name;
    if volumes.static_names.contains(&volume.node_key()) {
        return Err(format!("the node's configuration already has a host volume named {name:?}"));
    }
    if find(volumes, &volume.id).is_some() {
        return Err(format!("volume {} has another name on the node", volume.id));
    }
    if volumes.state().entries.len() >= MAX_VOLUMES_PER_NODE {
        return Err(format!("the node has {MAX_VOLUMES_PER_NODE} volumes, which is the limit"));
    }
    Ok(())
}

/// Creates, registers or updates a volume.
pub(super) async fn put(
    client: &ClientContext,
    volume: HostVolume,
    origin: Origin,
) -> Result<Provisioned, CallError> {
    let volumes = &client.host_volumes;
    validate(&volume).map_err(CallError::Invalid)?;
    if origin == Origin::Registered && !volume.host_path.starts_with('/') {
        let reason = format!("invalid host_path {:?}: expected an absolute path", volume.host_path);
        return Err(CallError::Invalid(reason));
    }
    let key = volume.node_key();
    let _lock = volumes.lock(&key).await;
    let known = volumes.entry(&key).map(|entry| entry.record);
    match &known {
        Some(known) if known.volume.id != volume.id => {
            // The leader may have failed to record that volume.
            volumes.needs_sync.notify_one();
            let (name, id) = (&volume.name, &known.volume.id);
            let reason = format!("the node already has a volume named {name:?}, with the ID {id}");
            return Err(CallError::Conflict(reason));
        }
        Some(known) => provision::stop_orphans(client, known).await,
        None => check_vacancy(volumes, &volume).map_err(CallError::Conflict)?,
    }
    // The servers have a path only for a volume that this node once had.
    let existed =
        origin == Origin::Plugin && volume.create_index != 0 && !volume.host_path.is_empty();
    let mut record = Record { origin, ..Record::new(volume, &volumes.settings.dir) };
    if origin == Origin::Plugin && record.is_built_in() {
        Parameters::of(&record.volume).map_err(CallError::Invalid)?;
    }
    let before = known.or_else(|| existed.then(|| record.clone()));
    let notice = match before {
        Some(before) if before.phase == Phase::Deleting => {
            return Err(CallError::Conflict(format!("{} is being deleted", before.subject())));
        }
        Some(before) if before.phase == Phase::Parked => {
            return Err(CallError::Conflict(parking::refusal(&before)));
        }
        Some(before) if before.phase == Phase::Created => {
            record = merged(&before, record);
            provision::update(client, &before, &mut record).await
        }
        Some(_) | None => {
            if origin == Origin::Plugin {
                provision::check_volumes_dir(client).await.map_err(CallError::Failed)?;
                let default = volumes.settings.dir.join(&record.volume.id);
                record.volume.host_path = default.display().to_string();
            }
            provision::create(client, &mut record).await
        }
    };
    let warning = notice.map_err(CallError::Failed)?.unwrap_or_default();
    let HostVolume { host_path, capacity_bytes, .. } = record.volume;
    Ok(Provisioned { host_path, capacity_bytes, warning })
}

/// Returns the record of a volume after an update. Only a registration can change the path.
fn merged(before: &Record, requested: Record) -> Record {
    let is_moved = requested.origin != Origin::Plugin && requested.path() != before.path();
    let origin = if is_moved { requested.origin } else { before.origin };
    let mut record = Record { volume: requested.volume, origin, ..before.clone() };
    if !is_moved {
        record.volume.host_path.clone_from(&before.volume.host_path);
    }
    if origin == Origin::Plugin {
        record.volume.capacity_bytes = before.volume.capacity_bytes;
    }
    record
}

async fn delete(
    client: &ClientContext,
    volume: HostVolume,
    DeleteOptions { confirmed, no_trash }: DeleteOptions,
) -> Result<Deletion, CallError> {
    let volumes = &client.host_volumes;
    validate(&volume).map_err(CallError::Invalid)?;
    let key = volume.node_key();
    let _lock = volumes.lock(&key).await;
    let entry = match volumes.entry(&key) {
        Some(entry) if entry.record.volume.id == volume.id => entry,
        // The node has lost its records, but may have the data.
        None if !volumes.state().deleted.contains(&volume.id) => {
            Entry { record: Record::new(volume, &volumes.settings.dir), status: Status::Unchecked }
        }
        Some(_) | None => return Ok(Deletion::Deleted),
    };
    let Entry { record, status } = entry;
    if record.phase == Phase::Parked {
        return Err(CallError::Conflict(parking::refusal(&record)));
    }
    if volumes.state().mounted.contains_key(record.path()) && provision::owns_data(&record) {
        let reason =
            format!("{} is mounted by a running task; hint: stop its job", record.subject());
        return Err(CallError::Conflict(reason));
    }
    let is_disposable = !confirmed && super::image_content::is_disposable(client, &record).await;
    let no_trash = no_trash || is_disposable;
    if !confirmed && !is_disposable && provision::owns_data(&record) {
        // A volume that is unavailable may hold data on a disk that is not mounted.
        let unknown = VolumeUsage { partial: true, ..VolumeUsage::default() };
        let is_available = !matches!(status, Status::Unavailable(_));
        let usage = usage::measure(client, &record).await.ok().filter(|_| is_available);
        let usage = usage.unwrap_or(unknown);
        if usage.files > 0 || usage.partial {
            return Ok(Deletion::HoldsData(usage));
        }
    }
    let refused =
        |cause| CallError::Conflict(format!("failed to delete {}: {cause}", record.subject()));
    if record.is_built_in() && provision::owns_data(&record) {
        guard::check_disks(client, &[record.path().to_owned()]).await.map_err(refused)?;
    }
    trash::check_no_mounts(client, &record).await.map_err(refused)?;
    // The plugin may have data that is not at the volume's path now.
    let is_hidden = matches!(&status, Status::Unavailable(reason) if !reason.is_empty());
    if is_hidden && !no_trash && !record.is_built_in() && provision::owns_data(&record) {
        return Err(refused(trash::refusal("the volume is unavailable")));
    }
    provision::stop_orphans(client, &record).await;
    provision::delete(client, Record { no_trash, ..record }).await.map_err(CallError::Failed)?;
    // A report that still lists the volume must not reach the leader after this response.
    drop(volumes.syncing.lock().await);
    Ok(Deletion::Deleted)
}
