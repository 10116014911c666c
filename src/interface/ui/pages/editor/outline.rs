//! Finds the lines of the blocks and attributes in HCL.
//!
//! This is not a parser: it accepts any text, and sees only the first item on each line. Its result
//! is used to point at lines, never to decide what a job means.
//!
//! Pure: no I/O, clock or randomness.

use std::ops::RangeInclusive;

/// A block or an attribute.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Item<'a> {
    pub(super) name: &'a str,
    /// The first label of a block, or an empty string.
    pub(super) label: &'a str,
    /// Number of enclosing brackets.
    pub(super) depth: usize,
    /// Line numbers start at 1.
    pub(super) lines: RangeInclusive<usize>,
}

/// The constructs that are open between two lines.
#[derive(Debug, Default)]
struct Scanner<'a> {
    depth: usize,
    heredoc: Option<&'a str>,
    is_in_comment: bool,
}

/// Returns the items in the order in which they start.
pub(super) fn outline(text: &str) -> Vec<Item<'_>> {
    let (mut items, mut open) = (Vec::<Item<'_>>::new(), Vec::new());
    let mut scanner = Scanner::default();
    for (line, number) in text.lines().zip(1..) {
        if let Some((name, label)) = head(line).filter(|_| scanner.is_in_code()) {
            open.push(items.len());
            items.push(Item { name, label, depth: scanner.depth, lines: number..=number });
        }
        scanner.advance(line);
        let is_closed = |item: &Item<'_>| scanner.is_in_code() && item.depth >= scanner.depth;
        while let Some(position) = open.pop_if(|position| is_closed(&items[*position])) {
            items[position].lines = *items[position].lines.start()..=number;
        }
    }
    items
}

pub(super) fn is_name_char(c: char) -> bool {
    c.is_alphanumeric() || matches!(c, '_' | '-')
}

fn split_name(text: &str) -> (&str, &str) {
    text.split_at(text.find(|c| !is_name_char(c)).unwrap_or(text.len()))
}

/// Returns the name and the label of the item that starts on a line.
fn head(line: &str) -> Option<(&str, &str)> {
    let (name, rest) = split_name(line.trim_start());
    let rest = rest.trim_start();
    let label = match rest.chars().next().filter(|_| !name.is_empty())? {
        '=' | '{' => "",
        '"' => rest[1..].split_once('"')?.0,
        _ => Some(split_name(rest)).filter(|(_, rest)| rest.trim_start().starts_with('{'))?.0,
    };
    Some((name, label))
}

impl<'a> Scanner<'a> {
    fn is_in_code(&self) -> bool {
        self.heredoc.is_none() && !self.is_in_comment
    }

    fn advance(&mut self, line: &'a str) {
        if let Some(delimiter) = self.heredoc {
            self.heredoc = (line.trim() != delimiter).then_some(delimiter);
            return;
        }
        let (bytes, mut position, mut is_quoted) = (line.as_bytes(), 0, false);
        while let Some(rest) = bytes.get(position..).filter(|rest| !rest.is_empty()) {
            match rest {
                [b'*', b'/', ..] if self.is_in_comment => {
                    (self.is_in_comment, position) = (false, position + 1);
                }
                _ if self.is_in_comment => {}
                [b'"', ..] => is_quoted = !is_quoted,
                [b'\\', ..] if is_quoted => position += 1,
                _ if is_quoted => {}
                [b'#', ..] | [b'/', b'/', ..] => return,
                [b'/', b'*', ..] => (self.is_in_comment, position) = (true, position + 1),
                [b'<', b'<', ..] => {
                    self.heredoc = Some(line[position + 2..].trim().trim_start_matches('-'));
                    return;
                }
                [b'{' | b'[' | b'(', ..] => self.depth += 1,
                [b'}' | b']' | b')', ..] => self.depth = self.depth.saturating_sub(1),
                _ => {}
            }
            position += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    #[test]
    fn strings_comments_and_heredocs_hold_no_items() {
        let text = "job \"a\" {\n  x = \"}\\\"\" # }\n  /*\n  y = 1 */\n  z = <<-E\n  w {\n  E\n  \
                    group b {\n  }\n}\n";
        let items = outline(text).into_iter().map(|item| (item.name, item.label, item.lines));
        let expected =
            [("job", "a", 1..=10), ("x", "", 2..=2), ("z", "", 5..=7), ("group", "b", 8..=9)];
        assert_eq!(items.collect::<Vec<_>>(), expected);
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn items_lie_within_any_text(text in "(a|é| |=|\"|\\\\|\\{|\\}|<<|/\\*|\\*/|#|\n){0,60}") {
            for item in outline(&text) {
                prop_assert!(!item.lines.is_empty() && *item.lines.end() <= text.lines().count());
            }
        }
    }
}
