//! Creates files beneath a directory that tasks can also write to.
//!
//! Every path is resolved with `openat2`, so neither `..` nor a symlink can escape. New entries get
//! the configured owner. Existing directories keep their mode.

use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::{AtFlags, OFlag, open, openat};
use nix::sys::stat::{Mode, fchmod, mkdirat};
use nix::unistd::{Gid, Uid, UnlinkatFlags, fchown, fchownat, linkat, symlinkat, unlinkat};
use stead_sys::fs::{Owner, explain_escape, open_beneath};

/// Open directory that confines all writes.
#[derive(Debug)]
pub(super) struct ConfinedDir {
    root: OwnedFd,
    owner: Option<Owner>,
}

const DIRECTORY_FLAGS: OFlag = OFlag::O_RDONLY.union(OFlag::O_DIRECTORY).union(OFlag::O_CLOEXEC);

impl ConfinedDir {
    /// Opens `path` beneath `base`, creating it if necessary.
    pub(super) fn open(base: &Path, path: &Path, owner: Option<Owner>) -> io::Result<Self> {
        let base = Self { root: open(base, DIRECTORY_FLAGS, Mode::empty())?, owner };
        let root = base.open_dir_all(path)?;
        set_owner(&root, owner)?;
        Ok(Self { root, owner })
    }

    /// Creates a directory.
    pub(super) fn directory(&self, path: &Path, mode: u32) -> io::Result<()> {
        let (parent, name) = self.parent(path)?;
        // The owner needs full access to populate it.
        self.create_entry(&parent, name, Mode::from_bits_truncate(mode & 0o777) | Mode::S_IRWXU)
            .map(drop)
    }

    /// Creates a file, replacing any existing one. Call [`Self::finish`] after writing it.
    pub(super) fn create(&self, path: &Path) -> io::Result<File> {
        let (parent, name) = self.parent(path)?;
        let flags = OFlag::O_WRONLY | OFlag::O_CREAT | OFlag::O_EXCL | OFlag::O_NOFOLLOW;
        let private = Mode::S_IRUSR | Mode::S_IWUSR;
        let create_entry = || openat(&parent, name, flags | OFlag::O_CLOEXEC, private);
        replacing(&parent, name, create_entry).map(File::from)
    }

    /// Sets the owner and mode of a written file.
    pub(super) fn finish(&self, file: &File, mode: u32) -> io::Result<()> {
        set_owner(file, self.owner)?;
        Ok(fchmod(file, Mode::from_bits_truncate(mode & 0o777))?)
    }

    /// Creates a symlink. The target is not checked, because the task could create the same symlink
    /// itself.
    pub(super) fn symlink(&self, path: &Path, target: &OsStr) -> io::Result<()> {
        let (parent, name) = self.parent(path)?;
        replacing(&parent, name, || symlinkat(target, &parent, name))?;
        let Some((uid, gid)) = self.owner else { return Ok(()) };
        let (uid, gid) = (Some(Uid::from_raw(uid)), Some(Gid::from_raw(gid)));
        Ok(fchownat(&parent, name, uid, gid, AtFlags::AT_SYMLINK_NOFOLLOW)?)
    }

    /// Creates a hard link to `target`.
    pub(super) fn hard_link(&self, path: &Path, target: &Path) -> io::Result<()> {
        let ((from, old), (parent, name)) = (self.parent(target)?, self.parent(path)?);
        replacing(&parent, name, || linkat(&from, old, &parent, name, AtFlags::empty()))
    }

    /// Opens or creates the parent directory of `path`, and returns it with the file name.
    fn parent<'a>(&self, path: &'a Path) -> io::Result<(OwnedFd, &'a OsStr)> {
        let name = path.file_name().ok_or_else(|| io::Error::from(io::ErrorKind::InvalidInput))?;
        Ok((self.open_dir_all(path.parent().unwrap_or_else(|| Path::new("")))?, name))
    }

    /// Opens the directory `path`, creating missing components.
    fn open_dir_all(&self, path: &Path) -> io::Result<OwnedFd> {
        // Make the path relative and non-empty.
        let path = Path::new(".").join(path.strip_prefix("/").unwrap_or(path));
        match open_beneath(&self.root, &path, DIRECTORY_FLAGS, Mode::empty()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            opened => return opened.map_err(explain_escape),
        }
        let (mut here, mut so_far) = (self.root.try_clone()?, PathBuf::new());
        for part in path.components() {
            so_far.push(part);
            here = match open_beneath(&self.root, &so_far, DIRECTORY_FLAGS, Mode::empty()) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {
                    self.create_entry(&here, part.as_os_str(), Mode::from_bits_truncate(0o755))?
                }
                opened => opened.map_err(explain_escape)?,
            };
        }
        Ok(here)
    }

    /// Opens a subdirectory, creating it if necessary.
    fn create_entry(&self, parent: &OwnedFd, name: &OsStr, mode: Mode) -> io::Result<OwnedFd> {
        let is_new = match mkdirat(parent, name, Mode::S_IRWXU) {
            Err(Errno::EEXIST) => false,
            created => created.map(|()| true)?,
        };
        let created = openat(parent, name, DIRECTORY_FLAGS | OFlag::O_NOFOLLOW, Mode::empty())?;
        if is_new {
            set_owner(&created, self.owner)?;
            // Set the mode explicitly to bypass the agent's umask.
            fchmod(&created, mode)?;
        }
        Ok(created)
    }
}

fn set_owner(file: impl AsFd, owner: Option<Owner>) -> io::Result<()> {
    let Some((uid, gid)) = owner else { return Ok(()) };
    Ok(fchown(file, Some(Uid::from_raw(uid)), Some(Gid::from_raw(gid)))?)
}

/// Runs the operation. If the name exists and is not a directory, unlinks it and retries once.
fn replacing<T>(
    parent: &OwnedFd,
    name: &OsStr,
    create_entry: impl Fn() -> nix::Result<T>,
) -> io::Result<T> {
    match create_entry() {
        Err(Errno::EEXIST) => {
            unlinkat(parent, name, UnlinkatFlags::NoRemoveDir)?;
            Ok(create_entry()?)
        }
        created => Ok(created?),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn writes_are_confined_and_existing_modes_are_kept() {
        let (dir, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let path = |name: &str| dir.path().join("a").join(name);
        let tree = ConfinedDir::open(dir.path(), Path::new("a/"), None).unwrap();
        std::os::unix::fs::symlink(other.path(), path("out")).unwrap();
        std::fs::create_dir(path("tmp")).unwrap();
        let open = std::fs::Permissions::from_mode(0o777);
        std::fs::set_permissions(path("tmp"), open).unwrap();
        for outside in ["out/x", "../../x", "tmp/../../../x"] {
            tree.create(Path::new(outside)).unwrap_err();
            tree.directory(Path::new(outside), 0o755).unwrap_err();
            tree.hard_link(Path::new("y"), Path::new(outside)).unwrap_err();
        }
        tree.directory(Path::new("tmp"), 0o700).unwrap();
        let mode = |name: &str| path(name).metadata().unwrap().permissions().mode() & 0o777;
        assert_eq!(mode("tmp"), 0o777);
        // A file replaces a symlink without touching the symlink's target.
        for name in ["out", "b/c"] {
            tree.finish(&tree.create(Path::new(name)).unwrap(), 0o640).unwrap();
            assert_eq!(mode(name), 0o640);
        }
        assert_eq!((mode("b"), std::fs::read_dir(other.path()).unwrap().count()), (0o755, 0));
        ConfinedDir::open(dir.path(), Path::new("../x"), None).unwrap_err();
    }
}
