//! The responses of the routes that only read.

use stead_feature::Store;
use stead_http::node_api::NodeApiResult;
use stead_sys::error::Error;
use stead_sys::text::excerpt;
use stead_view::{Backup, BackupOperation, BackupOverview, BackupStatus};

use super::records::{self, ITEMS, SETTINGS, Settings};
use super::targets::{self, Results};
use super::{repository, restore, runner};
use crate::feature::Backups;
use crate::history;
use crate::manifest::Manifest;

/// Returns the status of the target with this name, or of all together if `name` is empty.
pub(crate) fn overview(cx: &Backups, store: &Store, name: &str) -> NodeApiResult<BackupOverview> {
    let (mut status, mut targets) = (status(cx, store)?, Vec::new());
    if !status.configured {
        return Ok(BackupOverview { status, targets });
    }
    status.last_check = targets::failure(store, history::CHECK)?.or(status.last_check);
    for settings in Settings::select(store, name)? {
        let results = Results::read(store, &settings.name)?;
        if !name.is_empty() {
            let own = results.history.clone();
            status.overdue &= own.last_run.as_ref().is_none_or(|run| {
                !run.succeeded() || status.last_run.as_ref().is_some_and(BackupOperation::succeeded)
            });
            (status.last_success, status.last_run) = (own.last_success, own.last_run);
            (status.last_check, status.config) = (own.last_check, settings.config.clone());
        }
        status.warnings.extend(settings.warnings.iter().cloned());
        targets.push(results.view(&settings));
    }
    Ok(BackupOverview { status, targets })
}

fn status(cx: &Backups, store: &Store) -> NodeApiResult<BackupStatus> {
    let running = cx.queue.find("").map(|operation| operation.view());
    let history = records::history(store)?;
    let Some(settings) = store.get::<Settings>(SETTINGS)? else {
        return Ok(BackupStatus { history: history.ended, ..BackupStatus::default() });
    };
    let due = runner::due(cx, store, &settings)?;
    let mut warnings = Vec::new();
    warnings.extend(restore::unfinished(store, history.running.as_ref())?);
    Ok(BackupStatus {
        configured: true,
        config: settings.config,
        next_run: due.backup.unwrap_or_default(),
        next_check: due.check.unwrap_or_default(),
        next_prune: due.prune.unwrap_or_default(),
        overdue: due.is_overdue,
        running: running.or(history.running),
        last_success: history.last_success,
        last_run: history.last_run,
        last_check: history.last_check,
        items: store.get(ITEMS)?.unwrap_or_default(),
        warnings,
        history: history.ended,
    })
}

/// Returns the operation with this ID. Without an ID, returns the running or else the newest one.
pub(crate) fn operation(cx: &Backups, store: &Store, id: &str) -> NodeApiResult<BackupOperation> {
    if let Some(queued) = cx.queue.find(id) {
        return Ok(queued.view());
    }
    let history = records::history(store)?;
    let newest = history.running.as_ref().or_else(|| history.ended.first());
    let stored = if id.is_empty() { newest } else { history.find(id) };
    let found = stored.cloned().or_else(|| cx.queue.last().filter(|last| last.id == id));
    found.ok_or_else(|| {
        let hint = "a change of the leader drops operations that have not started";
        Error::not_found(format!("operation `{}` not found", excerpt(id))).hint(hint).into()
    })
}

pub(crate) async fn list(cx: &Backups, settings: &Settings) -> NodeApiResult<Vec<Backup>> {
    let catalog = repository::read_catalog(cx, settings).await?;
    let with_items = |manifest: &Manifest| Backup {
        items: manifest.items.iter().map(records::item_view).collect(),
        complete: !manifest.is_partial() && catalog.fault_of(manifest).is_none(),
        ..backup_view(manifest)
    };
    Ok(catalog.backups.iter().map(with_items).collect())
}

/// Returns a backup without its items.
pub(super) fn backup_view(manifest: &Manifest) -> Backup {
    Backup {
        id: manifest.id.clone(),
        time: manifest.started,
        complete: !manifest.is_partial(),
        size_bytes: manifest.size_bytes(),
        added_bytes: manifest.added_bytes(),
        items: Vec::new(),
    }
}
