//! Watches nftables notifications and notifies the actor of changes made by other programs. The
//! actor decides whether to repair.

use std::io;
use std::sync::mpsc::{SyncSender, TrySendError};
use std::sync::{Arc, Weak};
use std::time::Duration;

use stead_sys::tasks::TaskSet;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use super::actor::Request;
use super::nfnetlink::Notifications;
use super::nftables::ExternalChange;

/// Debounces bursts of changes, and prevents a busy loop with a program that reverts every repair.
const DEBOUNCE: Duration = Duration::from_millis(50);
const BUFFER_BYTES: usize = 16 * 1024;

/// Identifies this agent's table and changes.
#[derive(Debug, Clone)]
pub(crate) struct OwnTable {
    /// Netlink port ID from which this agent sends changes.
    pub(crate) port: u32,
    /// Table name.
    pub(crate) table: String,
}

/// Starts watching the calling thread's network namespace.
pub(crate) fn start(
    tasks: &TaskSet,
    own: OwnTable,
    mailbox: Weak<SyncSender<Request>>,
) -> io::Result<()> {
    let notifications = readable(Notifications::nftables()?)?;
    let stop = tasks.stop_token();
    tasks.spawn("watch", async move {
        // Cancel-safe: unread notifications stay in the socket.
        stop.run_until_cancelled(watch(notifications, own, mailbox)).await.unwrap_or_default();
    });
    Ok(())
}

#[expect(unsafe_code, reason = "`AsyncFd` registration requires the descriptor to stay open")]
fn readable(notifications: Notifications) -> io::Result<AsyncFd<Notifications>> {
    // SAFETY: `Notifications` owns one descriptor, never closes or replaces it before being
    // dropped, and always returns it from `as_raw_fd`.
    let registered = unsafe { AsyncFd::register_with_interest(notifications, Interest::READABLE) };
    registered.map_err(io::Error::from)
}

async fn watch(
    notifications: AsyncFd<Notifications>,
    own: OwnTable,
    mailbox: Weak<SyncSender<Request>>,
) {
    while let Ok(mut ready) = notifications.readable().await {
        let seen = drain(notifications.get_ref(), &own);
        ready.clear_ready();
        let is_busy = |mailbox: Arc<SyncSender<Request>>| {
            matches!(mailbox.try_send(Request::Changed(seen)), Err(TrySendError::Full(_)))
        };
        while seen.any && mailbox.upgrade().is_some_and(is_busy) {
            tokio::time::sleep(DEBOUNCE).await;
        }
        if mailbox.strong_count() == 0 {
            return;
        }
        tokio::time::sleep(DEBOUNCE).await;
    }
}

fn drain(notifications: &Notifications, own: &OwnTable) -> ExternalChange {
    let mut buffer = vec![0; BUFFER_BYTES];
    let mut seen = ExternalChange::default();
    loop {
        match notifications.next(&mut buffer) {
            Ok(Some(datagram)) => {
                seen = seen.merge(ExternalChange::read(datagram, own.port, &own.table));
            }
            Ok(None) => return seen,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            // Notifications were lost, so assume that anything may have changed.
            Err(error) if error.raw_os_error() == Some(libc::ENOBUFS) => {
                seen = ExternalChange { ours: true, any: true };
            }
            Err(error) => {
                tracing::warn!(%error, "network: failed to read nftables notifications");
                return seen;
            }
        }
    }
}
