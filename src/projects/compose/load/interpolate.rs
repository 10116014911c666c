//! Substitutes `$NAME` and `${NAME}`, with the operators `-`, `+` and `?`.

use std::collections::BTreeMap;
use std::rc::Rc;

use super::VariableUse;
use super::context::Context;
use super::node::{NODE_BYTES, Node, Value, excerpt};
use crate::project::Part;
use crate::{Diagnostic, Location, Text};

/// Maximum nesting of `${A:-${B}}`.
const MAX_NESTING: usize = 32;

/// Interpolates every string of a document. Keys stay as they are.
pub(super) fn document(cx: &mut Context<'_>, node: &mut Node) {
    match &mut node.value {
        Value::Text(text) if text.as_str().contains('$') => {
            let variables = Rc::clone(&cx.scope.variables);
            let lookup = |name: &str| variables.get(name).cloned();
            let template = Template { lookup: &lookup, location: &node.location, env_key: None };
            match template.expand(cx, text.as_str()) {
                Ok(expanded) => *text = expanded,
                Err(error) => {
                    cx.fail(error);
                    node.value = Value::Null;
                }
            }
        }
        Value::List(items) => items.iter_mut().for_each(|item| document(cx, item)),
        Value::Map(map) => map.values_mut().for_each(|item| document(cx, item)),
        _ => {}
    }
}

/// Records the variables that a document refers to, without evaluating them.
pub(super) fn collect(node: &Node, found: &mut BTreeMap<String, VariableUse>) {
    collect_in(node.as_str().unwrap_or_default(), 0, found);
    for child in node.items().iter().chain(node.entries().map(|(_, child)| child)) {
        collect(child, found);
    }
}

fn collect_in(mut rest: &str, depth: usize, found: &mut BTreeMap<String, VariableUse>) {
    while let Some((_, after)) = rest.split_once('$').filter(|_| depth <= MAX_NESTING) {
        let mut body = name_at(after);
        rest = after.strip_prefix('$').unwrap_or(after);
        if after.starts_with('{') {
            let Some(end) = closing_brace(after) else { return };
            (body, rest) = (&after[1..end], &after[end + 1..]);
        }
        let (name, operation) = body.split_at(name_at(body).len());
        if name.is_empty() {
            continue;
        }
        let entry = found.entry(name.to_owned()).or_default();
        match operation.trim_start_matches(':').split_at_checked(1) {
            Some(("-", word)) => word.clone_into(&mut entry.default),
            Some(("+", word)) => word.clone_into(&mut entry.alternate),
            Some(("?", _)) => entry.is_required = true,
            _ => {}
        }
        collect_in(operation, depth + 1, found);
    }
}

/// The surroundings of a string that is interpolated.
pub(super) struct Template<'a> {
    pub lookup: &'a dyn Fn(&str) -> Option<Text>,
    pub location: &'a Location,
    /// The key, if the string is a value in an env file. Messages then name only the key, because
    /// the text after a `$` may be part of a password.
    pub env_key: Option<&'a str>,
}

impl Template<'_> {
    pub(super) fn expand(&self, cx: &mut Context<'_>, text: &str) -> Result<Text, Diagnostic> {
        self.nested(cx, text, 0)
    }

    fn nested(
        &self,
        cx: &mut Context<'_>,
        mut rest: &str,
        depth: usize,
    ) -> Result<Text, Diagnostic> {
        if depth > MAX_NESTING {
            let message = format!("variables are nested more than {MAX_NESTING} levels deep");
            return Err(Diagnostic::error(self.location, message));
        }
        let mut out = Text::literal("", self.location);
        while let Some((before, after)) = rest.split_once('$') {
            out.push(Part::Literal(before));
            let name = name_at(after);
            let value = if after.starts_with('{') {
                let end = closing_brace(after).ok_or_else(|| self.invalid())?;
                rest = &after[end + 1..];
                self.braced(cx, &after[1..end], depth)?
            } else if name.is_empty() {
                rest = after.strip_prefix('$').unwrap_or(after);
                Text::literal("$", self.location)
            } else {
                rest = &after[name.len()..];
                self.variable(cx, name)
            };
            cx.spend(NODE_BYTES + value.as_str().len(), self.location)?;
            out.append(&value);
        }
        out.push(Part::Literal(rest));
        Ok(out)
    }

    /// Evaluates the text between `${` and `}`.
    fn braced(&self, cx: &mut Context<'_>, body: &str, depth: usize) -> Result<Text, Diagnostic> {
        let name = name_at(body);
        let rest = &body[name.len()..];
        if name.is_empty() {
            return Err(self.invalid());
        } else if rest.is_empty() {
            return Ok(self.variable(cx, name));
        }
        let operation = rest.strip_prefix(':').unwrap_or(rest);
        cx.note_use(name);
        let value = (self.lookup)(name);
        let value = value.filter(|value| !(rest.starts_with(':') && value.as_str().is_empty()));
        match (operation.split_at_checked(1), value) {
            (Some(("-" | "?", _)), Some(value)) => Ok(value),
            (Some(("-", word)), None) | (Some(("+", word)), Some(_)) => {
                self.nested(cx, word, depth + 1)
            }
            (Some(("+", _)), None) => Ok(Text::default()),
            (Some(("?", word)), None) => {
                let reason = excerpt(&self.nested(cx, word, depth + 1)?);
                let colon = if reason.is_empty() { "" } else { ": " };
                let message = format!("required variable `{name}` has no value{colon}{reason}");
                Err(Diagnostic::error(self.location, message).with_hint("set it in `.env`"))
            }
            _ => Err(self.invalid()),
        }
    }

    fn variable(&self, cx: &mut Context<'_>, name: &str) -> Text {
        cx.note_use(name);
        if let Some(value) = (self.lookup)(name) {
            return value;
        }
        if let Some(key) = self.env_key {
            let message = format!("the value of `{key}` uses a variable that is not set");
            let hint = "put the value in single quotes if its `$` is literal";
            cx.report(Diagnostic::warning(self.location, message).with_hint(hint));
        } else if cx.unset.insert(name.to_owned()) {
            let message = format!("variable `{name}` is not set, so it is empty");
            let hint = "set it in `.env`, or write `$$` for a literal `$`";
            cx.report(Diagnostic::warning(self.location, message).with_hint(hint));
        }
        Text::default()
    }

    fn invalid(&self) -> Diagnostic {
        let message = "invalid interpolation: expected `${NAME}`, `${NAME:-default}`, \
                       `${NAME:+replacement}` or `${NAME:?message}`";
        Diagnostic::error(self.location, message).with_hint("write `$$` for a literal `$`")
    }
}

/// Returns the variable name at the start of `text`, which may be empty.
fn name_at(text: &str) -> &str {
    let is_name = |c: char| c.is_ascii_alphanumeric() || c == '_';
    if text.starts_with(|c: char| c.is_ascii_digit()) {
        return "";
    }
    text.split(|c| !is_name(c)).next().unwrap_or_default()
}

/// Finds the brace that closes the one at the start of `text`, on the same line. As in Compose,
/// the character after an opening brace does not count, and the last brace closes all open ones.
fn closing_brace(text: &str) -> Option<usize> {
    let (mut open, mut last, mut skips) = (0_usize, None, false);
    for (at, byte) in text.bytes().enumerate().take_while(|(_, byte)| *byte != b'\n') {
        let counts = !std::mem::take(&mut skips);
        if byte == b'{' && counts {
            (open, skips) = (open + 1, true);
        } else if byte == b'}' {
            last = Some(at);
            open = open.saturating_sub(usize::from(counts));
            if open == 0 {
                break;
            }
        }
    }
    last
}
