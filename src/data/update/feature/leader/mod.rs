//! The leader's part of image updates.
//!
//! - `schedule` is the leader's loop. It alone writes the records.
//! - `check` queries the registries, through a node of the job.
//! - `run` performs the phases of one update, with `snapshot` and `finish`.

pub(super) mod check;
mod finish;
pub(super) mod retag;
pub(super) mod run;
mod schedule;
mod shared;
mod snapshot;
mod tracking;

pub(super) use self::schedule::lead;
