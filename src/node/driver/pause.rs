//! Pauses a task with the cgroup freezer, of cgroup v1 or v2.
//!
//! A marker in the state directory distinguishes this pause from the short one of a backup.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use crate::TaskHandle;

/// A process in uninterruptible sleep cannot be frozen.
const FREEZE_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(2);

fn is_v1(file: &Path) -> bool {
    file.ends_with("freezer.state")
}

/// Requests the freeze through the `file` of [`TaskHandle::freezer`], and returns whether all
/// processes have stopped.
pub fn freeze(file: &Path) -> io::Result<bool> {
    if is_v1(file) {
        write(file, "FROZEN")?;
        return Ok(fs::read_to_string(file)?.trim() == "FROZEN");
    }
    write(file, "1")?;
    Ok(fs::read_to_string(file.with_file_name("cgroup.events"))?.contains("frozen 1"))
}

/// Undoes [`freeze`].
pub fn thaw(file: &Path) -> io::Result<()> {
    write(file, if is_v1(file) { "THAWED" } else { "0" })
}

fn write(file: &Path, value: &str) -> io::Result<()> {
    io::Write::write_all(&mut fs::OpenOptions::new().write(true).open(file)?, value.as_bytes())
}

impl TaskHandle {
    fn pause_marker(&self) -> PathBuf {
        self.stored().state.join("paused")
    }

    /// Returns whether [`Self::pause`] is in effect.
    pub fn is_paused(&self) -> bool {
        self.pause_marker().exists()
    }

    /// Freezes all processes of the task. After a failure, they run.
    pub async fn pause(&self) -> io::Result<()> {
        let missing = || io::Error::other("the kernel has no cgroup freezer");
        let file = self.freezer().ok_or_else(missing)?;
        fs::write(self.pause_marker(), "")?;
        let frozen = async {
            while !freeze(&file)? {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            Ok::<(), io::Error>(())
        };
        let frozen = tokio::time::timeout(FREEZE_TIMEOUT, frozen).await;
        let frozen = frozen.unwrap_or_else(|elapsed| Err(elapsed.into()));
        frozen.inspect_err(|_| drop(self.unpause()))
    }

    /// Undoes [`Self::pause`], if that is in effect.
    pub fn unpause(&self) -> io::Result<()> {
        if !self.is_paused() {
            return Ok(());
        }
        self.freezer().map_or(Ok(()), |file| thaw(&file))?;
        fs::remove_file(self.pause_marker())
    }
}
