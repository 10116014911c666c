//! Ends an update: starts the stopped groups, frees the snapshot and the images, and reports the
//! result. Every step can be repeated.

use std::sync::Arc;
use std::time::Duration;

use stead_alert::{Alert, Event, job_subject};
use stead_backup::trashed;
use stead_feature::Store;
use stead_http::node_api::NodeApiResult;
use stead_model::{Nanos, Node, Timestamp};
use stead_operation::feature::jobs;
use stead_server::DeregisterJob;
use stead_sys::error::ErrorKind;
use stead_view::{TrashEntry, UpdateRun, short_image};

use super::run::Update;
use super::{retag, snapshot};
use crate::feature::{Updates, edit_record, node, read_record};
use crate::record::{Journal, Record};
use crate::spec;

const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// Attempts to reach a node, as after a restart. Later passes do the rest.
const RETIRE_ATTEMPTS: u32 = 15;
/// Delays before the next automatic attempt. That after a failed snapshot is long, because each
/// attempt stops the job.
const PULL_RETRY_DELAY: Nanos = Nanos::from_secs(3600);
const SNAPSHOT_RETRY_DELAY: Nanos = Nanos::from_secs(86_400);

/// Starts the groups that are still stopped. After an abandoned rollback, stops the job instead,
/// because its images may not match its data.
pub(super) async fn resume(store: &Store, update: &Update) -> NodeApiResult<()> {
    let (journal, groups) = (&update.journal, update.stopped_groups());
    let Some(job) = store.0.state().job(&groups.job).cloned() else { return Ok(()) };
    let is_abandoned = journal.keeps_snapshot && journal.run.status == UpdateRun::FAILED;
    if is_abandoned {
        store.0.deregister_job(&groups.job, DeregisterJob::default()).await?;
    } else if spec::is_paused(&job) && groups.await_exit(store).await.is_err() {
        tracing::warn!(job = %job.id, "tasks did not exit before the end of an image update");
    }
    let resumed = jobs::edit(store, &groups.job, None, |job, _| spec::resume(job, i64::MAX)).await;
    // The next submission of a stopped job restores its counts too.
    resumed.or_else(|error| if is_abandoned { Ok(()) } else { Err(error) })
}

/// Reports and stores the result of an update whose lease is released.
pub(super) async fn record(cx: &Updates, store: &Store, mut update: Update) -> NodeApiResult<()> {
    Box::pin(retag::follow(cx, store, &mut update)).await;
    let kept = dispose(cx, store, &mut update).await?;
    dispose_shared(cx, store, &mut update).await;
    let (journal, key) = (&update.journal, update.journal.key());
    let nodes: Vec<Arc<Node>> = {
        let state = store.0.state();
        journal.nodes.iter().filter_map(|id| state.node(id).cloned()).collect()
    };
    for node in nodes {
        // The next update's release, or a restart of the node, also frees the images.
        node::release(cx, &node).await.unwrap_or_default();
    }
    // The operator sees the refusal of a requested rollback.
    if !update.is_undo || journal.keeps_snapshot || journal.run.status == UpdateRun::ROLLED_BACK {
        report(cx, journal).await;
    }
    let job = store.0.state().job(&key).cloned();
    let edit = |record: &mut Record| {
        record.add_run(UpdateRun { finished_at: journal.since, ..journal.run.clone() });
        record.kept = kept;
        record.retry_at = match journal.run.status.as_str() {
            UpdateRun::FAILED if !update.has_data() => journal.since.plus(PULL_RETRY_DELAY),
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
    Ok(())
}

/// Moves the copy that is no longer needed to the trash, and adds that to the explanation. Returns
/// the update that can be rolled back from now on.
async fn dispose(
    cx: &Updates,
    store: &Store,
    update: &mut Update,
) -> NodeApiResult<Option<Journal>> {
    let Update { journal, is_undo, no_trash, .. } = update;
    let earlier = read_record(store, &journal.key())?.kept;
    let is_applied = journal.run.status == UpdateRun::APPLIED;
    let is_rolled_back = journal.run.status == UpdateRun::ROLLED_BACK;
    if journal.keeps_snapshot {
        return Ok(Some(journal.clone()));
    }
    if !is_applied && !is_rolled_back {
        // The volumes are unchanged. The retry of a rollback shares its snapshot with `earlier`.
        if earlier.as_ref().is_none_or(|it| it.run.id != journal.run.id) {
            retire(cx, store, journal, *is_undo).await;
        }
        return Ok(earlier);
    }
    let entries = retire(cx, store, journal, !*no_trash).await;
    let notice = match entries.as_deref() {
        None => "A copy of the volumes stays on a node that does not respond".to_owned(),
        Some([_, ..]) if is_applied && !journal.shared.is_empty() => {
"For 7 days, `stead job upgrade -rollback` restores the images and the job's own volumes".to_owned()
}
        Some([_, ..]) if is_applied => {
            "The previous data is in the trash for 7 days, during which \
            `stead job upgrade -rollback` undoes the update"
                .to_owned()
        }
        Some(entries) => trashed::notice(entries),
    };
    if !notice.is_empty() {
        journal.run.explanation = format!("{}. {notice}", journal.run.explanation);
    }
    if is_rolled_back {
        return Ok(earlier.filter(|_| !*is_undo));
    }
    let mut kept = Journal { keeps_snapshot: entries.is_none(), ..journal.clone() };
    for (node, names) in &mut kept.volumes {
        let Some(entries) = &entries else { break };
        let own = entries.iter().filter(|entry| entry.node_id == node.as_str());
        *names = own.map(|entry| entry.name.clone()).collect();
    }
    Ok(Some(kept).filter(|kept| kept.volumes.values().all(|names| !names.is_empty())))
}

/// Like [`dispose`], for the copy of the shared volumes.
async fn dispose_shared(cx: &Updates, store: &Store, update: &mut Update) {
    let (journal, copy) = (&mut update.journal, &update.shared_copy);
    if journal.shared.is_empty() {
        return;
    }
    let is_applied = journal.run.status == UpdateRun::APPLIED;
    // After a rollback it is the only good copy, so `no_trash` does not apply.
    let keep = if is_applied { !update.no_trash } else { !journal.failure.is_empty() };
    let entries = retry(store, || copy.retire(cx, store, keep, &journal.failure)).await;
    if !keep {
        return;
    }
    let notice = match entries.as_deref() {
        None => "Their copy stays on a node that does not respond".to_owned(),
        Some([]) => "The trash has no copy of them; see `stead backup restore`".to_owned(),
        Some(entries) => format!("{}, for all jobs that use it", trashed::notice(entries)),
    };
    let state = if is_applied {
        "A rollback does not restore the volumes that other jobs use"
    } else {
        "The shared volumes still have the writes of the new images"
    };
    journal.run.explanation = format!("{}. {state}. {notice}", journal.run.explanation);
}

async fn retire(
    cx: &Updates,
    store: &Store,
    journal: &Journal,
    keep: bool,
) -> Option<Vec<TrashEntry>> {
    retry(store, || snapshot::retire(cx, store, journal, keep)).await
}

async fn retry<F: Future<Output = NodeApiResult<Vec<TrashEntry>>>>(
    store: &Store,
    attempt: impl Fn() -> F,
) -> Option<Vec<TrashEntry>> {
    for _ in 0..RETIRE_ATTEMPTS {
        match attempt().await {
            Ok(entries) => return Some(entries),
            Err(error) => tracing::warn!(%error, "failed to free the snapshot of an image update"),
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
    // Without the mark, the next update on that node frees the copy.
    drop(store.put(snapshot::LEFTOVERS, &true).await);
    None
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
            (
                Event::UpdateApplied,
                title,
                format!("It now runs {images}. Result: {explanation}."),
                id,
            )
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
