//! Reads an agent configuration as HCL 1, which is the language that Nomad reads it in.
//! Pure: no I/O, clock or randomness.

use serde_json::{Number, Value};

use crate::json::{Json, JsonNode, Member};
use crate::syntax::hcl1;

/// A setting or a block.
#[derive(Debug, Clone, PartialEq)]
pub struct Item {
    /// Name or block label.
    pub name: String,
    /// Byte offset of the name.
    pub offset: usize,
    /// The value or body.
    pub content: Content,
}

/// The content of an [`Item`].
#[derive(Debug, Clone, PartialEq)]
pub enum Content {
    /// A boolean, number or string.
    Scalar(Value),
    /// A list.
    List(Vec<Content>),
    /// The body of a block, or an object.
    Body(Vec<Item>),
}

/// Parses a file. The error is a byte offset and a description.
pub fn parse(text: &str) -> Result<Vec<Item>, (usize, String)> {
    let members = hcl1::parse_agent_config(text).map_err(|error| (error.start, error.summary()))?;
    items(text, members)
}

fn items(text: &str, members: Vec<Member>) -> Result<Vec<Item>, (usize, String)> {
    let item = |member: Member| {
        Ok(Item { name: member.name, offset: member.start, content: content(text, member.value)? })
    };
    members.into_iter().map(item).collect()
}

fn content(text: &str, json: Json) -> Result<Content, (usize, String)> {
    let is_quoted = text[json.start..].starts_with(['"', '<']);
    Ok(match json.node {
        JsonNode::Null | JsonNode::Number(_) => Content::Scalar(Value::Null),
        JsonNode::Bool(value) => Content::Scalar(value.into()),
        JsonNode::String(value) if is_quoted => Content::Scalar(value.into()),
        JsonNode::String(digits) => match number(&digits) {
            Some(number) => Content::Scalar(number.into()),
            None => return Err((json.start, format!("invalid number `{digits}`"))),
        },
        JsonNode::Array(list) => {
            let list = list.into_iter().map(|item| content(text, item));
            Content::List(list.collect::<Result<_, _>>()?)
        }
        JsonNode::Object(members) => Content::Body(items(text, members)?),
    })
}

fn number(digits: &str) -> Option<Number> {
    if let Some(hex) = digits.strip_prefix("0x").or_else(|| digits.strip_prefix("0X")) {
        return i64::from_str_radix(hex, 16).ok().map(Number::from);
    }
    digits.parse::<i64>().ok().map(Number::from).or_else(|| Number::from_f64(digits.parse().ok()?))
}
