//! Enforces [`stead_model::isolation`] with the tables `bridge isolate-stead` and
//! `inet isolate-stead`.
//!
//! - `chains` has the rules. Only the chain `peers` changes, with the list of networks. A
//!   route of the host through a container rewrites the tables.
//! - `members` turns allocations into set elements, and computes each update.
//! - [`keeper`] keeps a second copy of both tables, which a flush cannot delete.

pub(crate) mod chains;
pub mod keeper;
pub(crate) mod members;

/// Returns the name of both persistent tables.
pub(crate) fn table_name(bridge: &str) -> String {
    format!("isolate-{}", crate::rules::table_name(bridge))
}
