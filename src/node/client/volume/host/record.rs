//! The stored form of a volume.
//!
//! Each record is kept twice. The journal still has it when the volumes' disk is not mounted, and the
//! manifest, a file beside the data, still has it when the journal is lost. The journal's copy takes
//! precedence.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use stead_driver::MountOptions;
use stead_model::host_volume::{HostVolume, MKDIR_PLUGIN, NAMED_PLUGIN};
use stead_sys::error;
use stead_sys::fs::{remove_with_temporaries, write_atomic};

use super::IO_TIMEOUT;
use crate::context::ClientContext;

/// Kind of the journal records, whose keys are volume IDs.
pub(super) const KIND: &str = "host-volume";
const MANIFEST_SUFFIX: &str = ".stead.json";

/// The last step that was begun. The next agent completes it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Phase {
    Creating,
    #[default]
    Created,
    Deleting,
    /// A copy that a move has taken out of use, or has not put into use yet. See `parking`.
    Parked,
}

/// The creator of a volume's directory.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Origin {
    #[default]
    Plugin,
    Registered,
    /// Registered at the root of a file system. Without that, the path is an empty directory.
    RegisteredMount,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[expect(clippy::struct_excessive_bools, reason = "independent properties")]
pub(super) struct Record {
    /// As the leader sent it, with the current path and capacity.
    pub volume: HostVolume,
    pub phase: Phase,
    pub origin: Origin,
    /// `host_volumes_dir` when the volume was created.
    pub volumes_dir: PathBuf,
    /// Whether the data is not tied to this node.
    pub is_shared: bool,
    /// The file system of a Docker named volume, without credentials.
    pub mount: Option<MountOptions>,
    /// Whether `mount` lacks its options, which may have held a password.
    pub is_redacted: bool,
    /// Labels of a Docker named volume.
    pub labels: BTreeMap<String, String>,
    /// The move that last parked the volume.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub move_id: String,
    /// Whether the deletion in progress bypasses the trash.
    pub no_trash: bool,
}

impl Record {
    /// A volume without a path gets the default one.
    pub(super) fn new(volume: HostVolume, volumes_dir: &Path) -> Self {
        let origin = if volume.plugin_id.is_empty() { Origin::Registered } else { Origin::Plugin };
        let volumes_dir = volumes_dir.to_owned();
        let mut record = Self { volume, origin, volumes_dir, ..Self::default() };
        if record.volume.host_path.is_empty() {
            record.volume.host_path =
                record.volumes_dir.join(&record.volume.id).display().to_string();
        }
        record
    }

    pub(super) fn path(&self) -> &Path {
        Path::new(&self.volume.host_path)
    }

    pub(super) fn manifest(&self) -> PathBuf {
        self.volumes_dir.join(format!("{}{MANIFEST_SUFFIX}", self.volume.id))
    }

    pub(super) fn is_built_in(&self) -> bool {
        matches!(self.volume.plugin_id.as_str(), MKDIR_PLUGIN | NAMED_PLUGIN)
    }

    /// Returns the start of a message about the volume.
    pub(super) fn subject(&self) -> String {
        format!("volume `{}`", stead_sys::text::escape_controls(&self.volume.name, &[]))
    }

    /// Writes both copies. The volume's directory entry is then durable too.
    pub(super) async fn save(&self, client: &ClientContext) -> Result<(), String> {
        let (dir, manifest) = (self.volumes_dir.clone(), self.manifest());
        let json = serde_json::to_vec_pretty(self).map_err(|error| error.to_string())?;
        let write = move |manifest: &Path| {
            create_volumes_dir(&dir)?;
            write_atomic(manifest, &json, 0o600)
        };
        // The sync waits for other writes to the disk.
        let written = client.host_volumes.access(&manifest, 3 * IO_TIMEOUT, write).await;
        written.map_err(|error| format!("failed to write {}: {error}", manifest.display()))?;
        self.save_in_journal(client).await
    }

    /// Writes only the journal's copy, which works on a full disk.
    pub(super) async fn save_in_journal(&self, client: &ClientContext) -> Result<(), String> {
        let written = client.journal.put_record(KIND, &self.volume.id, self).await;
        written.map_err(|error| error::chain(&error))
    }

    /// Removes both copies, and the shim's lock file.
    pub(super) async fn remove(&self, client: &ClientContext) -> Result<(), String> {
        let (dir, manifest) = (self.volumes_dir.clone(), self.manifest());
        let lock = self.volume.is_named().then(|| dir.join(&self.volume.id).with_extension("lock"));
        let remove = move |manifest: &Path| {
            lock.as_deref().map(remove_with_temporaries).transpose()?;
            remove_with_temporaries(manifest)?;
            fs::File::open(dir).map_or(Ok(()), |dir| dir.sync_all())
        };
        let removed = client.host_volumes.access(&manifest, 3 * IO_TIMEOUT, remove).await;
        removed.map_err(|error| format!("failed to remove {}: {error}", manifest.display()))?;
        let removed = client.journal.remove_record(KIND, &self.volume.id).await;
        removed.map_err(|error| error::chain(&error))
    }
}

/// Only root can enter a new directory, because volumes may hold the setuid files of images.
pub(super) fn create_volumes_dir(dir: &Path) -> io::Result<()> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)
}

/// Reads the manifests in `dir`. If the directory was moved with its volumes, their paths follow.
pub(super) fn read_manifests(dir: &Path) -> io::Result<Vec<Record>> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let read = |path: &Path| -> io::Result<Record> {
        let mut record: Record = stead_sys::json::from_slice(&fs::read(path)?)?;
        if let Ok(relative) = record.path().strip_prefix(&record.volumes_dir) {
            record.volume.host_path = dir.join(relative).display().to_string();
        }
        dir.clone_into(&mut record.volumes_dir);
        if record.manifest() != path {
            return Err(io::Error::other("the file name is not the volume's ID"));
        }
        Ok(record)
    };
    let paths = entries.flatten().map(|entry| entry.path());
    let manifests = paths.filter(|path| path.to_string_lossy().ends_with(MANIFEST_SUFFIX));
    let records = manifests.filter_map(|path| {
        read(&path)
            .inspect_err(|error| {
                tracing::error!(path = %path.display(), %error, "ignoring a corrupt volume manifest");
            })
            .ok()
    });
    Ok(records.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn manifests_follow_their_directory_and_corrupt_ones_are_skipped() {
        let dir = tempfile::tempdir().unwrap();
        let volume = HostVolume { id: "a".into(), ..HostVolume::default() };
        let json = serde_json::to_vec(&Record::new(volume, Path::new("/before"))).unwrap();
        for (id, bytes) in [("a", &json[..]), ("b", &json[..]), ("c", &json[..9])] {
            fs::write(dir.path().join(format!("{id}{MANIFEST_SUFFIX}")), bytes).unwrap();
        }
        let records = read_manifests(dir.path()).unwrap();
        assert_eq!(records.iter().map(Record::path).collect::<Vec<_>>(), [dir.path().join("a")]);
    }
}
