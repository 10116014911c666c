//! Runs an OpenSSL session on a Tokio socket.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::TcpStream;

use crate::openssl::{Incomplete, Session};

/// One read returns at most one TLS record.
const MAX_RECORD_BYTES: usize = 16 << 10;

/// A connection to a server that rustls cannot reach.
#[derive(Debug)]
pub struct OpensslStream(Session<TcpStream>);

impl OpensslStream {
    /// Completes a handshake. `name` and `alpn` are not sent if empty.
    pub async fn connect(socket: TcpStream, name: &str, alpn: &[u8]) -> Result<Self, Incomplete> {
        let mut stream = Self(Session::new(socket, name, alpn)?);
        // With a shared reference, the future would not be `Send`.
        let pending = &mut stream;
        poll_fn(move |cx| pending.drive(cx, Session::handshake)).await?;
        Ok(stream)
    }

    /// Repeats `call` until it no longer waits for the socket.
    fn drive<T>(
        &self,
        cx: &mut Context<'_>,
        mut call: impl FnMut(&Session<TcpStream>) -> Result<T, Incomplete>,
    ) -> Poll<Result<T, Incomplete>> {
        let socket = self.0.socket();
        loop {
            let (polled, interest) = match call(&self.0) {
                Err(Incomplete::WantsRead) => (socket.poll_read_ready(cx), Interest::READABLE),
                Err(Incomplete::WantsWrite) => (socket.poll_write_ready(cx), Interest::WRITABLE),
                result => return Poll::Ready(result),
            };
            ready!(polled).or(Err(Incomplete::Failed))?;
            // Clears the readiness. No event is lost, because another call follows.
            drop(socket.try_io(interest, || Err::<(), _>(io::ErrorKind::WouldBlock.into())));
        }
    }
}

fn broken(_: Incomplete) -> io::Error {
    io::ErrorKind::ConnectionAborted.into()
}

impl AsyncRead for OpensslStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let length = buffer.remaining().min(MAX_RECORD_BYTES);
        if length > 0 {
            match ready!(self.drive(cx, |it| it.read(buffer.initialize_unfilled_to(length)))) {
                Err(Incomplete::Closed) => {}
                result => buffer.advance(result.map_err(broken)?),
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for OpensslStream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        if data.is_empty() {
            return Poll::Ready(Ok(0));
        }
        self.drive(cx, |session| session.write(data)).map_err(broken)
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.drive(cx, Session::shutdown).map_err(broken)
    }
}
