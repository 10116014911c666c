//! A connection with or without TLS.

use std::io::{self, IoSlice};
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use stead_sys::openssl_stream::OpensslStream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::TlsStream;

use crate::activity::{Activity, Phase};

/// Slices of up to this total size are copied into one buffer for a write.
const MAX_JOINED_BYTES: usize = 4096;

/// A connection to a client or an instance.
#[derive(Debug)]
pub(crate) enum Stream {
    Plain(TcpStream),
    Tls(Box<TlsStream<TcpStream>>),
    /// Only to an instance.
    Openssl(Box<OpensslStream>),
}

macro_rules! delegate {
    ($stream:expr, $method:ident($($argument:expr),*)) => {
        match $stream {
            Stream::Plain(stream) => Pin::new(stream).$method($($argument),*),
            Stream::Tls(stream) => Pin::new(&mut **stream).$method($($argument),*),
            Stream::Openssl(stream) => Pin::new(&mut **stream).$method($($argument),*),
        }
    };
}

/// Prefers `send` to `writev`, whose path through the file layer costs more than a small copy.
fn write_slices(
    stream: &mut Stream,
    cx: &mut Context<'_>,
    data: &[IoSlice<'_>],
) -> Poll<io::Result<usize>> {
    if let [only] = data {
        return delegate!(stream, poll_write(cx, only));
    }
    let length: usize = data.iter().map(|slice| slice.len()).sum();
    match stream {
        Stream::Plain(socket) if length <= MAX_JOINED_BYTES => {
            let mut space = [MaybeUninit::uninit(); MAX_JOINED_BYTES];
            let mut joined = ReadBuf::uninit(&mut space);
            for slice in data {
                joined.put_slice(slice);
            }
            Pin::new(socket).poll_write(cx, joined.filled())
        }
        other => delegate!(other, poll_write_vectored(cx, data)),
    }
}

macro_rules! impl_write {
    ($type:ty, $this:ident => $stream:expr) => {
        impl AsyncWrite for $type {
            fn poll_write(
                self: Pin<&mut Self>,
                cx: &mut Context<'_>,
                data: &[u8],
            ) -> Poll<io::Result<usize>> {
                let $this = self.get_mut();
                delegate!($stream, poll_write(cx, data))
            }

            fn poll_write_vectored(
                self: Pin<&mut Self>,
                cx: &mut Context<'_>,
                data: &[IoSlice<'_>],
            ) -> Poll<io::Result<usize>> {
                let $this = self.get_mut();
                write_slices($stream, cx, data)
            }

            fn is_write_vectored(&self) -> bool {
                true
            }

            fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
                let $this = self.get_mut();
                delegate!($stream, poll_flush(cx))
            }

            fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
                let $this = self.get_mut();
                delegate!($stream, poll_shutdown(cx))
            }
        }
    };
}

impl_write!(Stream, this => this);
impl_write!(Watched, this => &mut this.stream);

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match delegate!(self.get_mut(), poll_read(cx, buffer)) {
            // Many peers close without TLS's `close_notify`.
            Poll::Ready(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => {
                Poll::Ready(Ok(()))
            }
            polled => polled,
        }
    }
}

/// An HTTP/1 connection that starts the timeout of a request's head at its first byte.
#[derive(Debug)]
pub(crate) struct Watched {
    pub(crate) stream: Stream,
    pub(crate) activity: Rc<Activity>,
}

impl AsyncRead for Watched {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.stream).poll_read(cx, buffer);
        if polled.is_ready() && self.activity.phase() == Phase::Idle {
            self.activity.enter(Phase::Head);
        }
        polled
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn slices_arrive_in_order_on_both_sides_of_the_limit() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let socket = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (mut near, mut far) = (Stream::Plain(socket), listener.accept().await.unwrap().0);
        for length in [10, MAX_JOINED_BYTES, MAX_JOINED_BYTES + 1] {
            let sent: Vec<u8> = (0..251).cycle().take(length).collect();
            let slices = [IoSlice::new(&sent[..3]), IoSlice::new(&[]), IoSlice::new(&sent[3..])];
            assert_eq!(near.write_vectored(&slices).await.unwrap(), length);
            let mut received = vec![0; length];
            far.read_exact(&mut received).await.unwrap();
            assert_eq!(received, sent);
        }
    }
}
