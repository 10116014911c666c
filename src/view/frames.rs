//! Decoder for Nomad's file and log streams, which are concatenated JSON objects.
//!
//! Pure: no I/O, clock or randomness.

use super::StreamFrame;

/// Incremental frame decoder. Buffers an incomplete frame between calls.
#[derive(Debug, Default)]
pub struct FrameDecoder {
    rest: Vec<u8>,
}

impl FrameDecoder {
    /// Appends received bytes and returns the frames that they complete, including heartbeats.
    pub fn push(&mut self, chunk: &[u8]) -> Vec<StreamFrame> {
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
