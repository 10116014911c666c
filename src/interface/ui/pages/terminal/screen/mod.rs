//! The terminal's screen: `avt`, with what it leaves to its user. That is UTF-8 decoding, replies to
//! queries, combining characters, and frames for the browser.
//!
//! A frame is a JSON object:
//!
//! | field | meaning |
//! |---|---|
//! | `height` | Number of rows |
//! | `rows` | The changed rows, each as `[index, row]`; see `row` |
//! | `scrollback` | Rows that have left the top of the screen |
//! | `clear` | Whether the browser discards its scrollback first |
//! | `cursor` | `[column, row, is visible]` |
//! | `applicationKeys`, `bracketedPaste` | Modes that change what the keyboard sends |
//!
//! Pure: no I/O, clock or randomness.

mod row;
mod scrollback;
#[cfg(test)]
mod tests;

use avt::ansi::{EdScope, Function, ParserState};
use avt::{Observation, Observer, Parser, Row, Terminal};
use serde::Deserialize;
use unicode_width::UnicodeWidthChar as _;

use self::row::Clusters;
use self::scrollback::Scrollback;

const MAX_COLS: u16 = 400;
const MAX_ROWS: u16 = 200;
/// Primary device attributes: a VT100 with the advanced video option.
const IDENTITY: &str = "\x1b[?1;2c";

/// A size in cells.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
pub(crate) struct Size {
    pub(crate) cols: usize,
    pub(crate) rows: usize,
}

impl Size {
    /// Two columns are the width of a wide character.
    fn clamped(self) -> Self {
        Self {
            cols: self.cols.clamp(2, MAX_COLS.into()),
            rows: self.rows.clamp(1, MAX_ROWS.into()),
        }
    }
}

/// The state of one terminal. Its memory is bounded for any output.
pub(crate) struct Screen {
    parser: Parser,
    terminal: Terminal,
    /// The start of a character whose other bytes have not arrived.
    undecoded: Vec<u8>,
    /// The last bytes of the output, in which queries are recognized.
    tail: u64,
    clusters: Clusters,
    scrollback: Scrollback,
    /// The rows that the browser has.
    sent: Vec<String>,
    is_dirty: bool,
}

/// Moves the rows that leave the screen to the scrollback.
struct Evictions<'a>(&'a mut Scrollback, &'a Clusters);

impl Observer for Evictions<'_> {
    type Output = ();

    fn evicted(&mut self, _: &mut Observation<'_>, row: &Row) {
        self.0.push(row::encode(row, self.1));
    }

    fn end(&mut self, _: &mut Observation<'_>) {}
}

impl Screen {
    /// The size is clamped to the limits.
    pub(crate) fn new(size: Size) -> Option<Self> {
        let Size { cols, rows } = size.clamped();
        Some(Self {
            parser: Parser::new(),
            terminal: Terminal::new(cols, rows).ok()?,
            undecoded: Vec::new(),
            tail: 0,
            clusters: Clusters::default(),
            scrollback: Scrollback::default(),
            sent: Vec::new(),
            is_dirty: true,
        })
    }

    pub(crate) fn size(&self) -> Size {
        let (cols, rows) = self.terminal.size();
        Size { cols, rows }
    }

    pub(crate) fn resize(&mut self, size: Size) {
        let Size { cols, rows } = size.clamped();
        self.terminal.resize_with(cols, rows, Evictions(&mut self.scrollback, &self.clusters));
        self.is_dirty = true;
    }

    /// Interprets output. Returns the replies to its queries, which never repeat any of its text.
    pub(crate) fn feed(&mut self, bytes: &[u8]) -> String {
        let mut pending = std::mem::take(&mut self.undecoded);
        pending.extend(bytes);
        let (mut chunks, mut replies) = (pending.utf8_chunks().peekable(), String::new());
        while let Some(chunk) = chunks.next() {
            // Every query ends with one of these.
            for text in chunk.valid().split_inclusive(['c', 'n']) {
                self.interpret(text);
                self.reply(&mut replies);
            }
            match std::str::from_utf8(chunk.invalid()) {
                Ok(_) => {}
                Err(error) if error.error_len().is_none() && chunks.peek().is_none() => {
                    self.undecoded = chunk.invalid().to_vec();
                }
                Err(_) => self.interpret("\u{fffd}"),
            }
        }
        self.is_dirty = true;
        replies
    }

    /// Returns how many of the first bytes need not be fed, because they are plain text that the
    /// following lines push out of the screen and the scrollback.
    pub(crate) fn skippable(&self, bytes: &[u8]) -> usize {
        if self.parser.state != ParserState::Ground || !self.undecoded.is_empty() {
            return 0;
        }
        // These can change a mode: shifts, escape, and the first byte of a C1 control.
        let end = bytes.iter().position(|byte| matches!(byte, 0x0e | 0x0f | 0x1b | 0xc2));
        let pairs = bytes[..end.unwrap_or(bytes.len())].windows(2).enumerate();
        let mut line_ends = pairs.rev().filter(|(_, pair)| matches!(pair, [b'\r', b'\n']));
        line_ends
            .nth(scrollback::MAX_ROWS + 2 * self.size().rows)
            .map_or(0, |(position, _)| position)
    }

    fn interpret(&mut self, text: &str) {
        let recent = &text.as_bytes()[text.len().saturating_sub(8)..];
        self.tail = recent.iter().fold(self.tail, |tail, byte| (tail << 8) | u64::from(*byte));
        let Self { parser, terminal, clusters, scrollback, .. } = self;
        for function in parser.feed(text) {
            match function {
                Function::Print(text) if !text.is_ascii() => {
                    text.chars().for_each(|c| print(terminal, scrollback, clusters, c));
                }
                Function::Ed(EdScope::SavedLines) => scrollback.clear(),
                // Programs repeat a character within one row.
                Function::Rep(count) => {
                    terminal.execute_with(
                        Function::Rep(count.min(MAX_COLS)),
                        Evictions(scrollback, clusters),
                    );
                }
                function => terminal.execute_with(function, Evictions(scrollback, clusters)),
            }
        }
    }

    fn reply(&self, replies: &mut String) {
        match self.tail.to_be_bytes() {
            [.., 0x1b, b'[', b'5', b'n'] => replies.push_str("\x1b[0n"),
            [.., 0x1b, b'[', b'6', b'n'] => {
                let (col, row) = self.cursor();
                replies.extend(["\x1b[", &(row + 1).to_string(), ";", &(col + 1).to_string(), "R"]);
            }
            [.., 0x1b, b'[', b'c'] | [.., 0x1b, b'[', b'0', b'c'] => replies.push_str(IDENTITY),
            [.., 0x1b, b'[', b'>', b'c'] | [.., 0x1b, b'[', b'>', b'0', b'c'] => {
                replies.push_str("\x1b[>0;0;0c");
            }
            _ => {}
        }
    }

    /// Returns the cursor's column and row. Before a wrap, `avt` puts it after the last column.
    fn cursor(&self) -> (usize, usize) {
        let cursor = self.terminal.cursor();
        (cursor.col.min(self.size().cols - 1), cursor.row)
    }

    /// Whether the screen may have changed since the last frame.
    pub(crate) fn has_changed(&self) -> bool {
        self.is_dirty || !self.scrollback.is_empty()
    }

    /// Returns the changes since the last frame. During a flood, the scrollback is left for later.
    pub(crate) fn frame(&mut self) -> String {
        let (clear, scrollback) =
            if self.scrollback.is_flooded() { Default::default() } else { self.scrollback.take() };
        self.encode(clear, &scrollback)
    }

    /// Like [`Self::frame`], but leaves nothing for later.
    pub(crate) fn last_frame(&mut self) -> String {
        let (clear, scrollback) = self.scrollback.take();
        self.encode(clear, &scrollback)
    }

    fn encode(&mut self, clear: bool, scrollback: &[String]) -> String {
        let rows = self.terminal.screen().visible_rows();
        let rows: Vec<String> = rows.map(|row| row::encode(row, &self.clusters)).collect();
        let changed =
            rows.iter().enumerate().filter(|(index, row)| self.sent.get(*index) != Some(row));
        let changed: Vec<String> = changed.map(|(index, row)| format!("[{index},{row}]")).collect();
        let (col, row) = self.cursor();
        (self.sent, self.is_dirty) = (rows, false);
        format!(
            "{{\"height\":{},\"rows\":[{}],\"scrollback\":[{}],\"clear\":{clear},\
             \"cursor\":[{col},{row},{}],\"applicationKeys\":{},\"bracketedPaste\":{}}}",
            self.sent.len(),
            changed.join(","),
            scrollback.join(","),
            self.terminal.cursor().visible,
            self.terminal.cursor_key_app_mode(),
            self.terminal.bracketed_paste_mode(),
        )
    }
}

/// Prints a character. `avt` would give one without a width a cell of its own, so that is joined to
/// the narrow character before it, or else dropped.
fn print(terminal: &mut Terminal, scrollback: &mut Scrollback, clusters: &mut Clusters, c: char) {
    let mut printed = if Clusters::is_reserved(c) { char::REPLACEMENT_CHARACTER } else { c };
    if c.width() == Some(0) {
        let cursor = terminal.cursor();
        let cells = terminal.screen().row(cursor.row).map(Row::cells).unwrap_or_default();
        let base = cursor.col.checked_sub(1).and_then(|col| cells.get(col));
        let base = base.filter(|cell| cell.width() == 1);
        let Some(joined) = base.and_then(|cell| clusters.join(cell.char(), c)) else { return };
        // Columns start at 1 here, so this moves back by one.
        terminal.execute(Function::Cha(u16::try_from(cursor.col).unwrap_or(MAX_COLS)));
        printed = joined;
    }
    let mut buffer = [0; 4];
    let text: &str = printed.encode_utf8(&mut buffer);
    terminal.execute_with(Function::Print(text.into()), Evictions(scrollback, clusters));
}

/// Feeds `bytes` to a screen, which is resized after each NUL to the size in the next two bytes.
/// Panics if a frame is malformed. For the fuzzer and the property test.
pub fn fuzz(bytes: &[u8]) {
    let Some(mut screen) = Screen::new(Size { cols: 8, rows: 3 }) else { return };
    for part in bytes.split(|byte| *byte == 0) {
        let output = match part {
            [cols, rows, output @ ..] => {
                screen.resize(Size { cols: usize::from(cols % 24), rows: usize::from(rows % 8) });
                output
            }
            output => output,
        };
        let replies = screen.feed(output);
        assert!(
            replies.bytes().all(|byte| byte.is_ascii_digit() || b"\x1b[?>;cnR".contains(&byte))
        );
        let frame: serde_json::Value = serde_json::from_str(&screen.frame()).unwrap_or_default();
        let Size { cols, rows } = screen.size();
        assert_eq!(frame["height"], rows);
        assert!(screen.cursor().0 < cols && screen.cursor().1 < rows);
    }
}
