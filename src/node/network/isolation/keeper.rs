//! Keeps networks isolated if nftables is flushed after the agent has stopped or was killed.
//!
//! `nft flush ruleset` skips a table that a netlink socket owns (Linux 5.12), and the kernel deletes
//! that table when the socket closes. This process only holds the agent's socket open. It exits when
//! its file is deleted, which the next agent does once it has its own tables.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{ExitCode, Stdio};

use stead_sys::command::command;
use stead_sys::inotify::{Wanted, Watch};

/// First argument that makes the binary run [`main`].
pub const VERB: &str = "__isolation";

/// Starts a process that holds `socket` until the new file `path` is deleted.
pub(crate) fn start(path: &Path, socket: OwnedFd) -> io::Result<()> {
    let mut keeper = command("/proc/self/exe");
    keeper.arg0("stead-isolation").arg(VERB).arg(path).current_dir("/").process_group(0);
    keeper.stdin(socket).stdout(File::create_new(path)?).stderr(Stdio::null());
    tokio::process::Command::from(keeper).spawn().map(drop)
}

/// Entry point of the process. Its stdin is the socket, and its stdout the file.
pub fn main() -> ExitCode {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let held = runtime.and_then(|runtime| runtime.block_on(wait_for_deletion()));
    if held.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

async fn wait_for_deletion() -> io::Result<()> {
    let (file, changes) = (File::from(io::stdout().as_fd().try_clone_to_owned()?), Watch::new()?);
    changes.add(&file, Wanted::IN_ATTRIB)?;
    while file.metadata()?.nlink() > 0 {
        changes.changed().await?;
    }
    Ok(())
}
