//! Automatic image updates. `stead_update` has the decisions.
//!
//! - `schedule` is the leader's loop. It alone writes the records.
//! - `check` queries the registries, through `images` on a node of the job.
//! - `run` performs the journaled steps of one update, with `jobs` and `snapshot`.
//! - `api` serves the routes, and `admission` adjusts submitted jobs.

mod admission;
mod api;
mod check;
mod images;
mod jobs;
mod run;
mod schedule;
mod snapshot;

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use stead_http::node_api::NodeApiResult;
use stead_image::{Digest, Image};
use stead_model::{JobKey, Timestamp};
use stead_sys::clock;
use stead_update::record::{Journal, Record};
use stead_update::status::Checks;
use tokio::sync::Notify;

pub(super) use self::admission::pin_images;
pub(super) use self::api::serve;
pub(super) use self::images::{pull_image, release_images};
pub(super) use self::schedule::lead;
use super::Store;

/// The variable with the journal. It exists while an update is in progress.
const JOURNAL: &str = "updates/journal";
/// The prefix of the variables with the jobs' records.
const RECORDS: &str = "updates/jobs/";

/// The state in memory.
#[derive(Debug, Default)]
pub(super) struct Updates {
    /// The leader's latest checks. Never held across an await.
    checks: Mutex<BTreeMap<JobKey, Checks>>,
    /// Held while a journal is created, so that only one update starts.
    starting: tokio::sync::Mutex<()>,
    /// Wakes the leader's loop after a request.
    requested: Notify,
    /// The images that this node keeps for the update in progress. Never held across an await.
    held: Mutex<Vec<Image>>,
}

impl Updates {
    fn checks(&self) -> MutexGuard<'_, BTreeMap<JobKey, Checks>> {
        self.checks.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn held(&self) -> MutexGuard<'_, Vec<Image>> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns whether an update of the job is in progress.
pub(super) fn is_updating(store: &Store, job: &JobKey) -> NodeApiResult<bool> {
    Ok(store.get::<Journal>(JOURNAL)?.is_some_and(|journal| journal.key() == *job))
}

fn now() -> Timestamp {
    Timestamp(clock::unix_nanos())
}

/// Returns the path of a job's record. A job's ID may be too long for a path.
fn record_path(key: &JobKey) -> String {
    format!("{RECORDS}{}", Digest::of(format!("{}/{}", key.namespace, key.id).as_bytes()).hex())
}

fn read_record(store: &Store, key: &JobKey) -> NodeApiResult<Record> {
    Ok(store.get(&record_path(key))?.unwrap_or_else(|| Record::new(key)))
}

/// Changes a job's record, and writes it if that has an effect.
async fn edit_record(
    store: &Store,
    key: &JobKey,
    edit: impl FnOnce(&mut Record) + Send,
) -> NodeApiResult<Record> {
    let before = read_record(store, key)?;
    let mut record = before.clone();
    edit(&mut record);
    if record != before {
        store.put(&record_path(key), &record).await?;
    }
    Ok(record)
}
