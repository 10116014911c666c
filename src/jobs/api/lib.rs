//! Nomad's wire format: request types with optional fields, defaults, validation, diffs and
//! filters.
//!
//! Converts client JSON into `model` types or reports why it is invalid. `http` and the CLI call
//! this crate; it opens no sockets.
//!
//! - [`decode`] decodes JSON like Go's `encoding/json`.
//! - [`job`] is the job tree as clients send it.
//! - [`admission`] applies defaults and validates a job.
//!
//! Pure: no I/O, clock or randomness.

pub mod acl;
pub mod admission;
pub mod decode;
pub mod diff;
pub mod duration;
pub mod filter;
pub mod job;
pub mod number;
pub mod regexp;
pub mod size;
pub mod snapshot;
pub mod variable;

/// Response header that marks a file read as failed. Nomad sends the error text with status 200,
/// as if it were the content of the file.
pub const FAILED: &str = "x-stead-failed";
