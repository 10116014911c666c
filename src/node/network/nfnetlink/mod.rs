//! Blocking nfnetlink sockets, for nftables and conntrack. Links and routes are in `link`.
//!
//! The kernel handles most requests before `send` returns, so async I/O would gain nothing. The
//! socket stays in the network namespace of the thread that opened it.

pub(crate) mod wire;

use std::io;
use std::os::fd::{AsFd, AsRawFd as _, BorrowedFd, OwnedFd};

use nix::sys::socket::sockopt::{RcvBuf, RcvBufForce, ReceiveTimeout, SndBuf, SndBufForce};
use nix::sys::socket::{
    AddressFamily, MsgFlags, NetlinkAddr, SockFlag, SockProtocol, SockType, bind, getsockname,
    recv, send, setsockopt, socket,
};
use nix::sys::time::{TimeVal, TimeValLike as _};
use wire::{Message, Reply, as_u16};

const REQUEST: u16 = as_u16(libc::NLM_F_REQUEST);
const ACK: u16 = as_u16(libc::NLM_F_ACK);
const DUMP: u16 = as_u16(libc::NLM_F_DUMP);
const INTERRUPTED: u16 = as_u16(libc::NLM_F_DUMP_INTR);

/// Maximum size of one datagram of a dump.
const RECEIVE_BUFFER_BYTES: usize = 32 * 1024;
/// Limit of unread nftables notifications; an empty queue uses no memory. An overflow counts as a
/// change by another program, and the agent's own writes at its start exceed the default limit.
const NOTIFICATION_QUEUE_BYTES: usize = 8 * 1024 * 1024;
/// The kernel responds within microseconds. The timeout only keeps a bug from blocking forever.
const RESPONSE_TIMEOUT_SECS: i64 = 10;

/// An nfnetlink socket in the network namespace of the thread that opened it.
#[derive(Debug)]
pub(crate) struct Netlink {
    fd: OwnedFd,
    sequence: u32,
    /// The last response had `NLM_F_DUMP_INTR` set: objects changed during the dump.
    is_interrupted: bool,
    buffer: Vec<u8>,
}

impl Netlink {
    pub(crate) fn open() -> io::Result<Self> {
        Self::open_for(SockProtocol::NetlinkNetFilter)
    }

    /// Opens a socket for any netlink protocol.
    pub(crate) fn open_for(protocol: SockProtocol) -> io::Result<Self> {
        let fd = socket(AddressFamily::Netlink, SockType::Raw, SockFlag::SOCK_CLOEXEC, protocol)?;
        bind(fd.as_raw_fd(), &NetlinkAddr::new(0, 0))?;
        setsockopt(&fd, ReceiveTimeout, &TimeVal::seconds(RESPONSE_TIMEOUT_SECS))?;
        Ok(Self { fd, sequence: 0, is_interrupted: false, buffer: vec![0; RECEIVE_BUFFER_BYTES] })
    }

    /// Returns the port ID that identifies this socket in notifications.
    pub(crate) fn port(&self) -> io::Result<u32> {
        Ok(getsockname::<NetlinkAddr>(self.fd.as_raw_fd())?.pid())
    }

    /// Duplicates the descriptor.
    pub(crate) fn share(&self) -> io::Result<OwnedFd> {
        self.fd.try_clone()
    }

    /// Sends one message and waits for the acknowledgement.
    pub(crate) fn request(&mut self, message: Message) -> io::Result<()> {
        self.call(message, ACK, |_| ())
    }

    /// Requests a dump and passes each object to `on_reply`.
    pub(crate) fn dump(
        &mut self,
        message: Message,
        on_reply: impl FnMut(&Reply<'_>),
    ) -> io::Result<()> {
        self.call(message, DUMP, on_reply)
    }

    /// Like [`Self::dump`], but fails if objects changed during the dump, because some may then be
    /// missing (netlink(7)).
    pub(crate) fn dump_consistent(
        &mut self,
        message: Message,
        on_reply: impl FnMut(&Reply<'_>),
    ) -> io::Result<()> {
        self.dump(message, on_reply)?;
        if self.is_interrupted {
            Err(io::Error::other("the objects changed during the netlink dump"))
        } else {
            Ok(())
        }
    }

    /// Requests one object.
    pub(crate) fn get(
        &mut self,
        message: Message,
        on_reply: impl FnMut(&Reply<'_>),
    ) -> io::Result<()> {
        self.call(message, ACK, on_reply)
    }

    fn call(
        &mut self,
        mut message: Message,
        flags: u16,
        mut on_reply: impl FnMut(&Reply<'_>),
    ) -> io::Result<()> {
        message.flag(REQUEST | flags);
        self.sequence = self.sequence.wrapping_add(1);
        self.send(&message.finish(self.sequence))?;
        self.receive(self.sequence, &mut on_reply)
    }

    /// Sends `messages` in one datagram. nfnetlink applies those between batch begin and end
    /// messages as one transaction. Returns the first error.
    pub(crate) fn transact(&mut self, messages: Vec<Message>, ack_index: usize) -> io::Result<()> {
        // Thousands of acknowledgements would overflow the receive buffer, so only one message
        // requests one. Errors are always reported, and arrive before it.
        let mut datagram = Vec::new();
        let mut last = 0;
        for (number, mut message) in messages.into_iter().enumerate() {
            self.sequence = self.sequence.wrapping_add(1);
            message.flag(REQUEST);
            if number == ack_index {
                message.flag(ACK);
                last = self.sequence;
            }
            datagram.append(&mut message.finish(self.sequence));
        }
        // The default datagram limit is 208 KiB, enough for about 3,000 elements.
        if datagram.len() > 100 * 1024 {
            // In a user namespace, the buffer can only grow up to `net.core.wmem_max`.
            let size = datagram.len() * 2;
            setsockopt(&self.fd, SndBufForce, &size)
                .or_else(|_| setsockopt(&self.fd, SndBuf, &size))?;
        }
        self.send(&datagram)?;
        self.receive(last, &mut |_| ())
    }

    fn send(&self, bytes: &[u8]) -> io::Result<()> {
        loop {
            match send(self.fd.as_raw_fd(), bytes, MsgFlags::empty()) {
                Err(nix::errno::Errno::EINTR) => {}
                Ok(_) => return Ok(()),
                Err(errno) => return Err(errno.into()),
            }
        }
    }

    /// Reads until the message with sequence number `until` is acknowledged or rejected, or its
    /// dump is complete.
    fn receive(&mut self, until: u32, on_reply: &mut impl FnMut(&Reply<'_>)) -> io::Result<()> {
        let mut failure = None;
        self.is_interrupted = false;
        loop {
            let length = match recv(self.fd.as_raw_fd(), &mut self.buffer, MsgFlags::empty()) {
                Err(nix::errno::Errno::EINTR) => continue,
                Ok(length) => length,
                Err(errno) => return Err(errno.into()),
            };
            for reply in wire::replies(&self.buffer[..length]) {
                self.is_interrupted |= reply.flags & INTERRUPTED != 0;
                match reply.errno() {
                    Some(0) if reply.sequence == until => return failure.map_or(Ok(()), Err),
                    Some(0) => {}
                    Some(errno) => {
                        let error =
                            failure.take().unwrap_or_else(|| io::Error::from_raw_os_error(errno));
                        if reply.sequence == until {
                            return Err(error);
                        }
                        // An earlier message failed. Keep reading until the response to the last
                        // one.
                        failure = Some(error);
                    }
                    None if reply.sequence == until => on_reply(&reply),
                    // A late response to a request that timed out.
                    None => {}
                }
            }
        }
    }
}

/// A non-blocking socket subscribed to nftables notifications in the opening thread's namespace.
#[derive(Debug)]
pub(crate) struct Notifications(OwnedFd);

impl Notifications {
    pub(crate) fn nftables() -> io::Result<Self> {
        let group = 1 << (libc::NFNLGRP_NFTABLES - 1);
        let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
        let fd = bind_socket(group, flags)?;
        setsockopt(&fd, RcvBufForce, &NOTIFICATION_QUEUE_BYTES)
            .or_else(|_| setsockopt(&fd, RcvBuf, &NOTIFICATION_QUEUE_BYTES))?;
        Ok(Self(fd))
    }

    /// Subscribes to changes of IPv4 and IPv6 addresses instead.
    pub(crate) fn addresses() -> io::Result<Self> {
        Self::of_rtnetlink(libc::RTMGRP_IPV4_IFADDR | libc::RTMGRP_IPV6_IFADDR)
    }

    /// Subscribes to changes of links, and of the addresses, routes, rules and forwarding sysctls of
    /// both families.
    pub(crate) fn routing() -> io::Result<Self> {
        let v4 = libc::RTMGRP_IPV4_IFADDR | libc::RTMGRP_IPV4_ROUTE | libc::RTMGRP_IPV4_RULE;
        let v6_rules = 1 << (libc::RTNLGRP_IPV6_RULE - 1);
        let v6 = libc::RTMGRP_IPV6_IFADDR | libc::RTMGRP_IPV6_ROUTE | v6_rules;
        let sysctls =
            (1 << (libc::RTNLGRP_IPV4_NETCONF - 1)) | (1 << (libc::RTNLGRP_IPV6_NETCONF - 1));
        Self::of_rtnetlink(libc::RTMGRP_LINK | v4 | v6 | sysctls)
    }

    fn of_rtnetlink(groups: i32) -> io::Result<Self> {
        let groups = groups.cast_unsigned();
        let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
        let fd = socket(AddressFamily::Netlink, SockType::Raw, flags, SockProtocol::NetlinkRoute)?;
        bind(fd.as_raw_fd(), &NetlinkAddr::new(0, groups))?;
        Ok(Self(fd))
    }

    /// Returns the next datagram, or `None` if none is queued.
    pub(crate) fn next<'a>(&self, buffer: &'a mut [u8]) -> io::Result<Option<&'a [u8]>> {
        match recv(self.0.as_raw_fd(), buffer, MsgFlags::empty()) {
            Ok(length) => Ok(Some(&buffer[..length])),
            Err(nix::errno::Errno::EAGAIN) => Ok(None),
            Err(errno) => Err(errno.into()),
        }
    }
}

impl AsFd for Notifications {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

impl std::os::fd::AsRawFd for Notifications {
    fn as_raw_fd(&self) -> std::os::fd::RawFd {
        self.0.as_raw_fd()
    }
}

fn bind_socket(groups: u32, flags: SockFlag) -> io::Result<OwnedFd> {
    let fd = socket(AddressFamily::Netlink, SockType::Raw, flags, SockProtocol::NetlinkNetFilter)?;
    bind(fd.as_raw_fd(), &NetlinkAddr::new(0, groups))?;
    Ok(fd)
}
