//! The declared disk of a directory target.

use std::path::Path;

use stead_client::volume::guard::{KnownDisks, Retry};
use stead_sys::file_system::FileSystem;

/// Number of checks for which the service waits for systemd to mount a disk.
const MOUNT_CHECKS: usize = 10;

/// Returns the declared disk of `directory` if it is not mounted. A repository in the directory
/// shows that the declaration is stale. Blocks.
pub fn unmounted_disk(directory: &Path) -> Option<FileSystem> {
    if directory.join("config").exists() {
        return None;
    }
    KnownDisks::default().unmounted(&[directory.to_owned()]).ok()?.into_iter().next()
}

/// Has systemd mount the disk of `directory`. Returns the disk if it stays unmounted. Blocks.
pub(crate) fn await_disk(directory: &Path) -> Option<FileSystem> {
    if std::env::var_os("NOTIFY_SOCKET").is_some() {
        let mut retry = Retry::default();
        for _ in 0..MOUNT_CHECKS {
            retry.request_mount(&unmounted_disk(directory)?.mount_point);
            std::thread::park_timeout(Retry::INTERVAL);
        }
    }
    unmounted_disk(directory)
}
