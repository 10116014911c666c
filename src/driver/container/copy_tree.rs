//! Copies a directory of an image with its owners, modes, times, extended attributes, hard links
//! and holes. Symlinks are never followed. The source must not change during the copy. A task
//! that changes the destination cannot redirect a write out of it.

use std::collections::BTreeMap;
use std::fs::{self, File, Metadata};
use std::io::{self, Read as _};
use std::os::fd::OwnedFd;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _, lchown, symlink};
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::{AT_FDCWD, OFlag, open};
use nix::sys::stat::{Mode, UtimensatFlags, utimensat};
use nix::sys::time::TimeSpec;
use nix::unistd::{Whence, lseek, mkfifo};
use stead_sys::fs::open_beneath;
use stead_sys::mount_table::fd_path;

/// An entry of the destination. Only the last component of `path` is left to resolve.
struct Destination {
    path: PathBuf,
    _parent: OwnedFd,
}

impl Destination {
    /// An empty `relative` is `top` itself.
    fn at(top: &OwnedFd, relative: &Path) -> io::Result<Self> {
        let here = Path::new(".");
        let parent = here.join(relative.parent().unwrap_or(here));
        let parent = open_beneath(top, &parent, OFlag::O_PATH | OFlag::O_DIRECTORY, Mode::empty())?;
        let name = relative.file_name().map_or(here, Path::new);
        Ok(Self { path: fd_path(&parent).join(name), _parent: parent })
    }
}

fn open_no_follow(path: &Path) -> io::Result<OwnedFd> {
    Ok(open(path, OFlag::O_PATH | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC, Mode::empty())?)
}

/// Copies the directory `from` to the new directory `to`, without device nodes and sockets. Returns
/// the number of regular files.
pub(super) fn copy_tree(from: &Path, to: &Path) -> io::Result<usize> {
    fs::create_dir(to)?;
    let top = open_no_follow(to)?;
    let mut pending = vec![(from.to_owned(), PathBuf::new())];
    let mut dirs = Vec::new();
    let mut linked: BTreeMap<(u64, u64), PathBuf> = BTreeMap::new();
    let mut files = 0;
    while let Some((from, relative)) = pending.pop() {
        let meta = fs::symlink_metadata(&from)?;
        let destination = Destination::at(&top, &relative)?;
        let to = &destination.path;
        if meta.is_dir() {
            if relative.file_name().is_some() {
                fs::create_dir(to)?;
            }
            for entry in fs::read_dir(&from)? {
                let name = entry?.file_name();
                pending.push((from.join(&name), relative.join(name)));
            }
            dirs.push((from, relative, meta));
            continue;
        }
        if meta.is_file() {
            let inode = (meta.dev(), meta.ino());
            if let Some(first) = linked.get(&inode) {
                fs::hard_link(&Destination::at(&top, first)?.path, to)?;
                continue;
            }
            if meta.nlink() > 1 {
                linked.insert(inode, relative);
            }
            copy_data(&File::open(&from)?, &File::create_new(to)?, meta.len())?;
            files += 1;
        } else if meta.is_symlink() {
            symlink(fs::read_link(&from)?, to)?;
        } else if meta.file_type().is_fifo() {
            mkfifo(to, Mode::empty())?;
        } else {
            continue;
        }
        copy_metadata(&from, to, &meta)?;
    }
    // Last, because creating an entry changes the directory's time and inherits its default ACL.
    for (from, relative, meta) in dirs {
        copy_metadata(&from, &Destination::at(&top, &relative)?.path, &meta)?;
    }
    Ok(files)
}

fn copy_data(from: &File, mut to: &File, length: u64) -> io::Result<()> {
    let mut end = 0;
    loop {
        let start = match lseek(from, end, Whence::SeekData) {
            Err(Errno::ENXIO) => return to.set_len(length),
            start => start?,
        };
        end = lseek(from, start, Whence::SeekHole)?;
        lseek(from, start, Whence::SeekSet)?;
        lseek(to, start, Whence::SeekSet)?;
        io::copy(&mut from.take(end.abs_diff(start)), &mut to)?;
    }
}

/// Does not follow a symlink in the last component of either path.
pub(super) fn copy_metadata(from: &Path, to: &Path, meta: &Metadata) -> io::Result<()> {
    // First, because a change of owner clears setuid bits and file capabilities.
    lchown(to, Some(meta.uid()), Some(meta.gid()))?;
    if !meta.is_symlink() {
        let opened = open_no_follow(to)?;
        fs::set_permissions(fd_path(&opened), meta.permissions())?;
    }
    for name in xattr::list(from).into_iter().flatten() {
        if let Ok(Some(value)) = xattr::get(from, &name) {
            // The destination filesystem may not support the attribute.
            drop(xattr::set(to, &name, &value));
        }
    }
    let modified = TimeSpec::new(meta.mtime(), meta.mtime_nsec());
    Ok(utimensat(AT_FDCWD, to, &modified, &modified, UtimensatFlags::NoFollowSymlink)?)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{FileExt as _, PermissionsExt as _};

    use super::*;

    #[test]
    fn copy_keeps_links_modes_times_and_holes() {
        let dir = tempfile::tempdir().unwrap();
        let (from, to) = (dir.path().join("from"), dir.path().join("to"));
        fs::create_dir_all(from.join("sub")).unwrap();
        let sparse = File::create(from.join("sub/sparse")).unwrap();
        sparse.write_all_at(b"middle", 1 << 20).unwrap();
        sparse.set_len(4 << 20).unwrap();
        sparse.set_permissions(fs::Permissions::from_mode(0o4750)).unwrap();
        fs::hard_link(from.join("sub/sparse"), from.join("hard")).unwrap();
        symlink(dir.path(), from.join("outside")).unwrap();

        assert_eq!(copy_tree(&from, &to).unwrap(), 1);

        let meta = |path: PathBuf| fs::symlink_metadata(path).unwrap();
        let copy = meta(to.join("sub/sparse"));
        assert_eq!((copy.mode() & 0o7777, copy.ino()), (0o4750, meta(to.join("hard")).ino()));
        assert!(copy.blocks() * 512 < 1 << 20, "{} blocks", copy.blocks());
        assert_eq!(fs::read(to.join("hard")).unwrap(), fs::read(from.join("hard")).unwrap());
        assert_eq!(fs::read_link(to.join("outside")).unwrap(), dir.path());
        let modified = |path: PathBuf| meta(path).modified().unwrap();
        assert_eq!(modified(to.join("sub")), modified(from.join("sub")));
    }
}
