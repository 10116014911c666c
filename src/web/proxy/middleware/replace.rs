//! Replaces the matches of a job's pattern in a client's URL, in bounded memory.

use stead_routes::rule::Pattern;

const MAX_RESULT_BYTES: usize = 256 << 10;

/// Returns `None` if the result could exceed the limit.
pub(super) fn replace_all(pattern: &Pattern, text: &str, replacement: &str) -> Option<String> {
    let references = replacement.matches('$').count();
    let (mut result, mut end) = (String::new(), 0);
    for groups in pattern.regex().captures_iter(text) {
        let whole = groups.get(0)?;
        if result.len() + replacement.len() + references * whole.len() > MAX_RESULT_BYTES {
            return None;
        }
        result.push_str(&text[end..whole.start()]);
        groups.expand(replacement, &mut result);
        end = whole.end();
    }
    Some(result + &text[end..])
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    #[test]
    fn a_huge_result_is_refused() {
        let text = "a".repeat(1_000);
        for (pattern, replacement) in [("a", "b".repeat(1_000)), ("a+", "$0".repeat(1_000))] {
            assert_eq!(replace_all(&Pattern::new(pattern).unwrap(), &text, &replacement), None);
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), cases: 64, ..ProptestConfig::default() })]

        #[test]
        fn a_small_result_equals_that_of_the_library(
            pattern in r"\^?(a|\(b\*\)|/|\(\.\)){1,3}",
            text in "[ab/é]{0,8}",
            replacement in r"(x|\$0|\$\{1\}|\$\$){0,3}",
        ) {
            let pattern = Pattern::new(&pattern).unwrap();
            let expected = pattern.regex().replace_all(&text, replacement.as_str()).into_owned();
            prop_assert_eq!(replace_all(&pattern, &text, &replacement), Some(expected));
        }
    }
}
