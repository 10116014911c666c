//! The finding that names the sleeping jobs.
//!
//! Pure: no I/O, clock or randomness.

use serde_json::Value;
use stead_model::sleep::DESCRIPTION;

use super::{Finding, good, names};

/// Reads a list of allocations.
pub(super) fn finding(allocs: &Value) -> Option<Finding> {
    let sleeps =
        |it: &&Value| it["ClientStatus"] == "running" && it["ClientDescription"] == DESCRIPTION;
    let jobs = allocs.as_array()?.iter().filter(sleeps).filter_map(|it| it["JobID"].as_str());
    let jobs = names(jobs.map(|id| format!("`{id}`")))?;
    Some(good("sleep", format!("sleeping until the next request: {jobs}")))
}
