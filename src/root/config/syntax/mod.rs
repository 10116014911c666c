//! Parses a configuration file, HCL or JSON, into a flat list of settings with their locations.
//! Pure: no I/O, clock or randomness.

mod hcl1;
mod json;

use std::collections::BTreeMap;

use hcl::edit::expr::{Expression, ObjectKey};
use hcl::edit::structure::{Body, Structure};
use hcl::edit::{Decorated, Ident, Span as _, parser};
use serde_json::Value;
use stead_jobspec::spread;

use super::error::ConfigError;
use super::{hcl1_compat, schema};

/// One setting of a file.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Setting {
    /// Enclosing block names and labels, then the setting's name.
    pub(super) path: Vec<String>,
    pub(super) value: Value,
    pub(super) location: SourceLocation,
}

/// Location in a configuration file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SourceLocation {
    /// File name; empty for the command line.
    pub file: String,
    /// Line, starting at 1.
    pub line: usize,
    /// Column in characters, starting at 1.
    pub column: usize,
}

impl std::fmt::Display for SourceLocation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.file.is_empty() {
            return f.write_str("command line");
        }
        write!(f, "{}:{}:{}", self.file, self.line, self.column)
    }
}

struct Reader<'a> {
    file: &'a str,
    text: &'a str,
    /// Offset of the parsed text relative to the original, in bytes (wrapping).
    prefix: usize,
    /// Original quoted names by byte offset.
    quoted: BTreeMap<usize, String>,
    found: Vec<Setting>,
}

/// Parses `text`, as JSON if it starts with `{` and as HCL otherwise.
pub(super) fn parse(file: &str, text: &str) -> Result<Vec<Setting>, ConfigError> {
    let text = text.trim_start_matches('\u{feff}');
    if text.trim_start().starts_with('{') {
        return parse_json(file, &json::to_hcl(text));
    }
    // HCL 2 comes first, because 0.1.0 accepted some of its forms that HCL 1 lacks.
    parse_hcl2(file, text).or_else(|error| {
        let mut reader =
            Reader { file, text, prefix: 0, quoted: BTreeMap::new(), found: Vec::new() };
        let line = |error: &ConfigError| match error {
            ConfigError::Syntax { place, .. } => place.line,
            _ => 0,
        };
        match reader.hcl1() {
            Ok(()) => Ok(reader.found),
            // The parser that got further has found the real mistake.
            Err(other) => Err(if line(&other) > line(&error) { other } else { error }),
        }
    })
}

fn parse_hcl2(file: &str, text: &str) -> Result<Vec<Setting>, ConfigError> {
    let plain = hcl1_compat::rewrite(text);
    let mut reader = Reader { file, text, prefix: 0, quoted: plain.names, found: Vec::new() };
    let body =
        parser::parse_body(&spread(&plain.text)).map_err(|error| reader.syntax_error(&error))?;
    reader.body(&body, &[])?;
    Ok(reader.found)
}

/// Parses JSON as an HCL object expression, so that one parser provides locations for both.
fn parse_json(file: &str, text: &str) -> Result<Vec<Setting>, ConfigError> {
    const PREFIX: &str = "x=";
    let lead = text.len() - text.trim_start().len();
    let prefix = PREFIX.len().wrapping_sub(lead);
    let mut reader = Reader { file, text, prefix, quoted: BTreeMap::new(), found: Vec::new() };
    let wrapped = format!("{PREFIX}{}", text.trim());
    let body = parser::parse_body(&wrapped).map_err(|error| reader.syntax_error(&error))?;
    let Some(attribute) = body.attributes().next() else { return Ok(Vec::new()) };
    reader.expression(&attribute.value, Vec::new())?;
    Ok(reader.found)
}

impl Reader<'_> {
    fn syntax_error(&self, error: &parser::Error) -> ConfigError {
        let at = error.location().offset();
        let reason = error.message().to_owned();
        ConfigError::Syntax { place: self.location(Some(at..at)), reason }
    }

    fn location(&self, span: Option<std::ops::Range<usize>>) -> SourceLocation {
        let at = span.map_or(0, |span| span.start.wrapping_sub(self.prefix)).min(self.text.len());
        let before = self.text.get(..at).unwrap_or_default();
        let line = before.matches('\n').count() + 1;
        let column = before.rsplit('\n').next().unwrap_or_default().chars().count() + 1;
        SourceLocation { file: self.file.to_owned(), line, column }
    }

    /// Returns the original name, undoing the HCL 1 rewrite.
    fn name(&self, name: &Decorated<Ident>) -> String {
        let written = name.span().and_then(|span| self.quoted.get(&span.start));
        written.cloned().unwrap_or_else(|| name.to_string())
    }

    fn body(&mut self, body: &Body, above: &[String]) -> Result<(), ConfigError> {
        for structure in body {
            match structure {
                Structure::Attribute(attribute) => {
                    let mut path = above.to_vec();
                    path.push(self.name(&attribute.key));
                    self.attribute(path, &attribute.value, attribute.span())?;
                }
                Structure::Block(block) => {
                    let mut path = above.to_vec();
                    path.push(self.name(&block.ident));
                    path.extend(block.labels.iter().map(|label| label.as_str().to_owned()));
                    self.body(&block.body, &path)?;
                    if block.body.is_empty() {
                        self.empty_block(path, block.span());
                    }
                }
            }
        }
        Ok(())
    }

    /// Records an empty block that is unknown, so that it is rejected, or that enables a feature.
    fn empty_block(&mut self, path: Vec<String>, span: Option<std::ops::Range<usize>>) {
        let is_middleware =
            matches!(&path[..], [a, b, _, ..] if a == "ingress" && b == "middleware");
        let value = if is_middleware || path == ["client", "drain_on_shutdown"] {
            Value::Object(serde_json::Map::new())
        } else if !schema::has_children(&path) && schema::find(&path).is_none() {
            Value::Null
        } else {
            return;
        };
        let location = self.location(span);
        self.found.push(Setting { path, value, location });
    }

    fn attribute(
        &mut self,
        path: Vec<String>,
        value: &Expression,
        span: Option<std::ops::Range<usize>>,
    ) -> Result<(), ConfigError> {
        if matches!(value, Expression::Object(_)) && schema::has_children(&path) {
            return self.expression(value, path);
        }
        let location = self.location(span);
        let value = self.value(value, &location)?;
        self.found.push(Setting { path, value, location });
        Ok(())
    }

    /// Flattens an object of settings, or a list of such objects (the JSON form of repeated
    /// blocks).
    fn expression(&mut self, value: &Expression, path: Vec<String>) -> Result<(), ConfigError> {
        match value {
            Expression::Object(object) => {
                for (key, entry) in object {
                    let span = key.span();
                    let name = self.key(key)?;
                    let mut path = path.clone();
                    path.push(name);
                    let is_list_of_objects = matches!(entry.expr(), Expression::Array(list)
                        if !list.is_empty() && list.iter().all(|item| matches!(item, Expression::Object(_))));
                    if is_list_of_objects && schema::has_children(&path) {
                        self.expression(entry.expr(), path)?;
                    } else {
                        self.attribute(path, entry.expr(), span)?;
                    }
                }
                Ok(())
            }
            Expression::Array(list) => {
                list.iter().try_for_each(|item| self.expression(item, path.clone()))
            }
            other => {
                let location = self.location(other.span());
                let value = self.value(other, &location)?;
                self.found.push(Setting { path, value, location });
                Ok(())
            }
        }
    }

    fn key(&self, key: &ObjectKey) -> Result<String, ConfigError> {
        match key {
            ObjectKey::Ident(name) => Ok(name.to_string()),
            ObjectKey::Expression(expression) => {
                let location = self.location(expression.span());
                match self.value(expression, &location)? {
                    Value::String(name) => Ok(name),
                    _ => Err(ConfigError::Syntax {
                        place: location,
                        reason: "an object key must be a string".to_owned(),
                    }),
                }
            }
        }
    }

    /// Converts a literal. Expressions are not evaluated in a configuration.
    fn value(
        &self,
        expression: &Expression,
        location: &SourceLocation,
    ) -> Result<Value, ConfigError> {
        let invalid = |reason: &str| ConfigError::Syntax {
            place: location.clone(),
            reason: reason.to_owned(),
        };
        Ok(match expression {
            Expression::Null(_) => Value::Null,
            Expression::Bool(value) => Value::Bool(*value.value()),
            Expression::Number(number) => match (number.as_i64(), number.as_f64()) {
                (Some(whole), _) => Value::from(whole),
                (None, Some(float)) => Value::from(float),
                (None, None) => return Err(invalid("the number is too large")),
            },
            Expression::String(text) => Value::String(text.as_str().to_owned()),
            Expression::Array(list) => Value::Array(
                list.iter().map(|item| self.value(item, location)).collect::<Result<_, _>>()?,
            ),
            Expression::Object(object) => {
                let mut map = serde_json::Map::new();
                for (key, entry) in object {
                    map.insert(self.key(key)?, self.value(entry.expr(), location)?);
                }
                Value::Object(map)
            }
            Expression::HeredocTemplate(heredoc) => Value::String(heredoc.template.to_string()),
            Expression::UnaryOp(operation) => match self.value(&operation.expr, location)? {
                Value::Number(number) => match number.as_i64().and_then(i64::checked_neg) {
                    Some(whole) => Value::from(whole),
                    None => return Err(invalid("the number is too large")),
                },
                _ => return Err(invalid("only a number can be negative")),
            },
            _ => {
                return Err(invalid(
                    "expected a literal value: expressions are not supported in the agent configuration",
                ));
            }
        })
    }
}
