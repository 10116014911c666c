//! Performs the phases of one update. `crate::record` has their diagram.
//!
//! An error that is returned here leaves the journal as it is, so the phase is repeated.

use std::sync::Arc;
use std::time::Duration;

use stead_alert::{Alert, Event, job_subject};
use stead_feature::{Store, fail};
use stead_http::node_api::NodeApiResult;
use stead_model::{Job, Nanos, Node, Timestamp};
use stead_sys::error::ErrorKind;
use stead_sys::{clock, ids};
use stead_view::{ImageChange, ImageStatus, UpdateRun, short_image};

use super::jobs::{self, Health};
use super::{check, snapshot};
use crate::feature::{JOURNAL, Updates, edit_record, node, now, read_record};
use crate::record::{Journal, Phase, Record};
use crate::spec::{self, ImageName, Pin};
use crate::status::{self, Subject};

/// Time for which a failing restore is retried.
const RESTORE_TIMEOUT: Duration = Duration::from_mins(15);
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// Attempts of a snapshot on a node that is unreachable, as after a restart.
const SNAPSHOT_ATTEMPTS: u32 = 15;
/// Delays before the next automatic attempt. That after a failed snapshot is long, because each
/// attempt stops the job.
const PULL_RETRY_DELAY: Nanos = Nanos::from_secs(3600);
const SNAPSHOT_RETRY_DELAY: Nanos = Nanos::from_secs(86_400);
/// Longest observation of the previous version, which has worked before.
const VERIFY_TIME: Nanos = Nanos::from_secs(3);
const MAX_EXPLANATION_CHARS: usize = 600;

/// Returns the journal of an update that applies `statuses`.
pub(crate) fn journal(job: &Job, statuses: &[ImageStatus]) -> Journal {
    let run = UpdateRun {
        id: ids::uuid(),
        namespace: job.namespace.clone(),
        job_id: job.id.clone(),
        changes: statuses.iter().map(status::change).collect(),
        started_at: now(),
        ..UpdateRun::default()
    };
    let observe = changed(job, &run.changes).iter().map(|(it, _)| it.policy.observe).max();
    Journal {
        since: run.started_at,
        run,
        create_index: job.create_index,
        version: job.version,
        observe: observe.unwrap_or_default(),
        ..Journal::default()
    }
}

/// Fails if an update is in progress.
pub(crate) fn check_idle(store: &Store) -> NodeApiResult<()> {
    if store.contains(JOURNAL) {
        let text = "another update is in progress; hint: `stead job outdated -cached` shows it";
        return Err(fail(ErrorKind::Conflict, text));
    }
    Ok(())
}

/// Stores a new journal for the leader's loop.
pub(crate) async fn start(cx: &Updates, store: &Store, journal: &Journal) -> NodeApiResult<()> {
    let _starting = cx.starting.lock().await;
    check_idle(store)?;
    let stored = store.put(JOURNAL, journal).await;
    cx.requested.notify_one();
    stored
}

/// Continues an update to its end.
pub(super) async fn perform(
    cx: &Updates,
    store: &Store,
    mut journal: Journal,
) -> NodeApiResult<()> {
    let key = journal.key();
    let _exclusive = cx.backups.hold_off().await;
    while journal.phase != Phase::Finish {
        tracing::info!(job = %key.id, step = journal.phase.description(), "image update advanced");
        if journal.phase != Phase::Pull {
            cx.alerts.mute_job(&key.namespace, &key.id).await;
        }
        journal.phase = step(cx, store, &mut journal).await?;
        journal.since = now().max(journal.since.plus(Nanos(1)));
        journal.run.explanation =
            journal.run.explanation.chars().take(MAX_EXPLANATION_CHARS).collect();
        store.put(JOURNAL, &journal).await?;
    }
    finish(cx, store, &journal).await
}

/// Performs the journal's phase, and returns the next one.
async fn step(cx: &Updates, store: &Store, journal: &mut Journal) -> NodeApiResult<Phase> {
    let phase = journal.phase;
    Ok(match phase {
        Phase::Pull => match jobs::current(store, journal).filter(|it| journal.is_unchanged(it)) {
            Some(job) => match prepare(cx, store, journal, &job).await {
                Ok(()) if journal.volumes.is_empty() => Phase::Deploy,
                Ok(()) => Phase::Stop,
                Err(error) => journal.conclude(UpdateRun::FAILED, error.text),
            },
            None => superseded(journal),
        },
        Phase::Stop if jobs::advance(store, journal, spec::pause).await? => Phase::Snapshot,
        Phase::Stop => superseded(journal),
        Phase::Snapshot => take_snapshot(cx, store, journal).await,
        Phase::Deploy => deploy(store, journal).await?,
        Phase::Watch => match jobs::observe(store, journal).await? {
            Health::Healthy => {
                journal.keeps_snapshot = false;
                journal.conclude(UpdateRun::APPLIED, "the job runs the new images")
            }
            Health::Failed(reason) => {
                journal.failure = reason;
                Phase::Halt
            }
            Health::Superseded => superseded(journal),
        },
        Phase::Halt => halt(store, journal).await?,
        Phase::Restore => restore(cx, store, journal).await?,
        Phase::Revert => revert(store, journal).await?,
        Phase::Verify => {
            let mut text = format!("{}; {}", journal.failure, journal.describe_rollback());
            journal.observe = journal.observe.min(VERIFY_TIME);
            let is_stopped = jobs::current(store, journal).is_none_or(|job| job.stop);
            if !is_stopped && let Health::Failed(reason) = jobs::observe(store, journal).await? {
                text = format!("{text}, but the job is still unhealthy: {reason}");
            }
            journal.conclude(UpdateRun::ROLLED_BACK, text)
        }
        Phase::Finish => Phase::Finish,
    })
}

fn superseded(journal: &mut Journal) -> Phase {
    let mut text = "the job was changed or stopped during the update".to_owned();
    if journal.keeps_snapshot {
        text.push_str("; for 7 days, `stead job upgrade -rollback` restores its previous data");
    }
    journal.conclude(UpdateRun::SUPERSEDED, text)
}

/// Returns the tasks of `job` that have a change.
fn changed<'a>(job: &'a Job, changes: &'a [ImageChange]) -> Vec<(Subject<'a>, &'a ImageChange)> {
    let with_change = |subject: Subject<'a>| {
        let change =
            changes.iter().find(|it| it.group == subject.group && it.task == subject.task)?;
        Some((subject, change))
    };
    Subject::all(job).into_iter().filter_map(with_change).collect()
}

/// Selects the volumes, and has the nodes hold both the previous and the new images.
async fn prepare(
    cx: &Updates,
    store: &Store,
    journal: &mut Journal,
    job: &Job,
) -> NodeApiResult<()> {
    let changes = journal.run.changes.clone();
    let changed = changed(job, &changes);
    for (subject, change) in &changed {
        let sources = check::sources(&store.0.state(), job, subject);
        for (node, source) in sources {
            if !journal.nodes.contains(&node.id) {
                journal.nodes.push(node.id.clone());
            }
            let previous = (!job.is_parent()).then(|| change.from.clone());
            let wanted = previous.into_iter().chain([change.to.clone()]).collect();
            node::hold(cx, &node, source, wanted).await?;
        }
    }
    if changed.iter().all(|(subject, _)| !subject.policy.takes_snapshot) {
        return Ok(());
    }
    let snapshot::Selection { volumes, shared } = snapshot::select(cx, store, job).await?;
    let sticky =
        job.task_groups.iter().find(|it| it.ephemeral_disk.sticky || it.ephemeral_disk.migrate);
    if let Some(group) = sticky.filter(|_| !volumes.is_empty()) {
        let text = format!(
            "stopping the job for a snapshot would discard the ephemeral disk of group {:?}; hint: \
             move its data to a volume, or set `stead_auto_update_snapshot = \"false\"`",
            group.name
        );
        return Err(fail(ErrorKind::Conflict, text));
    }
    (journal.volumes, journal.shared) = (volumes, shared);
    Ok(())
}

async fn take_snapshot(cx: &Updates, store: &Store, journal: &mut Journal) -> Phase {
    let mut result = Err(fail(ErrorKind::Conflict, "the tasks did not stop in time"));
    if jobs::wait_until_stopped(store, journal).await {
        for _ in 0..SNAPSHOT_ATTEMPTS {
            result = snapshot::take(cx, store, journal).await;
            if !result.as_ref().is_err_and(|error| error.kind == ErrorKind::Unavailable) {
                break;
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }
    match result {
        _ if !jobs::current(store, journal).is_some_and(|it| journal.is_unchanged(&it)) => {
            superseded(journal)
        }
        Ok(()) => Phase::Deploy,
        Err(error) => {
            let text = format!("failed to take a snapshot of the volumes: {}", error.text);
            journal.conclude(UpdateRun::FAILED, text)
        }
    }
}

async fn deploy(store: &Store, journal: &mut Journal) -> NodeApiResult<Phase> {
    let (key, changes, since) = (journal.key(), journal.run.changes.clone(), journal.since);
    let before = store.0.state().job_version(&key, journal.version).cloned();
    let set_images = |job: &mut Job| {
        spec::resume(job, i64::MAX);
        for change in &changes {
            spec::set_image(job, &change.group, &change.task, &change.to);
        }
    };
    if !jobs::advance(store, journal, set_images).await? {
        // After a crash, the operator's version may follow one that this phase registered.
        let next = store.0.state().job_version(&key, journal.version + 1).cloned();
        if !next.is_some_and(|job| journal.has_registered(&job)) {
            return Ok(superseded(journal));
        }
        journal.version += 1;
    }
    let pins = jobs::current(store, journal).map(|job| spec::pins(&job));
    let edit = |record: &mut Record| {
        for image in changes.iter().flat_map(|change| [&change.from, &change.to]) {
            if let Some(name) = ImageName::parse(image).filter(|name| !name.digest.is_empty()) {
                record.add_tried(name.digest);
            }
        }
        for (subject, change) in before.iter().flat_map(|job| changed(job, &changes)) {
            if subject.name.digest.is_empty() && change.from.contains('@') {
                let ImageChange { group, task, from: image, .. } = change.clone();
                record
                    .add_original(since, Pin { group, task, written: subject.image.into(), image });
            }
        }
        if let Some(pins) = pins {
            record.pins = pins;
        }
    };
    edit_record(store, &key, edit).await?;
    journal.keeps_snapshot = !journal.volumes.is_empty();
    Ok(Phase::Watch)
}

/// Commits to the rollback, unless an operator has changed the job. Replaces the result of
/// `auto_revert`, which may lack digests or be older than the version before the update.
async fn halt(store: &Store, journal: &mut Journal) -> NodeApiResult<Phase> {
    let Some(job) = jobs::current(store, journal) else { return Ok(superseded(journal)) };
    let is_reverted = jobs::is_auto_reverted(&store.0.state(), journal, &job);
    let is_replaced = (job.version, job.submit_time) == (journal.version + 2, journal.since);
    if !(is_reverted || is_replaced || journal.is_unchanged(&job)) {
        return Ok(superseded(journal));
    }
    let failed = store.0.state().job_version(&journal.key(), journal.version).cloned();
    let (has_volumes, changes) = (!journal.volumes.is_empty(), journal.run.changes.clone());
    let edit = |job: &mut Job| {
        if let Some(failed) = failed.filter(|_| is_reverted) {
            *job = Job { stop: job.stop, ..Job::clone(&failed) };
            restore_images(job, &changes);
            if has_volumes {
                spec::pause(job);
            }
        }
    };
    journal.version = jobs::register(store, journal, &job, edit).await?;
    Ok(if has_volumes { Phase::Restore } else { Phase::Revert })
}

fn restore_images(job: &mut Job, changes: &[ImageChange]) {
    for change in changes {
        spec::set_image(job, &change.group, &change.task, &change.from);
    }
}

/// Restores the volumes. Submissions are refused meanwhile, but the job can be stopped or scaled.
async fn restore(cx: &Updates, store: &Store, journal: &mut Journal) -> NodeApiResult<Phase> {
    let (started, changes) = (clock::monotonic(), journal.run.changes.clone());
    let mut cause = "the tasks did not stop".to_owned();
    while started.elapsed() < RESTORE_TIMEOUT {
        let Some(job) = jobs::current(store, journal) else { return Ok(superseded(journal)) };
        // With the previous images, a revert to this version matches the restored data.
        let edit = |job: &mut Job| {
            spec::pause(job);
            restore_images(job, &changes);
        };
        journal.version = jobs::register(store, journal, &job, edit).await?;
        if jobs::wait_until_stopped(store, journal).await {
            match snapshot::restore(cx, store, journal).await {
                Ok(()) => {
                    journal.keeps_snapshot = false;
                    return Ok(Phase::Revert);
                }
                Err(error) => cause = error.text,
            }
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
    // The previous images must not start on the data of the failed ones.
    if let Some(job) = jobs::current(store, journal) {
        jobs::register(store, journal, &job, |job| job.stop = true).await?;
    }
    let text = format!(
        "the job is stopped, because its volumes could not be restored; retry with `stead job \
         upgrade -rollback`, and then run `stead job start`: {cause}"
    );
    Ok(journal.conclude(UpdateRun::FAILED, text))
}

async fn revert(store: &Store, journal: &mut Journal) -> NodeApiResult<Phase> {
    let changes = journal.run.changes.clone();
    let edit = |job: &mut Job| {
        spec::resume(job, i64::MAX);
        restore_images(job, &changes);
    };
    // After a change by an operator, `Verify` ends at once.
    jobs::advance(store, journal, edit).await?;
    Ok(Phase::Verify)
}

/// Starts the groups that are still stopped, frees the snapshot and the images, and reports the
/// result.
async fn finish(cx: &Updates, store: &Store, journal: &Journal) -> NodeApiResult<()> {
    let key = journal.key();
    if let Some(job) = jobs::current(store, journal).filter(|job| spec::is_paused(job)) {
        jobs::register(store, journal, &job, |job| spec::resume(job, i64::MAX)).await?;
    }
    let older = read_record(store, &key)?.kept.filter(|kept| kept.run.id != journal.run.id);
    let has_deployed = journal.keeps_snapshot || journal.run.status == UpdateRun::APPLIED;
    let mut kept = older.clone().filter(|_| !has_deployed);
    if let Some(older) = older.filter(|_| has_deployed) {
        discard(cx, store, &older).await;
    }
    if journal.keeps_snapshot {
        kept = Some(journal.clone());
    } else {
        discard(cx, store, journal).await;
    }
    let nodes: Vec<Arc<Node>> = {
        let state = store.0.state();
        journal.nodes.iter().filter_map(|id| state.node(id).cloned()).collect()
    };
    for node in nodes {
        // The next update's release, or a restart of the node, also frees the images.
        node::release(cx, &node).await.unwrap_or_default();
    }
    report(cx, journal).await;
    cx.alerts.unmute_job(&key.namespace, &key.id).await;
    let job = jobs::current(store, journal);
    let edit = |record: &mut Record| {
        record.add_run(UpdateRun { finished_at: journal.since, ..journal.run.clone() });
        record.kept = kept;
        record.retry_at = match journal.run.status.as_str() {
            UpdateRun::FAILED if journal.volumes.is_empty() => journal.since.plus(PULL_RETRY_DELAY),
            UpdateRun::FAILED => journal.since.plus(SNAPSHOT_RETRY_DELAY),
            _ => Timestamp::NEVER,
        };
        if let Some(job) = &job {
            record.pins = spec::pins(job);
        }
    };
    if let Err(error) = edit_record(store, &key, edit).await {
        // An oversized record must not block all later updates.
        if error.kind != ErrorKind::Invalid {
            return Err(error);
        }
        tracing::warn!(job = %key.id, error = %error.text, "failed to record an image update");
    }
    let UpdateRun { status, explanation, .. } = &journal.run;
    tracing::info!(job = %key.id, %status, %explanation, "image update finished");
    store.delete(JOURNAL).await
}

async fn discard(cx: &Updates, store: &Store, journal: &Journal) {
    for _ in 0..SNAPSHOT_ATTEMPTS {
        let Err(error) = snapshot::discard(cx, store, journal).await else { return };
        tracing::warn!(error = %error.text, "failed to delete the snapshot of an image update");
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// Sends the alert for the result. It quotes no error, which could contain a secret.
async fn report(cx: &Updates, journal: &Journal) {
    const DETAILS: &str = "See `stead job outdated -all`.";
    let UpdateRun { id, namespace, job_id: job, changes, status, explanation, .. } = &journal.run;
    let images: Vec<String> = changes.iter().take(3).map(|it| short_image(&it.to)).collect();
    let images = images.join(", ");
    let (event, title, detail, id) = match status.as_str() {
        UpdateRun::APPLIED => {
            let title = format!("Job {job} was updated");
            (Event::UpdateApplied, title, format!("It now runs {images}."), id)
        }
        UpdateRun::ROLLED_BACK => {
            let title = format!("The update of job {job} was rolled back");
            let detail = format!("Cause: {explanation}. Not tried again automatically: {images}.");
            (Event::UpdateRolledBack, title, detail, id)
        }
        UpdateRun::FAILED if journal.keeps_snapshot => {
            let title =
                format!("Job {job} is stopped, because its update could not be rolled back");
            (Event::UpdateFailed, title, DETAILS.to_owned(), id)
        }
        UpdateRun::FAILED => {
            let title = format!("The update of job {job} could not start");
            let detail =
                format!("The job keeps its previous images in place of {images}. {DETAILS}");
            // Retries of the same images are reported once.
            (Event::UpdateFailed, title, detail, &images)
        }
        _ => return,
    };
    cx.alerts.notify(Alert::new(event, &job_subject(namespace, job), &title, &detail), id).await;
}
