//! Backups in restic's repository format. [`feature`] runs them in the agent.

mod browse;
pub mod catalog;
#[doc(hidden)]
pub mod cause;
mod compat;
pub mod copies;
pub mod damage;
pub mod details;
mod error;
mod excludes;
pub mod feature;
pub mod history;
pub mod images;
mod key;
mod loader;
pub mod local;
pub mod manifest;
pub mod options;
pub mod pins;
mod placement;
mod repository;
pub mod request;
pub mod retention;
pub mod schedule;
pub mod selection;
pub mod settings;
mod spare;
pub mod target;
pub mod trashed;
mod verdict;
pub mod worker;

use std::sync::{Mutex, MutexGuard, PoisonError};

pub use error::{EngineError, Failure};
pub use excludes::Excludes;
pub use key::RecoveryKey;
pub use worker::{
    Checked, FileEntry, Label, Listing, Options, Origin, Progress, Prune, Pruned, Repaired,
    Restored, Salvaged, Saved, Session, Snapshot, Source,
};

/// Locks a mutex, even if a panic has poisoned it.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
