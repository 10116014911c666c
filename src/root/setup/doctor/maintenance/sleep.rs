//! The finding that names the sleeping jobs.
//!
//! Pure: no I/O, clock or randomness.

use stead_model::sleep::DESCRIPTION;
use stead_view::Allocation;

use super::{Finding, good, names};

/// Reads a list of allocations.
pub(super) fn finding(allocs: &[Allocation]) -> Option<Finding> {
    let sleeps =
        |it: &&Allocation| it.client_status == "running" && it.client_description == DESCRIPTION;
    let jobs = names(allocs.iter().filter(sleeps).map(|it| format!("`{}`", it.job_id)))?;
    Some(good("sleep", format!("sleeping until the next request: {jobs}")))
}
