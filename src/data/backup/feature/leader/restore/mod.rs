//! Restores volumes and jobs in a running cluster. The engine of `stead_operation` runs the phases.

mod contents;
mod dumps;
pub(crate) mod files;
mod images;
mod jobs;
mod plan;
mod planner;
mod points;
mod prepare;
pub(super) mod recent;
mod risks;
mod run;
mod saved;
mod source;
mod variables;

use futures::FutureExt as _;
use stead_alert::Event;
use stead_feature::{Store, fail};
use stead_http::node_api::NodeApiResult;
use stead_operation::feature::{Operation as _, drive_all, load};
use stead_operation::phases::{Phase as _, RestorePhase};
use stead_server::gate::Gate;
use stead_sys::error::ErrorKind;
use stead_view::BackupOperation;

pub(crate) use self::planner::{UNKNOWN_ID, plan};
pub(crate) use self::points::failed_writes;
use self::run::{JOURNALS, Journal, Run};
pub(crate) use self::source::Source;
use super::queue::Operation;
use super::records;
use crate::feature::Backups;

const UNDONE: &str = "the restore was undone; jobs and data are as they were";

/// Executes a restore, and returns its summary.
pub(crate) async fn execute(
    cx: &Backups,
    store: &Store,
    source: &Source,
    progress: &Operation,
) -> NodeApiResult<String> {
    if !matches!(source, Source::Backup { plan, .. } if plan.beside) {
        store.require(Gate::CHANGES)?;
    }
    let journal = Journal {
        id: progress.id.clone(),
        nodes: source.nodes().iter().map(|node| node.id.clone()).collect(),
        volumes: source.volumes(),
        no_trash: matches!(source, Source::Backup { no_trash: true, .. }),
        ..Journal::default()
    };
    let run = Run { cx, journal, source: Some(source), progress };
    run.save(store).await?;
    progress.note_wait(store);
    settle(store, run).await
}

/// Ends the restore of an earlier leader. Returns `None` if it had not begun.
pub(crate) async fn resume(
    cx: &Backups,
    store: &Store,
    progress: &Operation,
) -> NodeApiResult<Option<String>> {
    let path = format!("{JOURNALS}{}", progress.id);
    let Some(journal) = load(store, &path).await? else { return Ok(None) };
    settle(store, Run { cx, journal, source: None, progress }).await.map(Some)
}

/// Completes the restores that have left the queue, and deletes their journals. Never returns.
pub(crate) async fn sweep(cx: &Backups, store: &Store) {
    let left = || {
        let mut journals = store.list::<Journal>(JOURNALS)?;
        if !journals.is_empty()
            && let Some(running) = records::history(store)?.running
        {
            journals.retain(|_, journal| journal.id != running.id);
        }
        Ok(journals.into_keys().collect())
    };
    let complete = |path: String| async move {
        let Some(journal) = load(store, &path).await? else { return Ok(()) };
        let progress = &Operation::new(BackupOperation::default());
        drive(store, &mut Run { cx, journal, source: None, progress }).await;
        store.delete(&path).await
    };
    drive_all(store, left, |path| complete(path).boxed()).await;
}

/// Returns a warning for each restore that has left the queue unfinished.
pub(crate) fn unfinished(
    store: &Store,
    running: Option<&BackupOperation>,
) -> NodeApiResult<Vec<String>> {
    let journals = store.list::<Journal>(JOURNALS)?.into_values();
    let waiting =
        journals.filter(|it| it.step.is_active() && running.is_none_or(|run| run.id != it.id));
    let describe = |Journal { id, step, .. }| {
        format!("restore {id} is still {}; hint: see `stead operation list`", step.describe())
    };
    Ok(waiting.map(describe).collect())
}

async fn drive(store: &Store, run: &mut Run<'_>) {
    let (cx, is_new, cancel) = (run.cx, run.source.is_some(), run.progress.cancel.clone());
    let request = stead_operation::feature::Request { is_new, cancel, alert: Event::BackupFailed };
    cx.engine.run(store, run, request).await;
}

/// Runs a restore, and returns its result. A stuck one is left to [`sweep`], so that backups run.
async fn settle(store: &Store, mut run: Run<'_>) -> NodeApiResult<String> {
    let (cx, progress) = (run.cx, run.progress);
    let error = tokio::select! {
        () = drive(store, &mut run).boxed() => String::new(),
        error = cx.engine.stuck(&progress.id) => error,
    };
    if let Some(source) = run.source.filter(|_| run.journal.step == RestorePhase::Restored) {
        let warnings = source.definition_warnings(store, &run.journal.jobs);
        progress.update(|view| view.warnings.extend(warnings));
    }
    let Journal { step, summary, damage, cause, trashed, .. } = run.journal;
    let warning = match step {
        RestorePhase::Restored => trashed,
        RestorePhase::Commit => format!("the replaced data is not in the trash yet: {error}"),
        RestorePhase::Discard | RestorePhase::Undone if trashed.is_empty() => UNDONE.to_owned(),
        RestorePhase::Undone => {
            format!("{UNDONE}. `stead trash list` shows the restored data, with any later writes")
        }
        RestorePhase::Abandon | RestorePhase::Abandoned => {
            "the undo was abandoned; the jobs stay stopped, and `stead trash list` shows any \
             replaced data"
                .to_owned()
        }
        _ => format!("the restore is not undone yet, which is retried: {error}"),
    };
    if !warning.is_empty() {
        // The history keeps only the first warnings.
        progress.update(|view| view.warnings.insert(0, warning));
    }
    if !matches!(step, RestorePhase::Commit | RestorePhase::Restored) {
        return Err(fail(ErrorKind::Internal, cause));
    }
    progress.update(|view| view.error = damage);
    Ok(summary)
}

/// Returns the ID of the backup from which a restore takes the job's data as of `time`.
#[doc(hidden)]
pub async fn backup_at(
    cx: &Backups,
    job: &stead_model::JobKey,
    time: i64,
) -> NodeApiResult<String> {
    let settings = records::Settings::require(&cx.store()?)?;
    let catalog = super::repository::read_catalog(cx, &settings).await?;
    let (namespace, job) = (job.namespace.to_string(), job.id.to_string());
    let subject = stead_view::RestoreRequest { job, namespace, time, ..Default::default() };
    Ok(contents::select(&catalog, &crate::request::Request { subject, ..Default::default() })?
        .backup
        .id
        .clone())
}
