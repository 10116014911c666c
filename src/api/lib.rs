//! ◆ Nomad's JSON as clients send it: all-optional shapes, defaults, validation, diffs and filters.
//!
//! Turns what came over the wire into [`crate::model`] nouns, or says why not. Knows no socket: `client.rs` (◇)
//! is the HTTP client that the command line uses.
//!
//! - [`decode`] reads JSON with Go's manners; [`job`] is the job tree as clients send it.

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
