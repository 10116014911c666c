//! Decoder for Nomad's file and log streams: concatenated JSON objects, each with a base64 chunk of
//! the file. Pure: no I/O, clock or randomness.

use base64::Engine as _;
use stead_view::FrameDecoder;

/// Incremental frame decoder. Buffers an incomplete frame between calls.
#[derive(Debug, Default)]
pub(super) struct Frames(FrameDecoder);

impl Frames {
    /// Appends received bytes and returns the data of each completed frame. Frames without data are
    /// heartbeats and are skipped.
    pub(super) fn push(&mut self, chunk: &[u8]) -> Vec<Vec<u8>> {
        let encoded = self.0.push(chunk).into_iter().filter_map(|frame| frame.data);
        encoded.flat_map(|data| base64::engine::general_purpose::STANDARD.decode(data)).collect()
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
