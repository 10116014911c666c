//! ◇ Hears what happens in nftables and tells the owner when another program did it. A hint, never a decision.

use std::io;
use std::sync::mpsc::{SyncSender, TrySendError};
use std::sync::{Arc, Weak};
use std::time::Duration;

use stead_sys::tasks::Tasks;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use super::actor::Request;
use super::netlink::Notifications;
use super::nftables::Foreign;

/// Changes come in bursts; and a program that undoes each of our repairs at once must not make us spin.
const SETTLE: Duration = Duration::from_millis(50);
const BUFFER: usize = 16 * 1024;

/// What is ours.
#[derive(Debug, Clone)]
pub(crate) struct Own {
    /// The netlink port of our changes.
    pub(crate) port: u32,
    /// The name of our table.
    pub(crate) table: String,
}

/// Watches the namespace of the calling thread.
pub(crate) fn start(tasks: &Tasks, own: Own, owner: Weak<SyncSender<Request>>) -> io::Result<()> {
    let notifications = readable(Notifications::nftables()?)?;
    let stop = tasks.stop_token();
    tasks.spawn("watch", async move {
        // Nothing is lost when a wait is given up: what was not read is still in the socket.
        stop.run_until_cancelled(watch(notifications, own, owner)).await.unwrap_or_default();
    });
    Ok(())
}

#[expect(unsafe_code, reason = "tokio cannot know that a type keeps its file descriptor")]
fn readable(notifications: Notifications) -> io::Result<AsyncFd<Notifications>> {
    // SAFETY: `Notifications` owns one descriptor that it neither closes nor replaces before it is dropped, and
    // `as_raw_fd` returns that one every time.
    let registered = unsafe { AsyncFd::register_with_interest(notifications, Interest::READABLE) };
    registered.map_err(io::Error::from)
}

async fn watch(notifications: AsyncFd<Notifications>, own: Own, owner: Weak<SyncSender<Request>>) {
    while let Ok(mut ready) = notifications.readable().await {
        let seen = drain(notifications.get_ref(), &own);
        ready.clear_ready();
        let is_busy = |owner: Arc<SyncSender<Request>>| {
            matches!(owner.try_send(Request::Changed(seen)), Err(TrySendError::Full(_)))
        };
        while seen.any && owner.upgrade().is_some_and(is_busy) {
            tokio::time::sleep(SETTLE).await;
        }
        if owner.strong_count() == 0 {
            return;
        }
        tokio::time::sleep(SETTLE).await;
    }
}

fn drain(notifications: &Notifications, own: &Own) -> Foreign {
    let mut buffer = vec![0; BUFFER];
    let mut seen = Foreign::default();
    loop {
        match notifications.next(&mut buffer) {
            Ok(Some(datagram)) => seen = seen.and(Foreign::read(datagram, own.port, &own.table)),
            Ok(None) => return seen,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            // Too much happened to be told: anything may have.
            Err(error) if error.raw_os_error() == Some(libc::ENOBUFS) => {
                seen = Foreign { ours: true, any: true };
            }
            Err(error) => {
                tracing::warn!(%error, "network: nftables cannot be watched");
                return seen;
            }
        }
    }
}
