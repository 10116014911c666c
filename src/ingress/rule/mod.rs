//! Traefik's rule language.
//!
//! Pure: no I/O, clock or randomness.

use serde::{Deserialize, Serialize};

/// A parsed rule.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Rule {
    /// A host name in lower case, which may start with `*.`.
    Host(String),
}
