//! The leader's loops, which keep the records in step with the jobs.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use stead_feature::Store;
use stead_feature::feed::pause_after;
use stead_model::JobKey;
use stead_state::{JobClass, RowTable, Table, Topic};
use stead_sys::backoff::Backoff;
use stead_sys::clock;
use stead_sys::error::ErrorKind;
use stead_sys::sort::CollectMap as _;

use crate::adopt::{can_have_record, catch_up};
use crate::follow::settle;
use crate::{Projects, store};

/// Time for `compose up` to store its files after it has submitted the job.
const GRACE_PERIOD: Duration = Duration::from_secs(3);
const RETRY: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));

/// Settles each project whose job or record has changed.
pub(super) async fn follow(projects: &Arc<Projects>, store: &Store) {
    let topics = [Table::Jobs, Table::Variables, Table::Namespaces].map(Topic::Table);
    let (changes, stop) = (store.0.watch().wait_for(&topics), projects.cx.tasks.stop_token());
    let (mut settled, mut delays) = (BTreeMap::<JobKey, (u64, u64)>::new(), RETRY.start());
    while !stop.is_cancelled() {
        let started = clock::monotonic();
        let (all, mut has_failed) = (store::keys(&store.0.state()), false);
        settled.retain(|key, _| all.contains_key(key));
        let pause = pause_after(started.elapsed());
        for (key, index) in all {
            let indexes = (index, store.0.state().job(&key).map_or(0, |it| it.job_modify_index));
            let has_namespace = store.0.state().row(RowTable::Namespaces, &key.namespace).is_some();
            if has_namespace && settled.get(&key) == Some(&indexes) {
                continue;
            }
            let _guard = projects.lock(&key).await;
            match Box::pin(settle(store, &key)).await {
                Ok(_) => {
                    settled.insert(key, indexes);
                }
                Err(error) => {
                    has_failed = true;
                    if error.kind != ErrorKind::Conflict {
                        tracing::warn!(project = %key.id, error = %error.text, "failed to update a project's record");
                    }
                }
            }
        }
        if has_failed {
            drop(tokio::time::timeout(delays.advance(), changes.changed()).await);
        } else {
            delays.reset();
            tokio::time::sleep(pause).await;
            changes.changed().await;
        }
    }
}

/// Stores each project whose job was submitted without a record.
pub(super) async fn adopt(projects: &Arc<Projects>, store: &Store) {
    let changes = store.0.watch().wait_for(&[Topic::Table(Table::Jobs)]);
    let (stop, mut checked) = (projects.cx.tasks.stop_token(), BTreeMap::<JobKey, u64>::new());
    let mut delay = Duration::ZERO;
    while !stop.is_cancelled() {
        let started = clock::monotonic();
        let mut open = jobs(store);
        checked.retain(|key, index| open.get(key) == Some(&*index));
        open.retain(|key, _| !checked.contains_key(key));
        if open.is_empty() {
            tokio::time::sleep(pause_after(started.elapsed())).await;
            changes.changed().await;
        } else {
            tokio::time::sleep(delay).await;
        }
        delay = GRACE_PERIOD;
        for (key, index) in open {
            let _guard = projects.lock(&key).await;
            match Box::pin(catch_up(store, &key, index)).await {
                Ok(()) => {}
                Err(error)
                    if matches!(error.kind, ErrorKind::Conflict | ErrorKind::Unavailable) =>
                {
                    continue;
                }
                Err(error) => {
                    tracing::warn!(project = %key.id, error = %error.text, "failed to store a project");
                }
            }
            checked.insert(key, index);
        }
    }
}

/// Returns the projects' jobs, each with the index of its last change.
fn jobs(store: &Store) -> BTreeMap<JobKey, u64> {
    let state = store.0.state();
    state
        .jobs_of_class(JobClass::Project)
        .filter(|job| can_have_record(job))
        .map(|job| (job.key(), job.job_modify_index))
        .collect_map()
}
