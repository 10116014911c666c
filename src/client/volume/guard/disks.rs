//! The file systems, other than the root, on which the node's tasks have had data.
//!
//! The records belong to the node, so they also protect a job that is new or was purged.

use std::fs;
use std::path::{Path, PathBuf};

use stead_sys::file_system::{FileSystem, FileSystems, resolve};

use super::inspect;
use crate::journal::Journal;

/// Kind of the journal records, whose keys are mount points.
const KIND: &str = "disk";
const MAX_DISKS: usize = 1024;
/// A file in the bare mount point, with which the operator confirms that the disk is gone for good.
const ACCEPT_FILE: &str = ".stead-no-disk";
/// Types of the mounts that container runtimes and package managers create and remove.
const TRANSIENT_KINDS: [&str; 6] = ["devtmpfs", "nsfs", "overlay", "proc", "squashfs", "sysfs"];

/// The recorded file systems.
#[derive(Debug)]
pub(crate) struct KnownDisks(Vec<FileSystem>);

impl KnownDisks {
    pub(crate) fn of(journal: &Journal) -> Self {
        Self(journal.records(KIND).into_values().collect())
    }

    /// Returns the disks that `paths` need and that are not mounted. Blocks.
    pub(crate) fn missing(
        &self,
        paths: &[PathBuf],
        nested: bool,
    ) -> std::io::Result<Vec<FileSystem>> {
        let paths: Vec<PathBuf> = paths.iter().map(|path| resolve(path)).collect();
        let mut disks = self.0.clone();
        disks.retain(|disk| paths.iter().any(|path| needs(path, disk, nested)));
        if !disks.is_empty() {
            let table = FileSystems::read()?;
            disks.retain(|disk| !table.is_mounted(&disk.mount_point));
        }
        if !disks.is_empty() {
            for disk in &disks {
                // This triggers an automount.
                drop(fs::read_dir(&disk.mount_point));
            }
            let table = FileSystems::read()?;
            disks.retain(|disk| !table.is_mounted(&disk.mount_point));
        }
        Ok(disks)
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

/// Returns the cause and its fix if `paths` lack a disk. Removes the disks that are gone for good.
pub(super) async fn check(journal: &Journal, paths: &[PathBuf], nested: bool) -> Option<String> {
    if paths.is_empty() {
        return None;
    }
    let (known, paths) = (KnownDisks::of(journal), paths.to_vec());
    if known.0.is_empty() {
        return None;
    }
    for disk in inspect(move || known.missing(&paths, nested)).await {
        let marker = disk.mount_point.join(ACCEPT_FILE);
        let problem = format!(
            "{disk} is not mounted; hint: mount it, or create the file {} to continue without it",
            marker.display()
        );
        if !inspect(move || Ok(fs::remove_file(marker).is_ok())).await {
            return Some(problem);
        }
        forget(journal, &disk).await;
    }
    None
}

pub(super) async fn forget(journal: &Journal, disk: &FileSystem) {
    // The journal retries a failed write by itself.
    drop(journal.remove_record(KIND, &disk.mount_point.to_string_lossy()).await);
}

/// Returns the mounted disks that `paths` need. Blocks.
pub(super) fn needed(paths: &[PathBuf], nested: bool) -> std::io::Result<Vec<FileSystem>> {
    let (table, mut disks) = (FileSystems::read()?, Vec::new());
    for path in paths.iter().map(|path| resolve(path)) {
        let all = table.below(&path).into_iter().chain([table.holding(&path)]);
        disks.extend(all.filter(|disk| is_permanent(disk) && needs(&path, disk, nested)));
    }
    Ok(disks)
}

/// Records the disks that `paths` need.
pub(super) async fn record(journal: &Journal, paths: Vec<PathBuf>, nested: bool) {
    add(journal, inspect(move || needed(&paths, nested)).await).await;
}

pub(super) async fn add(journal: &Journal, mut found: Vec<FileSystem>) {
    let known = KnownDisks::of(journal).0;
    found.dedup();
    let new = found.iter().filter(|disk| !known.contains(disk));
    for disk in new.take(MAX_DISKS.saturating_sub(known.len())) {
        drop(journal.put_record(KIND, &disk.mount_point.to_string_lossy(), disk).await);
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
    fn snapshots_and_container_roots_are_not_recorded() {
        assert!(is_permanent(&disk("/tank", "zfs")));
        assert!(!is_permanent(&disk("/tank/.zfs/snapshot/a", "zfs")));
        assert!(!is_permanent(&disk("/srv/docker/merged", "overlay")));
    }
}
