//! Restores volumes and jobs in a running cluster. Each step is journaled before it begins.
//!
//! ```text
//! Download ─▶ Swap ─▶ Start ─▶ Commit ─▶ Restored
//!    │         │        │ a job fails
//!    │         │        ▼
//!    │         │       Stop
//!    ▼         ▼        │
//!    └───────▶ Undo ◀───┘ ─▶ Restart ─▶ Undone
//! ```
//!
//! `Download` and `Swap` need the plan, which is only in memory, so a new leader undoes them. Every
//! other step is idempotent, and is repeated until it succeeds. The replaced data is deleted only in
//! `Commit`.

mod jobs;
mod plan;
mod prepare;
mod saved;
mod variables;

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use stead_alert::{Alert, Event};
use stead_http::node_api::NodeApiResult;
use stead_model::{Index, Node, NodeId};
use stead_sys::error::ErrorKind;
use stead_view::BackupOperation;

use self::jobs::AffectedJob;
use self::plan::Downloaded;
pub(crate) use self::plan::{Plan, UNKNOWN_ID, plan};
use super::queue::Operation;
use super::repository::on_node;
use crate::feature::{Backups, node};
use crate::history;
use stead_feature::Store;
use stead_feature::fail;

const JOURNALS: &str = "backup/restores/";
/// The operation ends after this many failures of a step. [`sweep`] then continues it.
const ATTEMPTS: usize = 15;
const ATTEMPT_DELAY: Duration = Duration::from_secs(2);
const MAX_TEXT_BYTES: usize = 600;
const ALERT_SUBJECT: &str = "restore";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum Step {
    Download,
    Swap,
    Start,
    Commit,
    Restored,
    Stop,
    Undo,
    Restart,
    Undone,
}

/// The progress of one restore.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Journal {
    id: String,
    step: Step,
    nodes: Vec<NodeId>,
    /// Empty until `Swap`.
    jobs: Vec<AffectedJob>,
    /// Raft index before `Start`.
    index: Index,
    /// The result if the restore succeeds.
    summary: String,
    /// The reason for undoing it.
    cause: String,
}

impl Journal {
    async fn enter(&mut self, store: &Store, step: Step) -> NodeApiResult<()> {
        let next = Self { step, ..self.clone() };
        store.put(&format!("{JOURNALS}{}", self.id), &next).await?;
        *self = next;
        Ok(())
    }

    fn has_ended(&self) -> bool {
        matches!(self.step, Step::Restored | Step::Undone)
    }

    /// Returns whether jobs may be stopped, or run on data that may still be replaced.
    fn holds_jobs(&self) -> bool {
        !self.jobs.is_empty() && !self.has_ended() && self.step != Step::Commit
    }

    /// Returns the nodes, except those that were purged.
    fn nodes(&self, store: &Store) -> Vec<Arc<Node>> {
        let state = store.0.state();
        self.nodes.iter().filter_map(|id| state.node(id).cloned()).collect()
    }
}

/// Executes a plan, and returns its summary.
pub(crate) async fn execute(
    cx: &Backups,
    store: &Store,
    plan: &Plan,
    operation: &Operation,
) -> NodeApiResult<String> {
    if let Some(earlier) = store.list::<Journal>(JOURNALS)?.values().find(|it| it.holds_jobs()) {
        let text = format!("restore {} is not undone yet; hint: start its node", earlier.id);
        return Err(fail(ErrorKind::Conflict, text));
    }
    let mut journal = Journal {
        id: operation.id.clone(),
        step: Step::Download,
        nodes: plan.parts.iter().map(|part| part.node.id.clone()).collect(),
        jobs: Vec::new(),
        index: 0,
        summary: String::new(),
        cause: "the restore was interrupted by a restart or a change of the leader".to_owned(),
    };
    journal.enter(store, Step::Download).await?;
    let replaced = operation.cancellable(replace(cx, store, plan, &mut journal, operation));
    match Box::pin(replaced).await {
        Ok(()) => {
            journal.index = store.0.state().index();
            journal.enter(store, Step::Start).await?;
        }
        Err(error) => journal.cause = history::clip(&error.text, MAX_TEXT_BYTES),
    }
    settle(cx, store, journal, operation).await
}

/// Ends the restore of an earlier leader. Returns `None` if it had not begun.
pub(crate) async fn resume(
    cx: &Backups,
    store: &Store,
    operation: &Operation,
) -> NodeApiResult<Option<String>> {
    let Some(journal) = store.get(&format!("{JOURNALS}{}", operation.id))? else { return Ok(None) };
    let _exclusive = cx.data.write().await;
    settle(cx, store, journal, operation).await.map(Some)
}

/// Continues the restores whose operation has ended, and deletes the journals of those that are
/// complete. Returns whether one remains.
pub(crate) async fn sweep(cx: &Backups, store: &Store) -> NodeApiResult<bool> {
    let mut remains = false;
    for (path, mut journal) in store.list::<Journal>(JOURNALS)? {
        let unobserved = Operation::new(BackupOperation::default());
        if advance(cx, store, &mut journal, &unobserved).await.is_ok() {
            cx.alerts.resolve(Event::BackupFailed, &subject(&journal)).await;
            store.delete(&path).await?;
        } else {
            remains = true;
        }
    }
    Ok(remains)
}

/// Returns a warning for each restore that waits for a node.
pub(crate) fn unfinished(
    store: &Store,
    running: Option<&BackupOperation>,
) -> NodeApiResult<Vec<String>> {
    let journals = store.list::<Journal>(JOURNALS)?.into_values();
    let waiting =
        journals.filter(|it| !it.has_ended() && running.is_none_or(|run| run.id != it.id));
    let describe = |journal: Journal| {
        let effect = if journal.holds_jobs() { "jobs are stopped" } else { "files are kept" };
        format!("restore {} cannot end until its nodes respond; its {effect} meanwhile", journal.id)
    };
    Ok(waiting.map(describe).collect())
}

fn subject(journal: &Journal) -> String {
    format!("{ALERT_SUBJECT} {}", journal.id)
}

/// Performs `Download` and `Swap`.
async fn replace(
    cx: &Backups,
    store: &Store,
    plan: &Plan,
    journal: &mut Journal,
    operation: &Operation,
) -> NodeApiResult<()> {
    let id = &operation.id;
    let Downloaded { summary, damage } = plan.download(cx, store, operation).await?;
    operation.update(|view| view.error = damage.unwrap_or_default());
    journal.summary = history::clip(&summary, MAX_TEXT_BYTES);

    // Jobs may have started or stopped during the download.
    let affected = plan.affected_jobs(cx, store).await?;
    let mut swapping = Journal { jobs: affected, ..journal.clone() };
    swapping.enter(store, Step::Swap).await?;
    *journal = swapping;
    operation.phase("stopping jobs");
    jobs::stop(cx, store, &journal.jobs).await?;
    operation.phase("replacing the data");
    for node in journal.nodes(store) {
        on_node(store, &node, node::swap(cx, &node, id)).await?;
    }
    plan.prepare_job(store).await?;
    match &plan.definition {
        Some(definition) => jobs::define(store, definition).await,
        None => Ok(()),
    }
}

/// Advances a restore to its end, with retries, and returns its result.
async fn settle(
    cx: &Backups,
    store: &Store,
    mut journal: Journal,
    operation: &Operation,
) -> NodeApiResult<String> {
    let mut result = advance(cx, store, &mut journal, operation).await;
    for _ in 1..ATTEMPTS {
        if result.is_ok() {
            break;
        }
        tokio::time::sleep(ATTEMPT_DELAY).await;
        result = advance(cx, store, &mut journal, operation).await;
    }
    match (journal.step, result) {
        (Step::Restored, _) => Ok(journal.summary),
        (Step::Commit, Err(error)) => {
            operation.warn(format!("the replaced data is not deleted yet: {error}"));
            Ok(journal.summary)
        }
        (_, Ok(())) => {
            operation.warn("the restore was undone; jobs and data are as they were".to_owned());
            Err(fail(ErrorKind::Internal, journal.cause))
        }
        (_, Err(error)) => {
            operation.warn(format!("the restore is not undone yet, which is retried: {error}"));
            if journal.holds_jobs() {
                let title = "Jobs are stopped, because a failed restore cannot be undone yet";
                let detail = "Run `stead backup status` for the cause.";
                let subject = subject(&journal);
                cx.alerts.raise(Alert::new(Event::BackupFailed, &subject, title, detail)).await;
            }
            Err(fail(ErrorKind::Internal, journal.cause))
        }
    }
}

/// Performs steps until the restore has ended or one fails.
async fn advance(
    cx: &Backups,
    store: &Store,
    journal: &mut Journal,
    operation: &Operation,
) -> NodeApiResult<()> {
    let id = journal.id.clone();
    loop {
        let next = match journal.step {
            Step::Restored | Step::Undone => return Ok(()),
            Step::Download | Step::Swap => Step::Undo,
            Step::Start => {
                operation.phase("starting jobs");
                let started = jobs::start(store, &journal.jobs, journal.index);
                match operation.cancellable(started).await {
                    Ok(()) => Step::Commit,
                    Err(error) => {
                        journal.cause = history::clip(&error.text, MAX_TEXT_BYTES);
                        Step::Stop
                    }
                }
            }
            Step::Commit => {
                operation.phase("deleting the replaced data");
                jobs::unmute(cx, &journal.jobs).await;
                for node in journal.nodes(store) {
                    on_node(store, &node, async {
                        node::commit(cx, &node, &id, "restore", true).await.map(drop)
                    })
                    .await?;
                }
                for job in &journal.jobs {
                    prepare::forget(store, &job.key).await?;
                }
                Step::Restored
            }
            Step::Stop => {
                operation.phase("undoing the restore");
                jobs::stop(cx, store, &journal.jobs).await?;
                Step::Undo
            }
            Step::Undo => {
                operation.phase("undoing the restore");
                for node in journal.nodes(store) {
                    on_node(store, &node, async {
                        node::undo(cx, &node, &id, "restore").await.map(drop)
                    })
                    .await?;
                }
                Step::Restart
            }
            Step::Restart => {
                for job in &journal.jobs {
                    prepare::revert(store, &job.key).await?;
                }
                jobs::revert(store, &journal.jobs).await?;
                jobs::unmute(cx, &journal.jobs).await;
                Step::Undone
            }
        };
        journal.enter(store, next).await?;
    }
}
