//! Checks the framing of a client's stream (RFC 9114, 7.1) before h3 reads it.
//!
//! h3 would buffer a frame of any size, and takes an empty or truncated DATA frame for the end of
//! the body. It consumes one piece for each that it reads, so a piece never spans two frames.
//!
//! Pure: no I/O, clock or randomness.

use bytes::Bytes;

use crate::limits::MAX_HEAD_BYTES;
use crate::protocol::lenient::qpack;

const DATA: u64 = 0;
const HEADERS: u8 = 1;
/// Size of any other frame. A head between its own limit and this one gets a 431.
const MAX_FRAME_BYTES: usize = 2 * MAX_HEAD_BYTES as usize;

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum InvalidFrame {
    #[error("the frame is too large")]
    TooLarge,
    #[error("the stream ends within a frame")]
    Truncated,
}

/// The next part of a stream, with the number of bytes that are left of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Part {
    /// The start of a unidirectional stream.
    StreamType,
    /// The type and length of a frame.
    Header,
    Data(usize),
    OtherPayload(usize),
}

/// The position in one stream.
#[derive(Debug)]
pub(super) struct Frames {
    next: Part,
    held: Vec<u8>,
}

/// Returns a variable-length integer (RFC 9000, 16) and the rest, or `None` if it is incomplete.
fn integer(bytes: &[u8]) -> Option<(u64, &[u8])> {
    let (&first, rest) = bytes.split_first()?;
    let (more, rest) = rest.split_at_checked((1_usize << (first >> 6)) - 1)?;
    Some((more.iter().fold(u64::from(first & 0x3f), |sum, it| sum << 8 | u64::from(*it)), rest))
}

/// Returns a HEADERS frame with a target that h3 accepts, if `frame` has another.
fn repaired(frame: &[u8]) -> Option<Vec<u8>> {
    const FOUR_BYTES: u32 = 1 << 31;
    let (_, rest) = integer(frame).filter(|(kind, _)| *kind == u64::from(HEADERS))?;
    let section = qpack::repair(integer(rest)?.1).filter(|it| it.len() <= MAX_FRAME_BYTES)?;
    let length = u32::try_from(section.len()).ok()? | FOUR_BYTES;
    Some([vec![HEADERS], length.to_be_bytes().to_vec(), section].concat())
}

impl Frames {
    pub(super) fn new(first: Part) -> Self {
        Self { next: first, held: Vec::new() }
    }

    /// Returns the maximum size of the next chunk.
    pub(super) fn wanted(&self) -> usize {
        match self.next {
            Part::StreamType | Part::Header => 1,
            Part::Data(left) | Part::OtherPayload(left) => left,
        }
    }

    /// Takes a chunk, and returns the next piece for h3 once there is one.
    pub(super) fn push(&mut self, chunk: Bytes) -> Result<Option<Bytes>, InvalidFrame> {
        let left = self.wanted() - chunk.len();
        if let Part::Data(_) = self.next {
            self.next = if left == 0 { Part::Header } else { Part::Data(left) };
            return Ok(Some(chunk).filter(|chunk| !chunk.is_empty()));
        }
        self.held.extend_from_slice(&chunk);
        let Some((kind, rest)) = integer(&self.held) else { return Ok(None) };
        let length = integer(rest).map(|(it, _)| usize::try_from(it).unwrap_or(usize::MAX));
        self.next = match (self.next, length) {
            (Part::Header, None) => return Ok(None),
            (Part::Header, Some(0)) if kind == DATA => {
                self.held.clear();
                return Ok(None);
            }
            (Part::Header, Some(length)) if kind == DATA => Part::Data(length),
            (Part::Header, Some(length @ 1..=MAX_FRAME_BYTES)) => Part::OtherPayload(length),
            (Part::Header, Some(1..)) => return Err(InvalidFrame::TooLarge),
            (Part::OtherPayload(_), _) if left > 0 => Part::OtherPayload(left),
            _ => Part::Header,
        };
        let is_complete = !matches!(self.next, Part::OtherPayload(_));
        let piece = is_complete.then(|| std::mem::take(&mut self.held));
        Ok(piece.map(|piece| repaired(&piece).unwrap_or(piece).into()))
    }

    /// Checks that the stream may end here.
    pub(super) fn end(&self) -> Result<(), InvalidFrame> {
        match self.next {
            Part::StreamType => Ok(()),
            Part::Header if self.held.is_empty() => Ok(()),
            _ => Err(InvalidFrame::Truncated),
        }
    }
}

fn filter(mut rest: &[u8], chunk_bytes: usize) -> Result<Vec<u8>, InvalidFrame> {
    let (mut frames, mut passed) = (Frames::new(Part::Header), Vec::new());
    while !rest.is_empty() {
        let (chunk, after) = rest.split_at(frames.wanted().min(chunk_bytes).min(rest.len()));
        passed.extend(frames.push(Bytes::copy_from_slice(chunk))?.unwrap_or_default());
        rest = after;
    }
    frames.end().map(|()| passed)
}

/// Checks that the result does not depend on the chunks, and is itself a valid stream.
pub(crate) fn fuzz(bytes: &[u8]) {
    let result = filter(bytes, usize::MAX);
    assert_eq!(result, filter(bytes, 3));
    if let Ok(passed) = &result {
        assert_eq!(filter(passed, 1), result);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn empty_data_is_dropped_and_incomplete_or_huge_frames_fail() {
        let stream = [1, 1, 9, 0, 0, 0x40, 0, 2, 7, 8, 0x21, 0];
        assert_eq!(filter(&stream, 1), Ok(vec![1, 1, 9, 0x40, 0, 2, 7, 8, 0x21, 0]));
        assert_eq!(filter(&stream[..9], 1), Err(InvalidFrame::Truncated));
        assert_eq!(filter(&[1, 0x80, 2, 0, 1], 1), Err(InvalidFrame::TooLarge));
    }

    #[test]
    fn a_sloppy_target_is_encoded() {
        let passed = filter(b"\x01\x08\0\0\xd1\x71\x02/<\xd7", 1).unwrap();
        assert_eq!(passed, b"\x01\x80\0\0\x0a\0\0\xd1\x51\x04/%3C\xd7");
    }

    proptest! {
        #[test]
        fn chunks_do_not_matter(
            bytes in prop::collection::vec(prop_oneof![9 => 0..6_u8, 1 => any::<u8>()], 0..40),
        ) {
            fuzz(&bytes);
        }
    }
}
