//! The leader's loop: queues scheduled operations, executes the queue, records the results and
//! raises alerts.

use std::iter::successors;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::FutureExt as _;
use stead_alert::{Alert, Event};
use stead_feature::{Store, fail, now};
use stead_http::node_api::NodeApiResult;
use stead_sys::error::{ErrorKind, split_hint};
use stead_sys::{clock, cluster_clock};
use stead_view::BackupOperation;

use super::queue::{Operation, Queue, Work};
use super::records::{self, HISTORY, SETTINGS, Settings};
use super::upkeep::{self, Task};
use super::{alerts, deployments, former, restore, targets, test_restore};
use crate::feature::Backups;
use crate::schedule::{self, Due, Times};
use crate::{history, settings};

/// Delay after a failure to read or write a record.
const RETRY_DELAY: Duration = Duration::from_secs(15);
/// The longest sleep while backups are set up, in seconds. The wall clock may be set meanwhile.
const MAX_SLEEP: i64 = 3600;

/// Empties the queue when the term ends.
struct Term<'a>(&'a Queue);

impl Drop for Term<'_> {
    fn drop(&mut self) {
        self.0.clear();
    }
}

/// Does the work of the leader during one term.
pub(crate) async fn lead(cx: &Arc<Backups>, store: &Store) {
    let (_term, elected) = (Term(&cx.queue), clock::steady_nanos());
    cx.elected.store(elected, Ordering::Relaxed);
    let stop = cx.tasks.stop_token();
    let operate = async {
        super::test_load::remove(store).boxed().await;
        if let Err(error) = super::credentials::adopt(cx, store).boxed().await {
            tracing::warn!(%error, "failed to check the backup credentials of a rebuild");
        }
        let changes = store.changes();
        while !stop.is_cancelled() {
            // The box exists only during a step, so that an idle leader holds no large future.
            match step(cx, store).boxed().await {
                Ok(wake) => tokio::select! {
                    () = sleep_until(wake) => {}
                    () = changes.changed() => {}
                    () = cx.queue.pushed.notified() => {}
                },
                Err(error) => {
                    tracing::warn!(%error, "failed to read or write the records of backups");
                    tokio::time::sleep(RETRY_DELAY).await;
                }
            }
        }
    };
    // A separate loop, because a backup is also missing if an operation never ends.
    let watch = async {
        let changes = store.changes();
        while !stop.is_cancelled() {
            let wake = report_missing(cx, store).boxed().await;
            tokio::select! {
                () = sleep_until(wake) => {}
                () = changes.changed() => {}
            }
        }
    };
    tokio::join!(operate, watch, restore::sweep(cx, store), former::follow(cx, store));
}

async fn sleep_until(time: Option<i64>) {
    let Some(time) = time else { return std::future::pending().await };
    let seconds = time.saturating_sub(now()).clamp(0, MAX_SLEEP);
    cluster_clock::sleep(Duration::from_secs(seconds.unsigned_abs())).await;
}

/// Returns the next time of each activity.
pub(super) fn due(cx: &Backups, store: &Store, settings: &Settings) -> NodeApiResult<Due> {
    let timeline = cluster_clock::lead();
    let term_age = clock::steady_nanos() - cx.elected.load(Ordering::Relaxed);
    let elected = (timeline.now() - term_age.min(timeline.steady_for())) / 1_000_000_000;
    let times = Times { configured: settings.configured, elected, now: now() };
    let due = schedule::due(&settings.config, &records::history(store)?, times);
    let can_prune = Settings::all(store)?.iter().any(|it| !it.target.is_append_only());
    Ok(Due { prune: due.prune.filter(|_| can_prune), ..due })
}

/// Executes at most one operation, and returns the time of the next step.
async fn step(cx: &Backups, store: &Store) -> NodeApiResult<Option<i64>> {
    let queue = &cx.queue;
    if let Some(interrupted) = records::history(store)?.running {
        let operation = queue.adopt(store, interrupted);
        let result = resume(cx, store, &operation).boxed().await;
        let view = finish(&operation, result);
        let recorded = record(cx, store, &view).await;
        queue.remove(view);
        recorded?;
    }
    if let Some((operation, work)) = queue.next(store) {
        let operating = cx.operating.lock().await;
        let result = execute(cx, store, &operation, work).boxed().await;
        let view = finish(&operation, result);
        let recorded = record(cx, store, &view).await;
        drop(operating);
        queue.remove(view);
        return recorded.map(|()| Some(0));
    }
    let Some(settings) = store.get::<Settings>(SETTINGS)? else { return Ok(None) };
    let due = due(cx, store, &settings)?;
    let percent = settings::check_percent(settings.config.check_percent).unwrap_or(100);
    let works = [
        (due.backup, Work::Backup),
        (due.prune, Task::Prune { now: false }.into()),
        (due.check, Task::Check(percent).into()),
    ];
    let next = works.into_iter().filter_map(|(time, work)| Some((time?, work)));
    let Some((time, work)) = next.min_by_key(|(time, _)| *time) else { return Ok(None) };
    if time <= now() {
        queue.push(store, work, true)?;
    }
    Ok(Some(time))
}

/// Executes an operation, and returns its summary.
async fn execute(
    cx: &Backups,
    store: &Store,
    operation: &Operation,
    work: Work,
) -> NodeApiResult<String> {
    let _exclusive = match work {
        Work::Backup => {
            let turn = async { Ok(deployments::exclude(cx, store, operation).await) };
            Some(operation.cancellable(turn).await?)
        }
        Work::Upkeep(_) | Work::TestRestore(_) | Work::Restore(_) => None,
    };
    operation.phase(if matches!(work, Work::Restore(_)) {
        "preparing"
    } else {
        "opening the repository"
    });
    operation.update(|view| view.started = now());
    let mut history = records::history(store)?;
    history.running = Some(operation.view());
    store.put(HISTORY, &history).await?;
    let work = match work {
        Work::Backup => targets::back_up(cx, store, operation).boxed(),
        Work::Upkeep(work) => upkeep::execute(cx, store, work, operation).boxed(),
        Work::TestRestore(id) => test_restore::execute(cx, store, id, operation).boxed(),
        // A cancelled restore must still undo its steps.
        Work::Restore(source) => {
            return restore::execute(cx, store, &source, operation).await;
        }
    };
    operation.cancellable(work).await
}

/// Ends the operation that an earlier leader left.
async fn resume(cx: &Backups, store: &Store, operation: &Operation) -> NodeApiResult<String> {
    let kind = operation.view().kind;
    let summary = match kind.as_str() {
        history::BACKUP => {
            Some(operation.cancellable(targets::resume(cx, store, operation)).await?)
        }
        history::RESTORE => restore::resume(cx, store, operation).await?,
        _ => None,
    };
    let text = format!("the {kind} was interrupted by a restart or a change of the leader");
    summary.ok_or_else(|| fail(ErrorKind::Unavailable, text))
}

/// Returns the final form of an operation.
pub(super) fn finish(operation: &Operation, result: NodeApiResult<String>) -> BackupOperation {
    let mut view = operation.view();
    if view.finished == 0 {
        view.finished = now();
    }
    let status = match result {
        Ok(summary) => {
            (view.summary, view.phase) = (summary, String::new());
            if view.error.is_empty() {
                BackupOperation::SUCCEEDED
            } else {
                BackupOperation::PARTIAL
            }
        }
        Err(error) => {
            view.error = error.text;
            let is_cancelled = operation.cancel.is_cancelled();
            if is_cancelled { BackupOperation::CANCELLED } else { BackupOperation::FAILED }
        }
    };
    status.clone_into(&mut view.status);
    // The errors of several targets each have a hint, and only the last one is split off.
    if let Some(hint) = successors(split_hint(&view.error).1, |rest| split_hint(rest).1).last() {
        let error = &view.error[..view.error.len() - hint.len() - "hint: ".len()];
        (view.error, view.hint) =
            (error.trim_end_matches([';', ' ', '\n']).to_owned(), hint.to_owned());
    }
    view
}

/// Logs, reports and stores the result of an operation.
async fn record(cx: &Backups, store: &Store, view: &BackupOperation) -> NodeApiResult<()> {
    let BackupOperation { id, kind, status, error, .. } = view;
    if view.succeeded() {
        tracing::info!(%id, %kind, summary = %view.summary, "backup operation succeeded");
    } else {
        tracing::warn!(%id, %kind, %status, ?error, "backup operation did not succeed");
    }
    alerts::report(cx, store, view).await?;
    let mut history = records::history(store)?;
    history.end(view.clone());
    store.put(HISTORY, &history).await
}

/// Raises or resolves the alert about a missing backup, and returns the time at which it is due.
async fn report_missing(cx: &Backups, store: &Store) -> Option<i64> {
    let settings = store.get::<Settings>(SETTINGS).transpose()?;
    let due = match settings.and_then(|it| due(cx, store, &it)) {
        Ok(due) => due,
        // A locked keyring has its own report, and ends by itself.
        Err(error) if error.kind != ErrorKind::Internal => return None,
        Err(error) => {
            let title = "No backup can be scheduled";
            cx.alerts
                .raise(Alert::new(Event::BackupMissing, alerts::SUBJECT, title, &error.text))
                .await;
            return None;
        }
    };
    if due.missing.is_some_and(|time| time <= now()) {
        let title = "No scheduled backup has succeeded in time";
        let detail = "Run `stead backup status` for the last backups.";
        cx.alerts.raise(Alert::new(Event::BackupMissing, alerts::SUBJECT, title, detail)).await;
        return None;
    }
    // A new leader delays the alert, which is no reason to resolve it.
    if !due.is_overdue {
        cx.alerts.resolve(Event::BackupMissing, alerts::SUBJECT).await;
    }
    due.missing
}
