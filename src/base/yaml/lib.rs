//! The YAML reader and writer behind the job functions `yamldecode` and `yamlencode` and the
//! template functions `parseYAML` and `toYAML`.
//!
//! Both follow go-yaml, which uses YAML 1.1 scalars: `yes` is true and `017` is octal. This crate
//! handles syntax, aliases, merge keys, limits and layout. The callers convert to and from their
//! own values, and parse numbers, because their number types differ.
//!
//! Pure: no I/O, clock or randomness.

mod read;
mod scalar;
mod write;

pub use read::{Documents, Node, ReadError, Tree, read};
pub use scalar::{Resolved, Scalar, is_printable, quote};
pub use write::{Dialect, Shape, write};
