//! The text that the pre-pass hands to `hcl-rs`, with a map from its offsets back to the source.
//!
//! Pure: no I/O, clock or randomness.

/// A pair of offsets that correspond. Both texts advance in step until the next anchor.
#[derive(Debug, Clone, Copy, Default)]
struct Anchor {
    rewritten: usize,
    source: usize,
}

/// An edited copy of a source text, built from left to right.
#[derive(Debug, Default)]
pub(super) struct Rewritten {
    text: String,
    /// Number of source bytes that `text` accounts for.
    consumed: usize,
    /// One anchor after each insertion or deletion, in order.
    anchors: Vec<Anchor>,
}

impl Rewritten {
    pub(super) fn text(&self) -> &str {
        &self.text
    }

    /// Returns the source offset of the next byte to rewrite.
    pub(super) fn consumed(&self) -> usize {
        self.consumed
    }

    /// Appends the next source bytes unchanged.
    pub(super) fn copy(&mut self, source: &str) {
        self.text.push_str(source);
        self.consumed += source.len();
    }

    /// Replaces each of the next `length` source bytes with an ASCII character.
    pub(super) fn mask(&mut self, length: usize, filler: u8) {
        self.text.extend(std::iter::repeat_n(char::from(filler), length));
        self.consumed += length;
    }

    /// Appends text that is not in the source.
    pub(super) fn insert(&mut self, text: &str) {
        self.text.push_str(text);
        self.anchor();
    }

    /// Drops the next `length` source bytes.
    pub(super) fn delete(&mut self, length: usize) {
        self.consumed += length;
        self.anchor();
    }

    fn anchor(&mut self) {
        self.anchors.push(Anchor { rewritten: self.text.len(), source: self.consumed });
    }

    /// Maps an offset back to the source. Inserted text maps to the point of insertion.
    pub(super) fn source_offset(&self, offset: usize) -> usize {
        let next = self.anchors.partition_point(|anchor| anchor.rewritten <= offset);
        let previous = self.anchors[..next].last().copied().unwrap_or_default();
        let limit = self.anchors.get(next).map_or(self.consumed, |anchor| anchor.source);
        (previous.source + (offset - previous.rewritten)).min(limit)
    }
}

#[cfg(test)]
mod tests {
    use super::Rewritten;

    #[test]
    fn offsets_map_back_across_edits() {
        // The source is "abcdef".
        let mut rewritten = Rewritten::default();
        rewritten.insert("(");
        rewritten.copy("a");
        rewritten.mask(1, b'_');
        rewritten.insert("++");
        rewritten.copy("c");
        rewritten.delete(2);
        rewritten.copy("f");
        assert_eq!(rewritten.text(), "(a_++cf");
        let mapped: Vec<usize> = (0..=8).map(|offset| rewritten.source_offset(offset)).collect();
        assert_eq!(mapped, [0, 0, 1, 2, 2, 2, 5, 6, 6]);
    }
}
