//! Notifies the actor when the host's links, addresses, routes or sysctls change, or another
//! program changes nftables. The actor decides whether to repair.

use std::fs::File;
use std::io;
use std::path::PathBuf;
use std::sync::mpsc::{SyncSender, TrySendError};
use std::sync::{Arc, Weak};
use std::time::Duration;

use stead_sys::inotify::{Wanted, Watch, Watched};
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
    own: [OwnTable; 2],
    mailbox: Weak<SyncSender<Request>>,
) -> io::Result<()> {
    spawn(tasks, Notifications::nftables()?, mailbox, move |socket| {
        let seen = drain(socket, &own);
        seen.any.then_some(Request::Changed(seen))
    })
}

/// Starts watching the filter table and the addresses that its rules depend on.
pub(crate) fn start_for_filter(
    tasks: &TaskSet,
    own: OwnTable,
    mailbox: Weak<SyncSender<Request>>,
) -> io::Result<()> {
    spawn(tasks, Notifications::nftables()?, Weak::clone(&mailbox), move |socket| {
        drain(socket, std::slice::from_ref(&own)).ours.then_some(Request::FilterChanged)
    })?;
    spawn(tasks, Notifications::addresses()?, mailbox, |socket| {
        discard(socket);
        Some(Request::AddressesChanged)
    })
}

/// Starts watching the host's links, addresses, routes, rules and forwarding sysctls.
pub(crate) fn start_for_routes(
    tasks: &TaskSet,
    mailbox: Weak<SyncSender<Request>>,
) -> io::Result<()> {
    spawn(tasks, Notifications::routing()?, mailbox, |socket| {
        discard(socket);
        Some(Request::RoutesChanged)
    })
}

/// Watches writes to sysctls, most of which cause no netlink notification. It misses those through
/// another mount of `/proc`.
#[derive(Debug)]
pub(crate) struct SysctlWatch {
    watch: Arc<Watch>,
    /// An open file keeps the kernel from replacing the watched inode.
    files: Vec<(Watched, File)>,
}

impl SysctlWatch {
    pub(crate) fn start(tasks: &TaskSet, mailbox: Weak<SyncSender<Request>>) -> io::Result<Self> {
        let watch = Arc::new(Watch::new()?);
        let (writes, stop) = (Arc::clone(&watch), tasks.stop_token());
        tasks.spawn("watch sysctls", async move {
            let forward = async {
                while writes.changed_watches().await.is_ok() && mailbox.strong_count() > 0 {
                    send(&mailbox, Some(Request::RoutesChanged)).await;
                    tokio::time::sleep(DEBOUNCE).await;
                }
            };
            stop.run_until_cancelled(forward).await.unwrap_or_default();
        });
        Ok(Self { watch, files: Vec::new() })
    }

    /// Watches exactly those of `paths` that exist.
    pub(crate) fn set(&mut self, paths: impl Iterator<Item = PathBuf>) {
        let add = |path: PathBuf| {
            let file = File::open(path).ok()?;
            Some((self.watch.add(&file, Wanted::IN_MODIFY).ok()?, file))
        };
        let files = paths.filter_map(add).collect();
        for (old, _) in std::mem::replace(&mut self.files, files) {
            if self.files.iter().all(|(new, _)| *new != old) {
                self.watch.remove(old);
            }
        }
    }
}

/// Empties the socket. The actor lists the objects itself, so truncated and lost notifications do
/// no harm.
pub(crate) fn discard(socket: &Notifications) {
    let is_transient =
        |error: io::Error| matches!(error.raw_os_error(), Some(libc::ENOBUFS | libc::EINTR));
    while socket.next(&mut [0; 16]).map_or_else(is_transient, |next| next.is_some()) {}
}

/// `read` drains the socket and returns the message for the actor, if any.
fn spawn(
    tasks: &TaskSet,
    notifications: Notifications,
    mailbox: Weak<SyncSender<Request>>,
    read: impl Fn(&Notifications) -> Option<Request> + Send + 'static,
) -> io::Result<()> {
    let notifications = readable(notifications)?;
    let stop = tasks.stop_token();
    tasks.spawn("watch", async move {
        // Cancel-safe: unread notifications stay in the socket.
        stop.run_until_cancelled(watch(notifications, mailbox, read)).await.unwrap_or_default();
    });
    Ok(())
}

#[expect(unsafe_code, reason = "`AsyncFd` registration requires the descriptor to stay open")]
pub(crate) fn readable(notifications: Notifications) -> io::Result<AsyncFd<Notifications>> {
    // SAFETY: `Notifications` owns one descriptor, never closes or replaces it before being
    // dropped, and always returns it from `as_raw_fd`.
    let registered = unsafe { AsyncFd::register_with_interest(notifications, Interest::READABLE) };
    registered.map_err(io::Error::from)
}

async fn watch(
    notifications: AsyncFd<Notifications>,
    mailbox: Weak<SyncSender<Request>>,
    read: impl Fn(&Notifications) -> Option<Request>,
) {
    while let Ok(mut ready) = notifications.readable().await {
        let unsent = read(notifications.get_ref());
        ready.clear_ready();
        send(&mailbox, unsent).await;
        if mailbox.strong_count() == 0 {
            return;
        }
        tokio::time::sleep(DEBOUNCE).await;
    }
}

/// Sends the request, if there is one, and waits while the mailbox is full.
async fn send(mailbox: &Weak<SyncSender<Request>>, mut unsent: Option<Request>) {
    while let Some(request) = unsent.take() {
        let sent = mailbox.upgrade().map(|mailbox| mailbox.try_send(request));
        if let Some(Err(TrySendError::Full(request))) = sent {
            unsent = Some(request);
            tokio::time::sleep(DEBOUNCE).await;
        }
    }
}

fn drain(notifications: &Notifications, own: &[OwnTable]) -> ExternalChange {
    let mut buffer = vec![0; BUFFER_BYTES];
    let mut seen = ExternalChange::default();
    loop {
        match notifications.next(&mut buffer) {
            Ok(Some(datagram)) => {
                // A datagram has the changes of one connection.
                let each = own.iter().map(|it| ExternalChange::read(datagram, it.port, &it.table));
                if each.clone().all(|change| change.any) {
                    seen = each.fold(seen, ExternalChange::merge);
                }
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
