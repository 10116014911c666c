//! Separates the damage of one item, after which a restore continues, from the failures that end it.
//!
//! Pure: no I/O, clock or randomness.

use stead_sys::text::escape_controls;

use crate::manifest::Item;
use crate::{EngineError, Failure, Salvaged};

/// The remedy for missing files.
pub const HINT: &str =
    "see `stead trash list -verbose`, or try another backup with `restore -path`";

/// The result of the download of an item.
#[derive(Debug)]
#[non_exhaustive]
pub struct Outcome {
    /// False if the download has no data, and must replace nothing.
    pub is_readable: bool,
    /// Names the files that the download lacks.
    pub missing: Option<String>,
    pub warnings: Vec<String>,
}

/// Converts the result of [`crate::Session::salvage`].
pub fn assess(item: &Item, result: Result<Salvaged, EngineError>) -> Result<Outcome, EngineError> {
    match result {
        Ok(Salvaged { restored, damaged, damaged_count, .. }) => {
            let missing = (damaged_count > 0).then(|| {
                let names = damaged.join(", ");
                let names = escape_controls(&names, &[]);
                format!("damaged files of {} ({damaged_count}): {names}", item.name)
            });
            Ok(Outcome { is_readable: true, missing, warnings: restored.warnings })
        }
        Err(error) if matches!(error.failure, Failure::Damaged | Failure::NotFound) => {
            let missing = Some(format!("all of {}: {}", item.name, error.message));
            Ok(Outcome { is_readable: false, missing, warnings: Vec::new() })
        }
        Err(error) => Err(error),
    }
}
