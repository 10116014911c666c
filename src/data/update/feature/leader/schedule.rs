//! The leader's loop: checks the registries when due, and runs one update at a time.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use stead_alert::{Alert, Event, Terms, job_subject};
use stead_feature::Store;
use stead_http::node_api::NodeApiResult;
use stead_model::{Job, JobKey, Nanos, Timestamp};
use stead_operation::feature::jobs;
use stead_state::{Table, Topic};
use stead_sys::cluster_clock;
use stead_view::{ImageStatus, short_image};

use super::{check, run, tracking};
use crate::companions::are_companions;
use crate::feature::node::Urgency;
use crate::feature::{JOURNAL, RECORDS, Updates, corrected, edit_record, now};
use crate::policy::{self, Mode};
use crate::record::Record;
use crate::spec;
use crate::status::Subject;

/// Delay after a change of any job, which bounds the cost of a burst of changes.
const DEBOUNCE: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// Longest time between a failed check and the next one.
const ERROR_INTERVAL: Nanos = Nanos::from_secs(15 * 60);
/// Age up to which a companion's check is not repeated before an update.
const RECENT: Nanos = Nanos::from_secs(30);
/// Longest sleep before a deadline, because the wall clock can be set.
const MAX_SLEEP: Duration = Duration::from_mins(15);
/// Time for which a finished update can be rolled back.
const SNAPSHOT_LIFETIME: Nanos = Nanos::from_secs(7 * 86_400);
/// Time for which the record of a purged job is kept.
const RECORD_LIFETIME: Nanos = Nanos::from_secs(365 * 86_400);

/// The events that start the next pass.
#[derive(Debug, Default)]
struct Wake {
    at: Option<Timestamp>,
    /// The jobs that are due but not healthy.
    jobs: Vec<JobKey>,
}

impl Wake {
    fn by(&mut self, time: Timestamp) {
        self.at = Some(self.at.map_or(time, |known| known.min(time)));
    }
}

/// Does the work of the leader during one term.
pub(crate) async fn lead(cx: &Arc<Updates>, store: &Store) {
    cx.checks().clear();
    let changes = store.0.watch().wait_for(&[Topic::Table(Table::Jobs)]);
    let stop = cx.tasks.stop_token();
    while !stop.is_cancelled() {
        let wake = match Box::pin(pass(cx, store)).await {
            Ok(wake) => wake,
            Err(error) => {
                tracing::warn!(error = %error.text, "image update step failed; retrying");
                tokio::time::sleep(RETRY_INTERVAL).await;
                continue;
            }
        };
        let topics: Vec<Topic> = wake.jobs.iter().flat_map(jobs::topics).collect();
        let health = store.0.watch().wait_for(&topics);
        let mut delay = wake.at.map(|at| at.since(now()).to_std().min(MAX_SLEEP));
        if wake.jobs.iter().any(|key| jobs::is_up(&store.0.state(), key)) {
            delay = Some(DEBOUNCE);
        }
        let due = async {
            match delay {
                Some(delay) => cluster_clock::sleep(delay).await,
                None => std::future::pending().await,
            }
        };
        let changed = async {
            tokio::select! {
                () = changes.changed() => {}
                () = health.changed() => {}
            }
            tokio::time::sleep(DEBOUNCE).await;
        };
        // Cancel safe: all are only wake-ups.
        tokio::select! {
            () = due => {}
            () = changed => {}
            () = cx.requested.notified() => {}
        }
    }
}

async fn pass(cx: &Updates, store: &Store) -> NodeApiResult<Wake> {
    run::perform(cx, store).await?;
    let mut wake = Wake::default();
    maintain_records(store, &mut wake).await?;
    let jobs: Vec<Arc<Job>> = {
        let state = store.0.state();
        cx.checks().retain(|key, checks| {
            let subjects = state.job(key).map(|job| Subject::all(job)).unwrap_or_default();
            checks.retain(|key, _| subjects.iter().any(|subject| subject.key() == *key));
            !checks.is_empty()
        });
        let has_opted_in = |job: &&Arc<Job>| spec::is_updatable(job) && policy::is_mentioned(job);
        state.jobs().filter(has_opted_in).cloned().collect()
    };
    tracking::retain(cx, store, &jobs).await?;
    for job in &jobs {
        if store.contains(JOURNAL) {
            break;
        }
        // The record of one job must not block the others.
        if let Err(error) = consider(cx, store, job, &mut wake).await {
            tracing::warn!(job = %job.id, error = %error.text, "failed to schedule an image update");
            wake.by(now().plus(Nanos::from_secs(60)));
        }
    }
    Ok(wake)
}

/// Keeps the records in step with their jobs, and deletes expired records.
async fn maintain_records(store: &Store, wake: &mut Wake) -> NodeApiResult<()> {
    // A restore pins the images of jobs that no update has given a record.
    let state = store.0.state();
    let pins = state
        .jobs()
        .filter(|job| job.parent_id.is_empty())
        .map(|job| (job.key(), own_pins(store, job)));
    let pinned: Vec<_> = pins.filter(|(_, pins)| !pins.is_empty()).collect();
    drop(state);
    for (key, pins) in pinned {
        edit_record(store, &key, |record| record.pins = pins).await?;
    }
    let min_age = |time: Timestamp| Nanos(cluster_clock::lead().min_age(time.0));
    for (path, record) in store.list::<Record>(RECORDS)? {
        let (key, now) = (record.key(), now());
        let job = store.0.state().job(&key).cloned();
        let mut has_expired = false;
        if let Some(kept) = &record.kept {
            let expiry = kept.since.plus(SNAPSHOT_LIFETIME);
            has_expired = min_age(kept.since) >= SNAPSHOT_LIFETIME;
            if has_expired && kept.keeps_snapshot {
                store.put(stead_change::LEFTOVERS, &true).await?;
            }
            wake.by(expiry.max(now.plus(Nanos::from_secs(3600))));
        }
        let is_old = !record.purged_at.is_never() && min_age(record.purged_at) > RECORD_LIFETIME;
        let is_empty = record.pins.is_empty() && record.history.is_empty();
        if job.is_none() && record.kept.is_none() && (is_old || is_empty) {
            store.delete(&path).await?;
            continue;
        }
        let edit = |record: &mut Record| {
            record.kept.take_if(|_| has_expired);
            match &job {
                Some(job) => {
                    (record.pins, record.purged_at) = (own_pins(store, job), Timestamp::NEVER);
                }
                None if record.purged_at.is_never() => record.purged_at = now,
                None => {}
            }
        };
        edit_record(store, &key, edit).await?;
    }
    Ok(())
}

/// Checks the images of a job that are due, and reports or starts their update.
async fn consider(cx: &Updates, store: &Store, job: &Job, wake: &mut Wake) -> NodeApiResult<()> {
    let key = job.key();
    let is_up = jobs::is_up(&store.0.state(), &key);
    let mut subjects = Subject::all(job);
    subjects.retain(|subject| subject.policy.mode != Mode::Off);
    let next_check = |subject: &Subject<'_>| match check::latest(cx, job, subject) {
        Some(it) if !it.error.is_empty() => {
            corrected(it.at).plus(subject.policy.interval.min(ERROR_INTERVAL))
        }
        Some(it) => corrected(it.at).plus(subject.policy.interval),
        None => Timestamp::NEVER,
    };
    let is_due = |subject: &&Subject<'_>| next_check(subject) <= now();
    let due: Vec<_> = subjects.iter().filter(is_due).map(|it| (job, it.clone())).collect();
    if is_up {
        check::run_as(cx, store, &due, Urgency::Scheduled).await;
        check_companions(cx, store, job).await?;
    } else if !due.is_empty() {
        wake.jobs.push(key);
        return Ok(());
    }
    tracking::record(cx, store, job, &subjects).await?;
    let checks: Vec<_> = subjects.iter().filter_map(|it| check::latest(cx, job, it)).collect();
    let record = edit_record(store, &key, |record| {
        // A failed check does not reset the age.
        if checks.iter().all(|check| check.error.is_empty()) {
            record.first_seen.clear();
        }
        let newer = checks.iter().filter(|it| !it.digest.is_empty() && it.digest != it.running);
        record.first_seen.extend(newer.map(|check| (check.digest.clone(), check.first_seen)));
    })
    .await?;
    for subject in &subjects {
        wake.by(next_check(subject));
    }
    let mut statuses = check::statuses(cx, job, &record);
    notify_available(cx, store, job, &statuses).await?;
    statuses.retain(|it| has_start(it) && !run::is_withdrawn(job, &it.group));
    let held: Vec<_> = statuses
        .iter()
        .filter(|it| stead_change::is_held(store, job, &it.group, &it.task))
        .cloned()
        .collect();
    statuses.retain(|own| !held.iter().any(|it| it == own || are_companions(it, own)));
    let now = now();
    for status in statuses.iter().filter(|status| status.apply_after > now) {
        wake.by(status.apply_after);
    }
    statuses.retain(|status| status.apply_after <= now);
    if statuses.is_empty() {
        return Ok(());
    }
    if !is_up {
        wake.jobs.push(key);
        return Ok(());
    }
    run::start(cx, store, &run::Update { is_scheduled: true, ..run::journal(job, &statuses) }).await
}

/// Whether an update starts at [`ImageStatus::apply_after`].
fn has_start(status: &ImageStatus) -> bool {
    status.status == ImageStatus::SCHEDULED && !status.apply_after.is_never()
}

/// Checks the companions of the images that are about to be updated. Their last check may precede
/// the release, or have used a cached list.
async fn check_companions(cx: &Updates, store: &Store, job: &Job) -> NodeApiResult<()> {
    let statuses = check::statuses(cx, job, &crate::feature::read_record(store, &job.key())?);
    let is_due = |it: &ImageStatus| has_start(it) && it.apply_after <= now();
    let mut companions = Vec::new();
    for (subject, own) in Subject::all(job).into_iter().zip(&statuses) {
        if statuses.iter().any(|it| it != own && is_due(it) && are_companions(it, own)) {
            companions.push((job, subject));
        }
    }
    let is_recent = |subject: &Subject<'_>| {
        check::tracked(cx, job, subject)
            .is_some_and(|it| now().since(corrected(it.uncached_at)) < RECENT)
    };
    companions.retain(|(_, subject)| !is_recent(subject));
    check::run_as(cx, store, &companions, Urgency::BeforeUpdate).await;
    Ok(())
}

/// Sends one alert for each new image of a task that only notifies.
async fn notify_available(
    cx: &Updates,
    store: &Store,
    job: &Job,
    statuses: &[ImageStatus],
) -> NodeApiResult<()> {
    let is_reported = |it: &&ImageStatus| {
        it.mode == Mode::Notify.as_str()
            && it.status == ImageStatus::AVAILABLE
            && !(job.is_parent() && it.digest.is_empty())
    };
    let (key, subject) = (job.key(), job_subject(&job.namespace, &job.id));
    let reported: Vec<&ImageStatus> = statuses.iter().filter(is_reported).collect();
    for status in reported {
        let digest = &status.available_digest;
        if crate::feature::read_record(store, &key)?.notified.contains(digest) {
            continue;
        }
        let image = short_image(&format!("{}@{digest}", status.available));
        let Terms { job: noun, task, .. } = Terms::of(Some(job));
        let title = format!("A newer image is available for {noun} {}", job.id);
        let detail = format!("Update {task} {} to {image}.\nRun `stead job upgrade`.", status.task);
        cx.alerts
            .notify(Alert::new(Event::UpdateAvailable, &subject, &title, &detail), digest)
            .await;
        let available: BTreeSet<&String> = statuses.iter().map(|it| &it.available_digest).collect();
        let edit = |record: &mut Record| {
            record.notified.push(digest.clone());
            if record.notified.len() > spec::MAX_TASKS {
                record.notified.retain(|known| available.contains(known));
            }
        };
        edit_record(store, &key, edit).await?;
    }
    Ok(())
}

/// Returns the pins of a job that has no project's record to keep them.
pub(super) fn own_pins(store: &Store, job: &Job) -> Vec<spec::Pin> {
    let mut pins = spec::pins(job);
    pins.retain(|_| {
        store.0.state().variable(&stead_model::project::record_key(&job.key())).is_none()
    });
    pins
}
