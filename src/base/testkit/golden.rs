//! Compares test output with expected files in the repository.
//!
//! With `STEAD_UPDATE_GOLDEN=1`, the expected files are rewritten instead. Review the result with
//! `git diff` before committing it.

use std::path::Path;

const UPDATE_VARIABLE: &str = "STEAD_UPDATE_GOLDEN";

/// Number of lines shown from each side of a mismatch.
const EXCERPT_LINES: usize = 8;

/// Checks that the file at `path` contains exactly `actual`, or updates it if that was requested.
///
/// # Panics
///
/// If the file differs, or cannot be read or written.
#[track_caller]
pub fn assert_golden(path: &Path, actual: &str) {
    let hint = format!("hint: to accept the new output, run the test with {UPDATE_VARIABLE}=1");
    let shown = path.display();
    if std::env::var_os(UPDATE_VARIABLE).is_some_and(|value| value == "1") {
        std::fs::write(path, actual)
            .unwrap_or_else(|error| panic!("failed to write {shown}: {error}"));
        return;
    }
    let expected = std::fs::read_to_string(path)
        .unwrap_or_else(|error| panic!("failed to read {shown}: {error}\n{hint}"));
    if let Some(difference) = first_difference(&expected, actual) {
        panic!("{shown}:{difference}{hint}");
    }
}

/// Returns the number of the first line that differs, and an excerpt of both texts from there.
fn first_difference(expected: &str, actual: &str) -> Option<String> {
    if expected == actual {
        return None;
    }
    let pairs = expected.split_inclusive('\n').zip(actual.split_inclusive('\n'));
    let same = pairs.take_while(|(expected, actual)| expected == actual).count();
    let excerpt = |text: &str| {
        let lines = text.split_inclusive('\n').skip(same).take(EXCERPT_LINES);
        lines.map(|line| format!("  {line:?}\n")).collect::<Vec<_>>().concat()
    };
    let (line, expected, actual) = (same + 1, excerpt(expected), excerpt(actual));
    Some(format!("{line}: output differs\nexpected:\n{expected}actual:\n{actual}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn difference_starts_at_the_first_unequal_line() {
        assert_eq!(first_difference("a\nb\n", "a\nb\n"), None);
        let changed = "2: output differs\nexpected:\n  \"b\\n\"\nactual:\n  \"c\\n\"\n";
        assert_eq!(first_difference("a\nb\n", "a\nc\n").as_deref(), Some(changed));
        assert!(first_difference("a\n", "a\nb\n").unwrap().starts_with("2: "));
        assert!(first_difference("a\n", "a").unwrap().starts_with("1: "));
    }
}
