//! Splits the command line that the user typed. No shell is involved, because an image may have none.
//!
//! Pure: no I/O, clock or randomness.

const DEFAULT: [&str; 3] =
    ["/bin/sh", "-c", "command -v bash >/dev/null 2>&1 && exec bash; exec /bin/sh"];

/// Splits at spaces, and removes quotes and backslashes like a shell. An empty line means bash if
/// the task has it, and otherwise sh. Returns `None` if a quote is not closed.
pub(super) fn split(line: &str) -> Option<Vec<String>> {
    if line.trim().is_empty() {
        return Some(DEFAULT.map(str::to_owned).into());
    }
    let (mut words, mut word, mut quote) = (Vec::new(), None::<String>, None);
    let mut chars = line.chars().peekable();
    while let Some(c) = chars.next() {
        let literal = match (quote, c) {
            (None, c) if c.is_whitespace() => {
                words.extend(word.take());
                continue;
            }
            (None, '"' | '\'') => {
                quote = Some(c);
                None
            }
            (Some(open), c) if c == open => {
                quote = None;
                None
            }
            (None, '\\') => chars.next().or(Some(c)),
            (Some('"'), '\\') => chars.next_if(|next| "\"\\$`".contains(*next)).or(Some(c)),
            _ => Some(c),
        };
        word.get_or_insert_default().extend(literal);
    }
    words.extend(word);
    quote.is_none().then_some(words)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_are_split_like_a_shell_without_expansion() {
        let words = split(r#" psql -c 'a "b"' "\"$x\n" '' c\ d "#).unwrap();
        assert_eq!(words, ["psql", "-c", "a \"b\"", "\"$x\\n", "", "c d"]);
        assert_eq!(split(" ").unwrap(), DEFAULT);
        assert_eq!(split("echo 'a"), None);
    }
}
