//! The audit log: the user, time, client address and result of each change.
//!
//! ```text
//! request ──`describe`──▶ `spool` of the receiving agent ──in batches──▶ `leader`
//! ```
//!
//! A request never waits for the log's replication. The spool keeps an entry through a crash of the
//! agent, and while there is no leader.

mod describe;
mod feature;
mod wording;

pub use self::feature::Audit;
