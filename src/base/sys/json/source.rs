//! The interface between the deserializer and its inputs.

use std::borrow::Cow;

use serde::de::{Error as _, Expected, Unexpected};
use serde_json::{Error, Number, Result};

/// The field names of a struct, or the variant names of an enum.
pub(super) type Names = &'static [&'static str];

/// A scalar, or the start of a container.
pub(super) enum Token<'de> {
    Null,
    Bool(bool),
    Number(Number),
    String(Cow<'de, str>),
    Array,
    Object,
}

impl Token<'_> {
    /// Returns serde's error for a value of the wrong type.
    pub(super) fn invalid_type(&self, expected: &dyn Expected) -> Error {
        let found = match self {
            Self::Null => Unexpected::Unit,
            Self::Bool(value) => Unexpected::Bool(*value),
            Self::Number(number) => match (number.as_u64(), number.as_i64()) {
                (Some(value), _) => Unexpected::Unsigned(value),
                (None, Some(value)) => Unexpected::Signed(value),
                (None, None) => Unexpected::Float(number.as_f64().unwrap_or_default()),
            },
            Self::String(text) => Unexpected::Str(text),
            Self::Array => Unexpected::Seq,
            Self::Object => Unexpected::Map,
        };
        Error::invalid_type(found, expected)
    }

    /// Returns the error under Go's rules for a value that is not a container of this shape.
    pub(super) fn invalid_shape(&self, shape: Shape) -> Error {
        let found = match self {
            Self::Null => "null",
            Self::Bool(_) => "a bool",
            Self::Number(_) => "a number",
            Self::String(_) => "a string",
            Self::Array => "a list",
            Self::Object => "an object",
        };
        let expected = if matches!(shape, Shape::List) { "a list" } else { "an object" };
        Error::custom(format_args!("found {found}, expected {expected}"))
    }
}

/// The kind of Rust type that a container is read into.
#[derive(Clone, Copy)]
pub(super) enum Shape {
    List,
    Map,
    Struct(Names),
    Variant,
    FreeForm,
}

/// A cursor over a JSON document. After an error, it stays at the offending value.
pub(super) trait Source<'de> {
    /// Consumes the current value if it is a scalar. A container must be entered next.
    fn token(&mut self) -> Result<Token<'de>>;

    /// Consumes the current value if it is `null`.
    fn take_null(&mut self) -> Result<bool>;

    /// Consumes the current value.
    fn skip(&mut self) -> Result<()>;

    /// Consumes the current value, and returns it as JSON.
    fn raw(&mut self) -> Result<Cow<'de, str>>;

    /// Enters the container that [`Source::token`] has reported.
    fn enter(&mut self, shape: Shape) -> Result<()>;

    /// Moves to the next item of an array. Returns false at its end.
    fn next_item(&mut self) -> Result<bool>;

    /// Moves to the next value of an object, and returns its key.
    fn next_key(&mut self) -> Result<Option<Cow<'de, str>>>;

    /// Leaves the innermost container, which must have no more values.
    fn leave(&mut self) -> Result<()>;

    /// Fails unless the complete document has been read.
    fn finish(&mut self) -> Result<()>;

    /// Whether Go's rules apply to the current value.
    fn is_lenient(&self) -> bool;

    /// Returns the number of unread items in the innermost array, if it is known.
    fn size_hint(&self) -> Option<usize> {
        None
    }

    /// Adds the cursor's position to an error.
    fn locate(&self, error: Error) -> Error;
}
