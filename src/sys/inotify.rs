//! ◇ Waiting until files change: inotify(7), never polling.

use std::io;
use std::os::fd::{AsFd, AsRawFd, RawFd};

use nix::errno::Errno;
pub use nix::sys::inotify::{AddWatchFlags as Wanted, WatchDescriptor as Watched};
use nix::sys::inotify::{InitFlags, Inotify};
use tokio::io::unix::AsyncFd;

/// Watches files and directories. What it saw only says: look again.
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
    /// Watches nothing yet.
    pub fn new() -> io::Result<Self> {
        let queue = Queue(Inotify::init(InitFlags::IN_NONBLOCK | InitFlags::IN_CLOEXEC)?);
        #[expect(
            deprecated,
            reason = "the other way is unsafe; this descriptor lives as long as its owner"
        )]
        AsyncFd::new(queue).map(Self)
    }

    /// Watches what was opened, whatever its name leads to by now. The same again is the same watch.
    pub fn add(&self, opened: impl AsFd, wanted: Wanted) -> io::Result<Watched> {
        let path = format!("/proc/self/fd/{}", opened.as_fd().as_raw_fd());
        Ok(self.0.get_ref().0.add_watch(path.as_str(), wanted)?)
    }

    /// Does not watch it any more. What was deleted is not watched anyway.
    pub fn remove(&self, watched: Watched) {
        self.0.get_ref().0.rm_watch(watched).unwrap_or_default();
    }

    /// Completes when something was seen since it last did. May be dropped.
    pub async fn changed(&self) -> io::Result<()> {
        let mut ready = self.0.readable().await?;
        // Before the queue is read: what comes meanwhile makes it ready again.
        ready.clear_ready();
        match self.0.get_ref().0.read_events() {
            Ok(_) | Err(Errno::EAGAIN) => Ok(()),
            Err(errno) => Err(errno.into()),
        }
    }
}
