//! Go-compatible JSON: numbers are floats, keys are sorted, and `<`, `>` and `&` are escaped.
//! Pure: no I/O, clock or randomness.

use std::fmt::Write as _;

use serde_json::{Number, Value as Json};

use super::check_length;
use crate::go::{Key, List, Map, Object, Type, Value, format_float, print};

/// Output options.
#[derive(Debug, Clone, Copy)]
pub(super) struct Style {
    escaped: bool,
    pretty: bool,
}

impl Style {
    /// Compact and HTML-safe.
    pub(super) const ESCAPED: Self = Self { escaped: true, pretty: false };
    /// Compact, without HTML escaping.
    pub(super) const PLAIN: Self = Self { escaped: false, pretty: false };

    /// Returns the indented variant of this style.
    #[must_use]
    pub(super) const fn pretty(self) -> Self {
        Self { pretty: true, ..self }
    }
}

/// Parses JSON, decoding every number as a float.
pub(super) fn decode(text: &[u8]) -> Result<Value, String> {
    let text = text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(text);
    let json: Json = serde_json::from_slice(text).map_err(|error| {
        format!("invalid JSON on line {}, column {}", error.line(), error.column())
    })?;
    value(json, float)
}

fn float(number: &Number) -> Value {
    Value::Float(number.as_f64().unwrap_or(f64::NAN))
}

/// Converts JSON to a value, preserving integers.
pub(crate) fn typed(json: Json) -> Result<Value, String> {
    value(json, typed_number)
}

fn typed_number(number: &Number) -> Value {
    match (number.as_i64(), number.as_u64()) {
        (Some(whole), _) => Value::Int(whole),
        (None, Some(large)) => Value::Uint64(large),
        (None, None) => float(number),
    }
}

/// Converts JSON to a value in which each number is a `json.Number`, as Vault's client does.
pub(super) fn with_exact_numbers(json: Json) -> Result<Value, String> {
    value(json, |number| Value::object(ExactNumber(number.to_string(), number.clone())))
}

/// Go's `json.Number`: a string that is encoded as a number.
#[derive(Debug)]
struct ExactNumber(String, Number);

impl Object for ExactNumber {
    fn type_name(&self) -> &'static str {
        "json.Number"
    }

    fn member(&self, name: &str, _: &[Value]) -> Option<Result<Value, String>> {
        Some(match name {
            "String" => Ok(Value::text(&self.0)),
            "Float64" => Ok(float(&self.1)),
            "Int64" => self.1.as_i64().map(Value::Int64).ok_or_else(|| "not an integer".to_owned()),
            _ => return None,
        })
    }

    fn underlying_text(&self) -> Option<&str> {
        Some(&self.0)
    }

    fn text(&self) -> Option<String> {
        Some(self.0.clone())
    }

    fn json(&self) -> Option<Value> {
        Some(typed_number(&self.1))
    }
}

fn value(json: Json, of_number: fn(&Number) -> Value) -> Result<Value, String> {
    Ok(match json {
        Json::Null => Value::Nil,
        Json::Bool(value) => Value::Bool(value),
        Json::Number(number) => of_number(&number),
        Json::String(text) => Value::text(text),
        Json::Array(items) => {
            let items: Result<_, String> =
                items.into_iter().map(|item| value(item, of_number)).collect();
            Value::List(List::new(&Type::Any, items?)?)
        }
        Json::Object(entries) => {
            let map = Map::new(&Type::Text, &Type::Any);
            for (key, json) in entries {
                map.set(Key::text(key), value(json, of_number)?)?;
            }
            Value::Map(map)
        }
    })
}

/// Serializes a value as JSON.
pub(super) fn encode(value: &Value, style: Style) -> Result<String, String> {
    let mut writer = Writer { out: String::new(), style, depth: 0 };
    writer.value(value)?;
    Ok(writer.out)
}

/// Formats a float as JavaScript does.
pub(super) fn number(value: f64) -> Result<String, String> {
    if !value.is_finite() {
        return Err("unsupported value: infinity or NaN".to_owned());
    }
    let is_plain = value == 0.0 || (1e-6..1e21).contains(&value.abs());
    let text = format_float(value, if is_plain { 'f' } else { 'e' }, None);
    Ok(text.replace("e-0", "e-"))
}

struct Writer {
    out: String,
    style: Style,
    depth: usize,
}

impl Writer {
    fn value(&mut self, value: &Value) -> Result<(), String> {
        check_length(self.out.len())?;
        match value {
            Value::Absent | Value::Nil => self.out.push_str("null"),
            Value::Float(value) => self.out.push_str(&number(*value)?),
            Value::Bool(_)
            | Value::Int(_)
            | Value::Int64(_)
            | Value::Byte(_)
            | Value::Uint64(_) => {
                let text = print(std::slice::from_ref(value))?;
                self.out.push_str(&String::from_utf8_lossy(&text));
            }
            Value::Complex(..) => return Err("unsupported type: complex128".to_owned()),
            Value::Text(text) => self.text(&String::from_utf8_lossy(text)),
            Value::List(list) => {
                self.delimited('[', ']', list.iter(), Self::value)?;
            }
            Value::Map(map) if !matches!(map.key(), Type::Text | Type::Int) => {
                return Err(format!("unsupported type: {}", map.type_of()));
            }
            Value::Map(map) => {
                self.delimited('{', '}', map.entries().iter(), |writer, (key, item)| {
                    let name = print(&[key.value()])?;
                    writer.entry(&String::from_utf8_lossy(&name), item)
                })?;
            }
            Value::Object(object) => match object.json() {
                Some(plain) => self.value(&plain)?,
                None => {
                    self.delimited(
                        '{',
                        '}',
                        object.json_fields().iter(),
                        |writer, (name, item)| writer.entry(name, item),
                    )?;
                }
            },
        }
        Ok(())
    }

    fn entry(&mut self, name: &str, item: &Value) -> Result<(), String> {
        self.text(name);
        self.out.push_str(if self.style.pretty { ": " } else { ":" });
        self.value(item)
    }

    fn delimited<T>(
        &mut self,
        open: char,
        close: char,
        items: impl ExactSizeIterator<Item = T>,
        mut write: impl FnMut(&mut Self, T) -> Result<(), String>,
    ) -> Result<(), String> {
        self.out.push(open);
        let is_empty = items.len() == 0;
        self.depth += 1;
        for (at, item) in items.enumerate() {
            if at > 0 {
                self.out.push(',');
            }
            self.start_line();
            write(self, item)?;
        }
        self.depth -= 1;
        if !is_empty {
            self.start_line();
        }
        self.out.push(close);
        Ok(())
    }

    fn start_line(&mut self) {
        if self.style.pretty {
            self.out.push('\n');
            self.out.push_str(&"  ".repeat(self.depth));
        }
    }

    fn text(&mut self, text: &str) {
        self.out.push('"');
        for c in text.chars() {
            match c {
                '"' | '\\' => self.out.extend(['\\', c]),
                '\n' => self.out.push_str("\\n"),
                '\r' => self.out.push_str("\\r"),
                '\t' => self.out.push_str("\\t"),
                '\u{8}' => self.out.push_str("\\b"),
                '\u{c}' => self.out.push_str("\\f"),
                '<' | '>' | '&' if self.style.escaped => self.code(c),
                '\0'..'\u{20}' | '\u{2028}' | '\u{2029}' => self.code(c),
                _ => self.out.push(c),
            }
        }
        self.out.push('"');
    }

    fn code(&mut self, c: char) {
        write!(self.out, "\\u{:04x}", u32::from(c)).unwrap_or_default();
    }
}
