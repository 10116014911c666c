//! Temporary btrfs and ZFS snapshots of a volume. Each belongs to a work directory, through which the
//! next agent finds it after a crash.
//!
//! On btrfs, only a volume that is a subvolume gets one. A snapshot of a larger subvolume would write
//! back the data of other programs during the pause, and reflinks serve as well.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use nix::sys::statfs::{BTRFS_SUPER_MAGIC, fstatfs};
use stead_sys::command::command;
use stead_sys::fs::write_atomic;
use stead_sys::ids;
use stead_sys::mount_table::{Location, fd_path, open_without_symlinks};

use super::kernel::{self, ZFS_SUPER_MAGIC};

/// Name of the snapshot in the work directory.
const BTRFS_SNAPSHOT: &str = "btrfs-snapshot";
/// Inode number of the root of every btrfs subvolume.
const SUBVOLUME_INODE: u64 = 256;
/// Name of the file that holds the snapshot's name.
const ZFS_RECORD: &str = "zfs-snapshot";
const ZFS_PREFIX: &str = "stead-backup-";

/// Takes a snapshot, and opens the directory `volume` in it.
pub(crate) fn create(volume: &File, work_dir: &Path) -> io::Result<File> {
    let (meta, kind) = (volume.metadata()?, fstatfs(volume)?.filesystem_type());
    let path = if kind == BTRFS_SUPER_MAGIC && meta.ino() == SUBVOLUME_INODE {
        let (subvolume, parent) = (File::open(fd_path(volume))?, File::open(work_dir)?);
        kernel::create_btrfs_snapshot(&subvolume, &parent, BTRFS_SNAPSHOT)?;
        work_dir.join(BTRFS_SNAPSHOT)
    } else if kind == ZFS_SUPER_MAGIC && meta.is_dir() {
        create_zfs(volume, work_dir)?
    } else {
        return Err(io::ErrorKind::Unsupported.into());
    };
    // The last component makes the kernel mount a ZFS snapshot.
    let opened = File::from(open_without_symlinks(&path.join("."))?);
    if opened.metadata()?.ino() != meta.ino() {
        return Err(io::Error::other("the snapshot shows another directory"));
    }
    Ok(opened)
}

fn create_zfs(volume: &File, work_dir: &Path) -> io::Result<std::path::PathBuf> {
    let Location { path, mount } = Location::of(volume)?;
    let point = mount.ok_or(io::ErrorKind::NotFound)?.point;
    let dataset = zfs(&["list", "-H", "-o", "name", &point.to_string_lossy()])?;
    let name = format!("{ZFS_PREFIX}{:016x}", ids::random_u64());
    let snapshot = format!("{}@{name}", dataset.trim_end_matches('\n'));
    write_atomic(&work_dir.join(ZFS_RECORD), snapshot.as_bytes(), 0o600)?;
    // A snapshot lacks the dirty pages of mappings.
    nix::unistd::syncfs(File::open(&point)?)?;
    zfs(&["snapshot", &snapshot])?;
    let relative = path.strip_prefix(&point).map_err(io::Error::other)?;
    Ok(point.join(".zfs/snapshot").join(name).join(relative))
}

/// Destroys the snapshot of a work directory, if it has one.
pub fn remove(work_dir: &Path) -> io::Result<()> {
    if work_dir.join(BTRFS_SNAPSHOT).exists() {
        kernel::destroy_btrfs_snapshot(&File::open(work_dir)?, BTRFS_SNAPSHOT)?;
    }
    let snapshot = fs::read_to_string(work_dir.join(ZFS_RECORD)).unwrap_or_default();
    if is_own_zfs_snapshot(&snapshot) {
        zfs(&["destroy", "-d", &snapshot])?;
    }
    Ok(())
}

/// `zfs destroy` also accepts datasets, and lists and ranges of snapshots.
fn is_own_zfs_snapshot(name: &str) -> bool {
    let suffix = name.split_once('@').and_then(|(_, name)| name.strip_prefix(ZFS_PREFIX));
    !name.starts_with('-') && suffix.is_some_and(|it| u64::from_str_radix(it, 16).is_ok())
}

fn zfs(arguments: &[&str]) -> io::Result<String> {
    let output = command("zfs").args(arguments).output()?;
    if !output.status.success() {
        let (line, cause) = (arguments.join(" "), String::from_utf8_lossy(&output.stderr));
        return Err(io::Error::other(format!("failed to run `zfs {line}`: {}", cause.trim())));
    }
    String::from_utf8(output.stdout).map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_damaged_record_destroys_nothing_else() {
        assert!(is_own_zfs_snapshot("tank/data@stead-backup-00ff"));
        for name in ["", "tank", "tank@daily", "tank@stead-backup-1%", "tank@stead-backup-1,daily"]
        {
            assert!(!is_own_zfs_snapshot(name), "{name}");
        }
    }
}
