//! Creates TCP sockets in the network namespaces of allocations.
//!
//! Entering a namespace needs `CAP_SYS_ADMIN`, so a child process of the proxy does it. The child
//! receives a namespace's descriptor and an address family, and returns an unbound socket. It sees
//! no traffic, key or path, and exits with the proxy.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd as _, AsRawFd, OwnedFd};
use std::os::unix::net::UnixStream as StdUnixStream;
use std::os::unix::process::CommandExt as _;
use std::process::Child;
use std::sync::Arc;

use nix::errno::Errno;
use nix::sched::{CloneFlags, setns};
use nix::sys::prctl;
use nix::unistd::{Uid, setfsuid};
use socket2::{Domain, Socket, Type};
use stead_sys::command::command;
use stead_sys::daemon::wire;
use tokio::net::UnixStream;
use tokio::sync::{mpsc, oneshot};

use super::{USER_ID, VERB};

/// The argument after the verb that selects the child.
pub(super) const ARGUMENT: &str = "sockets";
const QUEUE_LENGTH: usize = 256;

struct Order {
    netns: Arc<File>,
    is_ipv6: bool,
    reply: oneshot::Sender<io::Result<Socket>>,
}

/// The proxy's end of the channel.
pub(super) struct Sockets(mpsc::Sender<Order>);

impl Sockets {
    /// Also returns the future that talks to the child. It fails when the child exits.
    pub(super) fn new(channel: StdUnixStream) -> (Self, impl Future<Output = io::Result<()>>) {
        let (orders, queue) = mpsc::channel(QUEUE_LENGTH);
        (Self(orders), forward(channel, queue))
    }

    /// Returns a non-blocking socket in `netns`, or in the proxy's own namespace. Cancel-safe.
    pub(super) async fn tcp(&self, netns: Option<Arc<File>>, is_ipv6: bool) -> io::Result<Socket> {
        let Some(netns) = netns else { return create(is_ipv6) };
        let (reply, socket) = oneshot::channel();
        // Without a receiver, the reply fails too.
        self.0.send(Order { netns, is_ipv6, reply }).await.unwrap_or_default();
        socket.await.map_err(|_| io::Error::other("the proxy is stopping"))?
    }
}

/// Sends one order at a time, so that a socket never reaches the caller of another order.
async fn forward(channel: StdUnixStream, mut queue: mpsc::Receiver<Order>) -> io::Result<()> {
    channel.set_nonblocking(true)?;
    let mut channel = UnixStream::from_std(channel)?;
    loop {
        let order = tokio::select! {
            Some(order) = queue.recv() => order,
            () = wire::closed(&mut channel) => {
                return Err(io::Error::other("the process that creates its sockets has exited"));
            }
        };
        wire::send(&mut channel, &order.is_ipv6, &[order.netns.as_raw_fd()]).await?;
        let (errno, mut fds) = wire::receive::<i32>(&mut channel).await?;
        let socket = fds.pop().map(Socket::from).ok_or_else(|| io::Error::from_raw_os_error(errno));
        // The caller may have been cancelled.
        drop(order.reply.send(socket));
    }
}

fn create(is_ipv6: bool) -> io::Result<Socket> {
    let domain = if is_ipv6 { Domain::IPV6 } else { Domain::IPV4 };
    Socket::new(domain, Type::STREAM.nonblocking(), None)
}

/// Starts the child, and returns it with its channel.
pub(super) fn spawn() -> io::Result<(Child, StdUnixStream)> {
    let (ours, theirs) = StdUnixStream::pair()?;
    let mut child = command("/proc/self/exe");
    child.arg0("stead-netns").args([VERB, ARGUMENT]).stdin(OwnedFd::from(theirs));
    Ok((child.spawn()?, ours))
}

/// Runs the child, whose channel is standard input.
pub(super) fn main() -> io::Result<()> {
    prctl::set_name(c"stead-netns")?;
    prctl::set_no_new_privs()?;
    let home = File::open("/proc/self/ns/net")?;
    // The sockets then belong to the proxy's user, so no task can share their ports.
    setfsuid(Uid::from_raw(USER_ID));
    let channel = StdUnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    channel.set_nonblocking(true)?;
    tokio::runtime::Builder::new_current_thread().enable_io().build()?.block_on(async {
        let mut channel = UnixStream::from_std(channel)?;
        while let Ok((is_ipv6, mut fds)) = wire::receive::<bool>(&mut channel).await {
            let netns = fds.pop().ok_or(Errno::EBADF);
            let entered = netns.and_then(|netns| setns(netns, CloneFlags::CLONE_NEWNET));
            let created = entered.map_err(io::Error::from).and_then(|()| create(is_ipv6));
            // Staying would keep the namespace alive.
            setns(&home, CloneFlags::CLONE_NEWNET)?;
            let errno = created.as_ref().err().and_then(io::Error::raw_os_error).unwrap_or(0);
            let fd = created.as_ref().ok().map(AsRawFd::as_raw_fd);
            wire::send(&mut channel, &errno, fd.as_slice()).await?;
        }
        Ok(())
    })
}
