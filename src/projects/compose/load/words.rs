//! Splits a command string into words as Compose does. No shell is involved.

use std::ops::Range;

use crate::Text;
use crate::project::Part;

/// The words of a command.
#[derive(Debug)]
pub(super) struct Words {
    pub words: Vec<Text>,
    /// The unquoted shell operator at which Compose stops reading.
    pub operator: Option<char>,
}

/// A word under construction. Adjacent characters are copied at once, so that the value of a
/// variable stays one part.
struct Word<'a> {
    source: &'a Text,
    text: Option<Text>,
    pending: Range<usize>,
}

impl Word<'_> {
    fn flush(&mut self) -> &mut Text {
        let text = self.text.get_or_insert_with(|| Text::literal("", &self.source.location));
        text.append(&self.source.slice(std::mem::take(&mut self.pending)));
        text
    }

    fn keep(&mut self, at: usize, c: char) {
        if self.pending.is_empty() || self.pending.end != at {
            self.flush();
            self.pending.start = at;
        }
        self.pending.end = at + c.len_utf8();
    }

    fn finish(&mut self) -> Option<Text> {
        self.text.as_ref()?;
        self.flush();
        self.text.take()
    }
}

/// Returns `None` if a quote or parenthesis is unbalanced.
pub(super) fn split(source: &Text) -> Option<Words> {
    let text = source.as_str();
    let mut word = Word { source, text: None, pending: 0..0 };
    let (mut words, mut operator, mut closer) = (Vec::new(), None, None);
    let mut chars = text.char_indices();
    while let Some((at, c)) = chars.next() {
        match (closer, c) {
            (Some('\''), '\'') | (Some('"'), '"') => closer = None,
            (Some('\''), _) => word.keep(at, c),
            (_, '\\') => match chars.next()? {
                (_, 'n') => word.flush().push(Part::Literal("\n")),
                (_, 't') => word.flush().push(Part::Literal("\t")),
                (at, c) => word.keep(at, c),
            },
            (Some(end), _) => {
                word.keep(at, c);
                closer = closer.filter(|_| c != end);
            }
            (None, ' ' | '\t' | '\r' | '\n') => words.extend(word.finish()),
            (None, '"' | '\'') => {
                word.flush();
                closer = Some(c);
            }
            (None, '`' | '(') if c == '`' || text[..at].ends_with('$') => {
                word.keep(at, c);
                closer = Some(if c == '`' { c } else { ')' });
            }
            (None, '(' | ')') => return None,
            (None, ';' | '&' | '|' | '<' | '>') => {
                let is_descriptor = |word: &Text| c == '>' && word.as_str().parse::<u32>().is_ok();
                words.extend(word.finish().filter(|word| !is_descriptor(word)));
                operator = Some(c);
                break;
            }
            (None, _) => word.keep(at, c),
        }
    }
    words.extend(word.finish());
    closer.is_none().then_some(Words { words, operator })
}
