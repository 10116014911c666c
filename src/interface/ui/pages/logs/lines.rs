//! Splits a task's output into lines of bounded length.
//!
//! Pure: no I/O, clock or randomness.

use super::ansi::{Line, Style};

/// Maximum length of a line, including its control sequences. The rest is dropped.
pub(super) const MAX_LINE_BYTES: usize = 16 * 1024;
const CUT_NOTE: &str = " … (cut; the download has the complete line)";

/// Buffers the incomplete last line between chunks.
#[derive(Debug, Default)]
pub(super) struct Splitter {
    buffer: Vec<u8>,
    is_cut: bool,
    style: Style,
}

impl Splitter {
    /// Returns the lines that `bytes` completes.
    pub(super) fn push(&mut self, bytes: &[u8]) -> Vec<Line> {
        let mut lines = Vec::new();
        for piece in bytes.split_inclusive(|byte| *byte == b'\n') {
            let text = piece.strip_suffix(b"\n");
            self.append(text.unwrap_or(piece));
            if text.is_some() {
                lines.push(self.take_line());
            }
        }
        lines
    }

    /// Returns the incomplete last line, which stays in the buffer.
    pub(super) fn partial(&self) -> Option<Line> {
        (!self.buffer.is_empty()).then(|| self.parse().0)
    }

    /// Returns the incomplete last line as a complete one.
    pub(super) fn finish(&mut self) -> Option<Line> {
        (!self.buffer.is_empty()).then(|| self.take_line())
    }

    fn append(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() && !self.is_cut {
            if self.buffer.len() == MAX_LINE_BYTES {
                // Only the last state of a progress bar is shown.
                match self.buffer.iter().rposition(|byte| *byte == b'\r') {
                    Some(position @ 1..) => drop(self.buffer.drain(..position)),
                    _ => self.is_cut = true,
                }
            }
            let (head, rest) = bytes.split_at(bytes.len().min(MAX_LINE_BYTES - self.buffer.len()));
            self.buffer.extend_from_slice(head);
            bytes = rest;
        }
    }

    /// Returns the buffered line, and the style after it.
    fn parse(&self) -> (Line, Style) {
        let (text, mut style) = (String::from_utf8_lossy(&self.buffer), self.style);
        if !self.is_cut {
            let line = Line::parse(&text, &mut style);
            return (line, style);
        }
        // The cut may have split a character, and dropped the end of a colour.
        let mut line = Line::parse(text.trim_end_matches(char::REPLACEMENT_CHARACTER), &mut style);
        line.add_note(CUT_NOTE);
        (line, Style::default())
    }

    fn take_line(&mut self) -> Line {
        let (line, style) = self.parse();
        self.buffer.clear();
        (self.is_cut, self.style) = (false, style);
        line
    }
}

/// Panics unless `bytes` gives the same bounded, printable lines whole and in chunks of `size`.
pub fn check_log_lines(bytes: &[u8], size: usize) {
    let split = |size: usize| {
        let mut splitter = Splitter::default();
        let mut lines: Vec<_> =
            bytes.chunks(size.max(1)).flat_map(|it| splitter.push(it)).collect();
        let partial = splitter.partial();
        assert_eq!(partial, splitter.finish());
        lines.extend(partial);
        lines
    };
    let lines = split(bytes.len());
    assert_eq!(lines, split(size));
    assert_eq!(lines.len(), bytes.split_inclusive(|byte| *byte == b'\n').count());
    for text in lines.iter().map(Line::text) {
        assert!(text.chars().count() <= MAX_LINE_BYTES + CUT_NOTE.len());
        assert!(!text.contains(|c: char| c.is_control() && c != '\t'));
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use serde_json::json;

    use super::*;

    fn texts(bytes: &[u8]) -> Vec<String> {
        Splitter::default().push(bytes).iter().map(Line::text).collect()
    }

    #[test]
    fn invalid_text_is_replaced_and_long_lines_are_cut() {
        assert_eq!(texts(b"a\xff\xc3\r\n\nb"), ["a\u{fffd}\u{fffd}", ""]);
        let lines = texts(format!("x{}\nnext\n", "ä".repeat(MAX_LINE_BYTES)).as_bytes());
        let cut = format!("x{}{CUT_NOTE}", "ä".repeat(MAX_LINE_BYTES / 2 - 1));
        assert_eq!(lines, [cut.as_str(), "next"]);
    }

    #[test]
    fn a_long_progress_bar_shows_its_last_state() {
        assert_eq!(texts(format!("{}100%\n", "12%\r".repeat(MAX_LINE_BYTES)).as_bytes()), ["100%"]);
    }

    #[test]
    fn a_colour_continues_on_the_next_line() {
        let line = Splitter::default().push(b"\x1b[31ma\nb\n").pop().unwrap();
        assert_eq!(line.into_json(), json!([["b", 1, null, 0]]));
    }

    fn fragment() -> impl Strategy<Value = Vec<u8>> {
        let known =
            ["\n", "\r", "\x08", "\x1b[", "1;31m", "38;5;", "\x1b[0m", "\x1b]", "é", "🙂", "a"];
        prop_oneof![
            30 => prop::sample::select(known.to_vec()).prop_map(|text| text.as_bytes().to_vec()),
            6 => prop::collection::vec(any::<u8>(), 1..4),
            1 => Just(vec![b'x'; MAX_LINE_BYTES - 3]),
        ]
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), cases: 128, ..ProptestConfig::default() })]

        #[test]
        fn any_chunking_gives_the_same_lines(
            fragments in prop::collection::vec(fragment(), 0..60),
            size in 1..40_usize,
        ) {
            check_log_lines(&fragments.concat(), size);
        }
    }
}
