//! `parseYAML` and `toYAML`: conversions between template values and `stead_yaml`.
//! Pure: no I/O, clock or randomness.

use stead_sys::sort::Order as _;
use stead_yaml::{Dialect, Documents, Node, ReadError, Resolved, Scalar, Shape, is_printable};

use super::check_length;
use crate::go::Type::Any;
use crate::go::{Fuel, Key, List, Map, Value, format_float, parse_float, parse_int};
use crate::go::{parse_uint, print};

/// Maximum number of values in a document, counting each alias expansion. Equal to the default step
/// limit.
const MAX_NODES: usize = 5_000_000;

/// Parses the first document of `text`. As in Go, map keys may have any scalar type.
pub(super) fn decode(text: &str, fuel: &mut Fuel) -> Result<Value, String> {
    let tree = match stead_yaml::read(text, Documents::First, MAX_NODES) {
        Err(ReadError::NoDocument) => return Ok(Value::Nil),
        result => result.map_err(|error| format!("invalid YAML: {error}"))?,
    };
    // The caller has paid for the text, but aliases can expand beyond it.
    fuel.spend(tree.size.saturating_sub(text.len()))?;
    value(&tree.root)
}

fn value(node: &Node) -> Result<Value, String> {
    Ok(match node {
        Node::Scalar(scalar) => scalar_value(scalar),
        Node::Sequence(items) => {
            Value::List(List::new(&Any, items.iter().map(value).collect::<Result<_, _>>()?)?)
        }
        Node::Mapping(entries) => {
            let map = Map::new(&Any, &Any);
            for (key, item) in entries.iter() {
                let key = Key::of(&scalar_value(key)).ok_or("integer map key is out of range")?;
                map.set(key, value(item)?)?;
            }
            Value::Map(map)
        }
    })
}

fn scalar_value(scalar: &Scalar) -> Value {
    let string = || Value::text(&*scalar.text);
    match scalar.resolve() {
        Resolved::Null => Value::Nil,
        Resolved::Bool(value) => Value::Bool(value),
        Resolved::Infinity { is_negative: false } => Value::Float(f64::INFINITY),
        Resolved::Infinity { is_negative: true } => Value::Float(f64::NEG_INFINITY),
        Resolved::NaN => Value::Float(f64::NAN),
        Resolved::Numeric(digits) => number(&digits).unwrap_or_else(string),
        Resolved::String => string(),
    }
}

fn number(text: &str) -> Option<Value> {
    let integer = parse_int(text, 0).map(Value::Int);
    integer.or_else(|| parse_uint(text, 0).map(Value::Uint64)).or_else(|| {
        let is_decimal = text.chars().all(|c| c.is_ascii_digit() || ".eE+-".contains(c));
        parse_float(text).filter(|_| is_decimal).map(Value::Float)
    })
}

/// Serializes a value as YAML, without the final newline.
pub(super) fn encode(value: &Value) -> Result<String, String> {
    Ok(stead_yaml::write::<GoYaml>(value)?.trim_end_matches('\n').to_owned())
}

/// go-yaml's output: naturally sorted keys, and quotes only where necessary.
struct GoYaml;

impl Dialect for GoYaml {
    type Value = Value;
    type Error = String;

    const INDENTS_LITERAL_ITEMS: bool = false;

    fn shape(value: &Value) -> Result<Shape<Value>, String> {
        Ok(match value {
            Value::List(list) => Shape::Sequence(list.to_vec()),
            Value::Map(map) => {
                let mut entries = map.entries();
                entries.order_by_cached_key(|(key, _)| (sort_key(key), key.clone()));
                let entries =
                    entries.into_iter().map(|(key, item)| Ok((inline(&key.value())?, item)));
                Shape::Mapping(entries.collect::<Result<_, String>>()?)
            }
            Value::Object(object) if object.underlying_text().is_some() => {
                Shape::Inline(object.text().unwrap_or_default())
            }
            Value::Object(object) => {
                let fields = object.fields().into_iter();
                Shape::Mapping(fields.map(|(name, v)| (quote(&name.to_lowercase()), v)).collect())
            }
            Value::Text(text) => match String::from_utf8_lossy(text) {
                text if is_literal(&text) => Shape::Literal(text.into_owned()),
                text => Shape::Inline(quote(&text)),
            },
            _ => Shape::Inline(inline(value)?),
        })
    }

    fn check_length(length: usize) -> Result<(), String> {
        check_length(length)
    }
}

/// Formats a scalar on one line.
fn inline(value: &Value) -> Result<String, String> {
    Ok(match value {
        Value::Absent | Value::Nil => "null".to_owned(),
        Value::Text(text) => quote(&String::from_utf8_lossy(text)),
        Value::Float(value) if value.is_nan() => ".nan".to_owned(),
        Value::Float(value) if value.is_infinite() => {
            if *value > 0.0 { ".inf" } else { "-.inf" }.to_owned()
        }
        Value::Float(value) => format_float(*value, 'g', None),
        _ => String::from_utf8_lossy(&print(std::slice::from_ref(value))?).into_owned(),
    })
}

fn quote(text: &str) -> String {
    stead_yaml::quote(text, |digits| number(digits).is_some())
}

/// Whether `text` is written as a literal block scalar.
fn is_literal(text: &str) -> bool {
    text.contains('\n')
        && !text.starts_with([' ', '\n'])
        && !text.contains(" \n")
        && !text.ends_with(' ')
        && text.chars().all(|c| c == '\n' || is_printable(c))
}

/// A component of a natural sort key, under which `a9` sorts before `a10`.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum SortToken {
    Number(u64),
    Sign(char),
    Letter(char),
}

fn sort_key(key: &Key) -> Vec<SortToken> {
    let Key::Text(text) = key else { return Vec::new() };
    let mut tokens = Vec::new();
    for c in String::from_utf8_lossy(text).chars() {
        match (c.to_digit(10), tokens.last_mut()) {
            (Some(digit), Some(SortToken::Number(number))) => {
                *number = number.saturating_mul(10).saturating_add(u64::from(digit));
            }
            (Some(digit), _) => tokens.push(SortToken::Number(u64::from(digit))),
            _ if c.is_alphabetic() => tokens.push(SortToken::Letter(c)),
            _ => tokens.push(SortToken::Sign(c)),
        }
    }
    tokens
}
