//! Removes untrusted directory trees of any depth and width, with a fixed number of descriptors,
//! little memory and bounded recursion.
//!
//! Nested directories are moved up to the root of the removal and emptied there in turn, so only
//! direct children of that root are ever opened.

use std::ffi::CStr;
use std::io;
use std::os::fd::{AsFd as _, BorrowedFd, OwnedFd};
use std::path::Path;

use nix::dir::{Dir, Type};
use nix::errno::Errno;
use nix::fcntl::{OFlag, open, openat, renameat};
use nix::sys::stat::Mode;
use nix::unistd::{UnlinkatFlags, unlinkat};

/// Removes the directory `path` and its content. A mount point inside it is an error; a missing
/// directory is not.
pub fn remove(path: &Path) -> io::Result<()> {
    let top = match open(path, directory_flags(), Mode::empty()) {
        Err(Errno::ENOENT) => return Ok(()),
        opened => opened?,
    };
    let mut moved = 0;
    while sweep(top.as_fd(), |name| {
        remove_and_hoist(top.as_fd(), name, &[top.as_fd()], &mut moved)
    })? {}
    match std::fs::remove_dir(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        Ok(()) | Err(_) => Ok(()),
    }
}

fn directory_flags() -> OFlag {
    OFlag::O_RDONLY | OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC
}

/// Removes the directory `name` in `parent`. Its non-empty subdirectories move to the first of
/// `tops` that accepts them.
fn remove_and_hoist(
    parent: BorrowedFd<'_>,
    name: &CStr,
    tops: &[BorrowedFd<'_>],
    moved: &mut u64,
) -> io::Result<()> {
    let inside = openat(parent, name, directory_flags(), Mode::empty())?;
    let inside = inside.as_fd();
    while sweep(inside, |child| match (move_up(inside, child, tops, moved), tops) {
        // This is a btrfs subvolume, which tasks can create. Its directories can move only within
        // it, while nested subvolumes can move anywhere, so the recursion stops at this level.
        (Err(Errno::EXDEV), [top]) => remove_and_hoist(inside, child, &[*top, inside], moved),
        (done, _) => Ok(done?),
    })? {
        // One sweep usually suffices, and trying `rmdir` is cheaper than listing again.
        if try_rmdir(parent, name)? {
            return Ok(());
        }
    }
    Ok(unlinkat(parent, name, UnlinkatFlags::RemoveDir)?)
}

fn move_up(
    from: BorrowedFd<'_>,
    name: &CStr,
    tops: &[BorrowedFd<'_>],
    moved: &mut u64,
) -> nix::Result<()> {
    let mut done = Err(Errno::EXDEV);
    for top in tops {
        done = loop {
            *moved += 1;
            match renameat(from, name, top, format!(".moved-{moved}").as_str()) {
                // The tree already contains this name, so try the next number.
                Err(Errno::EEXIST | Errno::ENOTEMPTY | Errno::ENOTDIR | Errno::EISDIR) => {}
                done => break done,
            }
        };
        if done != Err(Errno::EXDEV) {
            break;
        }
    }
    done
}

/// Removes the entries of a directory, and passes non-empty subdirectories to `on_non_empty`.
/// Returns whether any entry was found, in which case more may remain.
fn sweep(
    directory: BorrowedFd<'_>,
    mut on_non_empty: impl FnMut(&CStr) -> io::Result<()>,
) -> io::Result<bool> {
    let mut found = false;
    let listed: OwnedFd = openat(directory, ".", directory_flags(), Mode::empty())?;
    for entry in Dir::from_fd(listed)?.iter() {
        let entry = entry?;
        let name = entry.file_name();
        if matches!(name.to_bytes(), b"." | b"..") {
            continue;
        }
        found = true;
        let is_directory = entry.file_type() == Some(Type::Directory);
        if (is_directory || !try_unlink(directory, name)?) && !try_rmdir(directory, name)? {
            on_non_empty(name)?;
        }
    }
    Ok(found)
}

/// Unlinks `name`. Returns false if it is a directory.
fn try_unlink(parent: BorrowedFd<'_>, name: &CStr) -> io::Result<bool> {
    match unlinkat(parent, name, UnlinkatFlags::NoRemoveDir) {
        Ok(()) | Err(Errno::ENOENT) => Ok(true),
        Err(Errno::EISDIR) => Ok(false),
        Err(errno) => Err(errno.into()),
    }
}

/// Removes the directory `name`. Returns false if it is not empty.
fn try_rmdir(parent: BorrowedFd<'_>, name: &CStr) -> io::Result<bool> {
    match unlinkat(parent, name, UnlinkatFlags::RemoveDir) {
        Ok(()) | Err(Errno::ENOENT) => Ok(true),
        Err(Errno::ENOTEMPTY | Errno::EEXIST) => Ok(false),
        Err(errno) => Err(errno.into()),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use stead_testkit::deep_tree;

    use super::*;

    #[test]
    fn a_tree_of_any_depth_is_removed() {
        let dir = deep_tree::tmpfs_dir();
        let (top, outside) = (dir.path().join("top"), dir.path().join("outside"));
        fs::create_dir_all(top.join("empty")).unwrap();
        fs::create_dir(&outside).unwrap();
        fs::write(outside.join("file"), "x").unwrap();
        fs::write(top.join(".moved-2"), "x").unwrap();
        symlink(&outside, top.join("link")).unwrap();
        deep_tree::create(&top);
        remove(&top).unwrap();
        assert!(!top.exists() && outside.join("file").exists());
        remove(&top).unwrap();
    }

    #[test]
    fn a_symlink_at_the_root_is_not_followed() {
        let dir = tempfile::tempdir().unwrap();
        let (link, outside) = (dir.path().join("link"), dir.path().join("outside"));
        fs::create_dir_all(outside.join("kept")).unwrap();
        symlink(&outside, &link).unwrap();
        remove(&link).unwrap_err();
        assert!(outside.join("kept").exists());
    }
}
