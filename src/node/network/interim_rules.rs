//! Keeps published ports open and private ports closed if nftables is flushed while no agent runs.
//!
//! ```text
//! agent stops ──file──▶ `stead __rules` holds copies ──next agent deletes the file──▶ exit
//! ```
//!
//! The process owns copies of all of the agent's tables. `nft flush ruleset` skips a table that
//! has an owner (Linux 5.12), so no packet ever passes unfiltered and nothing needs a repair.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{ExitCode, Stdio};
use std::time::Duration;

use stead_sys::command::command;
use stead_sys::inotify::{Wanted, Watch};
use stead_sys::tasks::blocking;
use tokio::io::AsyncReadExt as _;

use crate::nfnetlink::Notifications;
use crate::nftables::Copies;
use crate::{bridge_lock, watcher};

/// First argument that makes the binary run [`main`].
pub const VERB: &str = "__rules";

/// Line that the process prints once the copies are installed.
const READY: &str = "ready\n";
/// Maximum time that a stopping agent waits for the process.
const START_TIMEOUT: Duration = Duration::from_secs(3);
/// Time for an agent to install all its tables after the first.
const TAKEOVER_DELAY: Duration = Duration::from_secs(2);

/// The tables of a stopping agent.
#[derive(Debug)]
pub(crate) struct InterimRules {
    pub(crate) file: PathBuf,
    pub(crate) bridge: String,
    pub(crate) copies: Copies,
}

impl InterimRules {
    /// Starts the process, unless there is no table. The bridge must be unlocked.
    pub(crate) async fn start(self) -> io::Result<()> {
        if self.copies.0.is_empty() {
            return Ok(());
        }
        let mut child = blocking(move || {
            self.file.parent().map_or(Ok(()), std::fs::create_dir_all)?;
            stead_sys::fs::write_atomic(&self.file, &self.copies.0, 0o600)?;
            let mut interim = command("/proc/self/exe");
            interim.arg0("stead-rules").arg(VERB).arg(&self.file).arg(&self.bridge);
            interim.current_dir("/").process_group(0);
            interim.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());
            tokio::process::Command::from(interim).spawn()
        })
        .await?;
        let mut line = [0; 256];
        let stdout = child.stdout.as_mut().ok_or(io::ErrorKind::BrokenPipe)?;
        let length = tokio::time::timeout(START_TIMEOUT, stdout.read(&mut line)).await??;
        match String::from_utf8_lossy(&line[..length]).as_ref() {
            READY => Ok(()),
            reason => Err(io::Error::other(format!("the process exited: {}", reason.trim()))),
        }
    }
}

/// Entry point of the process. The arguments are the path of the file and the name of the bridge.
pub fn main(mut arguments: impl Iterator<Item = OsString>) -> ExitCode {
    let path = PathBuf::from(arguments.next().unwrap_or_default());
    let bridge = arguments.next().unwrap_or_default();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let held = runtime.and_then(|it| it.block_on(hold(&path, &bridge.to_string_lossy())));
    let Err(error) = held else { return ExitCode::SUCCESS };
    report(&format!("{error}\n"));
    ExitCode::FAILURE
}

fn report(line: &str) {
    // The agent may have exited.
    io::stdout().write_all(line.as_bytes()).unwrap_or_default();
}

async fn hold(path: &Path, bridge: &str) -> io::Result<()> {
    let (mut file, mut copies, deletions) = (File::open(path)?, Copies::default(), Watch::new()?);
    file.read_to_end(&mut copies.0)?;
    deletions.add(&file, Wanted::IN_ATTRIB)?;
    let _owner = copies.install()?;
    let changes = watcher::readable(Notifications::nftables()?)?;
    let is_shared = bridge_lock::is_held(bridge);
    report(READY);
    while file.metadata()?.nlink() > 0 {
        tokio::select! {
            deleted = deletions.changed() => deleted?,
            // After a downgrade, the agent writes its tables and does not delete the file.
            ready = changes.readable(), if !is_shared => {
                ready?.clear_ready();
                watcher::discard(changes.get_ref());
                if bridge_lock::is_held(bridge) {
                    drop(tokio::time::timeout(TAKEOVER_DELAY, deletions.changed()).await);
                    break;
                }
            }
        }
    }
    Ok(())
}
