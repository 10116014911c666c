//! Rewrites HCL 1 forms that Nomad configurations use: quoted names (`"user.denylist" = ""`),
//! comma-separated settings (`ports { http = 1, rpc = 2 }`) and hexadecimal numbers.
//!
//! Each replacement has the same length as the original, so byte offsets stay valid.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

/// Rewritten text, with the original quoted names by byte offset.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct RewrittenSource {
    pub(super) text: String,
    pub(super) names: BTreeMap<usize, String>,
}

/// Content of the innermost bracket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LexState {
    /// Settings and blocks, each at the start of a line.
    Body,
    Value,
}

/// Replaces quoted names with placeholder identifiers, and commas between settings with newlines.
pub(super) fn rewrite(text: &str) -> RewrittenSource {
    let (mut rewrite, mut names) = (text.to_owned(), BTreeMap::new());
    let (mut states, mut at_line_start, mut last) = (vec![LexState::Body], true, ' ');
    let mut at = 0;
    while let Some(next) = text[at..].chars().next() {
        let rest = &text[at..];
        let state = states.last().copied().unwrap_or(LexState::Body);
        let length = token_length(rest);
        match next {
            '\n' => at_line_start = state == LexState::Body,
            _ if next.is_whitespace() || is_comment(rest) => {}
            '"' if at_line_start
                && state == LexState::Body
                && length > 2
                && rest[..length].ends_with('"') =>
            {
                rewrite.replace_range(at..at + length, &placeholder(names.len(), length));
                let name = serde_json::from_str::<String>(&rest[..length]);
                names.insert(at, name.unwrap_or_else(|_| rest[1..length - 1].to_owned()));
                at_line_start = false;
            }
            '{' => {
                let is_value = state == LexState::Value || last == '=';
                states.push(if is_value { LexState::Value } else { LexState::Body });
                at_line_start = !is_value;
            }
            ',' if state == LexState::Body => {
                rewrite.replace_range(at..=at, "\n");
                at_line_start = true;
            }
            '0' if matches!(last, '=' | '[' | ',') => {
                if let Some(decimal) = hex_as_decimal(rest) {
                    rewrite.replace_range(at..at + decimal.len(), &decimal);
                }
                at_line_start = false;
            }
            '[' | '(' => states.push(LexState::Value),
            '}' | ']' | ')' => drop(states.pop()),
            _ => at_line_start = false,
        }
        if !next.is_whitespace() && !is_comment(rest) {
            last = next;
        }
        at += length;
    }
    RewrittenSource { text: rewrite, names }
}

/// Converts the hexadecimal number at the start of `rest`, padded to its original length.
fn hex_as_decimal(rest: &str) -> Option<String> {
    let digits = rest.strip_prefix("0x")?.split(|c: char| !c.is_ascii_alphanumeric()).next()?;
    // The decimal form of a 32-bit number is at most two digits longer.
    let (number, width) = (u32::from_str_radix(digits, 16).ok()?, digits.len() + 2);
    Some(format!("{number:<width$}"))
}

fn is_comment(rest: &str) -> bool {
    ["#", "//", "/*"].iter().any(|begin| rest.starts_with(begin))
}

/// Returns the length of the string, comment or heredoc at the start of `rest`, or else of its
/// first character.
fn token_length(rest: &str) -> usize {
    let first = rest.chars().next().map_or(0, char::len_utf8);
    let until = |end: &str| rest.find(end).map_or(rest.len(), |at| at + end.len());
    if rest.starts_with('#') || rest.starts_with("//") {
        // Exclude the newline.
        return rest.find('\n').unwrap_or(rest.len());
    }
    if rest.starts_with("/*") {
        return until("*/");
    }
    if let Some(text) = rest.strip_prefix('"') {
        let mut is_escaped = false;
        let end = text.find(|c: char| {
            let ends = (c == '"' && !is_escaped) || c == '\n';
            is_escaped = c == '\\' && !is_escaped;
            ends
        });
        return end.map_or(rest.len(), |end| end + 2).min(rest.len());
    }
    let heredoc = rest.strip_prefix("<<").map(|text| text.strip_prefix('-').unwrap_or(text));
    let tag = heredoc.and_then(|text| text.lines().next()).map(str::trim);
    if let Some(tag) =
        tag.filter(|tag| !tag.is_empty() && tag.chars().all(|c| c.is_alphanumeric() || c == '_'))
    {
        let mut length = 0;
        for (number, line) in rest.split_inclusive('\n').enumerate() {
            length += line.len();
            if number > 0 && line.trim() == tag {
                return length - usize::from(line.ends_with('\n'));
            }
        }
        return rest.len();
    }
    first
}

/// Returns a unique identifier of exactly `length` bytes.
fn placeholder(number: usize, length: usize) -> String {
    let digits: String = format!("q{number:x}").chars().take(length).collect();
    format!("{digits:_<length$}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(text: &str) -> Vec<String> {
        let rewrite = rewrite(text);
        assert_eq!(rewrite.text.len(), text.len());
        rewrite.names.into_values().collect()
    }

    #[test]
    fn only_names_of_settings_and_blocks_are_replaced() {
        let text = "\"client\" {\n  options { \"a.b\" = \"c\" }\n  \"d\" = { \"e\" = \"f\" }\n  host_volume \"g\" {}\n}\n";
        assert_eq!(names(text), ["client", "a.b", "d"]);
        assert!(names("a = [\n  \"b\",\n  \"c\"\n]\n").is_empty());
        assert!(names("# \"a\" = 1\n/*\n\"b\" = 1\n*/\nc = <<END\n\"d\" = 1\nEND\n").is_empty());
        assert_eq!(names("a = <<-END\n  x\n  END\n\"b\" = 1"), ["b"]);
    }

    #[test]
    fn unterminated_input_does_not_panic() {
        for text in [
            "\"",
            "\"a",
            "\"a\\",
            "<<",
            "<<A",
            "/*",
            "}}}\"a\"=1",
            "\"ä\" = 1",
            "a = \"\n\"b\" = 1",
        ] {
            names(text);
        }
    }
}
