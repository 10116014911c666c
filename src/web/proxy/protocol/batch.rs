//! Batches the frames of an HTTP/2 connection.
//!
//! h2 flushes after each `DATA` frame, which costs every response a TLS record and a system call.
//! Here a flush is deferred until the connection's future returns from its poll, so it adds no delay.

use std::cell::RefCell;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The size of a TLS record. Larger writes are not copied.
const MAX_BATCH_BYTES: usize = 16 << 10;

/// A stream that [`Self::drive`] flushes. Cheap to clone; clones share state.
pub(super) struct Batched<S>(Rc<RefCell<State<S>>>);

struct State<S> {
    stream: S,
    /// Has no allocation while it is empty.
    pending: BytesMut,
}

impl<S> Clone for Batched<S> {
    fn clone(&self) -> Self {
        Self(Rc::clone(&self.0))
    }
}

impl<S: AsyncWrite + Unpin> Batched<S> {
    pub(super) fn new(stream: S) -> Self {
        Self(Rc::new(RefCell::new(State { stream, pending: BytesMut::new() })))
    }

    /// Runs the future that writes to this stream, until it completes or a write fails. The future
    /// must shut the stream down to be sure that its last bytes are sent. Cancel-safe.
    pub(super) async fn drive(&self, connection: impl Future) {
        let mut connection = pin!(connection);
        poll_fn(|cx| {
            let is_done = connection.as_mut().poll(cx).is_ready();
            let has_failed = matches!(self.0.borrow_mut().poll_flush(cx), Poll::Ready(Err(_)));
            if is_done || has_failed { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }
}

impl<S: AsyncWrite + Unpin> State<S> {
    fn poll_drain(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.pending.is_empty() {
            match ready!(Pin::new(&mut self.stream).poll_write(cx, &self.pending))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written if written == self.pending.len() => self.pending = BytesMut::new(),
                written => self.pending.advance(written),
            }
        }
        Poll::Ready(Ok(()))
    }

    fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_drain(cx))?;
        Pin::new(&mut self.stream).poll_flush(cx)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Batched<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(data)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let state = &mut *self.0.borrow_mut();
        let length: usize = data.iter().map(|slice| slice.len()).sum();
        if state.pending.len() + length > MAX_BATCH_BYTES {
            ready!(state.poll_drain(cx))?;
        }
        if length > MAX_BATCH_BYTES {
            return Pin::new(&mut state.stream).poll_write_vectored(cx, data);
        }
        if state.pending.is_empty() {
            state.pending.reserve(MAX_BATCH_BYTES);
        }
        for slice in data {
            state.pending.extend_from_slice(slice);
        }
        Poll::Ready(Ok(length))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let state = &mut *self.0.borrow_mut();
        ready!(state.poll_drain(cx))?;
        Pin::new(&mut state.stream).poll_shutdown(cx)
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Batched<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0.borrow_mut().stream).poll_read(cx, buffer)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        /// The writer neither completes nor shuts down, like an idle connection.
        #[test]
        fn a_slow_reader_gets_every_byte_in_order(
            lengths in prop::collection::vec(prop_oneof![0..2000_usize, 15_000..40_000_usize], 0..12),
            capacity in 500..50_000_usize,
        ) {
            let frames: Vec<Vec<u8>> =
                lengths.into_iter().zip(0..).map(|(length, byte)| vec![byte; length]).collect();
            let (near, mut far) = tokio::io::duplex(capacity);
            let (batched, expected) = (Batched::new(near), frames.concat());
            let (mut writer, mut received) = (batched.clone(), vec![0; expected.len()]);
            let write = async {
                for frame in &frames {
                    writer.write_all(frame).await.unwrap();
                    writer.flush().await.unwrap();
                }
                std::future::pending::<()>().await;
            };
            crate::server::worker::runtime().unwrap().block_on(async {
                tokio::select! {
                    () = batched.drive(write) => {}
                    read = far.read_exact(&mut received) => assert!(read.is_ok()),
                }
            });
            prop_assert!(received == expected);
        }
    }
}
