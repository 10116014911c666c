//! The alerts about backups: one for each target and each item that fails, so that none hides another.
//!
//! They quote no error, because that can contain a target's URL or a task's output.

use stead_alert::{Alert, Event};
use stead_feature::Store;
use stead_http::node_api::NodeApiResult;
use stead_model::reason::Symptom;
use stead_view::{BackupItem, BackupOperation};

use super::queue::Operation;
use super::records::{ITEMS, MAIN, SETTINGS, Settings, item_view};
use super::targets::{self, Results};
use crate::feature::Backups;
use crate::history;
use crate::manifest::{Item, Status};

/// The subject of the first target, and the start of all others.
pub(super) const SUBJECT: &str = "backup";
const TARGET_PREFIX: &str = "backup to ";
const ITEM_PREFIX: &str = "backup of ";
/// Alerts about single items. More would displace those about other problems.
const MAX_ITEMS: usize = 20;

/// A fact about an item that is reported once, and fails nothing.
pub(super) struct Notice {
    pub item: Item,
    pub predicate: String,
    pub hint: String,
}

impl Notice {
    pub(super) async fn send(self, cx: &Backups, operation: &Operation) {
        let (Self { predicate, hint, .. }, label) = (&self, label(&item_view(&self.item)));
        operation.warn(format!("{label} {predicate}; hint: {hint}"));
        let alert = Alert::new(
            Event::BackupMissing,
            &label,
            &format!("The {label} {predicate}"),
            &format!("hint: {hint}"),
        );
        cx.alerts.notify(alert, &operation.id).await;
    }
}

/// Names an item and its apps.
fn label(item: &BackupItem) -> String {
    let BackupItem { kind, name, node_name, jobs, .. } = item;
    match (item.is_data(), jobs.join(", ")) {
        (true, apps) if apps.is_empty() => format!("{kind} {name} on {node_name}"),
        (true, apps) => format!("{kind} {name} of {apps}"),
        (false, apps) if apps.is_empty() => format!("{kind} {node_name}"),
        (false, apps) => format!("{kind} {node_name} with {apps}"),
    }
}

fn failure(subject: &str, title: &str, operation: &BackupOperation) -> Alert {
    let detail = format!("Run `stead backup status` for the cause of operation {}.", operation.id);
    Alert::new(Event::BackupFailed, subject, title, &detail)
}

/// Raises and resolves the alerts for the result of an operation.
pub(super) async fn report(
    cx: &Backups,
    store: &Store,
    ended: &BackupOperation,
) -> NodeApiResult<()> {
    if ended.status == BackupOperation::CANCELLED || !store.contains(SETTINGS) {
        return Ok(());
    }
    let subject = match ended.kind.as_str() {
        history::BACKUP => return report_backup(cx, store, ended).await,
        history::CHECK | history::REPAIR => "backup check",
        history::PRUNE => "backup prune",
        _ => return Ok(()),
    };
    if !ended.succeeded() {
        let has_failed = |name: &String| {
            Results::read(store, name).is_ok_and(|it| it.failure(&ended.kind).is_some())
        };
        let names: Vec<String> =
            Settings::all(store)?.into_iter().map(|it| it.name).filter(has_failed).collect();
        let place = if names.iter().all(|it| it == MAIN) {
            String::new()
        } else {
            format!(" on {}", names.join(", "))
        };
        cx.alerts.raise(failure(subject, &format!("The {subject} failed{place}"), ended)).await;
    } else if targets::failure(store, &ended.kind)?.is_none() {
        cx.alerts.resolve(Event::BackupFailed, subject).await;
    }
    Ok(())
}

async fn report_backup(cx: &Backups, store: &Store, ended: &BackupOperation) -> NodeApiResult<()> {
    // After a run that saved nothing, these are the items of an earlier one, whose alerts stay open.
    let mut items: Vec<BackupItem> = store.get(ITEMS)?.unwrap_or_default();
    items.retain(|it| it.status == Status::Failed.as_str() && !ended.succeeded());
    let mut open = Vec::new();
    for Settings { name, .. } in Settings::all(store)? {
        let results = Results::read(store, &name)?;
        let own =
            results.history.last_run.as_ref().filter(|run| run.id == ended.id).unwrap_or(ended);
        // `items` are those of the last target.
        let is_unexplained = !items.iter().any(|it| own.error.contains(&it.name));
        let predicate = match own.status.as_str() {
            BackupOperation::SUCCEEDED => continue,
            _ if results.is_full() => "failed, because its target is full",
            BackupOperation::FAILED => "failed, and has saved nothing",
            _ if results.is_damaged => "is partial, because its target is damaged",
            _ if items.len() > MAX_ITEMS || is_unexplained => "is partial",
            _ => continue,
        };
        let subject =
            if name == MAIN { SUBJECT.to_owned() } else { format!("{TARGET_PREFIX}{name}") };
        open.push(failure(&subject, &format!("The {subject} {predicate}"), ended));
    }
    for item in items.iter().take(MAX_ITEMS) {
        let parts = [&item.kind, &item.node_name, &item.namespace, &item.name];
        let parts: Vec<&str> =
            parts.into_iter().map(String::as_str).filter(|it| !it.is_empty()).collect();
        let verb =
            if Symptom::DiskMissing.is_in(&item.reason) { "find the data of" } else { "save" };
        let title = format!("The backup is partial: it failed to {verb} {}", label(item));
        open.push(failure(&format!("{ITEM_PREFIX}{}", parts.join(" ")), &title, ended));
    }
    let has_ended = |it: &Alert| {
        let is_own = it.subject == SUBJECT
            || [TARGET_PREFIX, ITEM_PREFIX].iter().any(|own| it.subject.starts_with(own));
        // Nothing is known about the items of a node that has failed.
        let is_unknown = items
            .iter()
            .any(|node| !node.is_data() && it.subject.contains(&format!(" {} ", node.node_name)));
        it.event == Event::BackupFailed
            && is_own
            && !is_unknown
            && open.iter().all(|new| new.subject != it.subject)
    };
    cx.alerts.resolve_all(has_ended).await;
    for alert in open {
        cx.alerts.raise(alert).await;
    }
    Ok(())
}

/// Resolves all alerts about backups, after they were turned off.
pub(super) async fn resolve_all(cx: &Backups) {
    let is_own = |it: &Alert| {
        matches!(it.event, Event::BackupFailed | Event::BackupMissing)
            && it.subject.starts_with(SUBJECT)
    };
    cx.alerts.resolve_all(is_own).await;
}
