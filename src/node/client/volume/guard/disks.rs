//! The file systems, other than the root, on which the node's tasks have had data.
//!
//! The records belong to the node, so they also protect a job that is new or was purged. A disk that
//! the host declares counts as recorded.

use std::fs;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use stead_sys::file_system::{FileSystem, FileSystems};
use stead_sys::sort::Order as _;

use super::declared::{self, resolve};
use super::inspect;
use crate::journal::Journal;

/// Kind of the journal records, whose keys are mount points.
const KIND: &str = "disk";
/// Kind of the records of mount points whose declarations the operator has overruled.
const GONE_KIND: &str = "disk-gone";
/// Kind and key of the record that makes the node's disks [relaxed](KnownDisks::relaxed).
const RELAXED: &str = "disks-relaxed";
const MAX_DISKS: usize = 1024;
/// A file in the bare mount point, with which the operator confirms that the disk is gone for good.
const ACCEPT_FILE: &str = ".stead-no-disk";
/// A file on another disk, with which the operator confirms that it replaces the recorded one.
const REPLACE_FILE: &str = ".stead-new-disk";
/// Types of the mounts that container runtimes and package managers create and remove.
const TRANSIENT_KINDS: [&str; 6] = ["devtmpfs", "nsfs", "overlay", "proc", "squashfs", "sysfs"];

/// The record of a file system.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Disk {
    #[serde(flatten)]
    file_system: FileSystem,
    /// See [`FileSystem::disk_id`].
    id: Option<String>,
    /// The restore during which tasks may start without it.
    waived_by: Option<String>,
}

impl Disk {
    /// Blocks.
    fn identify(file_system: FileSystem) -> Self {
        Self { id: file_system.disk_id().unwrap_or_default(), file_system, waived_by: None }
    }

    fn point(&self) -> &Path {
        &self.file_system.mount_point
    }

    /// Returns `None` if the disk is mounted, or if the ID of the mounted one is unreadable. Blocks.
    fn absence(self, table: &FileSystems) -> Option<Absence> {
        let now = table.holding(self.point());
        if now.mount_point != self.point() {
            return Some(Absence { disk: self, other: None });
        }
        let (recorded, id) = (self.id.as_ref()?, now.disk_id().ok()?);
        let differs =
            id.as_ref().map_or_else(|| now.kind != self.file_system.kind, |id| id != recorded);
        let other = Some(Self { file_system: now, id, waived_by: None });
        differs.then_some(Absence { disk: self, other })
    }

    async fn save(&self, journal: &Journal) {
        // The journal retries a failed write by itself.
        drop(journal.put_record(KIND, &self.point().to_string_lossy(), self).await);
    }
}

/// A recorded disk that is not at its mount point.
#[derive(Debug)]
pub(crate) struct Absence {
    disk: Disk,
    /// The disk that is mounted there instead.
    other: Option<Disk>,
}

impl Absence {
    /// Describes the disk that is mounted instead, if there is one.
    pub(super) fn replacement(&self) -> Option<String> {
        let Disk { file_system, id, .. } = self.other.as_ref()?;
        let [now, before] = [id, &self.disk.id].map(|id| id.as_deref().unwrap_or("none"));
        Some(format!("{file_system} is not the disk that had the data (ID {now}, not {before})"))
    }

    /// Returns the disk that is mounted instead, unless one of the `data` paths on it is missing or
    /// an empty directory. Blocks.
    fn complete_copy(&self, table: &FileSystems, data: &[PathBuf]) -> Option<&Disk> {
        let mut paths = data.iter().map(|it| resolve(it));
        let is_lost = |path: PathBuf| {
            table.holding(&path).mount_point == self.point()
                && fs::read_dir(&path).map_or_else(|_| !path.exists(), |mut it| it.next().is_none())
        };
        self.other.as_ref().filter(|_| !paths.any(is_lost))
    }

    fn marker(&self) -> PathBuf {
        self.disk.point().join(if self.other.is_some() { REPLACE_FILE } else { ACCEPT_FILE })
    }

    pub(super) fn point(&self) -> &Path {
        self.disk.point()
    }

    pub(super) fn problem(&self) -> String {
        let (disk, marker) = (&self.disk.file_system, self.marker().display().to_string());
        let Some(cause) = self.replacement() else {
            return format!(
                "{disk} is not mounted; hint: mount it, or create the file {marker} to continue \
                 without it"
            );
        };
        format!(
            "{cause}; hint: mount the former disk; or copy the data to this one and create the file \
             {marker}; or run `stead backup restore` with -without-disk"
        )
    }

    /// Records the mount point as it is now.
    async fn accept(&self, journal: &Journal) {
        if let Some(other) = &self.other {
            return other.save(journal).await;
        }
        let key = self.point().to_string_lossy();
        drop(journal.note_record(GONE_KIND, &key, &self.point()));
        drop(journal.remove_record(KIND, &key).await);
    }
}

/// The recorded file systems.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct KnownDisks {
    recorded: Vec<Disk>,
    /// Mount points whose declarations do not count.
    #[serde(skip)]
    overruled: Vec<PathBuf>,
    #[serde(skip)]
    is_relaxed: bool,
}

impl KnownDisks {
    pub(crate) fn of(journal: &Journal) -> Self {
        let recorded: Vec<Disk> = journal.records(KIND).into_values().collect();
        let mut overruled: Vec<PathBuf> = journal.records(GONE_KIND).into_values().collect();
        overruled.extend(recorded.iter().map(|disk| disk.point().to_owned()));
        Self { recorded, overruled, is_relaxed: journal.record(RELAXED, RELAXED) == Some(true) }
    }

    /// Releases up to 0.2.0 ignored declarations, so their hosts can have stale ones. If relaxed, a
    /// declared disk counts only for the paths on it, and only while its mount point is empty.
    #[must_use]
    pub fn relaxed(self, is_relaxed: bool) -> Self {
        Self { is_relaxed, ..self }
    }

    /// Makes [`Self::of`] return relaxed disks.
    pub(crate) fn relax(journal: &Journal) {
        if !Self::of(journal).is_relaxed {
            // The journal retries a failed write by itself.
            drop(journal.note_record(RELAXED, RELAXED, &true));
        }
    }

    /// Returns whether the declaration of an unmounted disk at `point` counts. Blocks.
    fn counts(&self, point: &PathBuf, paths: &[PathBuf]) -> bool {
        let is_empty = || !fs::read_dir(point).is_ok_and(|mut it| it.next().is_some());
        !self.overruled.contains(point)
            && (!self.is_relaxed || (paths.iter().any(|it| it.starts_with(point)) && is_empty()))
    }

    /// Returns the disks that hold `paths` now. Blocks.
    pub fn holding(paths: &[PathBuf]) -> std::io::Result<Self> {
        Ok(Self { recorded: needed(paths, false)?, ..Self::default() })
    }

    /// Returns the recorded or declared disks of `paths` whose mount points are bare. Blocks.
    pub fn unmounted(&self, paths: &[PathBuf]) -> std::io::Result<Vec<FileSystem>> {
        let bare = self.missing(paths, false)?.into_iter().filter(|it| it.other.is_none());
        Ok(bare.map(|it| it.disk.file_system).collect())
    }

    /// Returns the disks that `paths` need and that are not mounted. Blocks.
    pub(crate) fn missing(&self, paths: &[PathBuf], nested: bool) -> std::io::Result<Vec<Absence>> {
        let paths: Vec<PathBuf> = paths.iter().map(|path| resolve(path)).collect();
        let mut disks = self.recorded.clone();
        for file_system in declared::unmounted()? {
            if is_permanent(&file_system) && self.counts(&file_system.mount_point, &paths) {
                disks.push(Disk { file_system, id: None, waived_by: None });
            }
        }
        // An outer disk must be mounted first.
        disks.order_by(|one, other| one.point().cmp(other.point()));
        disks.dedup_by(|one, other| one.point() == other.point());
        disks.retain(|disk| paths.iter().any(|path| needs(path, &disk.file_system, nested)));
        if disks.is_empty() {
            return Ok(Vec::new());
        }
        let mut table = FileSystems::read()?;
        for disk in &disks {
            if !table.is_mounted(disk.point()) {
                // This triggers an automount.
                drop(fs::read_dir(disk.point()));
                table = FileSystems::read()?;
            }
        }
        Ok(disks.into_iter().filter_map(|disk| disk.absence(&table)).collect())
    }
}

/// Returns whether a mount of `path` needs `disk`. Without `nested`, it needs no file system that
/// the task may mount itself.
fn needs(path: &Path, disk: &FileSystem, nested: bool) -> bool {
    let point = &disk.mount_point;
    if path == point {
        nested || !disk.kind.starts_with("fuse")
    } else {
        path.starts_with(point) || (nested && point.starts_with(path))
    }
}

/// Returns the disks that `paths` lack, apart from those that the operator has confirmed as gone.
pub(super) async fn absent(journal: &Journal, paths: &[PathBuf], nested: bool) -> Vec<Absence> {
    let mut found = Vec::new();
    if paths.is_empty() {
        return found;
    }
    let (mut known, paths) = (KnownDisks::of(journal), paths.to_vec());
    known.recorded.retain(|disk| disk.waived_by.is_none());
    for absence in inspect(move || known.missing(&paths, nested)).await {
        let marker = absence.marker();
        // A read-only disk keeps the file.
        if inspect(move || Ok(fs::remove_file(&marker).is_ok() || marker.is_file())).await {
            absence.accept(journal).await;
        } else {
            found.push(absence);
        }
    }
    found
}

/// Returns the cause and its fix if `paths` lack a disk.
pub(super) async fn check(journal: &Journal, paths: &[PathBuf], nested: bool) -> Option<String> {
    absent(journal, paths, nested).await.first().map(Absence::problem)
}

pub(super) async fn waive(journal: &Journal, operation: &str, paths: &[PathBuf]) {
    for Absence { disk, .. } in absent(journal, paths, true).await {
        Disk { waived_by: Some(operation.to_owned()), ..disk }.save(journal).await;
    }
}

pub(super) async fn end_waiver(journal: &Journal, operation: &str, is_committed: bool) {
    for mut disk in KnownDisks::of(journal).recorded {
        if disk.waived_by.take().as_deref() != Some(operation) {
            continue;
        }
        let recorded = disk.clone();
        let absence = inspect(move || Ok(recorded.absence(&FileSystems::read()?))).await;
        match absence.filter(|_| is_committed) {
            Some(absence) => absence.accept(journal).await,
            None => disk.save(journal).await,
        }
    }
}

/// Returns the mounted disks that `paths` need. Blocks.
pub(super) fn needed(paths: &[PathBuf], nested: bool) -> std::io::Result<Vec<Disk>> {
    let (table, mut disks) = (FileSystems::read()?, Vec::new());
    for path in paths.iter().map(|path| resolve(path)) {
        let all = table.below(&path).into_iter().chain([table.holding(&path)]);
        disks.extend(all.filter(|disk| is_permanent(disk) && needs(&path, disk, nested)));
    }
    disks.dedup();
    Ok(disks.into_iter().map(Disk::identify).collect())
}

/// Records the disks that `paths` need.
pub(super) async fn record(journal: &Journal, paths: Vec<PathBuf>, nested: bool) {
    add(journal, inspect(move || needed(&paths, nested)).await).await;
}

/// Replaces the record of the disk that holds `state_dir`, if that disk has another ID and all of
/// its `data`. The record itself has then been copied from the former disk. Blocks.
pub(super) fn adopt_copy(journal: &Journal, state_dir: &Path, data: &[PathBuf]) {
    let Ok(table) = FileSystems::read() else { return };
    let point = table.holding(&resolve(state_dir)).mount_point.to_string_lossy().into_owned();
    let absence = journal.record::<Disk>(KIND, &point).and_then(|it| it.absence(&table));
    // A restore or the operator's marker settles the record by itself.
    if let Some(absence) = absence.filter(|it| it.disk.waived_by.is_none() && !it.marker().exists())
        && let Some(copy) = absence.complete_copy(&table, data)
    {
        tracing::info!(point, "accepted the disk to which the node's data was copied");
        drop(journal.note_record(KIND, &point, copy));
    }
}

/// Never replaces a recorded ID.
pub(super) async fn add(journal: &Journal, found: Vec<Disk>) {
    let known = KnownDisks::of(journal).recorded;
    let is_settled = |new: &Disk| {
        let old = known.iter().find(|old| old.point() == new.point());
        old.is_some_and(|old| old == new || old.id.is_some() || old.waived_by.is_some())
    };
    let new = found.iter().filter(|disk| !is_settled(disk));
    for disk in new.take(MAX_DISKS.saturating_sub(known.len())) {
        disk.save(journal).await;
    }
}

fn is_permanent(disk: &FileSystem) -> bool {
    disk.mount_point.parent().is_some()
        && !TRANSIENT_KINDS.contains(&disk.kind.as_str())
        && !disk.mount_point.iter().any(|name| name == ".zfs")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn disk(point: &str, kind: &str) -> FileSystem {
        FileSystem { mount_point: point.into(), kind: kind.to_owned() }
    }

    #[test]
    fn a_task_with_propagation_does_not_wait_for_its_own_mounts() {
        for (disk, expected) in [
            (disk("/mnt", "fuse.mergerfs"), [true, true]),
            (disk("/mnt/a", "ext4"), [true, true]),
            (disk("/mnt/a", "fuse.rclone"), [true, false]),
            (disk("/mnt/a/b", "ext4"), [true, false]),
            (disk("/mnt/ab", "ext4"), [false, false]),
        ] {
            let needed = [true, false].map(|nested| needs(Path::new("/mnt/a"), &disk, nested));
            assert_eq!(needed, expected, "{disk}");
        }
    }

    #[test]
    fn a_copy_needs_a_mounted_disk_with_all_its_data() {
        let dir = tempfile::tempdir().unwrap();
        let top = dir.path().canonicalize().unwrap();
        let point = top.to_str().unwrap();
        fs::create_dir_all(top.join("app/empty")).unwrap();
        fs::write(top.join("file"), "").unwrap();
        let is_copy = |mounts: &str, names: &[&str]| {
            let table = FileSystems::parse(mounts.as_bytes());
            let old =
                Disk { file_system: disk(point, "ext4"), id: Some("1".into()), waived_by: None };
            let data: Vec<_> = names.iter().map(|name| top.join(name)).collect();
            old.absence(&table).unwrap().complete_copy(&table, &data).is_some()
        };
        let mounted = format!("2 1 0:9 / {point} rw - zfs tank rw");
        assert!(is_copy(&mounted, &["app", "file", "/on/another/disk"]));
        assert!(!is_copy(&mounted, &["app", "app/empty"]));
        assert!(!is_copy(&mounted, &["app", "missing"]));
        assert!(!is_copy("", &["app"]));
    }

    #[test]
    fn snapshots_and_container_roots_are_not_recorded() {
        assert!(is_permanent(&disk("/tank", "zfs")));
        assert!(!is_permanent(&disk("/tank/.zfs/snapshot/a", "zfs")));
        assert!(!is_permanent(&disk("/srv/docker/merged", "overlay")));
    }
}
