//! The node's record of each operation that has data beside the volumes: one file for each ID.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use serde::{Deserialize, Serialize};
use stead_client::ClientEndpoint;
use stead_http::node_api::NodeApiResult;
use stead_model::host_volume::HostVolume;
use stead_sys::fs::{remove_with_temporaries, write_atomic};
use stead_sys::tasks::blocking;

use super::survey::Survey;
use super::{Local, failed};
use crate::local::paths;

const SUFFIX: &str = ".operation.json";
/// Space for the records that a rollback writes before it can free any.
const RESERVE_BYTES: i64 = 1 << 20;

/// The last step of an operation that was begun.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Phase {
    /// No volume needs the work directories, so the next agent removes them.
    #[default]
    Disposable,
    Staged,
    Swapping,
    Swapped,
    Undoing,
    /// The volumes stay as they are, and the [`Entry::leftover`]s go to the trash.
    Committed,
    /// Like `Committed`, but the trash entries that were staged stay in the trash.
    Undone,
}

/// The way in which a volume's data is being replaced.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Step {
    /// The volume is unchanged.
    #[default]
    Untouched,
    /// The volume and the staged data exchange their places. This is the staged data's inode.
    Exchange(u64),
    /// The volume's data is saved in [`Entry::replaced`], and may be overwritten.
    Overwrite,
    /// Like `Overwrite`, and the volume is cleared for the data in [`Entry::inner_dir`].
    Fill,
}

/// One volume of an operation.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
#[expect(clippy::struct_excessive_bools, reason = "independent properties")]
pub(super) struct Entry {
    /// The volume's path, without symlinks.
    pub path: PathBuf,
    /// The paths by which tasks mount it.
    pub aliases: Vec<PathBuf>,
    /// Relative paths that stay as they are.
    pub keep: Vec<String>,
    pub is_file: bool,
    /// Whether the path is a file or directory within a volume.
    pub is_piece: bool,
    /// The dynamic volume to create if the path is missing.
    pub definition: Option<HostVolume>,
    /// Whether the path was missing.
    pub is_new: bool,
    /// Whether the swap must replace no data.
    pub only_if_missing: bool,
    pub work_dir: PathBuf,
    pub step: Step,
    /// Set if the staged data is a patch. `step` does not apply then.
    pub patch: Option<super::patch::Progress>,
    /// The data of a trash entry, which is staged in its place for lack of disk space.
    pub lent: Option<PathBuf>,
    /// The directory of the staged data, if it is inside the volume.
    pub inner_dir: Option<PathBuf>,
    /// Describes the volume in the trash.
    pub subject: stead_trash::Record,
    /// The data that goes to the trash when the operation ends.
    pub leftover: Option<PathBuf>,
}

impl Entry {
    pub(super) fn staged(&self) -> PathBuf {
        self.lent.clone().unwrap_or_else(|| self.staging_dir().join("staged"))
    }

    pub(super) fn staging_dir(&self) -> &Path {
        self.inner_dir.as_deref().unwrap_or(&self.work_dir)
    }

    /// Removes the work directory and the staging directory.
    pub(super) async fn remove(&self) -> NodeApiResult<()> {
        let entry = self.clone();
        let removed = blocking(move || super::in_volume::remove(&entry)).await;
        removed.map_err(failed(format!("remove {}", self.staging_dir().display())))?;
        remove_dir(&self.work_dir).await
    }

    pub(super) fn own_copy(&self) -> PathBuf {
        self.work_dir.join("staged")
    }

    /// Returns the location of the volume's former data after the swap.
    pub(super) fn swapped_out(&self) -> PathBuf {
        if matches!(self.step, Step::Exchange(_)) { self.staged() } else { self.replaced() }
    }

    pub(super) fn replaced(&self) -> PathBuf {
        self.work_dir.join("replaced")
    }
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Operation {
    pub id: String,
    pub phase: Phase,
    pub entries: Vec<Entry>,
    /// The response of the download. Empty for a snapshot.
    pub locations: Vec<String>,
    /// Describes the data that the download lacks.
    pub missing: Vec<String>,
    /// The current files that stay, because they are damaged in the backup.
    pub spared: Vec<PathBuf>,
    /// The paths whose former disks the operator has confirmed as lost.
    pub without_disk: Vec<PathBuf>,
    /// Whether tasks could start on the staged data.
    pub was_swapped: bool,
    /// Whether the swap replaces the data of a failed update, which may have filled the disk.
    pub ends_failed_update: bool,
    /// The cause of its trash entries.
    pub cause: String,
}

/// Returns the directory of the records.
pub(super) fn dir(client: &ClientEndpoint) -> PathBuf {
    client.settings().state_dir.join("volume-copies")
}

/// Returns the IDs of all operations.
pub(super) async fn ids(local: &Local<'_>) -> NodeApiResult<Vec<String>> {
    let dir = local.dir.clone();
    blocking(move || ids_in(&dir)).await.map_err(failed(format!("read {}", local.dir.display())))
}

/// Like [`ids`], for the result of [`dir`]. Blocks.
fn ids_in(dir: &Path) -> io::Result<Vec<String>> {
    let names = fs::read_dir(dir)?.flatten().map(|entry| entry.file_name());
    Ok(names.filter_map(|name| Some(name.to_str()?.strip_suffix(SUFFIX)?.to_owned())).collect())
}

/// Returns whether an operation in the result of [`dir`] has advanced within a day. Blocks.
pub(super) fn has_recent(dir: &Path) -> bool {
    let is_recent = |meta: fs::Metadata| stead_feature::now() - meta.mtime() < 86_400;
    ids_in(dir)
        .unwrap_or_default()
        .iter()
        .any(|id| dir.join(format!("{id}{SUFFIX}")).metadata().is_ok_and(is_recent))
}

impl Operation {
    pub(super) fn new(id: &str) -> Self {
        Self { id: id.to_owned(), ..Self::default() }
    }

    pub(super) async fn load(local: &Local<'_>, id: &str) -> NodeApiResult<Option<Self>> {
        let path = local.dir.join(format!("{id}{SUFFIX}"));
        let action = format!("read {}", path.display());
        let read = move || match fs::read(path) {
            Ok(bytes) => Ok(Some(stead_sys::json::from_slice(&bytes)?)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        };
        blocking(read).await.map_err(failed(action))
    }

    /// Writes the record in the calling task, so that a cancelled request cannot write it later.
    pub(super) fn save(&self, local: &Local<'_>) -> NodeApiResult<()> {
        let path = local.dir.join(format!("{}{SUFFIX}", self.id));
        let write =
            || -> io::Result<()> { write_atomic(&path, &serde_json::to_vec_pretty(self)?, 0o600) };
        stead_sys::tasks::cpu_bound(write).map_err(failed(format!("write {}", path.display())))
    }

    /// Occupies disk space until [`Self::release_reserve`], if the file system supports that.
    pub(super) fn reserve(&self, local: &Local<'_>) {
        if let Ok(file) = fs::File::create(local.dir.join(format!("{}.reserve", self.id))) {
            nix::fcntl::posix_fallocate(&file, 0, RESERVE_BYTES).unwrap_or_default();
        }
    }

    pub(super) fn release_reserve(&self, local: &Local<'_>) {
        if fs::remove_file(local.dir.join(format!("{}.reserve", self.id))).is_ok() {
            // Some file systems count the space as free only after a sync.
            drop(stead_sys::tasks::cpu_bound(|| fs::File::open(&local.dir)?.sync_all()));
        }
    }

    /// Records an entry, and creates its empty work directory.
    pub(super) async fn add(
        &mut self,
        local: &Local<'_>,
        survey: &Survey,
        mut entry: Entry,
    ) -> NodeApiResult<Entry> {
        let (path, default) = (entry.path.clone(), local.dir.clone());
        let writable = Arc::clone(&survey.writable);
        let parent = blocking(move || paths::work_parent(&path, &default, &writable)).await;
        let parent = parent.map_err(failed(format!("inspect {}", entry.path.display())))?;
        // Several agents may share a file system.
        entry.work_dir = parent.join(format!("{}.{:016x}", self.id, stead_sys::ids::random_u64()));
        entry.aliases.extend(survey.aliases(&entry.path));
        if entry.subject.entry.name.is_empty() {
            entry.subject = super::trash::describe(survey, &entry);
        }
        self.entries.push(entry.clone());
        self.save(local)?;
        let action = format!("create {}", entry.work_dir.display());
        paths::create_private(&entry.work_dir).map_err(failed(action))?;
        Ok(entry)
    }

    /// Removes the work directories and the holds, and then the record.
    pub(super) async fn remove(mut self, local: &Local<'_>) -> NodeApiResult<()> {
        self.release_reserve(local);
        local.cx.volumes.warm().remove(&self.id);
        if self.phase != Phase::Disposable {
            self.phase = Phase::Disposable;
            if let Err(error) = self.save(local) {
                // On a full disk. Without a record, no later step can use partly removed data.
                tracing::warn!(%error, "failed to journal the removal of a local copy");
                self.remove_record(local)?;
            }
        }
        for entry in &self.entries {
            super::capture::remove_snapshot(&entry.work_dir).await;
            entry.remove().await?;
        }
        local.client.release_paths(&self.id).await;
        let id = self.id.clone();
        let released = local.client.trash().run(move |trash| trash.release(&id)).await;
        released.map_err(failed("release the entries of the trash"))?;
        self.remove_record(local)
    }

    fn remove_record(&self, local: &Local<'_>) -> NodeApiResult<()> {
        let path = local.dir.join(format!("{}{SUFFIX}", self.id));
        remove_with_temporaries(&path).map_err(failed(format!("remove {}", path.display())))
    }
}

/// Removes a directory tree or a file, if it exists.
pub(super) async fn remove_dir(path: &Path) -> NodeApiResult<()> {
    let owned = path.to_owned();
    blocking(move || paths::remove(&owned))
        .await
        .map_err(failed(format!("remove {}", path.display())))
}
