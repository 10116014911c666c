//! Runs an operation on each target in turn, and stores each target's results.
//!
//! Targets share nothing but the backup's ID, so one that is down or damaged does not affect another.

use futures::FutureExt as _;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use stead_feature::{Store, fail};
use stead_http::node_api::NodeApiResult;
use stead_model::reason::Symptom;
use stead_sys::error::ErrorKind;
use stead_view::{BackupOperation, BackupTarget};

use super::queue::Operation;
use super::records::{self, MAIN, Settings};
use super::{run, runner};
use crate::feature::Backups;
use crate::history::{self, History};

const RESULTS: &str = "backup/results/";

/// The state of one target.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Results {
    /// Has only the newest operation of each kind.
    pub history: History,
    /// Whether damage was found and not repaired. New backups can refer to the damaged data.
    pub is_damaged: bool,
}

impl Results {
    pub(super) fn read(store: &Store, name: &str) -> NodeApiResult<Self> {
        match store.get(&format!("{RESULTS}{name}"))? {
            // Version 0.2.0 has one target, and only the shared history.
            None if name == MAIN => {
                let history = History { running: None, ..records::history(store)? };
                Ok(Self { history, is_damaged: false })
            }
            stored => Ok(stored.unwrap_or_default()),
        }
    }

    pub(super) async fn update(
        store: &Store,
        name: &str,
        change: impl FnOnce(&mut Self) + Send,
    ) -> NodeApiResult<()> {
        let mut results = Self::read(store, name)?;
        change(&mut results);
        let mut kinds = std::collections::HashSet::new();
        results.history.ended.retain(|it| kinds.insert(it.kind.clone()));
        store.put(&format!("{RESULTS}{name}"), &results).await
    }

    pub(super) async fn delete(store: &Store, name: &str) -> NodeApiResult<()> {
        store.delete(&format!("{RESULTS}{name}")).await
    }

    /// Returns whether the last backup failed for lack of space.
    pub(super) fn is_full(&self) -> bool {
        self.history.last_run.as_ref().is_some_and(|run| Symptom::TargetFull.is_in(&run.error))
    }

    /// Returns the newest operation of a kind, if it failed.
    pub(super) fn failure(&self, kind: &str) -> Option<&BackupOperation> {
        let newest = match kind {
            history::CHECK | history::REPAIR => self.history.last_check.as_ref(),
            _ => self.history.ended.iter().find(|it| it.kind == kind),
        };
        newest.filter(|it| it.status == BackupOperation::FAILED)
    }

    pub(super) fn view(self, settings: &Settings) -> BackupTarget {
        let health = match self.history.last_run.as_ref().map(|run| run.status.as_str()) {
            _ if self.is_damaged => BackupTarget::DAMAGED,
            _ if self.is_full() => BackupTarget::FULL,
            Some(BackupOperation::FAILED) => "backup failed",
            Some(BackupOperation::PARTIAL) => "incomplete",
            _ if self.failure(history::CHECK).is_some() => "check failed",
            _ if self.history.last_success.is_none() => "no backup yet",
            _ => BackupTarget::HEALTHY,
        };
        BackupTarget {
            name: settings.name.clone(),
            config: settings.config.clone(),
            append_only: settings.target.is_append_only(),
            health: health.to_owned(),
            last_success: self.history.last_success,
        }
    }
}

/// Returns the failure of any target's newest operation of a kind. A later success on another
/// target must not hide it.
pub(super) fn failure(store: &Store, kind: &str) -> NodeApiResult<Option<BackupOperation>> {
    for settings in Settings::all(store)? {
        if let Some(failed) = Results::read(store, &settings.name)?.failure(kind) {
            return Ok(Some(failed.clone()));
        }
    }
    Ok(None)
}

/// Returns the error about damage that was found earlier.
pub(super) fn damage_notice(name: &str) -> String {
    let flag = if name == MAIN { String::new() } else { format!(" -target {name}") };
    format!("the repository has damage that is not repaired; hint: run `stead backup repair{flag}`")
}

/// Records that a restore or a prune has found damage, as a failed check does.
pub(super) async fn record_damage(
    store: &Store,
    repository_id: Option<&str>,
    operation: &Operation,
) -> NodeApiResult<()> {
    let is_it = |it: &Settings| Some(it.repository_id.as_str()) == repository_id;
    let Some(Settings { name, .. }) = Settings::all(store)?.into_iter().find(is_it) else {
        return Ok(());
    };
    let check = runner::finish(operation, Err(fail(ErrorKind::Internal, damage_notice(&name))));
    Results::update(store, &name, |results| {
        results.is_damaged = true;
        results.history.end(BackupOperation { kind: history::CHECK.to_owned(), ..check });
    })
    .await
}

/// Runs `work` on each target, and returns the joint summary. If only some fail, a backup is
/// partial, and any other operation fails.
pub(super) async fn on_each<'a>(
    store: &Store,
    operation: &Operation,
    targets: &'a [Settings],
    work: impl Fn(&'a Settings) -> BoxFuture<'a, NodeApiResult<String>> + Send,
) -> NodeApiResult<String> {
    let has_several = Settings::all(store)?.len() > 1;
    let is_backup = operation.view().kind == history::BACKUP;
    let (mut summaries, mut errors, mut warnings) = (Vec::new(), Vec::new(), Vec::new());
    for settings @ Settings { name, .. } in targets {
        let named =
            |text: String| if has_several { format!("target {name}: {text}") } else { text };
        let result = work(settings).await.map_err(|it| fail(it.kind, named(it.text)));
        let mut gap = Some(operation.view().error).filter(|error| !error.is_empty());
        if is_backup && Results::read(store, name)?.is_damaged {
            gap.get_or_insert_with(|| damage_notice(name));
        }
        let gap = gap.map(named);
        operation.update(|view| view.error = gap.clone().unwrap_or_default());
        errors.extend(result.as_ref().err().map(|error| error.text.clone()).or(gap));
        summaries.extend(result.as_ref().ok().cloned().map(named));
        let ended = runner::finish(operation, result);
        Results::update(store, name, |results| results.history.end(ended)).await?;
        operation.update(|view| {
            view.error.clear();
            warnings.extend(view.warnings.drain(..).map(named));
        });
    }
    let mut errors = errors.into_iter();
    let first = errors.next();
    operation.update(|view| view.warnings = errors.chain(warnings).collect());
    match first {
        Some(error) if summaries.is_empty() || !is_backup => Err(fail(ErrorKind::Internal, error)),
        error => {
            operation.update(|view| view.error = error.unwrap_or_default());
            Ok(summaries.join("; "))
        }
    }
}

/// Creates a backup on each target.
pub(super) async fn back_up(
    cx: &Backups,
    store: &Store,
    operation: &Operation,
) -> NodeApiResult<String> {
    let (targets, index) = (Settings::select(store, "")?, store.0.state().index());
    on_each(store, operation, &targets, |it| run::back_up(cx, store, it, operation, index).boxed())
        .await
}

/// Returns the result of a backup that an earlier leader left.
pub(super) async fn resume(
    cx: &Backups,
    store: &Store,
    operation: &Operation,
) -> NodeApiResult<String> {
    let targets = Settings::select(store, "")?;
    on_each(store, operation, &targets, |it| run::find(cx, store, it, operation).boxed()).await
}
