//! Properties of file systems, and their system calls that have no safe wrapper.

#![expect(unsafe_code, reason = "the calls have no safe wrappers")]

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd as _;

use nix::errno::Errno;
use nix::libc;
use nix::sys::statfs::{
    BTRFS_SUPER_MAGIC, EXT4_SUPER_MAGIC, FsType, OVERLAYFS_SUPER_MAGIC, TMPFS_MAGIC,
    XFS_SUPER_MAGIC, fstatfs,
};
use nix::unistd::{Whence, lseek};

pub(super) const ZFS_SUPER_MAGIC: FsType = FsType(0x2fc1_2fc1);
/// Size of `struct btrfs_ioctl_vol_args`: a descriptor of 8 bytes, and a name.
const BTRFS_ARGUMENT_BYTES: usize = 4096;
/// btrfs gives this inode number to the empty directory that stands for a nested subvolume in a
/// snapshot.
const BTRFS_PLACEHOLDER_INODE: u64 = 2;
const BTRFS_SNAP_CREATE: u8 = 1;
const BTRFS_SNAP_DESTROY: u8 = 15;

/// Returns whether the file system has unique inode numbers, and updates a file's change time with
/// every write after [`write_back`]. A tmpfs, for example, can miss writes through a mapping.
pub(crate) fn has_reliable_times(file: &File) -> bool {
    let known = [EXT4_SUPER_MAGIC, XFS_SUPER_MAGIC, BTRFS_SUPER_MAGIC, ZFS_SUPER_MAGIC];
    fstatfs(file).is_ok_and(|it| known.contains(&it.filesystem_type()))
}

/// Returns whether [`write_back`] has no effect, so that a mapped file can keep its times for ever.
pub(crate) fn hides_mapped_writes(file: &File) -> bool {
    // ramfs and hugetlbfs, like a tmpfs without a limit, have no blocks.
    fstatfs(file).is_ok_and(|it| {
        [TMPFS_MAGIC, OVERLAYFS_SUPER_MAGIC].contains(&it.filesystem_type()) || it.blocks() == 0
    })
}

/// Returns whether a directory stands for a nested subvolume in a btrfs snapshot.
pub(crate) fn is_placeholder(dir: &File, inode: u64) -> bool {
    inode == BTRFS_PLACEHOLDER_INODE
        && fstatfs(dir).is_ok_and(|it| it.filesystem_type() == BTRFS_SUPER_MAGIC)
}

/// Cleans a file's dirty pages, so that the next write through a mapping causes a fault. Unlike
/// `fdatasync`, it does not flush the disk's cache, and costs nothing for a clean file.
pub(crate) fn write_back(file: &File) -> io::Result<()> {
    // This takes the inode's lock, and so waits for a long `write` that has already set the times.
    lseek(file, 0, Whence::SeekData).unwrap_or_default();
    let flags = libc::SYNC_FILE_RANGE_WAIT_BEFORE
        | libc::SYNC_FILE_RANGE_WRITE
        | libc::SYNC_FILE_RANGE_WAIT_AFTER;
    // SAFETY: the call takes no pointer.
    check(unsafe { libc::sync_file_range(file.as_raw_fd(), 0, 0, flags) })
}

/// Makes the empty file `to` share the blocks of `from`.
pub(crate) fn reflink(from: &File, to: &File) -> io::Result<()> {
    // SAFETY: the request takes no pointer.
    check(unsafe { libc::ioctl(to.as_raw_fd(), libc::FICLONE, from.as_raw_fd()) })
}

pub(super) fn create_btrfs_snapshot(subvolume: &File, parent: &File, name: &str) -> io::Result<()> {
    btrfs(parent, BTRFS_SNAP_CREATE, subvolume.as_raw_fd().into(), name)
}

pub(super) fn destroy_btrfs_snapshot(parent: &File, name: &str) -> io::Result<()> {
    btrfs(parent, BTRFS_SNAP_DESTROY, 0, name)
}

fn btrfs(parent: &File, number: u8, source: i64, name: &str) -> io::Result<()> {
    let mut argument = [&source.to_ne_bytes(), name.as_bytes()].concat();
    argument.resize(BTRFS_ARGUMENT_BYTES, 0);
    let request = nix::request_code_write!(0x94, number, BTRFS_ARGUMENT_BYTES);
    // SAFETY: the kernel only reads the buffer, whose size is part of the request.
    check(unsafe { libc::ioctl(parent.as_raw_fd(), request, argument.as_ptr()) })
}

fn check(result: libc::c_int) -> io::Result<()> {
    Ok(Errno::result(result).map(drop)?)
}
