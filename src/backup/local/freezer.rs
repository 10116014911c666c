//! Pauses tasks with the cgroup freezer. A task is given by its `cgroup.freeze` file on cgroup v2,
//! and by its `freezer.state` file on v1. A cgroup that no longer exists counts as frozen and thawed.

use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use nix::errno::Errno;

fn is_v1(file: &Path) -> bool {
    file.ends_with("freezer.state")
}

fn unless_removed(result: io::Result<bool>) -> io::Result<bool> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(true),
        Err(error) if error.raw_os_error().map(Errno::from_raw) == Some(Errno::ENODEV) => Ok(true),
        result => result,
    }
}

fn write(file: &Path, value: &str) -> io::Result<()> {
    fs::OpenOptions::new().write(true).open(file)?.write_all(value.as_bytes())
}

/// Requests the freeze, and returns whether all processes have stopped. Call it until they have.
pub fn freeze(file: &Path) -> io::Result<bool> {
    unless_removed(if is_v1(file) {
        write(file, "FROZEN").and_then(|()| Ok(fs::read_to_string(file)?.trim() == "FROZEN"))
    } else {
        let events = || fs::read_to_string(file.with_file_name("cgroup.events"));
        write(file, "1").and_then(|()| Ok(events()?.lines().any(|line| line == "frozen 1")))
    })
}

/// Thaws all tasks, and logs the failures.
pub fn thaw(files: &[PathBuf]) {
    for file in files {
        let written = write(file, if is_v1(file) { "THAWED" } else { "0" });
        if let Err(error) = unless_removed(written.map(|()| true)) {
            tracing::error!(file = %file.display(), %error, "failed to resume a paused task");
        }
    }
}
