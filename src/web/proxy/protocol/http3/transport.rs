//! Gives h3 the streams of a quinn connection.
//!
//! The crate `h3-quinn` hides the streams. The proxy needs them to check frames, to notice that a
//! client has cancelled a request, and to reset a response that is incomplete.

use std::cell::{Cell, RefCell};
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, Bytes};
use h3::error::Code;
use h3::quic::{self, ConnectionErrorIncoming, StreamErrorIncoming, StreamId, WriteBuf};
use quinn::{ConnectionError, ReadError, VarInt};

use super::frames::{Frames, Part};

type Pending<T> = Option<Pin<Box<dyn Future<Output = Result<T, ConnectionError>>>>>;
type Polled<T> = Poll<Result<T, StreamErrorIncoming>>;

pub(super) fn code(code: impl Into<u64>) -> VarInt {
    VarInt::from_u64(code.into()).unwrap_or(VarInt::MAX)
}

fn failed(error: impl Into<crate::body::BoxError>) -> StreamErrorIncoming {
    StreamErrorIncoming::Unknown(error.into())
}

/// A connection, as h3 uses it.
pub(super) struct Transport {
    connection: quinn::Connection,
    /// The request stream that h3 has accepted last.
    pub(super) newest: Rc<Cell<Option<Stream>>>,
    request: Pending<(quinn::SendStream, quinn::RecvStream)>,
    incoming: Pending<quinn::RecvStream>,
    outgoing: Pending<quinn::SendStream>,
}

impl Transport {
    pub(super) fn new(connection: quinn::Connection) -> Self {
        Self { connection, newest: Rc::default(), request: None, incoming: None, outgoing: None }
    }
}

/// Polls the operation in `slot`, which `start` creates if there is none.
fn poll_slot<T, F: Future<Output = Result<T, ConnectionError>> + 'static>(
    slot: &mut Pending<T>,
    connection: &quinn::Connection,
    cx: &mut Context<'_>,
    start: impl FnOnce(quinn::Connection) -> F,
) -> Poll<Result<T, ConnectionErrorIncoming>> {
    let future = slot.get_or_insert_with(|| Box::pin(start(connection.clone())));
    let result = ready!(future.as_mut().poll(cx));
    *slot = None;
    Poll::Ready(result.map_err(|error| ConnectionErrorIncoming::Undefined(Arc::new(error))))
}

impl quic::Connection<Bytes> for Transport {
    type RecvStream = Stream;
    type OpenStreams = Self;

    fn poll_accept_recv(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Stream, ConnectionErrorIncoming>> {
        poll_slot(
            &mut self.incoming,
            &self.connection,
            cx,
            |it| async move { it.accept_uni().await },
        )
        .map_ok(|recv| Stream::new(recv.id(), None, Some(recv)))
    }

    fn poll_accept_bidi(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Stream, ConnectionErrorIncoming>> {
        let accept = |it: quinn::Connection| async move { it.accept_bi().await };
        let (send, recv) = ready!(poll_slot(&mut self.request, &self.connection, cx, accept))?;
        let stream = Stream::new(send.id(), Some(send), Some(recv));
        self.newest.set(Some(stream.clone()));
        Poll::Ready(Ok(stream))
    }

    fn opener(&self) -> Self {
        Self::new(self.connection.clone())
    }
}

impl quic::OpenStreams<Bytes> for Transport {
    type BidiStream = Stream;
    type SendStream = Stream;

    fn poll_open_bidi(&mut self, _: &mut Context<'_>) -> Polled<Stream> {
        Poll::Ready(Err(failed("a server sends no requests")))
    }

    fn poll_open_send(&mut self, cx: &mut Context<'_>) -> Polled<Stream> {
        poll_slot(&mut self.outgoing, &self.connection, cx, |it| async move { it.open_uni().await })
            .map_ok(|send| Stream::new(send.id(), Some(send), None))
            .map_err(|connection_error| StreamErrorIncoming::ConnectionErrorIncoming {
                connection_error,
            })
    }

    fn close(&mut self, error: Code, reason: &[u8]) {
        self.connection.close(code(error), reason);
    }
}

/// A stream in one or both directions. Clones share it.
#[derive(Clone)]
pub(super) struct Stream(Rc<RefCell<Halves>>);

struct Halves {
    id: StreamId,
    send: Option<quinn::SendStream>,
    unsent: Option<WriteBuf<Bytes>>,
    recv: Option<quinn::RecvStream>,
    frames: Frames,
}

impl Drop for Halves {
    fn drop(&mut self) {
        // quinn would end the stream as if it were complete. Both calls fail on a closed stream.
        if let (Some(send), Some(recv)) = (&mut self.send, &mut self.recv) {
            send.reset(code(Code::H3_INTERNAL_ERROR)).unwrap_or_default();
            recv.stop(code(Code::H3_NO_ERROR)).unwrap_or_default();
        }
    }
}

impl Stream {
    fn new(
        id: quinn::StreamId,
        send: Option<quinn::SendStream>,
        recv: Option<quinn::RecvStream>,
    ) -> Self {
        let id = StreamId::try_from(u64::from(id)).expect("both crates have IDs of 62 bits");
        let frames = Frames::new(if send.is_some() { Part::Header } else { Part::StreamType });
        Self(Rc::new(RefCell::new(Halves { id, send, unsent: None, recv, frames })))
    }

    /// Returns `true` once the client has received the whole response, or `false` once it never will.
    pub(super) async fn delivered(&self) -> bool {
        let stopped = self.0.borrow().send.as_ref().map(quinn::SendStream::stopped);
        let Some(stopped) = stopped else { return false };
        matches!(stopped.await, Ok(None))
    }

    /// Marks the response as complete.
    pub(super) fn finish(&self) {
        if let Some(send) = &mut self.0.borrow_mut().send {
            send.finish().unwrap_or_default();
        }
    }

    /// Resets both directions.
    pub(super) fn abort(&mut self, error: Code) {
        quic::SendStream::reset(self, error.value());
        quic::RecvStream::stop_sending(self, error.value());
    }
}

impl quic::RecvStream for Stream {
    type Buf = Bytes;

    fn poll_data(&mut self, cx: &mut Context<'_>) -> Polled<Option<Bytes>> {
        let mut halves = self.0.borrow_mut();
        let Halves { recv, frames, .. } = &mut *halves;
        let recv = recv.as_mut().ok_or_else(|| failed("the stream was stopped"))?;
        loop {
            // A stream of tiny frames must not keep the worker from its other connections.
            let budget = ready!(tokio::task::coop::poll_proceed(cx));
            let read = ready!(pin!(recv.read_chunk(frames.wanted(), true)).poll(cx));
            budget.made_progress();
            let chunk = read.map_err(|error| match error {
                ReadError::Reset(it) => {
                    StreamErrorIncoming::StreamTerminated { error_code: it.into() }
                }
                other => failed(other),
            })?;
            let Some(chunk) = chunk else {
                return Poll::Ready(frames.end().map(|()| None).map_err(failed));
            };
            if let Some(piece) = frames.push(chunk.bytes).map_err(failed)? {
                return Poll::Ready(Ok(Some(piece)));
            }
        }
    }

    fn stop_sending(&mut self, error: u64) {
        // quinn would report a stopped stream as complete to its reader.
        if let Some(mut recv) = self.0.borrow_mut().recv.take() {
            recv.stop(code(error)).unwrap_or_default();
        }
    }

    fn recv_id(&self) -> StreamId {
        self.0.borrow().id
    }
}

impl quic::SendStream<Bytes> for Stream {
    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Polled<()> {
        let mut halves = self.0.borrow_mut();
        if let Halves { send: Some(send), unsent: Some(data), .. } = &mut *halves {
            while data.has_remaining() {
                let written = ready!(Pin::new(&mut *send).poll_write(cx, data.chunk()));
                data.advance(written.map_err(failed)?);
            }
        }
        halves.unsent = None;
        Poll::Ready(Ok(()))
    }

    fn send_data<T: Into<WriteBuf<Bytes>>>(&mut self, data: T) -> Result<(), StreamErrorIncoming> {
        let earlier = self.0.borrow_mut().unsent.replace(data.into());
        if earlier.is_some() { Err(failed("the last frame is incomplete")) } else { Ok(()) }
    }

    fn poll_finish(&mut self, _: &mut Context<'_>) -> Polled<()> {
        self.finish();
        Poll::Ready(Ok(()))
    }

    fn reset(&mut self, error: u64) {
        if let Some(send) = &mut self.0.borrow_mut().send {
            send.reset(code(error)).unwrap_or_default();
        }
    }

    fn send_id(&self) -> StreamId {
        self.0.borrow().id
    }
}

impl quic::BidiStream<Bytes> for Stream {
    type SendStream = Self;
    type RecvStream = Self;

    fn split(self) -> (Self, Self) {
        (self.clone(), self)
    }
}
