//! Identifies the file system that holds a path, so that a missing disk can be detected later.
//!
//! Device numbers and mount IDs change at a reboot, so an identity has neither.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::{fmt, fs, io};

use nix::sys::stat::{major, minor};
use nix::sys::statvfs::fstatvfs;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::mount_table::unescape;
use crate::quota::{BTRFS_FS_INFO, Request, ioctl};

/// `XFS_IOC_FSGEOMETRY_V4`, from `xfs_fs.h`.
const XFS_GEOMETRY: Request = (2, b'X', 124);
/// Mount points whose file systems some hosts create at each boot.
const SCRATCH_POINTS: [&str; 2] = ["/tmp", "/var/tmp"];

/// Identity of a mounted file system. It is stable across reboots and remounts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct FileSystem {
    /// Mount point, without symlinks.
    pub mount_point: PathBuf,
    /// Type, such as `ext4`.
    pub kind: String,
}

impl FileSystem {
    /// Returns the file system of `path`, or of its nearest ancestor that exists. Blocks.
    pub fn of(path: &Path) -> io::Result<Self> {
        Ok(FileSystems::read()?.holding(&resolve(path)))
    }

    /// Returns the UUID of the mounted file system, or a value derived from it. Blocks.
    ///
    /// It is `None` unless a reboot, a new device name and a new kernel are known to preserve it.
    /// That rules out the `f_fsid` of XFS, btrfs, ZFS, NFS, FUSE and tmpfs.
    pub fn disk_id(&self) -> io::Result<Option<String>> {
        if !matches!(self.kind.as_str(), "ext2" | "ext3" | "ext4" | "xfs" | "btrfs")
            || SCRATCH_POINTS.iter().any(|point| self.mount_point == Path::new(point))
        {
            return Ok(None);
        }
        // The dot admits only a directory. Opening a FIFO would block.
        let dir = fs::File::open(self.mount_point.join("."))?;
        if is_in_memory(dir.metadata()?.dev()) {
            return Ok(None);
        }
        let uuid = |bytes: &[u8]| Uuid::from_slice(bytes).ok().map(|it| it.to_string());
        Ok(match self.kind.as_str() {
            "xfs" => {
                let mut geometry = [0_u8; 112];
                ioctl(&dir, XFS_GEOMETRY, &mut geometry)?;
                uuid(&geometry[64..80])
            }
            "btrfs" => {
                let mut info = [0_u8; 1024];
                ioctl(&dir, BTRFS_FS_INFO, &mut info)?;
                // A clone of a mounted file system gets a random UUID at each mount.
                uuid(&info[16..32]).filter(|id| {
                    !fs::read(format!("/sys/fs/btrfs/{id}/temp_fsid")).is_ok_and(|it| it == b"1\n")
                })
            }
            _ => Some(format!("{:016x}", fstatvfs(&dir)?.filesystem_id())),
        })
    }
}

/// Returns whether a block device is a RAM disk, which each boot formats.
fn is_in_memory(device: u64) -> bool {
    let link = fs::read_link(format!("/sys/dev/block/{}:{}", major(device), minor(device)));
    let link = link.unwrap_or_default();
    let name = link.file_name().unwrap_or_default().to_string_lossy();
    name.starts_with("zram") || name.starts_with("ram")
}

impl fmt::Display for FileSystem {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "the {} file system at {}", self.kind, self.mount_point.display())
    }
}

/// Resolves the symlinks in the part of `path` that exists. Blocks.
pub fn resolve(path: &Path) -> PathBuf {
    let through = |top: &Path| {
        let mut real = top.canonicalize().ok()?;
        real.extend(path.strip_prefix(top).ok()?);
        Some(real)
    };
    path.ancestors().find_map(through).unwrap_or_else(|| path.to_owned())
}

#[derive(Debug)]
struct Mount {
    identity: FileSystem,
    device: Vec<u8>,
    /// The directory of the file system that is mounted.
    root: PathBuf,
}

/// A snapshot of the mounted file systems. Its methods take [resolved](resolve) paths.
///
/// Automount triggers and directories that are bind-mounted on themselves do not count as mounts.
#[derive(Debug)]
pub struct FileSystems(Vec<Mount>);

impl FileSystems {
    /// Reads the mount table.
    pub fn read() -> io::Result<Self> {
        Ok(Self::parse(&fs::read("/proc/self/mountinfo")?))
    }

    /// Parses a table in the format of `proc_pid_mountinfo(5)`, and skips invalid lines.
    pub fn parse(table: &[u8]) -> Self {
        let mount = |line: &[u8]| {
            let mut fields = line.split(|byte| *byte == b' ');
            let device = fields.nth(2)?.to_vec();
            let (root, mount_point) = (unescape(fields.next()?), unescape(fields.next()?));
            let kind = fields.skip_while(|field| *field != b"-").nth(1)?;
            let kind = String::from_utf8_lossy(kind).into_owned();
            Some(Mount { identity: FileSystem { mount_point, kind }, device, root })
        };
        let mounts = table.split(|byte| *byte == b'\n').filter_map(mount);
        Self(mounts.filter(|it| it.identity.kind != "autofs").collect())
    }

    /// Returns the file system that holds `path`.
    pub fn holding(&self, path: &Path) -> FileSystem {
        let mut above: Vec<&Mount> =
            self.0.iter().filter(|it| path.starts_with(&it.identity.mount_point)).collect();
        above.sort_by_key(|it| it.identity.mount_point.as_os_str().len());
        let innermost = above.into_iter().reduce(|outer, inner| {
            let rest = inner.identity.mount_point.strip_prefix(&outer.identity.mount_point);
            let is_on_itself = inner.device == outer.device
                && rest.is_ok_and(|rest| outer.root.join(rest) == inner.root);
            if is_on_itself { outer } else { inner }
        });
        // In a chroot, the table lacks the root.
        let root = || FileSystem { mount_point: "/".into(), kind: "root".to_owned() };
        innermost.map_or_else(root, |it| it.identity.clone())
    }

    /// Returns the file systems that are mounted strictly below `path`, sorted by mount point.
    pub fn below(&self, path: &Path) -> Vec<FileSystem> {
        let points = self.0.iter().map(|it| it.identity.mount_point.as_path());
        let mut points: Vec<&Path> =
            points.filter(|point| point.starts_with(path) && *point != path).collect();
        points.sort_unstable();
        points.dedup();
        let mounted = |point: &Path| Some(self.holding(point)).filter(|it| it.mount_point == point);
        points.into_iter().filter_map(mounted).collect()
    }

    /// Returns whether any file system is mounted at `point`.
    pub fn is_mounted(&self, point: &Path) -> bool {
        self.holding(point).mount_point == point
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_mounts_that_show_other_data_count() {
        let table = FileSystems::parse(
            b"22 21 8:17 / /srv/a\\040b rw - xfs /dev/sdb1 rw\n\
              21 1 8:1 /@ / rw shared:1 - btrfs /dev/sda1 rw\n\
              23 21 8:1 /@/srv/self /srv/self rw - btrfs /dev/sda1 rw\n\
              24 21 8:1 /@photos /srv/photos rw - btrfs /dev/sda1 rw\n\
              25 21 0:40 / /srv/nas rw - autofs systemd-1 rw\n\
              truncated\n",
        );
        let holding = |path| table.holding(Path::new(path)).to_string();
        assert_eq!(holding("/srv/a b/c"), "the xfs file system at /srv/a b");
        assert_eq!(holding("/srv/self/c"), "the btrfs file system at /");
        assert!(!table.is_mounted(Path::new("/srv/nas")));
        let below = table.below(Path::new("/srv"));
        let points: Vec<&Path> = below.iter().map(|it| it.mount_point.as_path()).collect();
        assert_eq!(points, ["/srv/a b", "/srv/photos"].map(Path::new));
    }

    #[test]
    fn a_missing_path_behind_a_symlink_is_on_the_targets_file_system() {
        let dir = tempfile::tempdir().unwrap();
        std::os::unix::fs::symlink("/proc", dir.path().join("link")).unwrap();
        assert_eq!(FileSystem::of(&dir.path().join("link/missing")).unwrap().kind, "proc");
    }
}
