//! Decoder for Nomad's file and log streams: concatenated JSON objects, each with a base64 chunk of
//! the file. Pure: no I/O, clock or randomness.

use base64::Engine as _;
use stead_view::StreamFrame;

/// Incremental frame decoder. Buffers an incomplete frame between calls.
#[derive(Debug, Default)]
pub(super) struct Frames {
    rest: Vec<u8>,
}

impl Frames {
    /// Appends received bytes and returns the data of each completed frame. Frames without data are
    /// heartbeats and are skipped.
    pub(super) fn push(&mut self, chunk: &[u8]) -> Vec<Vec<u8>> {
        self.rest.extend_from_slice(chunk);
        let mut stream =
            serde_json::Deserializer::from_slice(&self.rest).into_iter::<StreamFrame>();
        let mut found = Vec::new();
        let mut used = 0;
        while let Some(Ok(frame)) = stream.next() {
            used = stream.byte_offset();
            if let Some(data) = frame.data {
                found.extend(base64::engine::general_purpose::STANDARD.decode(data));
            }
        }
        self.rest.drain(..used);
        found
    }
}

#[cfg(test)]
mod tests {
    use super::Frames;

    #[test]
    fn frames_may_span_chunks() {
        let mut frames = Frames::default();
        assert!(frames.push(b"{\"Data\":\"aG").is_empty());
        assert_eq!(frames.push(b"k=\"}{}"), [b"hi".to_vec()]);
    }
}
