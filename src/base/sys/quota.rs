//! Size limits of directories: qgroups on btrfs, and project quotas on XFS and ext4.
//!
//! Quotas are used only where the operator has enabled them on the file system.

use std::fs::{self, File};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::Path;

use nix::errno::Errno;
use nix::sys::statfs::{BTRFS_SUPER_MAGIC, fstatfs};
use nix::sys::statvfs::fstatvfs;

/// Direction bits, type and number of an ioctl request, from `linux/btrfs.h` and `linux/fs.h`.
pub(crate) type Request = (u32, u8, u8);
const BTRFS_SUBVOL_CREATE: Request = (1, 0x94, 14);
const BTRFS_INO_LOOKUP: Request = (3, 0x94, 18);
pub(crate) const BTRFS_FS_INFO: Request = (2, 0x94, 31);
const BTRFS_QGROUP_LIMIT: Request = (2, 0x94, 43);
const FS_GET_XATTR: Request = (2, b'X', 31);
const FS_SET_XATTR: Request = (1, b'X', 32);

/// Inode number of the root of every btrfs subvolume.
const SUBVOLUME_INODE: u64 = 256;
/// `FS_XFLAG_PROJINHERIT`, and the indexes of the flags and the project in `struct fsxattr`.
const INHERIT_PROJECT: u32 = 0x200;
const XATTR_FLAGS: usize = 0;
const XATTR_PROJECT: usize = 3;
/// Project IDs start here, above those that operators and Docker assign.
const FIRST_PROJECT: u32 = 1 << 30;
/// The same on all architectures.
const SYS_QUOTACTL_FD: libc::c_long = 443;
/// `Q_GETQUOTA` and `Q_SETQUOTA` for `PRJQUOTA`.
const GET_PROJECT_QUOTA: u32 = 0x8000_0702;
const SET_PROJECT_QUOTA: u32 = 0x8000_0802;

/// Size and free space of a directory's quota, or else of its file system, in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Space {
    /// The limit or the file system's size.
    pub total: u64,
    /// Space in use.
    pub used: u64,
    /// Space that can still be written.
    pub available: u64,
}

/// Measures `dir` in constant time.
pub fn space(dir: &Path) -> io::Result<Space> {
    // Opening a FIFO would block, and opening a device can have side effects.
    let dir = File::options().read(true).custom_flags(libc::O_DIRECTORY).open(dir)?;
    // The kernel reports a project quota here by itself.
    let stat = fstatvfs(&dir)?;
    let bytes = |blocks: u64| blocks.saturating_mul(stat.fragment_size());
    let available = bytes(stat.blocks_available());
    Ok(match qgroup(&dir) {
        Some((total, used)) => {
            Space { total, used, available: total.saturating_sub(used).min(available) }
        }
        None => Space {
            total: bytes(stat.blocks()),
            used: bytes(stat.blocks().saturating_sub(stat.blocks_free())),
            available,
        },
    })
}

/// Creates a directory with mode 0700 that [`set_limit`] can limit. On btrfs, that is a subvolume.
pub fn create_dir(path: &Path) -> io::Result<()> {
    let (parent, name) = path.parent().zip(path.file_name()).ok_or(io::ErrorKind::InvalidInput)?;
    let parent = File::open(parent)?;
    if !is_btrfs(&parent) {
        return fs::DirBuilder::new().mode(0o700).create(path);
    }
    let mut arguments = [0_u8; 4096];
    let field = arguments[..4095].get_mut(8..8 + name.len()).ok_or(Errno::ENAMETOOLONG)?;
    field.copy_from_slice(name.as_bytes());
    ioctl(&parent, BTRFS_SUBVOL_CREATE, &mut arguments)?;
    fs::set_permissions(path, std::os::unix::fs::PermissionsExt::from_mode(0o700))
}

/// Limits the directory `path` to `bytes`, or removes its limit if that is 0. An error includes the
/// cause and a hint.
pub fn set_limit(path: &Path, bytes: u64) -> io::Result<()> {
    let dir = File::open(path)?;
    if !is_btrfs(&dir) {
        return set_project_limit(path, &dir, bytes);
    }
    if dir.metadata()?.ino() != SUBVOLUME_INODE {
        return Err(io::Error::other(
            "on btrfs, a volume can be limited only if it was created with a limit",
        ));
    }
    // Qgroup 0 is that of the subvolume, and flag 1 selects the referenced bytes.
    let mut arguments = [0, 1, if bytes == 0 { u64::MAX } else { bytes }, 0, 0, 0];
    ioctl(&dir, BTRFS_QGROUP_LIMIT, &mut arguments).map_err(|errno| match errno {
        Errno::ENOTCONN => io::Error::other(
            "quotas are disabled on this btrfs file system; hint: run `btrfs quota enable`",
        ),
        errno => errno.into(),
    })
}

fn is_btrfs(dir: &File) -> bool {
    fstatfs(dir).is_ok_and(|stat| stat.filesystem_type() == BTRFS_SUPER_MAGIC)
}

/// Returns the limit and the usage of a btrfs subvolume that has a limit.
fn qgroup(dir: &File) -> Option<(u64, u64)> {
    if !is_btrfs(dir) {
        return None;
    }
    let (mut lookup, mut info) = ([0_u64; 512], [0_u8; 1024]);
    lookup[1] = SUBVOLUME_INODE;
    ioctl(dir, BTRFS_INO_LOOKUP, &mut lookup).ok()?;
    ioctl(dir, BTRFS_FS_INFO, &mut info).ok()?;
    let file_system = uuid::Uuid::from_slice(&info[16..32]).ok()?;
    let path = format!("/sys/fs/btrfs/{file_system}/qgroups/0_{}", lookup[0]);
    let read = |name: &str| -> Option<u64> {
        fs::read_to_string(format!("{path}/{name}")).ok()?.trim().parse().ok()
    };
    let limit = read("max_referenced").filter(|limit| *limit > 0)?;
    // Data that is not committed yet is only reserved.
    let parts = ["referenced", "rsv_data", "rsv_meta_pertrans", "rsv_meta_prealloc"];
    Some((limit, parts.into_iter().filter_map(read).fold(0, u64::saturating_add)))
}

fn set_project_limit(path: &Path, dir: &File, bytes: u64) -> io::Result<()> {
    let unsupported = |_: Errno| {
        io::Error::other(
            "the file system has no quotas; hint: put `host_volumes_dir` on btrfs with quotas, \
             or on XFS or ext4 mounted with `prjquota`",
        )
    };
    let attributes = |dir: &File| {
        let mut attributes = [0_u32; 7];
        ioctl(dir, FS_GET_XATTR, &mut attributes).map(|()| attributes)
    };
    let mut own = attributes(dir).map_err(unsupported)?;
    let inherited = attributes(&File::open(path.join(".."))?).map_err(unsupported)?[XATTR_PROJECT];
    let has_project = own[XATTR_PROJECT] >= FIRST_PROJECT && own[XATTR_PROJECT] != inherited;
    if !has_project {
        if bytes == 0 {
            return Ok(());
        }
        own[XATTR_PROJECT] = unused_project(path, dir).map_err(unsupported)?;
        if fs::read_dir(path)?.next().is_some() {
            return Err(io::Error::other("a project quota can be added only to an empty volume"));
        }
        own[XATTR_FLAGS] |= INHERIT_PROJECT;
        ioctl(dir, FS_SET_XATTR, &mut own).map_err(unsupported)?;
    }
    // The hard limit in KiB comes first, and `QIF_BLIMITS` in the last field selects it.
    let mut quota = [bytes.div_ceil(1024), 0, 0, 0, 0, 0, 0, 0, 1];
    quotactl(dir, SET_PROJECT_QUOTA, own[XATTR_PROJECT], &mut quota).map_err(unsupported)?;
    // A file system can count usage without enforcing limits.
    if bytes > 0 && space(path)?.total > bytes.saturating_add(1 << 16) {
        return Err(unsupported(Errno::ESRCH));
    }
    Ok(())
}

/// Returns a project without limits or files. The search starts at a hash of the path, so that
/// concurrent calls choose different projects.
fn unused_project(path: &Path, dir: &File) -> nix::Result<u32> {
    let mut hasher = DefaultHasher::new();
    path.hash(&mut hasher);
    let start = u32::try_from(hasher.finish() >> 35).unwrap_or_default();
    for project in (FIRST_PROJECT + start..).take(1000) {
        let mut quota = [0; 9];
        match quotactl(dir, GET_PROJECT_QUOTA, project, &mut quota) {
            Ok(()) if quota[..6] != [0; 6] => {}
            Ok(()) | Err(Errno::ENOENT) => return Ok(project),
            Err(errno) => return Err(errno),
        }
    }
    Err(Errno::ENOSPC)
}

/// `arguments` is an array of integers with the layout of the request's structure.
#[expect(unsafe_code, reason = "these ioctls have no safe wrappers")]
pub(crate) fn ioctl<T: Into<u64>, const N: usize>(
    file: &File,
    (direction, kind, number): Request,
    arguments: &mut [T; N],
) -> nix::Result<()> {
    let size = u32::try_from(size_of_val(arguments)).map_err(|_| Errno::EINVAL)?;
    let request = (direction << 30) | (size << 16) | (u32::from(kind) << 8) | u32::from(number);
    let (fd, request) = (file.as_raw_fd(), libc::c_ulong::from(request));
    // SAFETY: the request encodes the size of `arguments`, so the kernel accesses only those bytes.
    Errno::result(unsafe { libc::syscall(libc::SYS_ioctl, fd, request, arguments.as_mut_ptr()) })
        .map(drop)
}

/// `quota` has the layout of `struct if_dqblk` on a little-endian machine.
#[expect(unsafe_code, reason = "quotactl_fd(2) has no safe wrapper")]
fn quotactl(file: &File, command: u32, project: u32, quota: &mut [u64; 9]) -> nix::Result<()> {
    let fd = file.as_raw_fd();
    // SAFETY: both commands access one structure of 72 bytes.
    let result =
        unsafe { libc::syscall(SYS_QUOTACTL_FD, fd, command, project, quota.as_mut_ptr()) };
    Errno::result(result).map(drop)
}

#[cfg(test)]
mod tests {
    use stead_testkit::deep_tree;

    use super::*;

    #[test]
    fn a_file_system_without_quotas_gives_a_hint() {
        let dir = deep_tree::tmpfs_dir();
        let path = dir.path().join("volume");
        create_dir(&path).unwrap();
        let error = set_limit(&path, 1 << 20).unwrap_err().to_string();
        assert!(error.contains("hint: put `host_volumes_dir` on btrfs"), "{error}");
        assert!(space(&path).unwrap().total > 1 << 20);
    }
}
