//! File change notification with inotify(7).

use std::io;
use std::os::fd::{AsFd, AsRawFd, RawFd};

use nix::errno::Errno;
pub use nix::sys::inotify::{AddWatchFlags as Wanted, WatchDescriptor as Watched};
use nix::sys::inotify::{InitFlags, Inotify};
use tokio::io::unix::AsyncFd;

/// Watches files and directories. Events carry no details: after one, the caller re-reads the
/// files.
#[derive(Debug)]
pub struct Watch(AsyncFd<Queue>);

#[derive(Debug)]
struct Queue(Inotify);

impl AsRawFd for Queue {
    fn as_raw_fd(&self) -> RawFd {
        self.0.as_fd().as_raw_fd()
    }
}

impl Watch {
    /// Creates a watcher with no watches.
    pub fn new() -> io::Result<Self> {
        let queue = Queue(Inotify::init(InitFlags::IN_NONBLOCK | InitFlags::IN_CLOEXEC)?);
        #[expect(
            deprecated,
            reason = "the replacement is unsafe; this descriptor lives as long as its owner"
        )]
        AsyncFd::new(queue).map(Self)
    }

    /// Watches an open file, regardless of later renames. Adding the same file again returns the
    /// same watch.
    pub fn add(&self, opened: impl AsFd, mask: Wanted) -> io::Result<Watched> {
        let path = format!("/proc/self/fd/{}", opened.as_fd().as_raw_fd());
        Ok(self.0.get_ref().0.add_watch(path.as_str(), mask)?)
    }

    /// Removes a watch. The kernel has already removed the watch of a deleted file.
    pub fn remove(&self, descriptor: Watched) {
        self.0.get_ref().0.rm_watch(descriptor).unwrap_or_default();
    }

    /// Waits for events and returns their watches, or `None` if events were lost. Use it instead of
    /// [`Self::changed`] to share one inotify instance. Cancellation-safe.
    pub async fn changed_watches(&self) -> io::Result<Option<Vec<Watched>>> {
        loop {
            let mut ready = self.0.readable().await?;
            match self.0.get_ref().0.read_events() {
                Ok(events) => {
                    let is_lost = events.iter().any(|it| it.mask.contains(Wanted::IN_Q_OVERFLOW));
                    return Ok((!is_lost).then(|| events.iter().map(|event| event.wd).collect()));
                }
                Err(Errno::EAGAIN) => ready.clear_ready(),
                Err(errno) => return Err(errno.into()),
            }
        }
    }

    /// Completes when an event has arrived since the last call. Cancellation-safe.
    pub async fn changed(&self) -> io::Result<()> {
        let mut ready = self.0.readable().await?;
        // Clear readiness before reading, so that an event arriving in between sets it again.
        ready.clear_ready();
        match self.0.get_ref().0.read_events() {
            Ok(_) | Err(Errno::EAGAIN) => Ok(()),
            Err(errno) => Err(errno.into()),
        }
    }
}
