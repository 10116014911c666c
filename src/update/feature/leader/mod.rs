//! The leader's part of image updates.
//!
//! - `schedule` is the leader's loop. It alone writes the records.
//! - `check` queries the registries, through a node of the job.
//! - `run` performs the journaled steps of one update, with `jobs` and `snapshot`.

pub(super) mod check;
mod jobs;
pub(super) mod run;
mod schedule;
mod snapshot;
mod tracking;

pub(super) use self::schedule::lead;
