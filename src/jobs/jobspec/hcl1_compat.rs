//! Support for nested blocks on one line, which HCL 1 allows and HCL 2 forbids: `plugin "raw_exec"
//! { config { enabled = true } }`. Pure: no I/O, clock or randomness.

/// Lexical context of a byte.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LexState<'a> {
    Code,
    Quotes,
    /// Ends at the newline.
    Comment,
    /// Ends at `*/`.
    LongComment,
    /// Ends at a line that holds only this marker.
    Heredoc(&'a str),
}

/// Replaces the space just inside each brace with a newline. Byte offsets are preserved.
pub fn spread(text: &str) -> String {
    let mut spread = text.to_owned().into_bytes();
    let mut state = LexState::Code;
    let mut at = 0;
    while at < text.len() {
        let rest = &text.as_bytes()[at..];
        let (next, length) = match state {
            LexState::Code => {
                let space = match rest {
                    [b'{', b' ', ..] => Some(at + 1),
                    [b' ', b'}', ..] => Some(at),
                    _ => None,
                };
                if let Some(space) = space {
                    spread[space] = b'\n';
                }
                code(text, at)
            }
            LexState::Quotes if rest.starts_with(b"\\") => (state, 2),
            LexState::Quotes if rest.starts_with(b"\"") => (LexState::Code, 1),
            LexState::Comment if rest.starts_with(b"\n") => (LexState::Code, 1),
            LexState::LongComment if rest.starts_with(b"*/") => (LexState::Code, 2),
            LexState::Heredoc(word) => {
                let line = rest.split_inclusive(|byte| *byte == b'\n').next().unwrap_or_default();
                let ends = line.trim_ascii() == word.as_bytes();
                (if ends { LexState::Code } else { state }, line.len().max(1))
            }
            LexState::Quotes | LexState::Comment | LexState::LongComment => (state, 1),
        };
        (state, at) = (next, at + length);
    }
    // Only ASCII spaces were replaced, so the text is still UTF-8.
    String::from_utf8(spread).unwrap_or_else(|_| text.to_owned())
}

/// Returns the context that starts at `at`, and the length of its opening delimiter.
fn code(text: &str, at: usize) -> (LexState<'_>, usize) {
    let rest = &text.as_bytes()[at..];
    match rest {
        [b'"', ..] => (LexState::Quotes, 1),
        [b'#', ..] => (LexState::Comment, 1),
        [b'/', b'/', ..] => (LexState::Comment, 2),
        [b'/', b'*', ..] => (LexState::LongComment, 2),
        [b'<', b'<', ..] => {
            let line = text.get(at + 2..).unwrap_or_default();
            let line = line.split_inclusive('\n').next().unwrap_or_default();
            (LexState::Heredoc(line.trim_start_matches('-').trim()), 2 + line.len())
        }
        _ => (LexState::Code, 1),
    }
}

#[cfg(test)]
mod tests {
    use super::spread;

    #[test]
    fn only_code_is_spread() {
        assert_eq!(spread("a { b { c = 1 } }"), "a {\nb {\nc = 1\n}\n}");
        for kept in [
            "a = \"{ \\\" } \"\n",
            "# { x }\n",
            "/* { x } */",
            "// { x }",
            "a = <<-EOF\n { x } \n  EOF\n",
            "é = \"ü { \"",
            "a = <<",
        ] {
            assert_eq!(spread(kept), kept);
        }
        assert_eq!(spread("a = <<E\n{ x }\nE\nb { }"), "a = <<E\n{ x }\nE\nb {\n}");
    }
}
