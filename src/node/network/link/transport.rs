//! Runs `rtnetlink` requests to completion on the calling thread, without an async runtime.
//!
//! The kernel handles an rtnetlink request inside `send`, so the response is already queued when
//! that call returns. Driving the connection inline avoids a background task and two thread
//! wake-ups per request, and works on the temporary threads that enter other namespaces.

use std::cell::Cell;
use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker};

use bytes::BufMut;
use nix::sys::socket::setsockopt;
use nix::sys::socket::sockopt::ReceiveTimeout;
use nix::sys::time::{TimeVal, TimeValLike as _};
use rtnetlink::Handle;
use rtnetlink::sys::protocols::NETLINK_ROUTE;
use rtnetlink::sys::{AsyncSocket, Socket, SocketAddr};

/// The kernel responds within microseconds. The timeout keeps a response that cannot be decoded,
/// which `rtnetlink` discards, from blocking forever.
const RESPONSE_TIMEOUT_SECS: i64 = 10;

/// An rtnetlink socket in the network namespace of the thread that opened it.
#[derive(Debug)]
pub(super) struct Transport {
    socket: Socket,
}

impl Transport {
    pub(super) fn open() -> io::Result<Self> {
        let mut socket = Socket::new(NETLINK_ROUTE)?;
        socket.bind_auto()?;
        setsockopt(&socket, ReceiveTimeout, &TimeVal::seconds(RESPONSE_TIMEOUT_SECS))?;
        Ok(Self { socket })
    }

    /// Runs `request`, which must send exactly one message and consume its whole response.
    /// An error from the kernel keeps its errno.
    pub(super) fn run<T>(
        &mut self,
        request: impl AsyncFnOnce(Handle) -> Result<T, rtnetlink::Error>,
    ) -> io::Result<T> {
        match self.drive(request) {
            Ok(Ok(response)) => Ok(response),
            Ok(Err(rtnetlink::Error::NetlinkError(message))) => Err(message.to_io()),
            Ok(Err(error)) => Err(io::Error::other(error)),
            Err(error) => {
                // The next request reuses the sequence number, so discard what is left of this one.
                while self.socket.recv(&mut Vec::new(), libc::MSG_DONTWAIT).is_ok() {}
                Err(error)
            }
        }
    }

    /// Each request gets its own connection: a connection stops for good after one socket error,
    /// and it holds 72 KiB of buffers that an idle agent does not need.
    fn drive<T>(&mut self, request: impl AsyncFnOnce(Handle) -> T) -> io::Result<T> {
        let (mut connection, handle, _unsolicited) = rtnetlink::from_socket(BlockingSocket {
            socket: &mut self.socket,
            may_receive: Cell::new(false),
            error: Cell::new(None),
        });
        let mut request = pin!(request(handle));
        let mut context = Context::from_waker(Waker::noop());
        loop {
            if let Poll::Ready(response) = request.as_mut().poll(&mut context) {
                return Ok(response);
            }
            // The first pass sends the message, and each later pass receives one datagram.
            if Pin::new(&mut connection).poll(&mut context).is_ready() {
                let error = connection.socket_mut().error.take();
                return Err(error.unwrap_or_else(|| io::Error::other("rtnetlink disconnected")));
            }
            connection.socket_mut().may_receive.set(true);
        }
    }
}

/// Adapts a blocking socket to the interface that an `rtnetlink` connection polls.
struct BlockingSocket<'a> {
    socket: &'a mut Socket,
    /// Allows one blocking receive. The connection reads until the socket is pending, so this also
    /// makes it yield after each datagram instead of buffering a whole routing table.
    may_receive: Cell<bool>,
    /// The last socket error. The connection only logs errors before it stops.
    error: Cell<Option<io::Error>>,
}

impl BlockingSocket<'_> {
    fn call<T>(&self, mut syscall: impl FnMut(&Socket) -> io::Result<T>) -> Poll<io::Result<T>> {
        loop {
            let error = match syscall(self.socket) {
                Ok(value) => return Poll::Ready(Ok(value)),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    io::Error::new(io::ErrorKind::TimedOut, "no valid response from rtnetlink")
                }
                Err(error) => error,
            };
            let kind = error.kind();
            self.error.set(Some(error));
            return Poll::Ready(Err(kind.into()));
        }
    }

    fn receive<T>(&self, syscall: impl FnMut(&Socket) -> io::Result<T>) -> Poll<io::Result<T>> {
        if self.may_receive.take() { self.call(syscall) } else { Poll::Pending }
    }
}

impl AsyncSocket for BlockingSocket<'_> {
    fn socket_ref(&self) -> &Socket {
        self.socket
    }

    fn socket_mut(&mut self) -> &mut Socket {
        self.socket
    }

    /// The adapter borrows its socket, so it cannot create one.
    fn new(_protocol: isize) -> io::Result<Self> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn poll_send(&self, _: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.call(|socket| socket.send(bytes, 0))
    }

    fn poll_send_to(
        &self,
        _: &mut Context<'_>,
        bytes: &[u8],
        address: &SocketAddr,
    ) -> Poll<io::Result<usize>> {
        self.call(|socket| socket.send_to(bytes, address, 0))
    }

    fn poll_recv<B: BufMut>(&self, _: &mut Context<'_>, buffer: &mut B) -> Poll<io::Result<()>> {
        self.receive(|socket| socket.recv(buffer, 0).map(drop))
    }

    fn poll_recv_from<B: BufMut>(
        &self,
        _: &mut Context<'_>,
        buffer: &mut B,
    ) -> Poll<io::Result<SocketAddr>> {
        self.receive(|socket| socket.recv_from(buffer, 0).map(|(_, address)| address))
    }

    fn poll_recv_from_full(&self, _: &mut Context<'_>) -> Poll<io::Result<(Vec<u8>, SocketAddr)>> {
        self.receive(Socket::recv_from_full)
    }
}
