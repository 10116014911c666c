//! `yamldecode` and `yamlencode`: conversions between HCL values and `stead_yaml`.
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;
use std::rc::Rc;

use stead_yaml::{Dialect, Documents, Node, Resolved, Scalar, Shape};

use super::{CallError, check_length, json};
use crate::value::{Number, Value};

/// Maximum number of values in a document, counting each alias expansion.
const MAX_NODES: usize = 100_000;

/// Decodes a text that holds exactly one document. Keys are always strings.
pub(super) fn decode(text: &str) -> Result<Value, CallError> {
    let tree = stead_yaml::read(text, Documents::One, MAX_NODES);
    value(&tree.map_err(|error| CallError::Other(error.to_string()))?.root)
}

fn value(node: &Node) -> Result<Value, CallError> {
    Ok(match node {
        Node::Scalar(scalar) => scalar_value(scalar),
        Node::Sequence(items) => {
            Value::tuple(items.iter().map(value).collect::<Result<Vec<_>, _>>()?)?
        }
        Node::Mapping(entries) => {
            let mut attributes = BTreeMap::new();
            for (key, item) in entries.iter() {
                attributes.insert(Rc::clone(&key.text), value(item)?);
            }
            Value::object(attributes)?
        }
    })
}

fn scalar_value(scalar: &Scalar) -> Value {
    let text = &*scalar.text;
    match scalar.resolve() {
        Resolved::Null => Value::NULL,
        Resolved::Bool(value) => Value::Bool(value),
        Resolved::Infinity { is_negative } => {
            Value::Number(Number::Infinite { negative: is_negative })
        }
        Resolved::Numeric(_) if is_date(text) => Value::string(format!("{text}T00:00:00Z")),
        Resolved::Numeric(digits) => {
            number(&digits).map_or_else(|| Value::string(text), Value::Number)
        }
        // HCL has no NaN.
        Resolved::NaN | Resolved::String => Value::string(text),
    }
}

fn number(plain: &str) -> Option<Number> {
    let (sign, digits) = match plain.strip_prefix('-') {
        Some(rest) => ("-", rest),
        None => ("", plain.strip_prefix('+').unwrap_or(plain)),
    };
    let radix = |digits: &str, base| {
        let clean = !digits.starts_with(['-', '+']);
        clean.then(|| Number::parse_radix(&format!("{sign}{digits}"), base)).flatten()
    };
    if let Some(hex) = digits.strip_prefix("0x") {
        return radix(hex, 16);
    }
    if let Some(binary) = digits.strip_prefix("0b") {
        return radix(binary, 2);
    }
    if let Some(octal) = digits.strip_prefix("0o") {
        return radix(octal, 8);
    }
    if digits.len() > 1 && digits.starts_with('0') && digits.bytes().all(|b| b.is_ascii_digit()) {
        return radix(&digits[1..], 8);
    }
    if digits.starts_with(['-', '+']) || digits == "." {
        return None;
    }
    Number::parse(plain)
}

fn is_date(text: &str) -> bool {
    let bytes = text.as_bytes();
    bytes.len() == 10
        && bytes.iter().enumerate().all(|(at, byte)| match at {
            4 | 7 => *byte == b'-',
            _ => byte.is_ascii_digit(),
        })
}

/// Encodes as Go does, with quoted strings and unindented sequences.
pub(super) fn encode(value: &Value) -> Result<String, CallError> {
    let mut out = stead_yaml::write::<CtyYaml>(value)?;
    if !out.ends_with('\n') {
        out.push('\n');
    }
    if matches!(value, Value::Null(_) | Value::Bool(_) | Value::Number(_)) {
        // A lone plain scalar needs a document end marker to separate it from a following
        // directive.
        out.push_str("...\n");
    }
    Ok(out)
}

/// go-cty-yaml's output, in which keys and single-line strings are always quoted.
struct CtyYaml;

impl Dialect for CtyYaml {
    type Value = Value;
    type Error = CallError;

    const INDENTS_LITERAL_ITEMS: bool = true;

    fn shape(value: &Value) -> Result<Shape<Value>, CallError> {
        Ok(match value {
            Value::String(text) if is_literal(text) => Shape::Literal(text.to_string()),
            Value::Number(number) if !number.is_finite() => {
                Shape::Inline(if number.is_negative() { "-.inf" } else { ".inf" }.to_owned())
            }
            Value::Null(_) | Value::Bool(_) | Value::Number(_) | Value::String(_) => {
                Shape::Inline(json::encode(value)?)
            }
            Value::List(..) | Value::Set(..) | Value::Tuple(_) => {
                Shape::Sequence(value.items().unwrap_or_default().to_vec())
            }
            Value::Map(..) | Value::Object(_) => {
                let mut entries = Vec::new();
                for (name, item) in value.entries().into_iter().flatten() {
                    entries.push((json::encode(&Value::String(Rc::clone(name)))?, item.clone()));
                }
                Shape::Mapping(entries)
            }
        })
    }

    fn check_length(length: usize) -> Result<(), CallError> {
        check_length(length)
    }
}

/// Whether `text` is written as a literal block scalar.
fn is_literal(text: &str) -> bool {
    text.contains('\n')
        && !text.starts_with([' ', '\n', '\t'])
        && text.chars().all(|c| c == '\n' || !c.is_control())
        && !text.contains(" \n")
}
