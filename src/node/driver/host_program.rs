//! Finds the programs of the host that the `java` and `qemu` drivers run.

use std::fs::File;
use std::io::{Read as _, Seek as _};
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, poll};
use nix::sys::memfd::{MFdFlags, memfd_create};

use crate::shim::spawn::{DEFAULT_PATH, is_executable};

const VERSION_TIMEOUT_MS: u16 = 10_000;
const MAX_OUTPUT_BYTES: u64 = 4096;

/// Returns the directories of the agent's `PATH`.
pub(crate) fn search_path() -> Vec<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_else(|| DEFAULT_PATH.into());
    std::env::split_paths(&path).filter(|dir| dir.is_absolute()).collect()
}

/// Returns the first program of this name in the agent's `PATH`, with symlinks resolved.
pub(crate) fn find(name: &str) -> Option<PathBuf> {
    let mut paths = search_path().into_iter().map(|dir| dir.join(name));
    paths.find(|path| is_executable(path))?.canonicalize().ok()
}

/// Returns stdout and stderr of `program -version`, or `None` if that fails. Blocks.
pub(crate) fn version_output(program: &Path) -> Option<String> {
    let mut file = File::from(memfd_create(c"version", MFdFlags::MFD_CLOEXEC).ok()?);
    let mut child = stead_sys::command::command(program)
        .arg("-version")
        .stdin(Stdio::null())
        .stdout(file.try_clone().ok()?)
        .stderr(file.try_clone().ok()?)
        .spawn()
        .ok()?;
    if let Ok(exit) = crate::process::pidfd_open(child.id().cast_signed()) {
        let mut fds = [PollFd::new(exit.as_fd(), PollFlags::POLLIN)];
        while poll(&mut fds, VERSION_TIMEOUT_MS) == Err(Errno::EINTR) {}
    }
    drop(child.kill());
    child.wait().ok().filter(std::process::ExitStatus::success)?;
    let mut output = String::new();
    file.rewind().ok()?;
    file.take(MAX_OUTPUT_BYTES).read_to_string(&mut output).ok()?;
    Some(output)
}
