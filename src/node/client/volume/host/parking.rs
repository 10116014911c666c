//! The copies of a volume while it moves between nodes.
//!
//! ```text
//! source:       Created ──park──▶ Parked ──discard──▶ no record
//!                  ▲───────unpark────┘
//! destination:  no record ──stage──▶ Parked ──unpark──▶ Created
//! ```
//!
//! Both copies have the volume's ID. A parked one is neither listed nor reported to the leader, and
//! no task can mount it. Unparking and discarding can be repeated.

use std::path::{Path, PathBuf};

use stead_driver::MountOptions;
use stead_model::host_volume::HostVolume;
use stead_model::trash::TrashEntry;

use super::record::{Origin, Phase, Record};
use super::{Entry, IO_TIMEOUT, Stage, Status, calls, provision, set_entry, trash};
use crate::ClientEndpoint;
use crate::context::ClientContext;

/// Returns the error for a use of a parked volume.
pub(super) fn refusal(record: &Record) -> String {
    format!(
        "{} is an inactive copy of move {id} on this node; hint: see `stead volume moves list`, \
         and delete an old copy with `stead volume moves discard {id}`",
        record.subject(),
        id = record.move_id
    )
}

async fn save_parked(client: &ClientContext, record: &mut Record) -> Result<(), String> {
    record.phase = Phase::Parked;
    set_entry(client, record.clone(), Status::Ready);
    record.save(client).await
}

/// Returns the keys of the volumes that a move has staged or parked.
async fn keys_of(client: &ClientContext, move_id: &str) -> Vec<String> {
    client.host_volumes.reached(Stage::Loaded).await;
    let state = client.host_volumes.state();
    let own = state.entries.iter().filter(|(_, entry)| entry.record.move_id == move_id);
    own.map(|(key, _)| key.clone()).collect()
}

impl ClientEndpoint {
    /// Fails if this node cannot receive `volume`.
    pub async fn check_vacancy(&self, volume: &HostVolume) -> Result<(), String> {
        let volumes = &self.client.host_volumes;
        volumes.reached(Stage::Loaded).await;
        calls::validate(volume)?;
        match volumes.entry(&volume.node_key()) {
            Some(Entry { record, .. }) if record.phase == Phase::Parked => Err(refusal(&record)),
            Some(Entry { record, .. }) => Err(format!(
                "the node has another {}; hint: if its data is not needed, move it to the trash \
                 with `stead volume delete {}`",
                record.subject(),
                record.volume.id
            )),
            None => calls::check_vacancy(volumes, volume),
        }
    }

    /// Binds a staged volume to a host path, also for the tasks that do not repeat its options.
    #[doc(hidden)]
    pub async fn bind_staged_volume(&self, volume: &HostVolume, path: &str) -> Result<(), String> {
        let (volumes, key) = (&self.client.host_volumes, volume.node_key());
        let _lock = volumes.lock(&key).await;
        let staged = volumes.entry(&key).filter(|it| it.record.phase == Phase::Parked);
        let mut record =
            staged.ok_or_else(|| format!("volume {} is not staged", volume.name))?.record;
        record.mount = Some(MountOptions::new("none".into(), path.into(), "bind".into())?);
        save_parked(&self.client, &mut record).await
    }

    /// Creates a parked, empty volume with the plugin of `volume`, and returns its path.
    pub async fn stage_volume(&self, move_id: &str, volume: HostVolume) -> Result<PathBuf, String> {
        let (client, volumes) = (&*self.client, &self.client.host_volumes);
        let _lock = volumes.lock(&volume.node_key()).await;
        self.check_vacancy(&volume).await?;
        let mut volume = HostVolume { node_id: self.node().id.clone(), ..volume };
        if !volume.plugin_id.is_empty() {
            provision::check_volumes_dir(client).await?;
            volume.host_path.clear();
        }
        let mut record = Record::new(volume, &volumes.settings.dir);
        move_id.clone_into(&mut record.move_id);
        // The servers know the `size` option of a named volume only as its capacity.
        if record.is_built_in() && record.volume.requested_capacity_max_bytes == 0 {
            record.volume.requested_capacity_max_bytes = record.volume.capacity_bytes;
        }
        if record.origin == Origin::Plugin {
            let (path, exists) = (record.path(), |path: &Path| path.symlink_metadata().map(drop));
            if volumes.access(path, IO_TIMEOUT, exists).await.is_ok() {
                return Err(format!("{} exists; hint: rename it", path.display()));
            }
        }
        save_parked(client, &mut record).await?;
        let made = provision::make(client, &mut record).await;
        let failed = |cause| format!("failed to create {}: {cause}", record.subject());
        if let Some(notice) = made.map_err(|failure| failed(failure.reason))? {
            client.emit_node_event(&notice);
        }
        save_parked(client, &mut record).await?;
        Ok(record.path().to_owned())
    }

    /// Takes a volume out of use, and keeps its data.
    pub async fn park_volume(&self, move_id: &str, volume: &HostVolume) -> Result<(), String> {
        let (volumes, key) = (&self.client.host_volumes, volume.node_key());
        volumes.reached(Stage::Loaded).await;
        let _lock = volumes.lock(&key).await;
        let is_it =
            |record: &Record| record.volume.id == volume.id && record.phase == Phase::Created;
        let record = volumes.entry(&key).map(|entry| entry.record).filter(is_it);
        let mut record = record.ok_or_else(|| format!("the node has no volume {}", volume.id))?;
        move_id.clone_into(&mut record.move_id);
        save_parked(&self.client, &mut record).await?;
        // A report that still lists the volume must not reach the leader after this response.
        drop(volumes.syncing.lock().await);
        Ok(())
    }

    /// Puts the parked volumes of a move into use.
    pub async fn unpark_volumes(&self, move_id: &str) -> Result<(), String> {
        let (client, volumes) = (&*self.client, &self.client.host_volumes);
        for key in keys_of(client, move_id).await {
            let _lock = volumes.lock(&key).await;
            let Some(Entry { mut record, .. }) = volumes.entry(&key) else { continue };
            if record.phase == Phase::Parked {
                record.phase = Phase::Created;
                record.save(client).await?;
                provision::ensure(client, Entry { record, status: Status::Unchecked }).await?;
            }
        }
        Ok(())
    }

    /// Deletes the parked volumes of a move. With `even_unparked`, also those that are in use again.
    pub async fn discard_volumes(&self, move_id: &str, even_unparked: bool) -> Result<(), String> {
        self.trash_volumes(move_id, even_unparked, None).await
    }

    /// Like [`Self::discard_volumes`]. With an `origin`, the data goes to the trash under its
    /// operation and cause.
    pub async fn trash_volumes(
        &self,
        move_id: &str,
        even_unparked: bool,
        origin: Option<&TrashEntry>,
    ) -> Result<(), String> {
        let (client, volumes) = (&*self.client, &self.client.host_volumes);
        for key in keys_of(client, move_id).await {
            let _lock = volumes.lock(&key).await;
            let Some(Entry { mut record, .. }) = volumes.entry(&key) else { continue };
            if record.phase != Phase::Parked {
                if !even_unparked {
                    continue;
                }
                save_parked(client, &mut record).await?;
                drop(volumes.syncing.lock().await);
            }
            provision::stop_orphans(client, &record).await;
            trash::check_no_mounts(client, &record).await?;
            if let Some(origin) = origin {
                trash::keep(client, &record, origin.clone()).await?;
            }
            provision::destroy(client, &record, volumes.settings.plugin_timeout).await?;
            provision::forget(client, &record).await?;
        }
        Ok(())
    }
}
