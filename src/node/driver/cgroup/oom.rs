//! Waits for a cgroup to run out of memory, without polling.

use std::fs::File;
use std::io::{self, Read as _};
use std::os::fd::{AsRawFd as _, OwnedFd};

use nix::sys::eventfd::{EfdFlags, EventFd};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use super::limits::Version;
use super::{Cgroup, write_value};

/// A one-time subscription to the memory events of a cgroup.
#[derive(Debug)]
pub(crate) struct OomWatch {
    fd: OwnedFd,
    interest: Interest,
}

impl OomWatch {
    /// Fails if the cgroup is gone or has no memory controller.
    pub(crate) fn new(cgroup: &Cgroup) -> io::Result<Self> {
        let dir = cgroup.dir("memory").ok_or(io::ErrorKind::NotFound)?;
        match cgroup.version() {
            Version::V1 => {
                let event = EventFd::from_flags(EfdFlags::EFD_CLOEXEC | EfdFlags::EFD_NONBLOCK)?;
                let control = File::open(dir.join("memory.oom_control"))?;
                let request = format!("{} {}", event.as_raw_fd(), control.as_raw_fd());
                write_value(&dir.join("cgroup.event_control"), &request)?;
                Ok(Self { fd: event.into(), interest: Interest::READABLE })
            }
            Version::V2 => {
                // The file reports changes since its last read.
                let mut events = File::open(dir.join("memory.events"))?;
                events.read_to_end(&mut Vec::new())?;
                Ok(Self { fd: events.into(), interest: Interest::PRIORITY })
            }
        }
    }

    /// Returns when an OOM kill may be imminent or may have happened, or the cgroup is removed.
    #[expect(unsafe_code, reason = "`AsyncFd` registration requires the descriptor to stay open")]
    pub(crate) async fn changed(self) -> io::Result<()> {
        // SAFETY: the `AsyncFd` owns the `OwnedFd`, so the descriptor stays open while it is
        // registered.
        let fd = unsafe { AsyncFd::register_with_interest(self.fd, self.interest) }?;
        fd.ready(self.interest).await.map(drop)
    }
}
