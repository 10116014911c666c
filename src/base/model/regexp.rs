//! Regular expressions from users, with estimates of their cost. Filters, job files and templates
//! charge these to their step budgets, in which a step is roughly 100 ns.
//!
//! Pure: no I/O, clock or randomness.

use regex::{Regex, RegexBuilder};

/// Maximum length of a pattern, in bytes.
pub const MAX_PATTERN_BYTES: usize = 16 << 10;

/// Size limits that are tried in turn, because the library does not report the compiled size.
const SIZE_CLASSES: [usize; 3] = [16 << 10, 256 << 10, 2 << 20];

/// A compiled regular expression.
#[derive(Debug, Clone)]
pub struct Pattern {
    regex: Regex,
    /// Upper bound of the compiled size, in bytes.
    size: usize,
    /// Estimate of the number of states that a search tracks at once.
    width: usize,
}

/// Returns the steps to charge before `text` is compiled.
///
/// Unicode classes, and classes under the `i` flag, are expanded before any size limit applies.
pub fn parse_cost(text: &str) -> usize {
    let flags = text.split("(?").skip(1).map(|rest| rest.split([':', ')']).next().unwrap_or(rest));
    let ignores_case = flags.filter(|flags| flags.len() < 10).any(|flags| flags.contains('i'));
    let unicode = text.matches("\\p").count() + text.matches("\\P").count();
    let folded = if ignores_case { unicode + text.matches('[').count() } else { 0 };
    10 * text.len() + 500 * unicode + 10_000 * folded
}

impl Pattern {
    /// Compiles `text` into at most `max_size` bytes.
    pub fn new(text: &str, max_size: usize) -> Result<Self, regex::Error> {
        if text.len() > MAX_PATTERN_BYTES {
            let reason = format!("the pattern is longer than {MAX_PATTERN_BYTES} bytes");
            return Err(regex::Error::Syntax(reason));
        }
        let compile = |size: usize| {
            let regex = RegexBuilder::new(text).size_limit(size).build()?;
            let counts = text.split('{').skip(1).filter_map(|rest| {
                let counts = rest.split_once('}')?.0.split(',');
                counts.filter_map(|count| count.parse::<usize>().ok()).max()
            });
            let unrolled =
                counts.fold(text.len(), |width, count| width.saturating_mul(count.max(1)));
            Ok(Self { regex, size, width: unrolled.min(size / 32).max(text.len()) })
        };
        for size in SIZE_CLASSES.into_iter().filter(|size| *size < max_size) {
            match compile(size) {
                Err(regex::Error::CompiledTooBig(_)) => {}
                result => return result,
            }
        }
        compile(max_size)
    }

    /// Returns the compiled expression.
    pub fn regex(&self) -> &Regex {
        &self.regex
    }

    /// Returns an upper bound of the compiled size, in bytes.
    pub fn size(&self) -> usize {
        self.size
    }

    /// Returns the steps of one search through `length` bytes.
    pub fn search_cost(&self, length: usize) -> usize {
        self.width.saturating_mul(length) / 256
    }

    /// Returns the steps of finding one more match, with `remaining` bytes after the previous one.
    /// Each search may have to read all of them.
    pub fn match_cost(remaining: usize) -> usize {
        1 + remaining / 2048
    }

    /// Replaces every match. `$1` and `${name}` in `replacement` refer to capture groups.
    ///
    /// Before each replacement is built, `check` receives an upper bound of the result's length so
    /// far and the steps of the replacement. Its error stops the function.
    pub fn replace_all<E>(
        &self,
        text: &str,
        replacement: &str,
        mut check: impl FnMut(usize, usize) -> Result<(), E>,
    ) -> Result<String, E> {
        let references = replacement.replace("$$", "").matches('$').count();
        let (mut out, mut end) = (String::new(), 0);
        for captures in self.regex.captures_iter(text) {
            let Some(whole) = captures.get(0) else { continue };
            out.push_str(&text[end..whole.start()]);
            end = whole.end();
            // No group is longer than the whole match.
            let length = whole.len().saturating_mul(references).saturating_add(replacement.len());
            let steps = Self::match_cost(text.len() - end) + replacement.len() / 64 + references;
            check(out.len().saturating_add(length), steps)?;
            captures.expand(replacement, &mut out);
        }
        out.push_str(&text[end..]);
        Ok(out)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    #[test]
    fn costs_grow_with_the_compiled_pattern() {
        let compile = |text| Pattern::new(text, 2 << 20).unwrap();
        let (small, large) = (compile("^web-[0-9]+$"), compile("(a{100}){100}"));
        assert!(large.size() > small.size());
        assert!(large.search_cost(1000) > 100 * small.search_cost(1000));
        assert!(parse_cost(r"(?i)[\x00-\x{10FFFF}]") > 10 * parse_cost(r"[\x00-\x{10FFFF}]"));
        assert!(Pattern::new("(a{1000}){1000}", 2 << 20).is_err());
        assert!(Pattern::new(&"a".repeat(MAX_PATTERN_BYTES + 1), 2 << 20).is_err());
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn replacement_matches_the_library_and_stays_within_its_bound(
            pattern in r"(\(a\*\)|b|\(\.\)|c\?){1,3}",
            text in "[abcé]{0,12}",
            replacement in r"(\$|\$1|\$\{0\}|x){0,5}",
        ) {
            let pattern = Pattern::new(&pattern, 1 << 20).unwrap();
            let mut bound = 0;
            let replaced = pattern.replace_all(&text, &replacement, |length, _| {
                bound = length;
                Ok::<(), ()>(())
            });
            let expected = pattern.regex().replace_all(&text, replacement.as_str());
            prop_assert!(expected.len() <= bound + text.len());
            prop_assert_eq!(replaced, Ok(expected.into_owned()));
        }
    }
}
