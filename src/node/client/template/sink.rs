//! Reads and writes the files of templates.
//!
//! Tasks can write to the same directories, so no symlink may lead outside them. Writes are atomic:
//! a reader sees either the old or the new file.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::os::fd::{AsFd as _, BorrowedFd, OwnedFd};
use std::path::Path;
use std::time::{Duration, SystemTime};

use nix::fcntl::{AtFlags, OFlag, RenameFlags, open, openat, renameat, renameat2};
use nix::sys::stat::{Mode, fchmod, fstatat};
use nix::unistd::{Gid, Uid, UnlinkatFlags, fchown, unlinkat};
use stead_driver::user_namespace::file_owner;
use stead_model::Timestamp;
use stead_sys::fs::{Resolve, explain_escape, make_dirs, open_beneath, reopen_regular_file};

use super::paths::ConfinedPath;

/// Maximum size of a file that a template reads.
const MAX_READ_BYTES: u64 = 16 * 1024 * 1024;
pub(super) const SET_ID_BITS: u32 = 0o6000;

/// Mode and owner of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FilePermissions {
    pub mode: u32,
    pub uid: Option<u32>,
    pub gid: Option<u32>,
}

/// Replaces the file atomically, creating missing directories. By default, it keeps its owner.
pub(crate) fn write(
    location: &ConfinedPath,
    bytes: &[u8],
    permissions: FilePermissions,
) -> io::Result<()> {
    let name = location.path.file_name().ok_or_else(|| {
        io::Error::new(io::ErrorKind::InvalidInput, "destination has no file name")
    })?;
    let flags = OFlag::O_DIRECTORY | OFlag::O_CLOEXEC;
    let base = open(&location.base, flags, Mode::empty())?;
    let parent = location.path.parent().filter(|path| !path.as_os_str().is_empty());
    let parent = parent.unwrap_or_else(|| Path::new("."));
    make_dirs(base.as_fd(), parent, Resolve::Beneath).map_err(explain_escape)?;
    let parent = open_beneath(&base, parent, flags, Mode::empty()).map_err(explain_escape)?;
    // The driver gives the files of an `exec` task to its user.
    let old = fstatat(&parent, name, AtFlags::AT_SYMLINK_NOFOLLOW).ok();
    let old = old.filter(|_| permissions.mode & SET_ID_BITS == 0);
    let permissions = FilePermissions {
        uid: permissions.uid.or_else(|| old.map(|it| it.st_uid)),
        gid: permissions.gid.or_else(|| old.map(|it| it.st_gid)),
        ..permissions
    };
    let mut temporary = name.to_os_string();
    // A fixed name ensures that a file left by a killed agent is removed.
    temporary.push(".stead-new");
    let written = write_new(parent.as_fd(), &temporary, bytes, permissions)
        .and_then(|()| replace(parent.as_fd(), &temporary, name));
    if written.is_err() {
        // Remove the partial file.
        unlinkat(&parent, temporary.as_os_str(), UnlinkatFlags::NoRemoveDir).unwrap_or_default();
    }
    written
}

/// Moves the new file into place.
///
/// An existing file is exchanged and then unlinked. A plain rename over it would make ext4 flush
/// the data (`auto_da_alloc`, ext4(5)), which takes longer than everything else. Durability is not
/// needed: after a power loss, each file is rewritten or verified before its task starts.
fn replace(parent: BorrowedFd<'_>, new: &OsStr, name: &OsStr) -> io::Result<()> {
    let swap = || renameat2(parent, new, parent, name, RenameFlags::RENAME_EXCHANGE);
    if swap().is_err() {
        // There is no old file, or the filesystem lacks `RENAME_EXCHANGE`.
        return Ok(renameat(parent, new, parent, name)?);
    }
    unlinkat(parent, new, UnlinkatFlags::NoRemoveDir).or_else(|error| {
        // The destination was a directory, so undo the exchange.
        swap()?;
        Err(error.into())
    })
}

fn write_new(
    parent: BorrowedFd<'_>,
    name: &OsStr,
    bytes: &[u8],
    permissions: FilePermissions,
) -> io::Result<()> {
    let flags = OFlag::O_WRONLY | OFlag::O_CREAT | OFlag::O_EXCL | OFlag::O_NOFOLLOW;
    // Remove any file left by a killed agent.
    unlinkat(parent, name, UnlinkatFlags::NoRemoveDir).unwrap_or_default();
    let secret = Mode::from_bits_truncate(0o600);
    let mut file = File::from(openat(parent, name, flags | OFlag::O_CLOEXEC, secret)?);
    file.write_all(bytes)?;
    let [uid, gid] = file_owner(parent, [permissions.uid, permissions.gid])?;
    fchown(&file, uid.map(Uid::from_raw), gid.map(Gid::from_raw))?;
    fchmod(&file, Mode::from_bits_truncate(permissions.mode))?;
    Ok(())
}

/// Reads a regular file. FIFOs and devices are rejected.
pub(crate) fn read(location: &ConfinedPath) -> io::Result<Vec<u8>> {
    let file = File::from(reopen_regular_file(open_path(location)?, OFlag::O_RDONLY)?);
    let mut bytes = Vec::new();
    file.take(MAX_READ_BYTES + 1).read_to_end(&mut bytes)?;
    if u64::try_from(bytes.len()).is_ok_and(|length| length > MAX_READ_BYTES) {
        let reason = format!("file exceeds {MAX_READ_BYTES} bytes");
        return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
    }
    Ok(bytes)
}

/// Returns the modification time of a file.
pub(crate) fn modified(location: &ConfinedPath) -> Option<Timestamp> {
    let modified = File::from(open_path(location).ok()?).metadata().ok()?.modified().ok()?;
    let since = modified.duration_since(SystemTime::UNIX_EPOCH).ok()?;
    Some(Timestamp(i64::try_from(since.as_nanos()).ok()?))
}

/// Sets the modification time of a file.
pub(crate) fn set_modified(location: &ConfinedPath, time: Timestamp) -> io::Result<()> {
    let since = Duration::from_nanos(u64::try_from(time.0).unwrap_or(0));
    let file = File::from(reopen_regular_file(open_path(location)?, OFlag::O_RDONLY)?);
    file.set_modified(SystemTime::UNIX_EPOCH + since)
}

fn open_path(location: &ConfinedPath) -> io::Result<OwnedFd> {
    let base = open(&location.base, OFlag::O_DIRECTORY | OFlag::O_CLOEXEC, Mode::empty())?;
    open_beneath(&base, &location.path, OFlag::O_PATH, Mode::empty()).map_err(explain_escape)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    const PERMISSIONS: FilePermissions = FilePermissions { mode: 0o640, uid: None, gid: None };

    #[test]
    fn a_file_is_replaced_with_its_mode_and_its_directories() {
        let dir = tempfile::tempdir().unwrap();
        let location = ConfinedPath { base: dir.path().into(), path: "local/a/b.conf".into() };
        write(&location, b"one", PERMISSIONS).unwrap();
        write(&location, b"two", PERMISSIONS).unwrap();
        assert_eq!(read(&location).unwrap(), b"two");
        set_modified(&location, Timestamp(1_700_000_000_123_456_789)).unwrap();
        assert_eq!(modified(&location), Some(Timestamp(1_700_000_000_123_456_789)));
        let file = dir.path().join("local/a/b.conf");
        assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o640);
        assert_eq!(std::fs::read_dir(file.parent().unwrap()).unwrap().count(), 1);
    }

    #[test]
    fn a_directory_is_not_replaced() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(dir.path().join("local/a/b")).unwrap();
        let location = ConfinedPath { base: dir.path().into(), path: "local/a".into() };
        assert!(write(&location, b"one", PERMISSIONS).is_err());
        assert!(dir.path().join("local/a/b").is_dir());
        assert_eq!(std::fs::read_dir(dir.path().join("local")).unwrap().count(), 1);
    }

    #[test]
    fn symlinks_and_parent_paths_cannot_escape() {
        let (dir, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        std::os::unix::fs::symlink(other.path(), dir.path().join("out")).unwrap();
        let location = |path: &str| ConfinedPath { base: dir.path().into(), path: path.into() };
        assert!(write(&location("out/x"), b"x", PERMISSIONS).is_err());
        assert!(write(&location("../x"), b"x", PERMISSIONS).is_err());
        assert!(read(&location("out/../../etc/hostname")).is_err());
        assert_eq!(std::fs::read_dir(other.path()).unwrap().count(), 0);
    }
}
