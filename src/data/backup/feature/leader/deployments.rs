//! Keeps an unfinished change out of a good backup. Its job may have broken code, or a service that
//! is scaled to zero.

use std::sync::Arc;
use std::time::Duration;

use stead_feature::Store;
use stead_model::Job;
use stead_operation::Lease;
use stead_sys::clock;
use tokio::sync::MutexGuard;

use super::queue::Operation;
use crate::feature::Backups;
use crate::local::uses;
use crate::manifest::{Item, Kind, Status};

/// Time after which a backup starts anyway, so that one job cannot prevent the backup of the others.
const MAX_WAIT: Duration = Duration::from_mins(10);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Returns the jobs that a feature is changing without a lease.
fn changing(cx: &Backups, store: &Store) -> Vec<Arc<Job>> {
    let state = store.0.state();
    let is_changing = |job: &Job| {
        let key = job.key();
        let activity = cx.features().and_then(|all| all.activity(store, &key));
        matches!(activity, Ok(Some(_))) && Lease::of_job(&state, &key).is_none()
    };
    state.jobs().filter(|job| job.parent_id.is_empty() && is_changing(job)).cloned().collect()
}

/// Waits for operations on data and for changes, and delays new ones until the guard is dropped.
pub(super) async fn exclude<'a>(
    cx: &'a Backups,
    store: &Store,
    operation: &Operation,
) -> MutexGuard<'a, ()> {
    let deadline = clock::monotonic() + MAX_WAIT;
    loop {
        operation.note_wait(store);
        let turn = cx.engine.exclude(store).await;
        // The change of a stopped job waits for its owner.
        if changing(cx, store).iter().all(|job| job.stop) || clock::monotonic() > deadline {
            return turn;
        }
        // An interrupted change needs the turn to continue.
        drop(turn);
        operation.phase("waiting for a change of an app");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns the items that make a backup partial if it starts during changes.
pub(super) fn unfinished(cx: &Backups, store: &Store) -> Vec<Item> {
    let item = |job: &Arc<Job>| Item {
        kind: Kind::Volume,
        name: format!("files of job {}", job.id),
        jobs: vec![uses::owner(job)],
        status: Status::Failed,
        reason: "a change of the job has not finished; hint: start the job if it is stopped, \
                 and back up again once `stead history` shows the result"
            .to_owned(),
        ..Item::default()
    };
    changing(cx, store).iter().map(item).collect()
}
