//! The engine of every operation that replaces or moves a job's data.
//!
//! - [`phases`] has the phases of restores, image updates, moves and failovers, each with its undo.
//! - `machine` decides on leases, retries, deadlines and cancellation. `simulation` tests both.
//! - [`fencing`] decides for how long a node may run a job with automatic failover.
//! - [`health`] decides whether a job works.
//! - [`feature`] runs the machine on the leader, and holds, edits and observes jobs.
//!
//! The crates `backup`, `update` and `moves` perform the phases and store the journals.

pub mod feature;
pub mod fencing;
pub mod health;
mod machine;
pub mod phases;
#[cfg(test)]
mod simulation;

pub use machine::Cause;
pub use stead_server::lease::{Lease, LeasedVolume};
