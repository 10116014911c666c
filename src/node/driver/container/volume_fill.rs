//! Gives an empty named volume the content and ownership of the image's directory, as Docker does.
//! Runs in the shim.
//!
//! The volume's root cannot be replaced, because other tasks may have mounted it. The copy is
//! therefore made inside the volume:
//!
//! ```text
//! empty ──copy, sync──▶ .stead-copy-<random>/ ──rename──▶ .stead-copied/ ──move up──▶ filled
//!                       a later start removes it          a later start continues
//! ```
//!
//! Files that a task has written are never replaced or removed.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::{OFlag, RenameFlags, openat, renameat, renameat2};
use nix::sys::stat::Mode;
use stead_sys::fs::open_in_root;
use stead_sys::mount_table::fd_path;
use stead_sys::{ids, remove_tree};

use super::rootfs;

/// Prefix of unfinished copies. Two nodes may fill one network share at once, so each has its own.
const UNFINISHED: &str = ".stead-copy-";
/// A complete and durable copy.
const COPIED: &str = ".stead-copied";

/// Fills the directory `volume`, if it is empty, from `target` in the image at `root`. The file
/// `lock` serializes the tasks of this node.
pub(super) fn fill(volume: &Path, root: &Path, target: &Path, lock: &Path) -> io::Result<()> {
    let volume = File::open(volume)?;
    // In this order, a concurrent fill is either seen or complete.
    if has_data(&volume)? && open_copied(&volume).is_none() {
        return Ok(());
    }
    let flags = OFlag::O_PATH | OFlag::O_DIRECTORY;
    let image = match open_in_root(rootfs::open_dir(root)?, target, flags, Mode::empty()) {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            None
        }
        opened => Some(opened?),
    };
    if image.is_none() && fs::read_dir(fd_path(&volume))?.next().is_none() {
        return Ok(());
    }
    let content = image.as_ref().map(|image| fd_path(image).join("."));
    let lock = File::options().create(true).append(true).open(lock)?;
    lock.lock()?;
    remove_unfinished(&volume)?;
    let is_new = open_copied(&volume).is_none();
    if is_new && has_data(&volume)? {
        return Ok(());
    }
    if let Some(content) = &content {
        if is_new && fs::read_dir(content)?.next().is_some() {
            copy(content, &volume)?;
        }
        stead_sys::tree::copy_attributes(content, &fd_path(&volume).join("."))?;
    }
    open_copied(&volume).map_or(Ok(()), |copied| move_up(&copied, &volume))
}

fn has_data(volume: &File) -> io::Result<bool> {
    for entry in fs::read_dir(fd_path(volume))? {
        let name = entry?.file_name();
        if name != COPIED && !name.to_string_lossy().starts_with(UNFINISHED) {
            return Ok(true);
        }
    }
    Ok(false)
}

fn open_copied(volume: &File) -> Option<OwnedFd> {
    let flags = OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
    openat(volume, COPIED, flags, Mode::empty()).ok()
}

fn new_unfinished(volume: &File) -> PathBuf {
    fd_path(volume).join(format!("{UNFINISHED}{:016x}", ids::random_u64()))
}

fn remove_unfinished(volume: &File) -> io::Result<()> {
    for entry in fs::read_dir(fd_path(volume))? {
        let entry = entry?;
        if entry.file_name().to_string_lossy().starts_with(UNFINISHED) && entry.path().is_dir() {
            // After the rename, another node cannot complete the copy with files missing.
            let doomed = new_unfinished(volume);
            if fs::rename(entry.path(), &doomed).is_ok() {
                remove_tree::remove(&doomed)?;
            }
        }
    }
    Ok(())
}

fn copy(content: &Path, volume: &File) -> io::Result<()> {
    let unfinished = new_unfinished(volume);
    let copied = stead_sys::tree::copy(content, &unfinished).and_then(|files| {
        if files > 0 {
            nix::unistd::syncfs(volume)?;
        }
        fs::rename(&unfinished, fd_path(volume).join(COPIED))
    });
    if copied.is_err() {
        // After a failure, the next start removes it.
        drop(remove_tree::remove(&unfinished));
    }
    copied
}

fn move_up(copied: &OwnedFd, volume: &File) -> io::Result<()> {
    let entries = fs::read_dir(fd_path(copied))?.collect::<io::Result<Vec<_>>>()?;
    for name in entries.iter().map(fs::DirEntry::file_name) {
        let name = name.as_os_str();
        let exists = || fs::symlink_metadata(fd_path(volume).join(name)).is_ok();
        match renameat2(copied, name, volume, name, RenameFlags::RENAME_NOREPLACE) {
            Ok(()) | Err(Errno::EEXIST) => {}
            // NFS does not support the flag.
            Err(Errno::EINVAL) if exists() => {}
            Err(Errno::EINVAL) => renameat(copied, name, volume, name)?,
            Err(errno) => return Err(errno.into()),
        }
    }
    remove_tree::remove(&fd_path(volume).join(COPIED))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    /// Fills a volume that holds `before` from an image with `a` and `sub/b`, on several threads.
    /// Returns the volume's top-level entries with the content of its files.
    fn filled(before: &[&str]) -> Vec<String> {
        let dir = tempfile::tempdir().unwrap();
        let [root, volume, lock] = ["root", "volume", "lock"].map(|name| dir.path().join(name));
        let write = |path: PathBuf, text: &str| {
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        };
        write(root.join("data/a"), "image");
        write(root.join("data/sub/b"), "image");
        fs::set_permissions(root.join("data"), fs::Permissions::from_mode(0o750)).unwrap();
        fs::create_dir(&volume).unwrap();
        for path in before {
            write(volume.join(path), "before");
        }
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| fill(&volume, &root, Path::new("/data"), &lock).unwrap());
            }
        });
        let mode = fs::metadata(&volume).unwrap().permissions().mode() & 0o777;
        assert_eq!(mode == 0o750, before != ["own"]);
        let describe = |entry: io::Result<fs::DirEntry>| {
            let entry = entry.unwrap();
            let text = fs::read_to_string(entry.path()).unwrap_or_default();
            format!("{}={text}", entry.file_name().display())
        };
        let mut found: Vec<String> = fs::read_dir(&volume).unwrap().map(describe).collect();
        found.sort();
        found
    }

    #[test]
    fn only_an_empty_volume_is_filled() {
        assert_eq!(filled(&[]), ["a=image", "sub="]);
        assert_eq!(filled(&["own"]), ["own=before"]);
    }

    #[test]
    fn an_interrupted_fill_is_repeated_or_completed() {
        assert_eq!(filled(&[".stead-copy-1/a"]), ["a=image", "sub="]);
        assert_eq!(filled(&["a", ".stead-copied/sub/b"]), ["a=before", "sub="]);
        assert_eq!(filled(&["a", ".stead-copied/a/b"]), ["a=before"]);
    }
}
