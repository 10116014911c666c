//! Accepts the harmless deviations from HTTP that Go accepts, and that apps therefore rely on.
//!
//! hyper refuses a target with bytes such as `"` before any service sees it. [`Lenient`] sits below
//! hyper and percent-encodes them. It decides nothing: hyper still parses and validates every
//! message, and input that a scanner does not understand reaches hyper unchanged.

mod hpack;
mod http1;
mod http2;
pub(crate) mod instance;
pub(crate) mod qpack;
#[cfg(test)]
mod tests;

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

pub(crate) use self::http1::Http1;
pub(crate) use self::http2::Http2;
use crate::limits::MAX_BUFFER_BYTES;

/// Scanning pauses at this much unread output, because a short input can stand for a long one.
const MAX_OUTPUT_BYTES: usize = 16 << 10;

/// The treatment of the next bytes of a connection.
pub(crate) enum Step {
    /// This many bytes stay as they are.
    Pass(usize),
    /// This many bytes are replaced.
    Replace(usize, Vec<u8>),
    /// More input is needed. The scanner's state is unchanged.
    Wait,
    /// The input is not understood.
    Stop,
}

/// Follows the messages of one protocol.
pub(crate) trait Scanner: Default + Unpin {
    /// Examines the start of `input`, which is not empty.
    fn scan(&mut self, input: &[u8]) -> Step;

    /// Returns whether the rest of the input keeps its meaning without the scanner.
    fn may_stop(&self) -> bool {
        true
    }

    /// Records that the server is writing to the client.
    fn note_response(&mut self) {}
}

/// A client's connection with repaired requests. Input that needs no repair is not copied, unless
/// a read ends within a head.
pub(crate) struct Lenient<S, T> {
    stream: S,
    /// `None` after [`Step::Stop`].
    scanner: Option<T>,
    /// Scanned bytes, which precede `input`.
    output: Vec<u8>,
    input: Vec<u8>,
    /// Whether `input` can be scanned without another read.
    is_paused: bool,
}

impl<S, T: Scanner> Lenient<S, T> {
    pub(crate) fn new(stream: S) -> Self {
        let scanner = Some(T::default());
        Self { stream, scanner, output: Vec::new(), input: Vec::new(), is_paused: false }
    }

    /// Returns the stream, and the bytes that were read from it but not delivered.
    pub(crate) fn into_parts(self) -> (S, Vec<u8>) {
        (self.stream, [self.output, self.input].concat())
    }

    fn writer(&mut self) -> &mut S {
        if let Some(scanner) = &mut self.scanner {
            scanner.note_response();
        }
        &mut self.stream
    }

    /// Returns the number of bytes at the start of `new` that can be delivered in place, and
    /// buffers the others.
    fn feed(&mut self, new: &[u8]) -> io::Result<usize> {
        let is_direct = self.input.is_empty();
        if !is_direct {
            self.input.extend_from_slice(new);
        }
        let input = if is_direct { new } else { self.input.as_slice() };
        let (mut scanned, mut in_place) = (0, 0);
        while scanned < input.len() && self.output.len() < MAX_OUTPUT_BYTES {
            let rest = &input[scanned..];
            match self.scanner.as_mut().map_or(Step::Pass(rest.len()), |it| it.scan(rest)) {
                Step::Pass(length) if is_direct && self.output.is_empty() => {
                    scanned += length;
                    in_place = scanned;
                }
                Step::Pass(length) => {
                    scanned += length;
                    self.output.extend_from_slice(&rest[..length]);
                }
                Step::Replace(length, bytes) => {
                    scanned += length;
                    self.output.extend(bytes);
                }
                Step::Wait if rest.len() <= MAX_BUFFER_BYTES => break,
                Step::Wait | Step::Stop => {
                    self.scanner.take_if(|it| it.may_stop()).ok_or(io::ErrorKind::InvalidData)?;
                }
            }
        }
        self.is_paused = self.output.len() >= MAX_OUTPUT_BYTES;
        if is_direct || scanned > 0 {
            self.input = input[scanned..].to_vec();
        }
        Ok(in_place)
    }
}

impl<S: AsyncRead + Unpin, T: Scanner> AsyncRead for Lenient<S, T> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let (this, start) = (self.get_mut(), buffer.filled().len());
        while buffer.filled().len() == start && buffer.remaining() > 0 {
            if !this.output.is_empty() {
                let (now, later) = this.output.split_at(this.output.len().min(buffer.remaining()));
                buffer.put_slice(now);
                this.output = later.to_vec();
            } else if this.is_paused {
                this.feed(&[])?;
            } else {
                ready!(Pin::new(&mut this.stream).poll_read(cx, buffer))?;
                if buffer.filled().len() > start {
                    let in_place = this.feed(&buffer.filled()[start..]);
                    buffer.set_filled(start + in_place.as_ref().map_or(0, |length| *length));
                    in_place?;
                } else if this.input.is_empty() {
                    break;
                } else {
                    // hyper reports the incomplete message.
                    this.output = std::mem::take(&mut this.input);
                }
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin, T: Scanner> AsyncWrite for Lenient<S, T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(self.writer()).poll_write(cx, data)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(self.writer()).poll_write_vectored(cx, data)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

/// Returns the output for `input` that arrives in reads of `size` bytes, or `None` after an error.
pub(crate) fn repair_all<T: Scanner>(input: &[u8], size: usize) -> Option<Vec<u8>> {
    let (mut stream, mut output) = (Lenient::<_, T>::new(input), Vec::new());
    let (mut cx, mut space) = (Context::from_waker(std::task::Waker::noop()), vec![0; size]);
    loop {
        let mut buffer = ReadBuf::new(&mut space);
        match Pin::new(&mut stream).poll_read(&mut cx, &mut buffer) {
            Poll::Ready(Ok(())) if buffer.filled().is_empty() => return Some(output),
            Poll::Ready(Ok(())) => output.extend_from_slice(buffer.filled()),
            _ => return None,
        }
    }
}

/// Percent-encodes the printable bytes of a target that hyper would refuse or cut off. Returns
/// `None` if there are none.
fn escape(target: &[u8]) -> Option<Vec<u8>> {
    if !target.iter().any(|byte| matches!(byte, b' ' | b'"' | b'#' | b'<' | b'>' | b'`' | 128..)) {
        return None;
    }
    let (is_utf8, mut is_query) = (std::str::from_utf8(target).is_ok(), false);
    let mut escaped = Vec::new();
    for &byte in target {
        is_query |= byte == b'?';
        let is_refused = match byte {
            b' ' | b'"' | b'<' | b'>' => true,
            b'#' => is_query,
            b'`' => !is_query,
            _ => !byte.is_ascii() && !is_utf8,
        };
        if is_refused {
            escaped.extend_from_slice(percent_encoding::percent_encode_byte(byte).as_bytes());
        } else {
            escaped.push(byte);
        }
    }
    (escaped.len() > target.len()).then_some(escaped)
}
