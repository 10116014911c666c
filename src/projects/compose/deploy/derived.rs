//! The writes of a plan, for the leader to perform.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use stead_model::Items;

/// A job with its variables. Internal, with no stable API.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
#[non_exhaustive]
pub struct Derived {
    /// The body of `PUT /v1/jobs`.
    pub registration: Value,
    /// Whether the job follows the project's record of access. The CLI of 0.4.0 ignores that.
    pub follows_access: bool,
    /// The modify index and the new items of each changed variable, by path. `None` deletes it.
    pub variables: BTreeMap<String, (u64, Option<Items>)>,
}
