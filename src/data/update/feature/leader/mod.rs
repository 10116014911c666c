//! The leader's part of image updates.
//!
//! - `schedule` is the leader's loop. It alone writes the records.
//! - `check` queries the registries, through a node of the job.
//! - `run` proposes one update as a change, and `finish` records its result.

pub(super) mod check;
mod compat;
mod finish;
pub(super) mod retag;
pub(super) mod run;
mod schedule;
mod tracking;

pub(super) use self::schedule::lead;
