//! ◇ Files that templates write and read. Tasks can write where they are, so nothing here is led out of the directory by a
//! link, and a reader sees the old file or the new one, never a part.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::os::fd::{AsFd as _, BorrowedFd, OwnedFd};
use std::path::Path;
use std::time::{Duration, SystemTime};

use nix::fcntl::{OFlag, RenameFlags, open, openat, renameat, renameat2};
use nix::sys::stat::{Mode, fchmod};
use nix::unistd::{Gid, Uid, UnlinkatFlags, fchown, unlinkat};
use stead_model::Timestamp;
use stead_sys::fs::{Resolve, explained, make_dirs, open_beneath, open_found};

use super::paths::Place;

/// No file that a template reads is longer.
const LONGEST: u64 = 16 * 1024 * 1024;

/// Whose the file is and what may be done with it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Access {
    pub mode: u32,
    pub uid: Option<u32>,
    pub gid: Option<u32>,
}

/// Replaces the file, and makes missing directories.
pub(crate) fn write(place: &Place, bytes: &[u8], access: Access) -> io::Result<()> {
    let name = place.path.file_name().ok_or_else(|| {
        io::Error::new(io::ErrorKind::InvalidInput, "the destination names no file")
    })?;
    let flags = OFlag::O_DIRECTORY | OFlag::O_CLOEXEC;
    let base = open(&place.base, flags, Mode::empty())?;
    let parent = place.path.parent().filter(|path| !path.as_os_str().is_empty());
    let parent = parent.unwrap_or_else(|| Path::new("."));
    make_dirs(base.as_fd(), parent, Resolve::Beneath).map_err(explained)?;
    let parent = open_beneath(&base, parent, flags, Mode::empty()).map_err(explained)?;
    let mut temporary = name.to_os_string();
    // The same each time, so that what an agent that was killed left of it goes.
    temporary.push(".stead-new");
    let written = write_new(parent.as_fd(), &temporary, bytes, access)
        .and_then(|()| take_place(parent.as_fd(), &temporary, name));
    if written.is_err() {
        // The name is ours alone; what is left of a failed attempt is of no use to anybody.
        unlinkat(&parent, temporary.as_os_str(), UnlinkatFlags::NoRemoveDir).unwrap_or_default();
    }
    written
}

/// Puts a new file where there may be an old one.
///
/// The two change places, and the old one goes then. ext4 would write out a file that is renamed over another, for programs
/// that forget to sync (`auto_da_alloc`, ext4(5)), and that takes longer than all the rest. After a power cut every file is
/// written anew before its task starts, or compared with what was written.
fn take_place(parent: BorrowedFd<'_>, new: &OsStr, name: &OsStr) -> io::Result<()> {
    let swap = || renameat2(parent, new, parent, name, RenameFlags::RENAME_EXCHANGE);
    if swap().is_err() {
        // Nothing is there, or the file system cannot.
        return Ok(renameat(parent, new, parent, name)?);
    }
    unlinkat(parent, new, UnlinkatFlags::NoRemoveDir).or_else(|error| {
        // It was a directory.
        swap()?;
        Err(error.into())
    })
}

fn write_new(parent: BorrowedFd<'_>, name: &OsStr, bytes: &[u8], access: Access) -> io::Result<()> {
    let flags = OFlag::O_WRONLY | OFlag::O_CREAT | OFlag::O_EXCL | OFlag::O_NOFOLLOW;
    // What an agent that was killed left of the same name is no file of anybody's.
    unlinkat(parent, name, UnlinkatFlags::NoRemoveDir).unwrap_or_default();
    let secret = Mode::from_bits_truncate(0o600);
    let mut file = File::from(openat(parent, name, flags | OFlag::O_CLOEXEC, secret)?);
    file.write_all(bytes)?;
    fchown(&file, access.uid.map(Uid::from_raw), access.gid.map(Gid::from_raw))?;
    fchmod(&file, Mode::from_bits_truncate(access.mode))?;
    Ok(())
}

/// A file of the task. A fifo or a device that the task put there is none.
pub(crate) fn read(place: &Place) -> io::Result<Vec<u8>> {
    let file = File::from(open_found(found(place)?, OFlag::O_RDONLY)?);
    let mut bytes = Vec::new();
    file.take(LONGEST + 1).read_to_end(&mut bytes)?;
    if u64::try_from(bytes.len()).is_ok_and(|length| length > LONGEST) {
        let reason = format!("it is longer than {LONGEST} bytes");
        return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
    }
    Ok(bytes)
}

/// When the file says that it was written.
pub(crate) fn dated(place: &Place) -> Option<Timestamp> {
    let modified = File::from(found(place).ok()?).metadata().ok()?.modified().ok()?;
    let since = modified.duration_since(SystemTime::UNIX_EPOCH).ok()?;
    Some(Timestamp(i64::try_from(since.as_nanos()).ok()?))
}

/// Has the file say that it was written at `time`.
pub(crate) fn date(place: &Place, time: Timestamp) -> io::Result<()> {
    let since = Duration::from_nanos(u64::try_from(time.0).unwrap_or(0));
    let file = File::from(open_found(found(place)?, OFlag::O_RDONLY)?);
    file.set_modified(SystemTime::UNIX_EPOCH + since)
}

fn found(place: &Place) -> io::Result<OwnedFd> {
    let base = open(&place.base, OFlag::O_DIRECTORY | OFlag::O_CLOEXEC, Mode::empty())?;
    open_beneath(&base, &place.path, OFlag::O_PATH, Mode::empty()).map_err(explained)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    const ACCESS: Access = Access { mode: 0o640, uid: None, gid: None };

    #[test]
    fn a_file_is_replaced_with_its_mode_and_its_directories() {
        let dir = tempfile::tempdir().unwrap();
        let place = Place { base: dir.path().into(), path: "local/a/b.conf".into() };
        write(&place, b"one", ACCESS).unwrap();
        write(&place, b"two", ACCESS).unwrap();
        assert_eq!(read(&place).unwrap(), b"two");
        date(&place, Timestamp(1_700_000_000_123_456_789)).unwrap();
        assert_eq!(dated(&place), Some(Timestamp(1_700_000_000_123_456_789)));
        let file = dir.path().join("local/a/b.conf");
        assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o640);
        assert_eq!(std::fs::read_dir(file.parent().unwrap()).unwrap().count(), 1);
    }

    #[test]
    fn a_directory_is_not_replaced() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(dir.path().join("local/a/b")).unwrap();
        let place = Place { base: dir.path().into(), path: "local/a".into() };
        assert!(write(&place, b"one", ACCESS).is_err());
        assert!(dir.path().join("local/a/b").is_dir());
        assert_eq!(std::fs::read_dir(dir.path().join("local")).unwrap().count(), 1);
    }

    #[test]
    fn links_lead_nowhere() {
        let (dir, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        std::os::unix::fs::symlink(other.path(), dir.path().join("out")).unwrap();
        let place = |path: &str| Place { base: dir.path().into(), path: path.into() };
        assert!(write(&place("out/x"), b"x", ACCESS).is_err());
        assert!(write(&place("../x"), b"x", ACCESS).is_err());
        assert!(read(&place("out/../../etc/hostname")).is_err());
        assert_eq!(std::fs::read_dir(other.path()).unwrap().count(), 0);
    }
}
