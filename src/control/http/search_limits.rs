//! Settings of fuzzy search. Pure: no I/O, clock or randomness.

/// The `server.search` block. The defaults are Nomad's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct SearchLimits {
    /// Whether `/v1/search/fuzzy` responds.
    pub is_enabled: bool,
    /// Maximum number of objects of each type that are searched.
    pub max_objects: usize,
    /// Maximum number of matches per context.
    pub max_matches: usize,
    /// Minimum length of the search text, in bytes.
    pub min_text_bytes: usize,
}

impl Default for SearchLimits {
    fn default() -> Self {
        Self { is_enabled: true, max_objects: 20, max_matches: 100, min_text_bytes: 2 }
    }
}
