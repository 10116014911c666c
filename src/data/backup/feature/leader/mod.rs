//! The leader's part of backups.
//!
//! ```text
//! request ───┐                       ┌─ run      state, then each node, then the manifest
//!            ├─▶ queue ─▶ runner ────┼─ upkeep   check, prune, repair
//! schedule ──┘                       └─ restore  journaled, so that any leader can end it
//! ```
//!
//! The runner executes one operation at a time, and is dropped when the term ends. The decisions
//! are in `schedule`, `retention` and `selection`.

mod alerts;
pub(super) mod configure;
pub(super) mod credentials;
pub(super) mod data;
mod deployments;
pub(super) mod former;
mod images;
mod losses;
pub(super) mod project_files;
pub(super) mod queue;
pub(super) mod records;
mod repair;
mod repository;
pub(super) mod restore;
pub(super) mod review;
mod run;
mod runner;
pub(super) mod setup;
pub(super) mod status;
mod targets;
mod test_load;
pub(super) mod test_restore;
pub(super) mod trash;
pub(super) mod upkeep;

pub(super) use self::runner::lead;
