//! Pauses tasks with the cgroup freezer. A task is given by its `cgroup.freeze` file on cgroup v2,
//! and by its `freezer.state` file on v1. A cgroup that no longer exists counts as frozen and thawed.

use std::io;
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use stead_driver::pause;

fn unless_removed(result: io::Result<bool>) -> io::Result<bool> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(true),
        Err(error) if error.raw_os_error().map(Errno::from_raw) == Some(Errno::ENODEV) => Ok(true),
        result => result,
    }
}

/// Requests the freeze, and returns whether all processes have stopped. Call it until they have.
pub fn freeze(file: &Path) -> io::Result<bool> {
    unless_removed(pause::freeze(file))
}

/// Thaws all tasks, and logs the failures.
pub fn thaw(files: &[PathBuf]) {
    for file in files {
        let written = pause::thaw(file);
        if let Err(error) = unless_removed(written.map(|()| true)) {
            tracing::error!(file = %file.display(), %error, "failed to resume a paused task");
        }
    }
}
