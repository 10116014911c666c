//! Moves or deletes the directories that make up an ephemeral disk.

use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::path::{Path, PathBuf};

use nix::fcntl::{AtFlags, OFlag, renameat};
use nix::sys::stat::{Mode, SFlag, fstatat};
use stead_sys::fs::open_beneath;
use stead_sys::remove_tree;

/// One directory of a disk. Its parent is an entry of the allocation directory, which tasks cannot
/// replace.
#[derive(Debug, Clone)]
pub(super) struct Part {
    parent: String,
    name: &'static str,
}

impl Part {
    /// Returns the directories of a group with these tasks.
    pub(super) fn all<'a>(tasks: impl Iterator<Item = &'a String>) -> Vec<Self> {
        let local = tasks.map(|task| Self { parent: task.clone(), name: "local" });
        local.chain([Self { parent: "alloc".to_owned(), name: "data" }]).collect()
    }

    /// Returns the path relative to the allocation directory.
    pub(super) fn path(&self) -> PathBuf {
        Path::new(&self.parent).join(self.name)
    }

    fn open_parent(&self, root: &Path) -> io::Result<OwnedFd> {
        let flags = OFlag::O_RDONLY | OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW;
        open_beneath(File::open(root)?, Path::new(&self.parent), flags, Mode::empty())
    }

    /// Opens the parent, if it holds a directory of this name. A task may have removed the directory,
    /// or replaced it with a symlink.
    pub(super) fn find(&self, root: &Path) -> io::Result<Option<OwnedFd>> {
        let found = self.open_parent(root).and_then(|parent| {
            let mode = fstatat(&parent, self.name, AtFlags::AT_SYMLINK_NOFOLLOW)?.st_mode;
            let is_dir = SFlag::from_bits_truncate(mode) & SFlag::S_IFMT == SFlag::S_IFDIR;
            Ok(is_dir.then_some(parent))
        });
        match found {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            found => found,
        }
    }

    fn remove_in(&self, parent: &OwnedFd) -> io::Result<()> {
        let parent = PathBuf::from(format!("/proc/self/fd/{}", parent.as_raw_fd()));
        remove_tree::remove(&parent.join(self.name))
    }
}

/// Replaces each part in `to` with the one in `from`, if `from` still has it. Idempotent.
pub(super) fn move_parts(parts: &[Part], from: &Path, to: &Path) -> io::Result<()> {
    for part in parts {
        let Some(source) = part.find(from)? else { continue };
        let target = part.open_parent(to)?;
        part.remove_in(&target)?;
        renameat(&source, part.name, &target, part.name)?;
        File::from(target).sync_all()?;
    }
    Ok(())
}

/// Deletes the parts in `root`. Idempotent.
pub(super) fn remove_parts(parts: &[Part], root: &Path) -> io::Result<()> {
    for part in parts {
        if let Some(parent) = part.find(root)? {
            part.remove_in(&parent)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directories_move_once_and_symlinks_stay() {
        let dir = tempfile::tempdir().unwrap();
        let (old, new) = (dir.path().join("old"), dir.path().join("new"));
        for path in [old.join("alloc/data"), old.join("web"), new.join("alloc/data/stale")] {
            std::fs::create_dir_all(path).unwrap();
        }
        std::fs::create_dir_all(new.join("web/local")).unwrap();
        std::fs::write(old.join("alloc/data/file"), "kept").unwrap();
        std::os::unix::fs::symlink(dir.path(), old.join("web/local")).unwrap();
        let parts = Part::all(["web".to_owned(), "added".to_owned()].iter());

        for _ in 0..2 {
            move_parts(&parts, &old, &new).unwrap();
            assert_eq!(std::fs::read_to_string(new.join("alloc/data/file")).unwrap(), "kept");
        }
        assert!(!new.join("alloc/data/stale").exists() && !old.join("alloc/data").exists());
        assert!(!new.join("web/local").is_symlink());
    }
}
