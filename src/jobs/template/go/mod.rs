//! An implementation of Go's `text/template`, without Nomad's functions.
//!
//! ```text
//! text ──parse──▶ Template ──exec, over a Library──▶ bytes
//! ```
//!
//! - `parse`: the lexer, the syntax tree and syntax errors.
//! - `exec`: evaluates a tree. Functions other than the built-ins come from a [`Library`].
//! - `value`: Go's value types, as far as a template can distinguish them. Strings are bytes.
//! - `print`: the verbs of `fmt`, so that `printf` and `{{.}}` produce Go's output.
//!
//! Nesting, steps and sizes are bounded, so no template can cause a panic, a stack overflow, an
//! endless loop or unbounded memory use. Errors quote the template and lookup keys but never other
//! values, which may be secret.
//!
//! Pure: no I/O, clock or randomness.

mod builtin;
mod calls;
mod error;
mod exec;
mod fuel;
mod number;
mod parse;
mod print;
mod value;

pub(crate) use builtin::signatures as builtin_signatures;
pub(crate) use calls::{Argument, CallSite};
pub use error::{Stage, TemplateError};
pub(crate) use exec::cost::MAP as MAP_STEPS;
pub use exec::{Library, Signature};
pub use fuel::{Fuel, Limits, MAX_TEXT};
pub use number::{format_float, parse_float, parse_int, parse_uint};
pub use parse::Template;
pub use print::{print, quote};
pub(crate) use value::Record;
pub use value::{Key, List, Map, Object, Text, Type, Value, same};

/// Result of looking up a missing map key.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum MissingKey {
    /// No value, printed as `<no value>`.
    #[default]
    Absent,
    /// The zero value of the map's element type.
    Zero,
    /// An error.
    Error,
}

/// Execution options.
#[derive(Debug, Clone, Copy, Default)]
pub struct Options {
    /// Behaviour for a missing map key.
    pub missing_key: MissingKey,
    /// Whether `executeTemplate` may be called.
    pub execute_template: bool,
    /// Resource limits.
    pub limits: Limits,
}
