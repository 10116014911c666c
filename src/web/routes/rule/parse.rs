//! Parses rules. The forms of Traefik 2 are recognized by their shape, and need no setting.
//!
//! ```text
//! rule    = all { "||" all }
//! all     = operand { "&&" operand }
//! operand = "!" operand | "(" rule ")" | name "(" string { "," string } ")"
//! ```
//!
//! Pure: no I/O, clock or randomness.

use super::Rule;
use super::matchers::{self, Matcher};

const MAX_BYTES: usize = 4096;
const MAX_DEPTH: usize = 16;
const MAX_PATTERNS: usize = 16;

/// Parses the rule of an HTTP router.
pub fn parse_http(text: &str) -> Result<Rule, String> {
    parse(text, matchers::http)
}

/// Parses the rule of a TCP router.
pub fn parse_tcp(text: &str) -> Result<Rule, String> {
    parse(text, matchers::tcp)
}

fn parse(text: &str, matcher: Matcher) -> Result<Rule, String> {
    if text.len() > MAX_BYTES {
        return Err(format!("invalid rule: longer than {MAX_BYTES} bytes"));
    }
    let mut parser = Parser { rest: text, matcher, patterns: 0 };
    let rule = parser.any(0).and_then(|rule| {
        let is_complete = parser.rest.trim().is_empty();
        is_complete.then_some(rule).ok_or_else(|| "expected `&&`, `||` or the end".to_owned())
    });
    rule.map_err(|reason| {
        let column = text[..text.len() - parser.rest.len()].chars().count() + 1;
        format!("invalid rule {text:?} at character {column}: {reason}")
    })
}

/// Builds a list of rules, unless there is only one.
pub(crate) fn join(mut rules: Vec<Rule>, list: fn(Vec<Rule>) -> Rule) -> Rule {
    if rules.len() == 1 { rules.remove(0) } else { list(rules) }
}

struct Parser<'a> {
    rest: &'a str,
    matcher: Matcher,
    patterns: usize,
}

impl Parser<'_> {
    fn accept(&mut self, token: &str) -> bool {
        self.rest = self.rest.trim_start();
        let Some(rest) = self.rest.strip_prefix(token) else { return false };
        self.rest = rest;
        true
    }

    fn require(&mut self, token: &str) -> Result<(), String> {
        self.accept(token).then_some(()).ok_or_else(|| format!("expected `{token}`"))
    }

    fn any(&mut self, depth: usize) -> Result<Rule, String> {
        let mut rules = vec![self.all(depth)?];
        while self.accept("||") {
            rules.push(self.all(depth)?);
        }
        Ok(join(rules, Rule::Or))
    }

    fn all(&mut self, depth: usize) -> Result<Rule, String> {
        let mut rules = vec![self.operand(depth)?];
        while self.accept("&&") {
            rules.push(self.operand(depth)?);
        }
        Ok(join(rules, Rule::And))
    }

    fn operand(&mut self, depth: usize) -> Result<Rule, String> {
        if depth > MAX_DEPTH {
            return Err(format!("more than {MAX_DEPTH} levels"));
        }
        if self.accept("!") {
            return Ok(Rule::Not(Box::new(self.operand(depth + 1)?)));
        }
        if self.accept("(") {
            let rule = self.any(depth + 1)?;
            return self.require(")").map(|()| rule);
        }
        let start = self.rest;
        let (name, rest) =
            start.split_at(start.bytes().take_while(u8::is_ascii_alphabetic).count());
        if name.is_empty() {
            return Err("expected a matcher such as Host(`example.com`)".to_owned());
        }
        self.rest = rest;
        self.require("(")?;
        let mut arguments = vec![self.string()?];
        while self.accept(",") && !self.rest.trim_start().starts_with(')') {
            arguments.push(self.string()?);
        }
        self.require(")")?;
        let lower = name.to_ascii_lowercase();
        let is_pattern = |text: &&String| lower.ends_with("regexp") || text.contains('{');
        self.patterns += arguments.iter().filter(is_pattern).count();
        if self.patterns > MAX_PATTERNS {
            return Err(format!("more than {MAX_PATTERNS} regular expressions"));
        }
        (self.matcher)(&lower, &arguments).map_err(|reason| {
            self.rest = start;
            format!("{name}: {reason}")
        })
    }

    fn string(&mut self) -> Result<String, String> {
        if self.accept("`") {
            let (text, rest) =
                self.rest.split_once('`').ok_or("the closing backtick is missing")?;
            self.rest = rest;
            return Ok(text.to_owned());
        }
        if !self.accept("\"") {
            return Err("expected a value in backticks".to_owned());
        }
        let (mut text, mut chars) = (String::new(), self.rest.chars());
        loop {
            match chars.next().ok_or("the closing quote is missing")? {
                '"' => break,
                '\\' => text.push(
                    chars.next().filter(|c| matches!(c, '"' | '\\')).ok_or("invalid escape")?,
                ),
                other => text.push(other),
            }
        }
        self.rest = chars.as_str();
        Ok(text)
    }
}
