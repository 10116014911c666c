//! Turns one line of terminal output into styled text.
//!
//! Colours and text attributes are kept. Text after a carriage return replaces the line, as in a
//! progress bar. All other control sequences are dropped.
//!
//! Pure: no I/O, clock or randomness.

use serde_json::{Value, json};
use vte::{Params, Parser, Perform};

/// Marks a colour as `0xRRGGBB`. Smaller colours are indexes into the palette of 16.
const RGB: u32 = 1 << 24;
/// Maximum number of style changes in a line. The rest keeps the last style.
const MAX_SPANS: usize = 256;

const BOLD: u8 = 1;
const DIM: u8 = 2;
const ITALIC: u8 = 4;
const UNDERLINE: u8 = 8;
const INVERSE: u8 = 16;
const STRIKE: u8 = 32;

/// The state that SGR sequences set.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Style {
    foreground: Option<u32>,
    background: Option<u32>,
    flags: u8,
}

/// A line without control characters other than tabs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Line {
    spans: Vec<(Style, String)>,
}

impl Line {
    /// Parses a line without its line feed. `style` is carried from line to line.
    pub(super) fn parse(text: &str, style: &mut Style) -> Self {
        if !text.contains(char::is_control) {
            return Self { spans: vec![(*style, text.to_owned())] };
        }
        let mut builder = Builder { line: Self::default(), style, is_at_start: false };
        // A new parser for each line, so that an unterminated sequence hides no later lines.
        Parser::new().advance(&mut builder, text.as_bytes());
        builder.line
    }

    pub(super) fn add_note(&mut self, note: &str) {
        self.spans.push((Style { flags: DIM | ITALIC, ..Style::default() }, note.to_owned()));
    }

    pub(crate) fn text(&self) -> String {
        self.spans.iter().map(|(_, text)| text.as_str()).collect()
    }

    /// Returns a string for plain text, and otherwise `[text, foreground, background, flags]` for
    /// each span.
    pub(super) fn into_json(self) -> Value {
        if self.spans.iter().all(|(style, _)| *style == Style::default()) {
            return self.text().into();
        }
        let span = |(style, text): (Style, String)| {
            json!([text, style.foreground, style.background, style.flags])
        };
        self.spans.into_iter().map(span).collect()
    }
}

struct Builder<'a> {
    line: Line,
    style: &'a mut Style,
    /// Whether the cursor has returned to the first column.
    is_at_start: bool,
}

impl Builder<'_> {
    fn write(&mut self, c: char) {
        let spans = &mut self.line.spans;
        if std::mem::take(&mut self.is_at_start) {
            spans.clear();
        }
        let is_full = spans.len() >= MAX_SPANS;
        match spans.last_mut() {
            Some((style, text)) if is_full || style == self.style => text.push(c),
            _ => spans.push((*self.style, c.to_string())),
        }
    }
}

impl Perform for Builder<'_> {
    fn print(&mut self, c: char) {
        if !c.is_control() {
            self.write(c);
        }
    }

    fn execute(&mut self, byte: u8) {
        match byte {
            b'\t' => self.write('\t'),
            b'\r' => self.is_at_start = true,
            0x08 => {
                self.line.spans.last_mut().and_then(|(_, text)| text.pop());
                self.line.spans.pop_if(|(_, text)| text.is_empty());
            }
            _ => {}
        }
    }

    fn csi_dispatch(&mut self, params: &Params, intermediates: &[u8], _: bool, action: char) {
        let first = params.iter().flatten().next().copied().unwrap_or(0);
        match (intermediates, action, first) {
            ([], 'm', _) => self.style.apply(params),
            ([], 'G', 0 | 1) | ([], 'K', 2) => self.is_at_start = true,
            _ => {}
        }
    }
}

impl Style {
    fn apply(&mut self, params: &Params) {
        let mut params = params.iter();
        while let Some([code, own @ ..]) = params.next() {
            // The arguments of a colour follow after colons or after semicolons.
            let mut extended = || match own {
                [] => colour(params.by_ref().flatten().copied()),
                [2, _, r, g, b, ..] => colour([2, *r, *g, *b].into_iter()),
                _ => colour(own.iter().copied()),
            };
            match u32::from(*code) {
                0 => *self = Self::default(),
                1 => self.flags |= BOLD,
                2 => self.flags |= DIM,
                3 => self.flags |= ITALIC,
                4 if own == [0] => self.flags &= !UNDERLINE,
                4 | 21 => self.flags |= UNDERLINE,
                7 => self.flags |= INVERSE,
                9 => self.flags |= STRIKE,
                22 => self.flags &= !(BOLD | DIM),
                23 => self.flags &= !ITALIC,
                24 => self.flags &= !UNDERLINE,
                27 => self.flags &= !INVERSE,
                29 => self.flags &= !STRIKE,
                code @ 30..=37 => self.foreground = Some(code - 30),
                38 => self.foreground = extended(),
                39 => self.foreground = None,
                code @ 40..=47 => self.background = Some(code - 40),
                48 => self.background = extended(),
                49 => self.background = None,
                // The colour of the underline is not shown, but its arguments must be consumed.
                58 => {
                    extended();
                }
                code @ 90..=97 => self.foreground = Some(code - 82),
                code @ 100..=107 => self.background = Some(code - 92),
                _ => {}
            }
        }
    }
}

/// Reads `5, index` or `2, red, green, blue`.
fn colour(mut arguments: impl Iterator<Item = u16>) -> Option<u32> {
    let mut next = || arguments.next().map(|value| u32::from(value.min(255)));
    let [red, green, blue] = match next()? {
        2 => [next()?, next()?, next()?],
        5 => match next()? {
            index @ ..16 => return Some(index),
            index @ 16..232 => [36, 6, 1].map(|step| match (index - 16) / step % 6 {
                0 => 0,
                level => 55 + 40 * level,
            }),
            index => [8 + 10 * (index - 232); 3],
        },
        _ => return None,
    };
    Some(RGB | (red << 16) | (green << 8) | blue)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Value {
        Line::parse(text, &mut Style::default()).into_json()
    }

    #[test]
    fn colours_and_attributes_become_spans() {
        let spans = json!([["a", null, null, 0], ["b", 1, 12, BOLD], ["c", null, 12, 0]]);
        assert_eq!(parse("a\x1b[1;31;104mb\x1b[22;39mc\x1b[m"), spans);
        for code in ["38;5;208", "38:5:208", "38;2;255;135;0", "38:2::255:135:0", "58;5;1;38;5;208"]
        {
            assert_eq!(parse(&format!("\x1b[{code}mx")), json!([["x", RGB | 0xff_87_00, null, 0]]));
        }
    }

    #[test]
    fn other_control_sequences_leave_only_text() {
        for (raw, text) in [
            ("10%\r20%\rdone\r\x1b[0m", "done"),
            ("old\x1b[2K\x1b[1Gnew", "new"),
            ("ab\x08c\x07\x00\x7f\td", "ac\td"),
            ("\x1b]8;;https://a.example\x1b\\link\x1b]8;;\x07\x1b[2J\x1b[?25l", "link"),
            ("a\x1b]0;never ends", "a"),
        ] {
            assert_eq!(parse(raw), json!(text), "{raw:?}");
        }
    }
}
