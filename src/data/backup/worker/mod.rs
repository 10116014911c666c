//! The process `stead __backup`, which does all repository work, and the handle that drives it.
//!
//! A [`Session`] starts one worker and sends it requests one at a time. The target's credentials and
//! the recovery key travel on the worker's stdin. The worker exits when that pipe closes, so it
//! never outlives its parent. A snapshot is written after all of its data, so a kill at any moment
//! leaves only unreferenced files, which a prune removes.

pub mod capture;
mod limits;
pub(crate) mod protocol;
mod serve;
mod session;
mod types;

pub(crate) use limits::is_out_of_memory;
pub use serve::main;
pub use session::{DEFAULT_MEMORY_LIMIT_MB, Options, Session};
pub use types::{
    Checked, FileEntry, Label, Listing, Origin, Progress, Prune, Pruned, Repaired, Restored,
    Salvaged, Saved, Snapshot, Source,
};

/// The first argument that selects the worker.
pub const VERB: &str = "__backup";
