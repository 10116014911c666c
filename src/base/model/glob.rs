//! Wildcard matching. Pure: no I/O, clock or randomness.

/// Whether `text` matches `pattern`, in which `*` matches any sequence and `?` any single byte. The
/// worst-case time is proportional to the product of the two lengths.
pub fn matches(pattern: &str, text: &str) -> bool {
    let (pattern, text) = (pattern.as_bytes(), text.as_bytes());
    let (mut next, mut at) = (0, 0);
    // Backtracking point: the pattern position after the last star, and the text position last
    // tried.
    let mut star = None;
    while let Some(byte) = text.get(at) {
        match pattern.get(next) {
            Some(b'*') => {
                next += 1;
                star = Some((next, at));
            }
            Some(literal) if *literal == b'?' || literal == byte => (next, at) = (next + 1, at + 1),
            Some(_) | None => {
                let Some((after, tried)) = star else { return false };
                (next, at) = (after, tried + 1);
                star = Some((after, tried + 1));
            }
        }
    }
    pattern[next..].iter().all(|byte| *byte == b'*')
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::matches;

    #[test]
    fn wildcards_match() {
        for (pattern, text, expected) in [
            ("dc1", "dc1", true),
            ("dc?", "dc1", true),
            ("dc?", "dc", false),
            ("*", "", true),
            ("AWS_*", "AWS_KEY", true),
            ("AWS_*", "HOME", false),
            ("*_TOKEN", "MY_TOKEN", true),
            ("*PASS*", "DB_PASSWORD", true),
            ("a*b*c", "a-b-b-c", true),
            ("a*b*c", "a-b-b-c-", false),
            ("", "a", false),
        ] {
            assert_eq!(matches(pattern, text), expected, "{pattern} {text}");
        }
        assert!(!matches(&"*a".repeat(1000), &"a".repeat(999)));
    }

    /// Naive reference implementation.
    fn naive_match(pattern: &[u8], text: &[u8]) -> bool {
        match (pattern.split_first(), text.split_first()) {
            (None, None) => true,
            (Some((b'*', rest)), _) => {
                (0..=text.len()).any(|from| naive_match(rest, &text[from..]))
            }
            (Some((b'?', rest)), Some((_, text))) => naive_match(rest, text),
            (Some((a, rest)), Some((b, text))) => a == b && naive_match(rest, text),
            (None, Some(_)) | (Some(_), None) => false,
        }
    }

    proptest! {
        #[test]
        fn agrees_with_the_naive_implementation(pattern in "[ab*?]{0,8}", text in "[ab]{0,10}") {
            let defined = naive_match(pattern.as_bytes(), text.as_bytes());
            prop_assert_eq!(matches(&pattern, &text), defined);
        }
    }
}
