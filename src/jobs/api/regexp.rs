//! Regular expressions written for Go's `regexp` package. Pure: no I/O, clock or randomness.

use std::sync::LazyLock;

use regex::Regex;
use stead_model::regexp::{Pattern, parse_cost};

/// Maximum size of one compiled pattern, in bytes.
const MAX_SIZE: usize = 10 << 20;
/// Maximum size of all compiled patterns of one job or filter, in bytes.
const MAX_TOTAL_SIZE: usize = 32 << 20;

/// Compiles a pattern. Common errors use Go's error text.
///
/// Go and the `regex` crate both reject look-around and backreferences. Go also limits repeat
/// counts to 1000, which is enforced here.
pub fn compile(text: &str) -> Result<Regex, String> {
    Compiler::default().compile(text).map(|pattern| pattern.regex().clone())
}

/// Compiles the patterns of one job or filter, within a shared budget.
#[derive(Debug, Default)]
pub(crate) struct Compiler {
    /// Compiled bytes so far, with the time spent on parsing converted to bytes.
    used: usize,
}

impl Compiler {
    /// Like [`compile`], but fails once the budget is exhausted.
    pub(crate) fn compile(&mut self, text: &str) -> Result<Pattern, String> {
        let prefix = "error parsing regexp";
        self.used = self.used.saturating_add(parse_cost(text).saturating_mul(8));
        if self.is_exhausted() {
            return Err("the regular expressions are too large in total".to_owned());
        }
        match Pattern::new(text, MAX_SIZE) {
            Ok(pattern) => {
                self.used += pattern.size();
                match excessive_repeat(text) {
                    Some(repeat) => Err(format!("{prefix}: invalid repeat count: `{repeat}`")),
                    None => Ok(pattern),
                }
            }
            Err(error) => {
                if matches!(error, regex::Error::CompiledTooBig(_)) {
                    self.used += MAX_SIZE;
                }
                Err(format!("{prefix}: {}", reason(text, &error.to_string())))
            }
        }
    }

    pub(crate) fn is_exhausted(&self) -> bool {
        self.used > MAX_TOTAL_SIZE
    }
}

fn reason(text: &str, message: &str) -> String {
    let reason = message.lines().last().unwrap_or_default().trim_start_matches("error: ");
    match reason {
        "unclosed group" => format!("missing closing ): `{text}`"),
        "unclosed character class" => format!("missing closing ]: `{}`", suffix_from(text, "[")),
        "unopened group" => format!("unexpected ): `{text}`"),
        _ if text.contains("(?=") => "invalid or unsupported Perl syntax: `(?=`".to_owned(),
        _ if text.contains("(?!") => "invalid or unsupported Perl syntax: `(?!`".to_owned(),
        _ if text.contains("(?<") => {
            format!("invalid named capture: `{}`", suffix_from(text, "(?<"))
        }
        _ => match text.find('\\').and_then(|at| text.get(at..at + 2)) {
            Some(escape) if reason.contains("backreference") => {
                format!("invalid escape sequence: `{escape}`")
            }
            Some(_) | None => format!("{reason}: `{text}`"),
        },
    }
}

fn suffix_from<'a>(text: &'a str, marker: &str) -> &'a str {
    text.rfind(marker).and_then(|at| text.get(at..)).unwrap_or(text)
}

/// Returns the first repetition whose count exceeds Go's limit of 1000.
fn excessive_repeat(text: &str) -> Option<&str> {
    static REPEAT: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r"\{([0-9]+)(,([0-9]*))?\}").expect("constant pattern is valid")
    });
    let too_many = |digits: &str| digits.len() > 4 || digits.parse::<u32>().is_ok_and(|n| n > 1000);
    REPEAT
        .captures_iter(text)
        .find(|found| {
            let count = |group| found.get(group).is_some_and(|m| too_many(m.as_str()));
            count(1) || count(3)
        })
        .and_then(|found| found.get(0))
        .map(|found| found.as_str())
}
