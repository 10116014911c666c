//! Go's value types, as far as a template can distinguish them. Pure: no I/O, clock or randomness.

mod collection;
mod kind;
mod record;

use std::any::Any;
use std::fmt::Debug;
use std::rc::Rc;

pub use collection::{Key, List, Map};
pub use kind::Type;
pub(crate) use record::Record;

use super::fuel::Fuel;

/// A Go string, which may hold arbitrary bytes.
pub type Text = Rc<[u8]>;

/// A template value.
#[derive(Debug, Clone)]
pub enum Value {
    /// No value, the result of a missing key. Its fields are absent too.
    Absent,
    /// Go's nil.
    Nil,
    /// `bool`
    Bool(bool),
    /// `int`
    Int(i64),
    /// `int64`
    Int64(i64),
    /// `uint8`
    Byte(u8),
    /// `uint64`
    Uint64(u64),
    /// `float64`
    Float(f64),
    /// `complex128`: real and imaginary part.
    Complex(f64, f64),
    /// `string`
    Text(Text),
    /// A slice.
    List(List),
    /// A map. As in Go, copies share their entries.
    Map(Map),
    /// A struct with fields or methods.
    Object(Rc<dyn Object>),
}

/// A Go struct with fields or methods.
pub trait Object: Any + Debug {
    /// Returns the Go type name.
    fn type_name(&self) -> &'static str;

    /// Reads a field or calls a method. Returns `None` if there is no such member.
    fn member(&self, name: &str, arguments: &[Value]) -> Option<Result<Value, String>>;

    /// Returns the fields in order, for printing and encoding.
    fn fields(&self) -> Vec<(&'static str, Value)> {
        Vec::new()
    }

    /// Returns the fields as JSON has them.
    fn json_fields(&self) -> Vec<(&'static str, Value)> {
        self.fields()
    }

    /// Returns the string, if the Go type is a named string type.
    fn underlying_text(&self) -> Option<&str> {
        None
    }

    /// Returns a custom string form, like Go's `Stringer`.
    fn text(&self) -> Option<String> {
        None
    }

    /// Returns the nesting height of the values that the object holds.
    fn height(&self) -> u8 {
        0
    }

    /// Returns a custom JSON form, like Go's `json.Marshaler`.
    fn json(&self) -> Option<Value> {
        None
    }
}

impl Value {
    /// Creates a string value.
    pub fn text(text: impl AsRef<[u8]>) -> Self {
        Self::Text(Rc::from(text.as_ref()))
    }

    /// Creates an object value.
    pub fn object(object: impl Object + 'static) -> Self {
        Self::Object(Rc::new(object))
    }

    /// Creates a list of strings.
    pub fn texts(texts: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Self {
        Self::List(List::flat(&Type::Text, texts.into_iter().map(Self::text).collect()))
    }

    /// Returns the type. Nil and absent values have type [`Type::Any`].
    pub fn type_of(&self) -> Type {
        match self {
            Self::Absent | Self::Nil => Type::Any,
            Self::Bool(_) => Type::Bool,
            Self::Int(_) => Type::Int,
            Self::Int64(_) => Type::Int64,
            Self::Byte(_) => Type::Byte,
            Self::Uint64(_) => Type::Uint64,
            Self::Float(_) => Type::Float,
            Self::Complex(..) => Type::Complex,
            Self::Text(_) => Type::Text,
            Self::List(list) => list.type_of(),
            Self::Map(map) => map.type_of(),
            Self::Object(object) => Type::Object(object.type_name()),
        }
    }

    /// Returns the object if it has Rust type `T`.
    pub fn downcast<T: Object>(&self) -> Option<&T> {
        let Self::Object(object) = self else { return None };
        let any: &dyn Any = object.as_ref();
        any.downcast_ref()
    }

    /// Whether the value is nil or absent.
    pub fn is_nil(&self) -> bool {
        matches!(self, Self::Absent | Self::Nil)
    }

    /// Returns the truth value for `if`. Zero and empty values are false.
    pub fn is_true(&self) -> bool {
        match self {
            Self::Absent | Self::Nil => false,
            Self::Bool(value) => *value,
            Self::Int(value) | Self::Int64(value) => *value != 0,
            Self::Byte(value) => *value != 0,
            Self::Uint64(value) => *value != 0,
            Self::Float(value) => *value != 0.0,
            Self::Complex(real, imaginary) => *real != 0.0 || *imaginary != 0.0,
            Self::Text(text) => !text.is_empty(),
            Self::List(list) => !list.is_empty(),
            Self::Map(map) => !map.is_empty(),
            Self::Object(_) => true,
        }
    }

    /// Returns the value as an `i64` if it is an integer in range.
    pub fn whole(&self) -> Option<i64> {
        match self {
            Self::Int(value) | Self::Int64(value) => Some(*value),
            Self::Byte(value) => Some(i64::from(*value)),
            Self::Uint64(value) => i64::try_from(*value).ok(),
            _ => None,
        }
    }

    /// Freezes and returns the nesting height. A map's height is first raised to the given minimum.
    fn freeze_height(&self, min_height: u8) -> u8 {
        match self {
            Self::List(list) => list.height(),
            Self::Map(map) => map.freeze_height(min_height),
            Self::Object(object) => object.height(),
            _ => 0,
        }
    }
}

/// Whether two values have the same type and are deeply equal.
#[expect(clippy::float_cmp, reason = "Go compares floats exactly")]
pub fn same(a: &Value, b: &Value, fuel: &mut Fuel) -> Result<bool, String> {
    fuel.spend(1)?;
    Ok(match (a, b) {
        (Value::Absent | Value::Nil, Value::Absent | Value::Nil) => true,
        (Value::Bool(a), Value::Bool(b)) => a == b,
        (Value::Int(a), Value::Int(b)) | (Value::Int64(a), Value::Int64(b)) => a == b,
        (Value::Byte(a), Value::Byte(b)) => a == b,
        (Value::Uint64(a), Value::Uint64(b)) => a == b,
        (Value::Float(a), Value::Float(b)) => a == b,
        (Value::Complex(a, i), Value::Complex(b, j)) => a == b && i == j,
        (Value::Text(a), Value::Text(b)) => {
            fuel.spend(a.len().min(b.len()) / 256)?;
            a == b
        }
        (Value::List(a), Value::List(b)) => {
            if a.type_of() != b.type_of() || a.len() != b.len() {
                return Ok(false);
            }
            for (a, b) in a.iter().zip(b.iter()) {
                if !same(a, b, fuel)? {
                    return Ok(false);
                }
            }
            true
        }
        (Value::Map(a), Value::Map(b)) => {
            if a.type_of() != b.type_of() || a.len() != b.len() {
                return Ok(false);
            }
            fuel.spend(a.len() / 4)?;
            for ((k, a), (l, b)) in a.entries().iter().zip(&b.entries()) {
                if k != l || !same(a, b, fuel)? {
                    return Ok(false);
                }
            }
            true
        }
        (Value::Object(a), Value::Object(b)) => Rc::ptr_eq(a, b),
        _ => false,
    })
}
