//! Finds the header blocks in the frames of an HTTP/2 client, and frames the repaired ones again.
//!
//! Pure: no I/O, clock or randomness.

use std::borrow::Cow;

use super::hpack::Table;
use super::{Scanner, Step};

const PREFACE_BYTES: usize = 24;
const FRAME_HEAD_BYTES: usize = 9;
const PRIORITY_BYTES: usize = 5;
/// The default of `SETTINGS_MAX_FRAME_SIZE`, which the proxy keeps.
const MAX_PAYLOAD_BYTES: usize = 16 << 10;
/// Frames of one header block. hyper accepts fewer.
const MAX_FRAMES: usize = 16;

const HEADERS: u8 = 1;
const CONTINUATION: u8 = 9;

const END_STREAM: u8 = 0x01;
const END_HEADERS: u8 = 0x04;
const PADDED: u8 = 0x08;
const PRIORITY: u8 = 0x20;

/// The position in a connection.
pub(crate) struct Http2 {
    /// The bytes that precede the next frame.
    other_bytes: usize,
    table: Table,
}

impl Default for Http2 {
    fn default() -> Self {
        Self { other_bytes: PREFACE_BYTES, table: Table::default() }
    }
}

#[derive(Clone, Copy)]
struct Frame {
    /// Includes the head.
    length: usize,
    kind: u8,
    flags: u8,
    stream: u32,
}

impl Frame {
    fn at(input: &[u8]) -> Option<Self> {
        let [high, middle, low, kind, flags, stream @ ..] =
            *input.first_chunk::<FRAME_HEAD_BYTES>()?;
        let payload = usize::from(high) << 16 | usize::from(u16::from_be_bytes([middle, low]));
        let stream = u32::from_be_bytes(stream) & (u32::MAX >> 1);
        Some(Self { length: FRAME_HEAD_BYTES + payload, kind, flags, stream })
    }
}

impl Scanner for Http2 {
    fn scan(&mut self, input: &[u8]) -> Step {
        if self.other_bytes == 0 {
            let Some(frame) = Frame::at(input) else { return Step::Wait };
            if frame.kind == HEADERS {
                return self.headers(frame, input);
            }
            self.other_bytes = frame.length;
        }
        let length = self.other_bytes.min(input.len());
        self.other_bytes -= length;
        Step::Pass(length)
    }

    fn may_stop(&self) -> bool {
        self.table.is_shared()
    }
}

impl Http2 {
    /// Waits for all frames of the block that starts with `first`.
    fn headers(&mut self, first: Frame, input: &[u8]) -> Step {
        let mut end = 0;
        for _ in 0..MAX_FRAMES {
            let Some(frame) = Frame::at(&input[end..]) else { return Step::Wait };
            let belongs = end == 0 || (frame.kind, frame.stream) == (CONTINUATION, first.stream);
            if !belongs || frame.length > FRAME_HEAD_BYTES + MAX_PAYLOAD_BYTES {
                break;
            }
            end += frame.length;
            if end > input.len() {
                return Step::Wait;
            }
            if frame.flags & END_HEADERS != 0 {
                return self.repair(first, &input[..end]).unwrap_or(Step::Stop);
            }
        }
        Step::Stop
    }

    fn repair(&mut self, first: Frame, frames: &[u8]) -> Option<Step> {
        let (mut payload, mut rest) =
            (&frames[FRAME_HEAD_BYTES..first.length], &frames[first.length..]);
        if first.flags & PADDED != 0 {
            let (padding, padded) = payload.split_first()?;
            payload = &padded[..padded.len().checked_sub(usize::from(*padding))?];
        }
        let priority_bytes = if first.flags & PRIORITY == 0 { 0 } else { PRIORITY_BYTES };
        let (priority, fragment) = payload.split_at_checked(priority_bytes)?;
        let mut block = Cow::Borrowed(fragment);
        while let Some(frame) = Frame::at(rest) {
            block.to_mut().extend_from_slice(&rest[FRAME_HEAD_BYTES..frame.length]);
            rest = &rest[frame.length..];
        }
        let Cow::Owned(repaired) = self.table.repair(&block)? else {
            return Some(Step::Pass(frames.len()));
        };
        let (payloads, mut output) = ([priority, &repaired].concat(), Vec::new());
        let mut payloads = payloads.chunks(MAX_PAYLOAD_BYTES).peekable();
        let (mut kind, mut flags) = (HEADERS, first.flags & (END_STREAM | PRIORITY));
        while let Some(payload) = payloads.next() {
            let [high, low] = u16::try_from(payload.len()).ok()?.to_be_bytes();
            let end = if payloads.peek().is_none() { END_HEADERS } else { 0 };
            output.extend_from_slice(&[0, high, low, kind, flags | end]);
            output.extend_from_slice(&first.stream.to_be_bytes());
            output.extend_from_slice(payload);
            (kind, flags) = (CONTINUATION, 0);
        }
        Some(Step::Replace(frames.len(), output))
    }
}
