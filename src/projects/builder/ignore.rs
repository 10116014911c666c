//! The rules of a `.dockerignore` file, which keep files out of an upload. BuildKit applies the file
//! again.
//!
//! Pure: no I/O, clock or randomness.

use regex::{Regex, RegexBuilder};

const MAX_RULES: usize = 4096;
/// Maximum size of a compiled rule.
const MAX_RULE_BYTES: usize = 256 << 10;

/// The rules of one file. The last one that matches a path or one of its parents applies.
#[derive(Debug, Default)]
pub struct Rules(Vec<Rule>);

#[derive(Debug)]
struct Rule {
    pattern: Regex,
    /// The text before the first wildcard.
    prefix: String,
    is_exception: bool,
}

impl Rules {
    /// Parses the text of a file.
    pub fn parse(text: &str) -> Result<Self, String> {
        let lines =
            text.trim_start_matches('\u{feff}').lines().filter(|line| !line.starts_with('#'));
        let mut rules = Vec::new();
        for line in lines.map(str::trim).filter(|line| !line.is_empty()) {
            if rules.len() == MAX_RULES {
                return Err(format!("expected at most {MAX_RULES} patterns"));
            }
            let glob = clean(line.strip_prefix('!').unwrap_or(line).trim());
            let pattern = RegexBuilder::new(&translate(&glob)).size_limit(MAX_RULE_BYTES).build();
            rules.push(Rule {
                pattern: pattern.map_err(|_| format!("invalid pattern `{line}`"))?,
                prefix: glob.split(['*', '?', '[', '\\']).next().unwrap_or_default().to_owned(),
                is_exception: line.starts_with('!'),
            });
        }
        Ok(Self(rules))
    }

    /// Returns whether a relative path is left out.
    pub fn excludes(&self, path: &str) -> bool {
        self.0
            .iter()
            .rfind(|rule| rule.pattern.is_match(path))
            .is_some_and(|rule| !rule.is_exception)
    }

    /// Returns whether an exception can match below the directory `path`.
    pub fn may_include_below(&self, path: &str) -> bool {
        let path = format!("{path}/");
        let mut exceptions = self.0.iter().filter(|rule| rule.is_exception);
        exceptions.any(|rule| rule.prefix.starts_with(&path) || path.starts_with(&rule.prefix))
    }
}

fn clean(glob: &str) -> String {
    let mut parts = Vec::new();
    for part in glob.split('/').filter(|part| !matches!(*part, "" | ".")) {
        if part != ".." || parts.pop_if(|last| *last != "..").is_none() {
            parts.push(part);
        }
    }
    parts.join("/")
}

fn translate(glob: &str) -> String {
    let (mut pattern, mut chars) = ("(?s)^".to_owned(), glob.chars().peekable());
    while let Some(next) = chars.next() {
        match next {
            '*' if chars.next_if_eq(&'*').is_some() => {
                // Docker matches the rest of a leading `**` as a plain suffix.
                let is_suffix =
                    glob.strip_prefix("**").is_some_and(|it| !it.contains(['*', '?', '[', '\\']));
                let has_slash = chars.next_if_eq(&'/').is_some();
                let is_any = chars.peek().is_none() || (is_suffix && !has_slash);
                pattern.push_str(if is_any { ".*" } else { "(.*/)?" });
            }
            '*' => pattern.push_str("[^/]*"),
            '?' => pattern.push_str("[^/]"),
            '[' | ']' | '-' => pattern.push(next),
            '^' if pattern.ends_with('[') => pattern.push(next),
            '\\' => pattern.push_str(&regex::escape(&chars.next().unwrap_or(next).to_string())),
            _ => pattern.push_str(&regex::escape(&next.to_string())),
        }
    }
    pattern + "(/|$)"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_matching_rule_applies() {
        let text = "# a\n/data/\n! data/keep\n*.md\n!README.md\n**/*.log\nx/../t[^a-c]?\n**.bak\n";
        let rules = Rules::parse(text).unwrap();
        for path in ["data", "data/db/1", "a.md", "a.log", "b/c/a.log", "tmp", "b/a.bak"] {
            assert!(rules.excludes(path), "{path}");
        }
        for path in ["# a", "database", "data/keep/1", "b/a.md", "README.md", "amd", "tap"] {
            assert!(!rules.excludes(path), "{path}");
        }
        assert!(rules.may_include_below("data") && !rules.may_include_below("data/db"));
        assert_eq!(Rules::parse("[a").unwrap_err(), "invalid pattern `[a`");
    }
}
