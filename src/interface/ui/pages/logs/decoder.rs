//! Turns the chunks of a log into batches of lines, each with the position at which to resume.
//!
//! Pure: no I/O, clock or randomness.

use serde_json::{Value, json};

use super::ansi::Line;
use super::lines::Splitter;
use super::position::{Chunk, Position};

/// Consecutive lines of one source.
#[derive(Debug, Default)]
pub(super) struct Batch {
    start: Position,
    /// The position after the last complete line.
    end: Position,
    pub(super) lines: Vec<Line>,
    /// The time of each line in Unix microseconds, if the node has recorded it.
    times: Vec<Option<i64>>,
    /// The text after `end`, which has no line feed yet.
    partial: Option<Line>,
    /// Whether output before `start` was skipped.
    is_after_gap: bool,
}

impl Batch {
    /// `source` is the source's place in the request.
    pub(super) fn into_json(self, source: usize) -> Value {
        let mut json = json!({
            "source": source,
            "start": self.start.to_string(),
            "end": self.end.to_string(),
            "partial": self.partial.map(Line::into_json),
            "times": self.times,
            "isAfterGap": self.is_after_gap,
        });
        json["lines"] = self.lines.into_iter().map(Line::into_json).collect();
        json
    }
}

/// Decodes a range of a log. Bytes that it has seen before are ignored.
#[derive(Debug, Default)]
pub(super) struct Decoder {
    splitter: Splitter,
    line_start: Position,
    /// The time of the incomplete line.
    line_time: Option<i64>,
    /// The position of the first byte that has not been decoded.
    pub(super) next: Position,
    until: Option<Position>,
    /// Whether the current response began at or before `next`. Only then is the start of the
    /// following file known to continue the text.
    is_anchored: bool,
}

impl Decoder {
    /// `from` must be the start of a line.
    pub(super) fn new(from: Position, until: Option<Position>) -> Self {
        Self { line_start: from, next: from, until, ..Self::default() }
    }

    /// Announces that the next chunk belongs to a new response.
    pub(super) fn reconnect(&mut self) {
        self.is_anchored = false;
    }

    /// Returns whether `chunk` has bytes before the end of the range.
    pub(super) fn wants(&self, chunk: &Chunk) -> bool {
        self.until.is_none_or(|until| chunk.start < until)
    }

    /// Returns `None` if `chunk` has no new bytes.
    pub(super) fn push(&mut self, mut chunk: Chunk) -> Option<Batch> {
        let next_file = Position { file: self.next.file.saturating_add(1), offset: 0 };
        let is_anchored = std::mem::replace(&mut self.is_anchored, true);
        let is_after_gap = chunk.start > self.next && !(is_anchored && chunk.start == next_file);
        if let Some(until) = self.until {
            chunk.data.truncate(chunk.len_before(until));
        }
        chunk.take(chunk.len_before(self.next));
        if chunk.data.is_empty() {
            return None;
        }
        let is_line_feed = |byte: &u8| *byte == b'\n';
        if is_after_gap {
            // Drop the rest of a line, unless the range has nothing else.
            if let Some(index) = chunk.data.iter().position(is_line_feed)
                && chunk.start.offset > 0
                && Some(chunk.start.plus(index + 1)) != self.until
            {
                chunk.take(index + 1);
            }
            (self.splitter, self.line_start) = (Splitter::default(), chunk.start);
            self.line_time = None;
        }
        let start = self.line_start;
        if let Some(index) = chunk.data.iter().rposition(is_line_feed) {
            self.line_start = chunk.start.plus(index + 1);
        }
        self.next = chunk.end();
        let lines = self.splitter.push(&chunk.data);
        let mut times = Vec::new();
        for (offset, line) in chunk.lines() {
            self.line_time = self.line_time.or_else(|| chunk.time_at(offset));
            if line.ends_with(b"\n") {
                times.push(self.line_time.take());
            }
        }
        Some(Batch { start, lines, times, is_after_gap, ..self.state() })
    }

    /// Returns a batch without complete lines.
    pub(super) fn state(&self) -> Batch {
        let (start, end) = (self.line_start, self.line_start);
        Batch { start, end, partial: self.splitter.partial(), ..Batch::default() }
    }

    /// Returns the last line of the range, if it has no line feed.
    pub(super) fn finish(&mut self) -> Batch {
        let start = std::mem::replace(&mut self.line_start, self.next);
        let lines = self.splitter.finish().into_iter().collect();
        Batch { start, lines, times: vec![self.line_time.take()], ..self.state() }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::super::position::{MARGIN_BYTES, Seek};
    use super::*;

    const LINE_BYTES: usize = 1_000;

    /// A log of numbered lines, whose files may end within a line.
    struct Log {
        text: Vec<u8>,
        file_bytes: usize,
        deleted_files: usize,
    }

    #[test]
    fn a_line_has_the_time_of_its_first_byte() {
        let (data, times) = (b"a\nbc\nd".to_vec(), vec![(0, 10), (2, 20), (3, 30)]);
        let mut chunk = Chunk { start: Position::default(), data, times };
        let mut decoder = Decoder::default();
        assert_eq!(decoder.push(chunk.take(3)).unwrap().times, [Some(10)]);
        assert_eq!(decoder.push(chunk).unwrap().times, [Some(20)]);
        assert_eq!(decoder.finish().times, [Some(30)]);
    }

    fn line(number: usize) -> String {
        format!("{number:0>999}")
    }

    impl Log {
        fn new(lines: usize, file_bytes: usize) -> Self {
            let text = (0..lines).map(|number| line(number) + "\n").collect::<String>();
            Self { text: text.into_bytes(), file_bytes, deleted_files: 0 }
        }

        fn position(&self, byte: usize) -> Position {
            let (file, offset) = (byte / self.file_bytes, byte % self.file_bytes);
            Position { file: file as u64, offset: offset as u64 }
        }

        /// Responds like the API to `origin=end`.
        fn read(&self, distance: u64) -> Vec<Chunk> {
            let wanted = self.text.len().saturating_sub(usize::try_from(distance).unwrap());
            let (mut at, mut chunks) = (wanted.max(self.deleted_files * self.file_bytes), vec![]);
            while at < self.text.len() {
                let file_end = (at / self.file_bytes + 1) * self.file_bytes;
                let end = (at + 7_001).min(file_end).min(self.text.len());
                chunks.push(Chunk {
                    start: self.position(at),
                    data: self.text[at..end].to_vec(),
                    times: Vec::new(),
                });
                at = end;
            }
            chunks
        }

        fn resume(&self, from: Position, max_distance: u64) -> Vec<Batch> {
            let mut seek = Seek::new(from, max_distance);
            while !seek.accepts(self.read(seek.distance).first().map(|chunk| chunk.start)) {}
            let mut decoder = Decoder::new(from, None);
            self.read(seek.distance).into_iter().filter_map(|chunk| decoder.push(chunk)).collect()
        }
    }

    fn texts(batches: &[Batch]) -> Vec<String> {
        batches.iter().flat_map(|batch| &batch.lines).map(Line::text).collect()
    }

    #[test]
    fn deleted_and_skipped_output_is_marked() {
        let mut log = Log::new(300, 50_000);
        let skipped = log.resume(log.position(10 * LINE_BYTES), 2 * MARGIN_BYTES);
        assert!(skipped[0].is_after_gap && !skipped[1].is_after_gap);
        assert_eq!(texts(&skipped), (268..300).map(line).collect::<Vec<_>>());
        log.deleted_files = 1;
        let rotated = log.resume(log.position(10 * LINE_BYTES), u64::MAX);
        assert!(rotated[0].is_after_gap);
        assert_eq!(texts(&rotated), (50..300).map(line).collect::<Vec<_>>());
    }

    #[test]
    fn a_range_ends_at_its_position_and_begins_with_a_whole_line() {
        let log = Log::new(100, 30_000);
        let mut decoder = Decoder::new(Position::default(), Some(log.position(70 * LINE_BYTES)));
        let batches: Vec<_> =
            log.read(50_500).into_iter().filter_map(|it| decoder.push(it)).collect();
        assert_eq!(texts(&batches), (50..70).map(line).collect::<Vec<_>>());
        assert_eq!(batches[0].start, log.position(50 * LINE_BYTES));
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), cases: 48, ..ProptestConfig::default() })]

        #[test]
        fn resuming_after_growth_and_rotation_neither_loses_nor_repeats_lines(
            file_bytes in 5_000..90_000_usize,
            seen_bytes in 1..150_000_usize,
            is_rotated: bool,
        ) {
            let mut log = Log::new(200, file_bytes);
            let rest = log.text.split_off(seen_bytes);
            let mut batches = log.resume(Position::default(), u64::MAX);
            let end = batches.last().unwrap().end;
            log.text.extend(rest);
            log.deleted_files = if is_rotated { usize::try_from(end.file).unwrap() } else { 0 };
            batches.extend(log.resume(end, u64::MAX));
            prop_assert!(batches.iter().all(|batch| !batch.is_after_gap));
            prop_assert_eq!(texts(&batches), (0..200).map(line).collect::<Vec<_>>());
        }
    }
}
