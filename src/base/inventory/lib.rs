//! The one list of an app's data. This crate is internal and has no stable API.
//!
//! ```text
//!                          ┌─▶ risks, placement, leases, deletion, the removal of a node
//! job ─▶ of_instance ──────┤
//!                          └─▶ the node's survey ─▶ snapshots, backups, restores, moves
//! ```
//!
//! The list covers job files and projects in any state. Callers only filter it. The survey is in the
//! crate `backup`: it adds the mounts of running tasks, and the type and size of each path.
//!
//! Pure: no I/O, clock or randomness.

mod mount;
pub mod system;
#[cfg(test)]
mod tests;
mod walk;

pub use self::mount::{Kind, Mount};
pub use self::walk::{disk_name, instances, of_instance, of_job, of_task, volume_names};
