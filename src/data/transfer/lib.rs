//! Copies directory trees to another node, in passes.
//!
//! ```text
//! source: Sender ──records──▶ agents ──records──▶ destination: Receiver
//!           └───────── digest ───▶ leader ◀─── digest ───────────┘
//! ```
//!
//! A pass over a changing tree is approximate. Each later pass sends only the blocks and entries that
//! differ, and a pass over an unchanging tree is exact. Both sides then compute a digest of their
//! tree, the receiver from the data that it reads back from its disk.
//!
//! Each side runs in a [`worker`] process of its agent, and keeps its state in memory. This crate has
//! no knowledge of volumes, jobs or the network. [`standby`] repeats the passes without end, and
//! applies them in transactions.

mod blocks;
mod digest;
pub mod local;
pub mod message;
mod output;
pub mod passes;
mod receiver;
mod record;
mod sender;
pub mod standby;
#[cfg(test)]
mod tests;
mod tree;
pub mod worker;

pub use record::fuzz;
pub use tree::{clear, is_empty};
