//! Reads JSON into typed values through one deserializer. Internal, with no stable API.
//!
//! The compiler generates a type's reader once for each deserializer, and `serde_json` has a
//! different one for bytes, strings, streams, values and references to values. Here the input and
//! the rules are chosen at run time, so each type has one small reader. Prefer these functions to
//! their namesakes in `serde_json`, from which they differ as follows:
//!
//! - Integers have at most 64 bits.
//! - A struct that is given as an array is read like an object with its first fields.
//! - A `Deserialize` implementation cannot continue after an error.
//!
//! Pure: no I/O, clock or randomness.

mod reader;
mod source;
#[cfg(test)]
mod tests;
mod text;
mod tree;

use serde::de::{Deserialize, DeserializeOwned};
use serde_json::{Result, Value};

use self::reader::Reader;
use self::source::Source;
use self::text::Text;
use self::tree::Tree;

/// Reads a document. Errors have a line and a column.
pub fn from_slice<'de, T: Deserialize<'de>>(json: &'de [u8]) -> Result<T> {
    read(&mut Text::new(json))
}

/// Reads a document. Errors have a line and a column.
pub fn from_str<'de, T: Deserialize<'de>>(json: &'de str) -> Result<T> {
    from_slice(json.as_bytes())
}

/// Reads a parsed value.
#[expect(clippy::needless_pass_by_value, reason = "the signature of `serde_json::from_value`")]
pub fn from_value<T: DeserializeOwned>(json: Value) -> Result<T> {
    from_ref(&json)
}

/// Reads a parsed value without consuming it.
pub fn from_ref<'de, T: Deserialize<'de>>(json: &'de Value) -> Result<T> {
    read(&mut Tree::strict(json))
}

/// Reads a parsed value with the rules of Go's `encoding/json`, and adds the path of each unknown
/// key to `unknown`. An error starts with the path of the offending value.
pub fn from_go<T: DeserializeOwned>(json: &Value, unknown: Option<&mut Vec<String>>) -> Result<T> {
    read(&mut Tree::lenient(json, unknown))
}

fn read<'de, T: Deserialize<'de>>(source: &mut dyn Source<'de>) -> Result<T> {
    let value = T::deserialize(&mut Reader::new(source));
    value.and_then(|value| source.finish().map(|()| value)).map_err(|error| source.locate(error))
}

/// Compiles the readers of the given types, and of their fields, in the calling crate.
///
/// A crate reuses the generic code that one of its dependencies has generated, but not that of a
/// sibling. The static is never read, so the linker drops the readers that no crate uses.
#[macro_export]
#[doc(hidden)]
macro_rules! share_json_readers {
    ($($kind:ty),* $(,)?) => {
        #[doc(hidden)]
        pub static JSON_READERS: &[fn(&[u8]) -> bool] =
            &[$(|json| $crate::json::from_slice::<$kind>(json).is_ok()),*];
    };
}
