//! Value types, which display as in Go. Pure: no I/O, clock or randomness.

use std::fmt;

use super::{List, Map, Value};

/// The Go type of a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Type {
    /// `interface {}`
    Any,
    /// `bool`
    Bool,
    /// `int`
    Int,
    /// `int64`
    Int64,
    /// `uint8`
    Byte,
    /// `uint64`
    Uint64,
    /// `float64`
    Float,
    /// `complex128`
    Complex,
    /// `string`
    Text,
    /// A slice with this element type.
    List(&'static Type),
    /// A map with these key and element types.
    Map(&'static Type, &'static Type),
    /// A struct with this type name.
    Object(&'static str),
}

impl Type {
    /// `[]interface {}`
    pub const LIST: Self = Self::List(&Self::Any);
    /// `[]string`
    pub const TEXTS: Self = Self::List(&Self::Text);
    /// `map[string]interface {}`
    pub const MAP: Self = Self::Map(&Self::Text, &Self::Any);

    /// Whether `value` is assignable to this type.
    pub fn accepts(self, value: &Value) -> bool {
        self == Self::Any || !value.is_nil() && value.type_of() == self
    }

    /// Returns the type's zero value.
    pub fn zero(self) -> Value {
        match self {
            Self::Any | Self::Object(_) => Value::Nil,
            Self::Bool => Value::Bool(false),
            Self::Int => Value::Int(0),
            Self::Int64 => Value::Int64(0),
            Self::Byte => Value::Byte(0),
            Self::Uint64 => Value::Uint64(0),
            Self::Float => Value::Float(0.0),
            Self::Complex => Value::Complex(0.0, 0.0),
            Self::Text => Value::text(""),
            Self::List(item) => Value::List(List::flat(item, Vec::new())),
            Self::Map(key, item) => Value::Map(Map::new(key, item)),
        }
    }

    /// Returns the type's nil value, if it has one.
    pub fn nil(self) -> Option<Value> {
        matches!(self, Self::Any | Self::List(_) | Self::Map(..) | Self::Object(_))
            .then(|| self.zero())
    }
}

impl fmt::Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Any => f.write_str("interface {}"),
            Self::Bool => f.write_str("bool"),
            Self::Int => f.write_str("int"),
            Self::Int64 => f.write_str("int64"),
            Self::Byte => f.write_str("uint8"),
            Self::Uint64 => f.write_str("uint64"),
            Self::Float => f.write_str("float64"),
            Self::Complex => f.write_str("complex128"),
            Self::Text => f.write_str("string"),
            Self::List(item) => write!(f, "[]{item}"),
            Self::Map(key, item) => write!(f, "map[{key}]{item}"),
            Self::Object(name) => f.write_str(name),
        }
    }
}
