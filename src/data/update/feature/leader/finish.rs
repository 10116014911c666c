//! Records and reports the result of an update. Every step can be repeated.

use std::sync::Arc;

use stead_alert::{Alert, Event, job_subject};
use stead_change::journal::Journal as Outcome;
use stead_feature::Store;
use stead_http::node_api::NodeApiResult;
use stead_model::{Nanos, Node, Timestamp};
use stead_plan::api::Status;
use stead_sys::error::ErrorKind;
use stead_view::{ImageChange, UpdateRun, short_image};

use super::run::{Update, changed};
use super::schedule::own_pins;
use crate::feature::{Updates, edit_record, node, now};
use crate::record::{Journal, Record};
use crate::spec::{ImageName, Pin};

/// Delays before the next automatic attempt. That after a failed snapshot is long, because each
/// attempt stops the job.
const PULL_RETRY_DELAY: Nanos = Nanos::from_secs(3600);
const SNAPSHOT_RETRY_DELAY: Nanos = Nanos::from_secs(86_400);

pub(super) async fn record(
    cx: &Updates,
    store: &Store,
    update: Update,
    outcome: &Outcome,
) -> NodeApiResult<()> {
    let Update { mut journal, is_undo, no_trash, .. } = update;
    let (key, status) = (journal.key(), outcome.progress.status);
    conclude(&mut journal, is_undo, outcome);
    let nodes: Vec<Arc<Node>> = {
        let state = store.0.state();
        journal.nodes.iter().filter_map(|id| state.node(id).cloned()).collect()
    };
    for node in nodes {
        // The next update's release, or a restart of the node, also frees the images.
        node::release(cx, &node).await.unwrap_or_default();
    }
    // The operator sees the refusal of a requested rollback.
    if !is_undo || journal.keeps_snapshot || journal.run.status == UpdateRun::ROLLED_BACK {
        report(cx, &journal).await;
    }
    let job = store.0.state().job(&key).cloned();
    let edit = |record: &mut Record| {
        if !is_undo && !outcome.deployed_at.is_never() {
            note_deployment(store, record, &journal, outcome.deployed_at);
        }
        record.add_run(UpdateRun { finished_at: journal.since, ..journal.run.clone() });
        match (status, is_undo) {
            (Status::Applied, false) if no_trash && !journal.volumes.is_empty() => {
                record.kept = None;
            }
            (Status::Applied | Status::Abandoned, false) => record.kept = Some(journal.clone()),
            (Status::Applied | Status::Failed, true) => record.kept = None,
            // The earlier snapshot is no longer that of the last update.
            (Status::RolledBack, false) if outcome.progress.offer.is_some() => record.kept = None,
            _ => {}
        }
        record.retry_at = match journal.run.status.as_str() {
            UpdateRun::FAILED | UpdateRun::HELD if outcome.begun_at.is_none() => {
                journal.since.plus(PULL_RETRY_DELAY)
            }
            UpdateRun::FAILED => journal.since.plus(SNAPSHOT_RETRY_DELAY),
            _ => Timestamp::NEVER,
        };
        if let Some(job) = &job {
            record.pins = own_pins(store, job);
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

/// Copies the result of the change, and the location of its snapshot.
fn conclude(journal: &mut Journal, is_undo: bool, outcome: &Outcome) {
    let text = outcome.progress.text.clone();
    let (status, text) = match (outcome.progress.status, is_undo) {
        (Status::Applied, true) => (UpdateRun::ROLLED_BACK, format!("{}; {text}", journal.failure)),
        (Status::Failed, true) => (
            UpdateRun::ROLLED_BACK,
            format!("{}, but the job is not healthy: {text}", journal.failure),
        ),
        (Status::Applied, false) => (UpdateRun::APPLIED, text),
        (Status::RolledBack, false) => (UpdateRun::ROLLED_BACK, text),
        (Status::Superseded, _) => (UpdateRun::SUPERSEDED, text),
        (Status::Held, _) => (UpdateRun::HELD, text),
        _ => (UpdateRun::FAILED, text),
    };
    journal.phase = journal.conclude(status, text);
    (journal.since, journal.keeps_snapshot) = (now(), outcome.progress.status == Status::Abandoned);
    if let Some(scope) = outcome.scopes.first().cloned() {
        journal.nodes = scope.nodes.into_iter().collect();
        journal.volumes =
            scope.point.volumes.into_iter().map(|(id, names)| (id.into(), names)).collect();
        journal.shared = scope.point.shared;
    }
}

/// Keeps both digests from being deployed automatically again, and notes the replaced images.
fn note_deployment(store: &Store, record: &mut Record, journal: &Journal, time: Timestamp) {
    let changes = &journal.run.changes;
    for image in changes.iter().flat_map(|change| [&change.from, &change.to]) {
        if let Some(name) = ImageName::parse(image).filter(|name| !name.digest.is_empty()) {
            record.add_tried(name.digest);
        }
    }
    let before = store.0.state().job_version(&journal.key(), journal.version).cloned();
    for (subject, change) in before.iter().flat_map(|job| changed(job, changes)) {
        if subject.name.digest.is_empty() && change.from.contains('@') {
            let ImageChange { group, task, from: image, .. } = change.clone();
            record.add_original(time, Pin { group, task, written: subject.image.into(), image });
        }
    }
}

/// Sends the alert for the result. It quotes no error, which could contain a secret.
async fn report(cx: &Updates, journal: &Journal) {
    const DETAILS: &str = "Run `stead job outdated -all` for the cause.";
    let UpdateRun { id, namespace, job_id: job, changes, status, explanation, .. } = &journal.run;
    let images: Vec<String> = changes.iter().take(3).map(|it| short_image(&it.to)).collect();
    let images = images.join(", ");
    let noun = cx.alerts.terms(namespace, job).job;
    // The explanation names tasks and allocations. An app's page rewords it.
    let explain = |label: &str| {
        if noun == "job" { format!(" {label}: {explanation}.") } else { String::new() }
    };
    let (event, title, detail, id) = match status.as_str() {
        UpdateRun::APPLIED => {
            let title = format!("The {noun} {job} was updated");
            (Event::UpdateApplied, title, format!("It now runs {images}.{}", explain("Result")), id)
        }
        UpdateRun::ROLLED_BACK => {
            let title = format!("The update of {noun} {job} was rolled back");
            let detail =
                format!("Not tried again automatically: {images}.{}\n{DETAILS}", explain("Cause"));
            (Event::UpdateRolledBack, title, detail, id)
        }
        UpdateRun::FAILED if journal.keeps_snapshot => {
            let title =
                format!("The {noun} {job} is stopped, because its update could not be rolled back");
            (Event::UpdateFailed, title, DETAILS.to_owned(), id)
        }
        UpdateRun::FAILED => {
            let title = format!("The update of {noun} {job} could not start");
            let detail = format!("It keeps its previous images in place of {images}.\n{DETAILS}");
            // Retries of the same images are reported once.
            (Event::UpdateFailed, title, detail, &images)
        }
        _ => return,
    };
    cx.alerts.notify(Alert::new(event, &job_subject(namespace, job), &title, &detail), id).await;
}
