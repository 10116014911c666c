//! Standby copies: the leader keeps a recent copy of a job's data on another node.
//!
//! ```text
//! state ──▶ duty ──▶ run ──▶ refresh (choice, images, a pass of `replica`) ──▶ record ──▶ status
//!                     └────▶ retire
//! ```
//!
//! Only a failover changes the source of a set. Jobs that reach another node in any other way get a
//! new set, so data of unknown origin never overwrites a copy. A copy that is no longer needed goes
//! to the trash.

pub(super) mod age;
mod choice;
pub(super) mod duty;
pub(super) mod images;
pub(super) mod listing;
pub(super) mod record;
mod refresh;
pub(super) mod retire;
mod run;
pub(super) mod status;
pub(super) mod warnings;

pub(super) use self::run::lead;
