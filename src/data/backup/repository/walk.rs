//! Lookups in a directory tree that a task may be changing.
//!
//! Each entry is opened with `O_PATH` below an open directory, without following a symlink, and is
//! then used through that descriptor only. A task that replaces an entry cannot redirect the worker.

use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::path::Path;

use nix::errno::Errno;
use nix::fcntl::{OFlag, OpenHow, ResolveFlag, openat, openat2};
use nix::sys::stat::Mode;

use crate::error::EngineError;

/// Each level holds open directories.
pub(super) const MAX_DEPTH: usize = 500;
const FLAGS: OFlag = OFlag::O_PATH.union(OFlag::O_NOFOLLOW).union(OFlag::O_CLOEXEC);

pub(super) fn unreadable(path: &Path, error: &io::Error) -> EngineError {
    EngineError::local(format!("read `{}`", path.components().as_path().display()), error)
}

pub(super) fn open_entry(dir: &File, name: &OsStr) -> io::Result<File> {
    Ok(openat(dir, name, FLAGS, Mode::empty())?.into())
}

/// Opens a relative path of any length, or `root` again for the empty path.
pub(super) fn open_path(root: &File, path: &Path) -> io::Result<File> {
    if path.as_os_str().is_empty() {
        return root.try_clone();
    }
    let resolve = ResolveFlag::RESOLVE_BENEATH | ResolveFlag::RESOLVE_NO_SYMLINKS;
    match openat2(root, path, OpenHow::new().flags(FLAGS).resolve(resolve)) {
        Err(Errno::ENAMETOOLONG | Errno::EXDEV) => {
            path.iter().try_fold(root.try_clone()?, |dir, name| open_entry(&dir, name))
        }
        opened => Ok(opened?.into()),
    }
}

/// Returns `None` if an entry or one of its parents was removed or replaced since it was listed.
pub(super) fn unless_removed<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result.as_ref().err().and_then(io::Error::raw_os_error).map(Errno::from_raw) {
        Some(Errno::ENOENT | Errno::ENOTDIR | Errno::ELOOP) => Ok(None),
        _ => result.map(Some),
    }
}
