//! Decoder for Nomad's file and log streams, which are concatenated JSON objects.
//!
//! Pure: no I/O, clock or randomness.

use super::StreamFrame;

/// Incremental frame decoder. Buffers an incomplete frame between calls.
#[derive(Debug, Default)]
pub struct FrameDecoder {
    rest: Vec<u8>,
}

/// A frame of a log with stead's additions.
#[derive(Debug, Default, serde::Deserialize)]
#[serde(default, rename_all = "PascalCase")]
#[non_exhaustive]
pub struct TimedFrame {
    /// Nomad's fields.
    #[serde(flatten)]
    pub frame: StreamFrame,
    /// `stdout` or `stderr` in a merged log.
    pub stream: String,
    /// The time of each line, or part of one, in Unix nanoseconds. Empty if they are unknown.
    pub times: Vec<i64>,
}

impl FrameDecoder {
    /// Appends received bytes and returns the frames that they complete, including heartbeats.
    pub fn push(&mut self, chunk: &[u8]) -> Vec<StreamFrame> {
        self.decode(chunk)
    }

    /// Like [`Self::push`], for a log that was requested with times.
    pub fn push_timed(&mut self, chunk: &[u8]) -> Vec<TimedFrame> {
        self.decode(chunk)
    }

    fn decode<T: serde::de::DeserializeOwned>(&mut self, chunk: &[u8]) -> Vec<T> {
        self.rest.extend_from_slice(chunk);
        if !chunk.contains(&b'}') {
            return Vec::new();
        }
        let mut stream = serde_json::Deserializer::from_slice(&self.rest).into_iter();
        let (mut frames, mut used) = (Vec::new(), 0);
        while let Some(Ok(frame)) = stream.next() {
            used = stream.byte_offset();
            frames.push(frame);
        }
        self.rest.drain(..used);
        frames
    }

    /// Returns the size of the incomplete frame.
    pub fn buffered_bytes(&self) -> usize {
        self.rest.len()
    }
}
