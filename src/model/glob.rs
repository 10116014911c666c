//! Wildcard matching. Pure: no I/O, clock or randomness.

/// Whether `text` matches `pattern`, in which `*` matches any sequence and `?` any single byte. The
/// worst-case time is proportional to the product of the two lengths.
pub fn fits(pattern: &str, text: &str) -> bool {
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
            Some(wanted) if *wanted == b'?' || wanted == byte => (next, at) = (next + 1, at + 1),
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

    use super::fits;

    #[test]
    fn wildcards_stand_for_characters() {
        for (pattern, text, fitting) in [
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
            assert_eq!(fits(pattern, text), fitting, "{pattern} {text}");
        }
        assert!(!fits(&"*a".repeat(1000), &"a".repeat(999)));
    }

    /// Naive reference implementation.
    fn plainly(pattern: &[u8], text: &[u8]) -> bool {
        match (pattern.split_first(), text.split_first()) {
            (None, None) => true,
            (Some((b'*', rest)), _) => (0..=text.len()).any(|from| plainly(rest, &text[from..])),
            (Some((b'?', rest)), Some((_, text))) => plainly(rest, text),
            (Some((a, rest)), Some((b, text))) => a == b && plainly(rest, text),
            (None, Some(_)) | (Some(_), None) => false,
        }
    }

    proptest! {
        #[test]
        fn it_is_as_defined(pattern in "[ab*?]{0,8}", text in "[ab]{0,10}") {
            let defined = plainly(pattern.as_bytes(), text.as_bytes());
            prop_assert_eq!(fits(&pattern, &text), defined);
        }
    }
}
