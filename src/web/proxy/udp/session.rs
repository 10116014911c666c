//! The datagrams between one client and one instance, which has a socket of its own for the replies.

use std::cell::{Cell, RefCell};
use std::io::{self, ErrorKind};
use std::rc::{Rc, Weak};
use std::time::{Duration, Instant};

use socket2::{Domain, SockRef, Socket, Type};
use stead_routes::table::Backend;
use stead_sys::clock;
use stead_sys::udp::DatagramAddrs;
use tokio::io::Interest;
use tokio::net::UdpSocket;
use tokio::sync::Notify;

use super::relay::Relay;
use crate::observe::Exchange;

/// Time for which replies are still relayed after a session has lost its instance or its process.
pub(super) const REPLY_GRACE: Duration = Duration::from_secs(1);

/// An instance of a UDP route. Its failures are apart from those of TCP at the same address.
pub(super) struct Instance {
    pub(super) backend: Backend,
    /// The time and cause of the last failure, unless a reply has followed.
    pub(super) failure: Cell<Option<(Instant, &'static str)>>,
}

impl Instance {
    pub(super) fn failed_within(&self, period: Duration) -> Option<&'static str> {
        self.failure.get().filter(|(at, _)| at.elapsed() < period).map(|(_, cause)| cause)
    }

    /// Records `error`, and returns its cause unless it affects only one datagram.
    pub(super) fn fail(&self, error: &io::Error) -> Option<&'static str> {
        let cause = match error.kind() {
            ErrorKind::ConnectionRefused => "the UDP port is closed",
            ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable => "no route to host",
            _ => return None,
        };
        self.failure.set(Some((clock::monotonic(), cause)));
        Some(cause)
    }

    pub(super) fn connect(&self) -> io::Result<UdpSocket> {
        let address = self.backend.address;
        let socket = Socket::new(Domain::for_address(address), Type::DGRAM.nonblocking(), None)?;
        socket.connect(&address.into())?;
        UdpSocket::from_std(socket.into())
    }
}

/// The progress of a session. One query or one forged datagram never makes it established.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    Sent,
    Answered,
    Established,
}

pub(super) struct Session {
    pub(super) addresses: DatagramAddrs,
    pub(super) instance: Rc<Instance>,
    pub(super) last_use: Cell<Instant>,
    socket: UdpSocket,
    stage: Cell<Stage>,
    exchange: RefCell<Exchange>,
    /// Set once the session takes no more datagrams from its client.
    ends_at: Cell<Option<Instant>>,
    ending: Notify,
}

impl Session {
    pub(super) fn new(
        addresses: DatagramAddrs,
        instance: Rc<Instance>,
        socket: UdpSocket,
        exchange: Exchange,
    ) -> Self {
        Self {
            addresses,
            instance,
            last_use: Cell::new(clock::monotonic()),
            socket,
            stage: Cell::new(Stage::Sent),
            exchange: RefCell::new(exchange),
            ends_at: Cell::new(None),
            ending: Notify::new(),
        }
    }

    pub(super) fn is_established(&self) -> bool {
        self.stage.get() == Stage::Established
    }

    pub(super) fn end_after(&self, delay: Duration) {
        self.ends_at.set(Some(clock::monotonic() + delay));
        self.ending.notify_one();
    }

    fn advance(&self, from: Stage, to: Stage) {
        self.last_use.set(clock::monotonic());
        self.stage.update(|stage| if stage == from { to } else { stage });
    }

    fn fail(&self, error: &io::Error) {
        if let Some(cause) = self.instance.fail(error) {
            self.exchange.borrow_mut().fail(cause);
            self.end_after(Duration::ZERO);
        }
    }

    /// Sends a client's datagram, or drops it if the socket's buffer is full.
    pub(super) fn send(&self, datagram: &[u8]) {
        self.advance(Stage::Answered, Stage::Established);
        // Tokio takes a new socket for unwritable until it has polled it.
        match SockRef::from(&self.socket).send(datagram) {
            Ok(length) => self.exchange.borrow_mut().received(length as u64),
            Err(error) => self.fail(&error),
        }
    }

    /// Relays replies until the session ends. It does not keep the entry point's port open.
    pub(super) async fn run(self: Rc<Self>, relay: Weak<Relay>, timeout: Duration) {
        let deadline = || self.ends_at.get().unwrap_or_else(|| self.last_use.get() + timeout);
        let mut replies = std::pin::pin!(self.replies(&relay));
        while deadline() > clock::monotonic() {
            tokio::select! {
                biased;
                () = self.ending.notified() => {}
                () = tokio::time::sleep_until(deadline().into()) => {}
                _ = &mut replies => break,
            }
        }
        if let Some(relay) = relay.upgrade() {
            relay.remove(&self);
        }
    }

    async fn replies(&self, relay: &Weak<Relay>) -> Option<()> {
        loop {
            tokio::task::coop::consume_budget().await;
            let receive = || {
                let Some(relay) = relay.upgrade() else { return Ok(None) };
                let mut buffer = relay.buffer.borrow_mut();
                let length = io::Read::read(&mut &*SockRef::from(&self.socket), &mut buffer)?;
                let sent = relay.listener.reply(&buffer[..length], &self.addresses);
                Ok(Some(sent.map_or(0, |()| length as u64)))
            };
            match self.socket.async_io(Interest::READABLE | Interest::ERROR, receive).await {
                Ok(length) => {
                    self.exchange.borrow_mut().sent(length?);
                    self.instance.failure.set(None);
                    self.advance(Stage::Sent, Stage::Answered);
                }
                Err(error) => self.fail(&error),
            }
        }
    }
}
