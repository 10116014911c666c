//! Lists the volumes for a backup, and creates them for a restore.

use std::path::PathBuf;

use stead_model::host_volume::HostVolume;

use super::record::{Origin, Phase};
use super::{Entry, Stage, Status, calls};
use crate::context::ClientContext;
use crate::volume::access::DynamicVolume;

/// Returns the volumes, and the directory in which new ones are created.
pub(crate) async fn list(client: &ClientContext) -> (Vec<DynamicVolume>, PathBuf) {
    let volumes = &client.host_volumes;
    volumes.reached(Stage::Loaded).await;
    let describe = |Entry { record, status }: &Entry| {
        let mount = record.mount.as_ref();
        DynamicVolume {
            volume: record.volume.clone(),
            bound: mount.filter(|it| it.is_bind()).map(|it| PathBuf::from(&it.device)),
            file_system: mount.filter(|it| !it.is_bind()).map(ToString::to_string),
            unavailable: match status {
                Status::Unavailable(reason) if !reason.is_empty() => Some(reason.clone()),
                Status::Unavailable(_) | Status::Unchecked | Status::Unsaved | Status::Ready => {
                    None
                }
            },
        }
    };
    let state = volumes.state();
    let created = state.entries.values().filter(|entry| entry.record.phase == Phase::Created);
    (created.map(describe).collect(), volumes.settings.dir.clone())
}

/// Creates or registers a volume without a call from the leader, and reports it to the leader.
pub(crate) async fn provide(client: &ClientContext, volume: HostVolume) -> Result<(), String> {
    let origin = if volume.plugin_id.is_empty() { Origin::Registered } else { Origin::Plugin };
    client.host_volumes.reached(Stage::Loaded).await;
    Box::pin(calls::put(client, volume, origin)).await.map_err(|error| error.to_string())?;
    client.host_volumes.needs_sync.notify_one();
    Ok(())
}
