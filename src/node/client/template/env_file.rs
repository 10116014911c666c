//! Reads the variables from the output of a template with `env = true`.

use stead_sys::text;
use stead_template::environment::{Options, parse_with};

type Variables = Vec<(String, String)>;

/// Parses a rendered file, into which the template may have inserted `secrets`.
///
/// Without `safe_defaults`, a file that version 0.1.0 accepted keeps its meaning, with a warning if
/// that differs from the current one.
pub(super) fn variables(
    destination: &str,
    bytes: &[u8],
    secrets: &[&str],
    safe_defaults: bool,
) -> Result<Variables, String> {
    let strict = parse(bytes, Options { secrets, is_lenient: false });
    if safe_defaults {
        return strict;
    }
    let lenient = parse(bytes, Options { secrets, is_lenient: true })?;
    if strict.as_ref() != Ok(&lenient) {
        let change =
            strict.err().unwrap_or_else(|| "an unquoted `#` is read differently".to_owned());
        tracing::warn!(destination, change, "env template will change with `safe_defaults = true`");
    }
    Ok(lenient)
}

/// Parses the file that an earlier pass rendered from the template `source`. Its secrets are not
/// known, so the result is `None` if a comment after a value could be the rest of a secret.
pub(super) fn stored_variables(
    bytes: &[u8],
    source: &str,
    safe_defaults: bool,
) -> Option<Variables> {
    let variables = parse(bytes, Options { secrets: &[], is_lenient: !safe_defaults }).ok()?;
    let has_inserted_comment = |line: &str| {
        let starts_comment = |at: &usize| {
            let before = parse_with(&line[..*at], Options::default());
            before.is_ok_and(|variables| !variables.is_empty())
        };
        // Counting is cheaper than parsing the line once for each of many signs.
        let mut signs = line.match_indices('#').map(|(at, _)| at);
        line.matches('#').count() > 64
            || signs.find(starts_comment).is_some_and(|at| !source.contains(&line[at..]))
    };
    let text = String::from_utf8_lossy(bytes);
    let mut assignments = text.lines().filter(|line| !line.trim_start().starts_with('#'));
    (!safe_defaults || !assignments.any(has_inserted_comment)).then_some(variables)
}

fn parse(bytes: &[u8], options: Options<'_>) -> Result<Variables, String> {
    let error = match text::decode(bytes) {
        Ok(text) => return parse_with(&text, options),
        Err(error) => error,
    };
    // Invalid bytes in a comment do no harm.
    let is_intact = |(_, value): &(String, String)| !value.contains(char::REPLACEMENT_CHARACTER);
    match parse_with(&String::from_utf8_lossy(bytes), options) {
        Ok(variables) if options.is_lenient || variables.iter().all(is_intact) => Ok(variables),
        Ok(_) | Err(_) => Err(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn value(bytes: &[u8], safe_defaults: bool) -> Result<String, String> {
        variables("e", bytes, &[], safe_defaults).map(|mut all| all.remove(0).1)
    }

    #[test]
    fn a_value_is_never_changed_by_decoding() {
        assert_eq!(value(b"\xff\xfeA\0=\0\xe9\0", true).as_deref(), Ok("é"));
        assert_eq!(value(b"# caf\xe9\nA=1", true).as_deref(), Ok("1"));
        assert!(value(b"A=caf\xe9", true).unwrap_err().contains("not valid UTF-8"));
    }

    #[test]
    fn an_upgraded_node_keeps_the_old_meaning() {
        assert_eq!(value(b"A=a#b", true).as_deref(), Ok("a"));
        assert_eq!(value(b"A=a#b", false).as_deref(), Ok("a#b"));
    }

    #[test]
    fn a_stored_file_is_not_used_if_a_secret_could_be_cut_short() {
        let source = "A={{ .pw }} # note\n";
        assert_eq!(stored_variables(b"A=a#b # note\n", source, true), None);
        let expected = vec![("A".to_owned(), "a#b".to_owned())];
        assert_eq!(stored_variables(b"A=\"a#b\" # note\n", source, true), Some(expected));
    }
}
