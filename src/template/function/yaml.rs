//! `parseYAML` and `toYAML`, with YAML 1.1 scalars: `yes` is true and `017` is 15.
//! Pure: no I/O, clock or randomness.

mod read;
mod resolve;
mod write;

pub(super) use read::decode;
pub(super) use write::encode;
