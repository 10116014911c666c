//! ◇ What on this machine stands in stead's way, and the cure of each thing.
//!
//! [`look`] gathers [`Facts`](judge::Facts), [`judge`] ◆ says what they mean.

pub mod checks;
mod probe;

use std::path::Path;

pub use checks::{Finding, State};

/// Looks at everything, for an agent with the configuration at `config`. Takes about a second, mostly for the disk.
pub fn examine(config: Option<&Path>) -> Vec<Finding> {
    checks::judge(&probe::look(config))
}
