//! Reads `.env`, `env_file` and `label_file` with Compose's rules.

use std::collections::BTreeMap;

use super::context::Context;
use super::interpolate::Template;
use super::node::NODE_BYTES;
use crate::project::{Source, Variable};
use crate::{Diagnostic, Location, Text};

/// A file of `NAME=value` lines.
pub(super) struct EnvFile<'a> {
    pub text: &'a str,
    /// The location of the whole file.
    pub file: Location,
    /// The origin that the values are marked with. Labels have none.
    pub source: Option<Source>,
    /// Whether quotes and `$` have no meaning.
    pub is_raw: bool,
    /// Variables for interpolation. They take precedence over earlier lines.
    pub lookup: &'a dyn Fn(&str) -> Option<Text>,
}

impl EnvFile<'_> {
    /// Adds the file's variables to `values`.
    pub(super) fn read(
        &self,
        cx: &mut Context<'_>,
        values: &mut BTreeMap<String, Text>,
    ) -> Result<(), Diagnostic> {
        let (mut rest, mut line) = (self.text, 1);
        while !rest.is_empty() {
            let at = Location { line, column: 1, ..self.file.clone() };
            let statement = rest.trim_start_matches(is_blank);
            let after = if statement.starts_with(['#', '\n']) || statement.is_empty() {
                split_line(statement).1
            } else {
                self.statement(cx, statement, &at, values)?
            };
            line += rest[..rest.len() - after.len()].matches('\n').count();
            rest = after;
        }
        Ok(())
    }

    /// Reads one assignment, and returns the text after it.
    fn statement<'t>(
        &self,
        cx: &mut Context<'_>,
        text: &'t str,
        at: &Location,
        values: &mut BTreeMap<String, Text>,
    ) -> Result<&'t str, Diagnostic> {
        let exported = text.strip_prefix("export").filter(|rest| rest.starts_with(is_blank));
        let text = exported.unwrap_or(text);
        let end = text.find(|c| c == '=' || c == '\n' || (c == ':' && !self.is_raw));
        let (key, rest) = text.split_at(end.unwrap_or(text.len()));
        let key = key.trim();
        let is_key = |c: char| c.is_alphanumeric() || "_.-[]".contains(c);
        if key.is_empty() || !(self.is_raw || key.chars().all(is_key)) {
            return Err(Diagnostic::error(at, "invalid line: expected `NAME=value`")
                .with_hint("start a comment with `#`, and quote a value of several lines"));
        }
        cx.spend(NODE_BYTES, at)?;
        let Some(rest) = rest.strip_prefix(['=', ':']) else {
            if let Some(value) = (self.lookup)(key) {
                cx.note_use(key);
                cx.spend(value.as_str().len(), at)?;
                values.insert(key.to_owned(), value);
            }
            return Ok(rest);
        };
        let lookup = |name: &str| (self.lookup)(name).or_else(|| values.get(name).cloned());
        let template = Template { lookup: &lookup, location: at, env_key: Some(key) };
        let trimmed = rest.trim_start_matches(is_blank);
        let (value, rest) = if self.is_raw {
            let (value, rest) = split_line(rest);
            (Text::literal(value, at), rest)
        } else if let Some(quote @ ('"' | '\'')) = trimmed.chars().next() {
            let (value, rest) = quoted(&trimmed[1..], quote).ok_or_else(|| {
                Diagnostic::error(at, format!("the value of `{key}` has no closing quote"))
            })?;
            if rest.starts_with(|c: char| !c.is_whitespace() && c != '#') {
                let message = format!("the value of `{key}` ends at its second quote");
                let hint = "write `\\` before a quote that is part of the value";
                cx.report(Diagnostic::warning(at, message).with_hint(hint));
            }
            (
                if quote == '"' { template.expand(cx, &value)? } else { Text::literal(value, at) },
                rest,
            )
        } else {
            if trimmed.starts_with('#') && rest.starts_with(is_blank) {
                let message = format!("the comment is the value of `{key}`, as in Docker Compose");
                let hint = "move the comment to a line of its own";
                cx.report(Diagnostic::warning(at, message).with_hint(hint));
            }
            let (value, rest) = split_line(trimmed);
            (template.expand(cx, value.split(" #").next().unwrap_or(value).trim_end())?, rest)
        };
        let value = match self.source.clone() {
            Some(source) => {
                Text::from_variable(&Variable { name: key.into(), source }, value.as_str(), at)
            }
            None => value,
        };
        values.insert(key.to_owned(), value);
        Ok(rest)
    }
}

/// Parses the text of a `.env`, which may refer to `earlier` values. Also returns its warnings.
pub fn dotenv_values(
    text: &str,
    earlier: &BTreeMap<String, String>,
) -> Result<(stead_model::Items, Vec<Diagnostic>), Vec<Diagnostic>> {
    let (path, nowhere) = (std::path::Path::new(".env"), Location::default());
    let files = super::MemoryFiles::default().with(path, text);
    let options = super::LoadOptions::default();
    let mut cx = Context::new(&files, &options);
    let text = cx.read_text(path, &nowhere).map_err(|error| vec![error])?.unwrap_or_default();
    let known = earlier.iter().map(|(name, value)| (name.clone(), Text::literal(value, &nowhere)));
    let (mut values, file): (BTreeMap<_, _>, _) = (known.collect(), cx.file(path));
    EnvFile { text: &text, file, source: Some(Source::DotEnv), is_raw: false, lookup: &|_| None }
        .read(&mut cx, &mut values)
        .map_err(|error| vec![error])?;
    values.retain(|_, value| value.location != nowhere);
    let values = values.into_iter().map(|(name, value)| (name, value.as_str().to_owned()));
    Ok((stead_model::Items(values.collect()), cx.into_diagnostics()))
}

fn is_blank(c: char) -> bool {
    c != '\n' && c.is_whitespace()
}

fn split_line(text: &str) -> (&str, &str) {
    text.split_once('\n').unwrap_or((text, ""))
}

/// Returns the value before the closing `quote` with its escapes resolved, and the text after it.
fn quoted(text: &str, quote: char) -> Option<(String, &str)> {
    let (mut value, mut chars) = (String::new(), text.chars());
    loop {
        match chars.next()? {
            c if c == quote => return Some((value, chars.as_str())),
            '\\' => match chars.next()? {
                c if c == quote => value.push(c),
                c if quote == '\'' => value.extend(['\\', c]),
                '$' => value.push_str("$$"),
                '0' => match chars.as_str().get(..3).map(|digits| u8::from_str_radix(digits, 8)) {
                    Some(Ok(code)) => {
                        value.push(code.into());
                        chars.nth(2);
                    }
                    _ => value.push_str("\\0"),
                },
                c => match "abfnrtv\\".find(c) {
                    Some(index) => value.push(b"\x07\x08\x0c\n\r\t\x0b\\"[index].into()),
                    None => value.extend(['\\', c]),
                },
            },
            c => value.push(c),
        }
    }
}
