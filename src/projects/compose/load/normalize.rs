//! Checks a document against the schema, expands its short forms and gives its scalars their types.

use std::path::Path;

use stead_routes::spelling::resembles_restriction;

use super::Step;
use super::context::{Context, absolute, suggest};
use super::node::{Map, Node, Tag, Value};
use super::number::{self, Plain};
use super::schema::{Field, Shape};
use crate::catalog::LOGIN_KEY;
use crate::{Diagnostic, Text};

/// Normalizes the value of the key `name`. An invalid value is reported and becomes null.
pub(super) fn normalize(cx: &mut Context<'_>, node: &mut Node, name: &str, shape: &Shape) {
    if node.tag != Tag::Reset
        && !node.is_null()
        && !is_template(cx, node)
        && let Err(error) = apply(cx, node, name, shape)
    {
        cx.fail(error);
        node.value = Value::Null;
    }
}

/// Whether the value still has its variables, and so no type yet.
pub(super) fn is_template(cx: &Context<'_>, node: &Node) -> bool {
    cx.skips(Step::Interpolation) && node.as_str().is_some_and(|text| text.contains('$'))
}

fn apply(
    cx: &mut Context<'_>,
    node: &mut Node,
    name: &str,
    shape: &Shape,
) -> Result<(), Diagnostic> {
    match shape {
        Shape::Any => {}
        Shape::Short(expand, shape) => {
            expand(cx, node)?;
            apply(cx, node, name, shape)?;
        }
        Shape::Checked(shape, check) => {
            apply(cx, node, name, shape)?;
            if !node.entries().any(|(_, child)| is_template(cx, child)) {
                check(cx, node)?;
            }
        }
        Shape::Whole(shape) => apply(cx, node, name, shape)?,
        Shape::Object(fields) => object(cx, node, name, fields)?,
        Shape::Named(shape) => named(cx, node, name, shape)?,
        Shape::Pairs => pairs(cx, node, name)?,
        Shape::List(shape) => {
            let Value::List(items) = &mut node.value else {
                return Err(node.invalid(name, "a list").with_hint("start each item with `- `"));
            };
            // An item is also null after an interpolation error.
            if let Some(item) = items.iter().find(|item| item.is_null() && item.tag != Tag::Reset)
                && !cx.is_invalid
            {
                return Err(item.invalid(name, "a value after `-`"));
            }
            for item in &mut *items {
                normalize(cx, item, name, shape);
            }
            items.retain(|item| !item.is_null());
        }
        _ => {
            node.value =
                scalar(cx, node, shape).map_err(|expected| node.invalid(name, &expected))?;
        }
    }
    Ok(())
}

/// Returns the typed value, or a description of the expected one.
fn scalar(cx: &Context<'_>, node: &Node, shape: &Shape) -> Result<Value, String> {
    let text = node.as_str();
    let plain = if let Value::Plain(text) = &node.value { number::resolve(text) } else { None };
    let resolved = plain.map(Plain::format);
    let numeric = resolved.as_deref().or(text);
    let integer = numeric.and_then(|text| text.parse::<i64>().ok());
    let (value, expected) = match shape {
        Shape::Bool => (text.and_then(number::boolean).map(Value::Bool), "`true` or `false`"),
        Shape::Int => (integer.map(Value::Int), "an integer"),
        Shape::Count => {
            let count = integer.filter(|count| u32::try_from(*count).is_ok());
            (count.map(Value::Int), "an integer that is not negative")
        }
        Shape::Float => {
            let value = numeric.and_then(|text| text.parse::<f64>().ok());
            (value.filter(|n| n.is_finite() && *n >= 0.0).map(Value::Float), "a number such as 0.5")
        }
        Shape::Bytes => {
            (numeric.and_then(number::bytes).map(Value::Bytes), "a size such as `512m`")
        }
        Shape::Duration => {
            (text.and_then(number::duration).map(Value::Duration), "a duration such as `1m30s`")
        }
        Shape::Mode => {
            let radix = if plain.is_some() { 10 } else { 8 };
            let digits = numeric.map(|text| text.trim_start_matches("0o"));
            let mode = digits.and_then(|digits| u32::from_str_radix(digits, radix).ok());
            (mode.filter(|mode| *mode <= 0o7777).map(Value::Mode), "a file mode such as `0440`")
        }
        Shape::Path => return path(cx, text.unwrap_or_default()),
        Shape::OneOf(names) if !text.is_some_and(|text| names.contains(&text)) => {
            return Err(format!("one of `{}`", names.join("`, `")));
        }
        _ => (node.scalar().map(Value::Text), "a string"),
    };
    value.ok_or_else(|| expected.to_owned())
}

/// Resolves a path on the host, which may start with `~`.
pub(super) fn path(cx: &Context<'_>, text: &str) -> Result<Value, String> {
    if text.is_empty() {
        return Err("a path".to_owned());
    }
    let Some(rest) = text.strip_prefix('~') else {
        let is_relative = !text.starts_with('/');
        return Ok(Value::Path { path: absolute(&cx.scope.directory, text), is_relative });
    };
    cx.note_use("HOME");
    let home = cx.options.environment.get("HOME").filter(|home| home.starts_with('/'));
    let home = home.ok_or("an absolute path, because `HOME` is not set")?;
    Ok(Value::Path {
        path: absolute(Path::new(home), rest.trim_start_matches('/')),
        is_relative: false,
    })
}

fn object(
    cx: &mut Context<'_>,
    node: &mut Node,
    name: &str,
    fields: &[Field],
) -> Result<(), Diagnostic> {
    let Value::Map(map) = &mut node.value else { return Err(node.invalid(name, "a mapping")) };
    map.retain(|key, child| {
        let Some(field) = fields.iter().find(|field| field.name == key) else {
            let is_extension = key.starts_with("x-") && !key.starts_with("x-stead-");
            if !is_extension {
                cx.fail_with(|| unknown_key(key, child, name, fields));
            } else if may_restrict(key, child) {
                ignore_restriction(cx, key, child);
            }
            return is_extension;
        };
        if key == LOGIN_KEY && child.is_null() && child.tag == Tag::Merge {
            ignore_restriction(cx, key, child);
        }
        normalize(cx, child, key, &field.shape);
        // `command: null` restores the image's command in an override file.
        !child.is_null()
            || child.tag != Tag::Merge
            || ["command", "entrypoint"].contains(&field.name)
    });
    Ok(())
}

/// Whether an unknown extension may be a misspelled restriction. A mapping or a list of labels is
/// usually the target of an anchor.
fn may_restrict(key: &str, node: &Node) -> bool {
    let has_labels = node.items().iter().any(|it| it.as_str().is_some_and(|it| it.contains('=')));
    node.map().is_none() && !has_labels && resembles_restriction(key)
        || key == "x-stead"
            && node.entries().any(|(name, _)| resembles_restriction(&format!("{key}-{name}")))
}

/// Warns about the key. The conversion refuses the project if it has a route.
fn ignore_restriction(cx: &mut Context<'_>, key: &str, node: &Node) {
    let message = format!("`{}` restricts nothing as it is written", stead_sys::text::excerpt(key));
    let hint = format!("set `{LOGIN_KEY}` to `true`, `false`, or names of policies");
    cx.report(Diagnostic::warning(&node.key, message).with_hint(hint));
    cx.unread_restriction.get_or_insert_with(|| node.key.clone());
}

fn unknown_key(key: &str, node: &Node, parent: &str, fields: &[Field]) -> Diagnostic {
    let shown = stead_sys::text::excerpt(key);
    let error = Diagnostic::error(&node.key, format!("unknown key `{shown}` in {parent}"));
    if node.str("image").is_some() {
        return error.with_hint("put each service directly under the top-level key `services`");
    }
    if stead_model::standby::ALL_KEYS.iter().any(|it| it.1 == key) {
        return error
            .with_hint("move it to the top level, because a project fails over as a whole");
    }
    if stead_model::sleep::KEYS.iter().any(|it| it.1 == key) {
        return error.with_hint("move it to the top level, because a project sleeps as a whole");
    }
    let otherwise = if key == "x-stead-public" {
        "put it in the long form of a port"
    } else if key.starts_with("x-") {
        "check its indentation; docs/reference/compose-reference.md lists stead's extensions"
    } else {
        "check its indentation, or start a key of your own with `x-`"
    };
    suggest(error, key, fields.iter().map(|field| field.name), otherwise)
}

fn named(
    cx: &mut Context<'_>,
    node: &mut Node,
    name: &str,
    shape: &Shape,
) -> Result<(), Diagnostic> {
    let Value::Map(map) = &mut node.value else { return Err(node.invalid(name, "a mapping")) };
    for (key, child) in map {
        let is_valid = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
        let shown = stead_sys::text::excerpt(key);
        if !(1..=255).contains(&key.len()) || !key.chars().all(is_valid) {
            let expected = "up to 255 letters, digits, `.`, `_` and `-`";
            let message = format!("invalid name `{shown}` in {name}: expected {expected}");
            cx.fail(Diagnostic::error(&child.key, message));
        }
        normalize(cx, child, &format!("{name}.{shown}"), shape);
    }
    Ok(())
}

/// Normalizes a mapping, or a list of `NAME=value`, to a mapping of strings and nulls.
fn pairs(cx: &mut Context<'_>, node: &mut Node, name: &str) -> Result<(), Diagnostic> {
    if let Value::List(items) = &node.value {
        let mut map = Map::new();
        for item in items.iter().filter(|item| !item.is_null() && item.tag != Tag::Reset) {
            let Some(text) = item.scalar() else {
                let hint = "write `- NAME=value`, and quote the item if it contains `: `";
                return Err(item.invalid(name, "`NAME=value`").with_hint(hint));
            };
            let (key, value) = match text.split_once('=') {
                Some((key, value)) => (key, Value::Text(value)),
                None => (text, Value::Null),
            };
            if key.as_str().is_empty() {
                let message = format!("an item of {name} has no name and is ignored");
                cx.report(
                    Diagnostic::warning(&item.location, message).with_hint("write `NAME=value`"),
                );
            } else {
                map.insert(key.as_str().to_owned(), item.derive(value));
            }
        }
        node.value = Value::Map(map);
    } else {
        for (_, child) in node.entries().filter(|(key, _)| key.contains("${")) {
            let warning = Diagnostic::warning(&child.key, "variables in a key are not substituted");
            cx.report(warning.with_hint(format!("write {name} as a list of `NAME=value`")));
        }
    }
    let Value::Map(map) = &mut node.value else {
        return Err(node.invalid(name, "a mapping or a list of `NAME=value`"));
    };
    for (key, child) in map.iter_mut().filter(|(_, child)| child.tag != Tag::Reset) {
        match &child.value {
            Value::Plain(written) => {
                let value = number::resolve(written).map(Plain::format).unwrap_or_default();
                if !value.eq_ignore_ascii_case(written) {
                    let message =
                        format!("`{key}` is `{value}`, because YAML reads `{written}` as a number");
                    cx.report(
                        Diagnostic::warning(&child.location, message).with_hint("quote the value"),
                    );
                }
                child.value = Value::Text(Text::literal(value, &child.location));
            }
            Value::Text(_) | Value::Null => {}
            _ => return Err(child.invalid(key, "a string").with_hint("quote the value")),
        }
    }
    Ok(())
}
