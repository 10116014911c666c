//! Copies files as tar archives, with the rules of `docker cp`. The shim uses it for a container,
//! and the CLI for the host.
//!
//! Every path is resolved below a root descriptor, and trees are walked by descriptor. A symlink
//! therefore never leads out of the root, even if it is swapped in during the copy.

mod pack;
#[cfg(test)]
mod tests;
mod unpack;

use std::io;
use std::path::Path;

pub use pack::pack;
pub use unpack::{Destination, Ownership, unpack};

/// Returns a function that adds the path to an error.
fn at(path: &Path) -> impl Fn(io::Error) -> io::Error + '_ {
    move |error| io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}
