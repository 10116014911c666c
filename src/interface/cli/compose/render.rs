//! Docker's `--format`: tables, JSON lines and Go templates. Also its units.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use serde_json::{Value as Json, json};
use stead_template::go::{
    Fuel, Key, Library, List, Map, MissingKey, Options, Signature, Template, Type, Value,
};

use crate::exit::Failure;

/// Maximum number of spaces that `pad` adds on one side.
const MAX_PADDING: usize = 1000;

/// One object of a list.
pub(super) struct Row {
    pub(super) fields: Json,
    /// The values of `.Label`.
    pub(super) labels: BTreeMap<String, String>,
}

impl From<Json> for Row {
    fn from(fields: Json) -> Self {
        Self { fields, labels: BTreeMap::new() }
    }
}

/// Returns the lines of a list. `columns` are the fields of the default table, with their headers.
pub(super) fn list(
    format: &str,
    columns: &[(&str, &str)],
    rows: &[Row],
) -> Result<Vec<String>, Failure> {
    let default: Vec<_> = columns.iter().map(|(field, _)| format!("{{{{.{field}}}}}")).collect();
    let (text, is_table) = match format {
        "json" => return Ok(rows.iter().map(|row| row.fields.to_string()).collect()),
        "" | "table" | "pretty" => (default.join("\t"), true),
        _ => (
            format.trim_start_matches("table").trim_matches(' ').into(),
            format.starts_with("table"),
        ),
    };
    let text = text.replace("\\t", "\t").replace("\\n", "\n").replace(".Label ", "label ");
    let invalid = |error| Failure::with_context("invalid -format", &error);
    let template = Template::parse("format", &text, ("", ""), &Functions(None)).map_err(invalid)?;
    let render = |fields: &Json, labels| {
        let options = Options { missing_key: MissingKey::Error, ..Options::default() };
        let bytes = template.execute(typed(fields), &mut Functions(labels), options);
        bytes.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).map_err(invalid)
    };
    let lines = rows.iter().map(|row| render(&row.fields, Some(&row.labels)));
    let mut lines = lines.collect::<Result<Vec<_>, _>>()?;
    if !is_table {
        return Ok(lines);
    }
    let header = |field: &str| match columns.iter().find(|(name, _)| *name == field) {
        Some((_, header)) => (*header).to_owned(),
        None if field == "ID" => "CONTAINER ID".to_owned(),
        None => heck::AsTitleCase(field).to_string().to_uppercase(),
    };
    let words = text.split(|c: char| !c.is_ascii_alphanumeric());
    // A template that ranges over a field has no header.
    lines.insert(0, render(&words.map(|it| (it, header(it))).collect(), None).unwrap_or_default());
    Ok(align(&lines, 10, 3))
}

/// Aligns tab-separated cells, as Go's `tabwriter` does.
pub(super) fn align(lines: &[String], min_width: usize, padding: usize) -> Vec<String> {
    let mut widths = BTreeMap::new();
    for (at, cell) in lines.iter().flat_map(|line| line.split('\t').enumerate()) {
        let width = widths.entry(at).or_insert(min_width);
        *width = (cell.chars().count() + padding).max(*width);
    }
    let pad =
        |(cell, width): (&str, &usize)| cell.to_owned() + &" ".repeat(width - cell.chars().count());
    let align = |line: &String| match line.rsplit_once('\t') {
        Some((cells, last)) => {
            cells.split('\t').zip(widths.values()).map(pad).collect::<String>() + last
        }
        None => line.clone(),
    };
    lines.iter().map(align).collect()
}

fn typed(json: &Json) -> Value {
    match json {
        Json::Null => Value::Nil,
        Json::Bool(flag) => Value::Bool(*flag),
        Json::Number(number) => Value::Int(number.as_i64().unwrap_or_default()),
        Json::String(text) => Value::text(text),
        Json::Array(items) => {
            List::new(&Type::Any, items.iter().map(typed).collect()).map_or(Value::Nil, Value::List)
        }
        Json::Object(fields) => {
            let entries = fields.iter().map(|(name, value)| (Key::text(name), typed(value)));
            Map::of(entries).map_or(Value::Nil, Value::Map)
        }
    }
}

fn untyped(value: &Value) -> Json {
    match value {
        Value::Bool(flag) => json!(flag),
        Value::Text(_) => json!(text(value)),
        Value::List(items) => items.iter().map(untyped).collect(),
        Value::Map(map) => {
            map.entries().iter().map(|(key, it)| (text(&key.value()), untyped(it))).collect()
        }
        other => json!(other.whole()),
    }
}

fn text(value: &Value) -> String {
    if let Value::Text(bytes) = value {
        String::from_utf8_lossy(bytes).into()
    } else {
        String::new()
    }
}

/// Docker's template functions. Without labels, they return their argument for a table's header.
struct Functions<'a>(Option<&'a BTreeMap<String, String>>);

impl Library for Functions<'_> {
    fn signature(&self, name: &str) -> Option<Signature> {
        let takes: &[Type] = match name {
            "json" => &[Type::Any],
            "label" | "lower" | "upper" | "title" => &[Type::Text],
            "split" => &[Type::Text, Type::Text],
            "join" => &[Type::Any, Type::Text],
            "truncate" => &[Type::Text, Type::Int],
            "pad" => &[Type::Text, Type::Int, Type::Int],
            _ => return None,
        };
        Some(Signature { takes, rest: None })
    }

    fn call(&mut self, name: &str, arguments: &[Value], _: &mut Fuel) -> Result<Value, String> {
        let argument = |at: usize| arguments.get(at).unwrap_or(&Value::Nil);
        let number = |at| argument(at).whole().and_then(|it| usize::try_from(it).ok()).unwrap_or(0);
        let spaces = |at| " ".repeat(number(at).min(MAX_PADDING));
        let (first, second) = (text(argument(0)), text(argument(1)));
        let Some(labels) = self.0 else { return Ok(Value::text(first)) };
        Ok(Value::text(match (name, argument(0)) {
            ("json", value) => untyped(value).to_string(),
            ("label", _) => labels.get(&first).cloned().unwrap_or_default(),
            ("lower", _) => first.to_lowercase(),
            ("upper", _) => first.to_uppercase(),
            ("title", _) => first.split_inclusive([' ', '-']).map(capitalize).collect(),
            ("split", _) => return Ok(Value::texts(first.split(&second))),
            ("join", Value::List(items)) => {
                items.iter().map(text).collect::<Vec<_>>().join(&second)
            }
            ("truncate", _) => first.chars().take(number(1)).collect(),
            ("pad", _) => [spaces(1), first, spaces(2)].concat(),
            _ => return Err("expected a list".to_owned()),
        }))
    }
}

fn capitalize(word: &str) -> String {
    word.chars().take(1).flat_map(char::to_uppercase).chain(word.chars().skip(1)).collect()
}

/// Formats the time between two Unix nanoseconds, such as `About a minute`.
pub(super) fn age(since: i64, now: i64) -> String {
    let seconds = now.saturating_sub(since) / 1_000_000_000;
    match (seconds, (seconds + 1800) / 3600) {
        (..1, _) => "Less than a second".to_owned(),
        (1, _) => "1 second".to_owned(),
        (2..60, _) => format!("{seconds} seconds"),
        (60..120, _) => "About a minute".to_owned(),
        (120..3600, _) => format!("{} minutes", seconds / 60),
        (_, ..2) => "About an hour".to_owned(),
        (_, hours @ 2..48) => format!("{hours} hours"),
        (_, hours @ 48..336) => format!("{} days", hours / 24),
        (_, hours @ 336..1440) => format!("{} weeks", hours / 168),
        (_, hours @ 1440..17520) => format!("{} months", hours / 720),
        (_, hours) => format!("{} years", hours / 8760),
    }
}

/// Formats bytes with three digits, such as `1.23MB`.
pub(super) fn decimal_size(bytes: f64) -> String {
    size(bytes, 1000.0, 3, ["kB", "MB", "GB", "TB"])
}

/// Formats bytes with four digits, such as `1.234MiB`.
pub(super) fn binary_size(bytes: f64) -> String {
    size(bytes, 1024.0, 4, ["KiB", "MiB", "GiB", "TiB"])
}

fn size(bytes: f64, base: f64, digits: usize, units: [&str; 4]) -> String {
    let scale = |(it, unit), next| if it >= base { (it / base, next) } else { (it, unit) };
    let (value, unit): (f64, &str) = units.into_iter().fold((bytes, "B"), scale);
    let decimals = digits.saturating_sub(value.trunc().to_string().len());
    format!("{}{unit}", format!("{value:.decimals$}").parse().unwrap_or(value))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_and_ages_have_dockers_units() {
        assert_eq!([0.0, 100.0, 1234.0, 2e7].map(decimal_size), ["0B", "100B", "1.23kB", "20MB"]);
        assert_eq!([1023.0, 1536.0].map(binary_size), ["1023B", "1.5KiB"]);
        let ages = [59, 60, 5400, 200_000].map(|seconds| age(0, seconds * 1_000_000_000));
        assert_eq!(ages, ["59 seconds", "About a minute", "2 hours", "2 days"]);
    }

    #[test]
    fn a_table_has_headers_and_rejects_unknown_fields() {
        let rows = [Row::from(json!({ "Name": "a-b", "ExitCode": 3 }))];
        let lines = list(r#"table {{join (split .Name "-") "+"}}\t{{.ExitCode}}"#, &[], &rows);
        assert_eq!(lines.unwrap(), ["NAME      EXIT CODE", "a+b       3"]);
        list("{{.Other}}", &[], &rows).unwrap_err();
    }
}
