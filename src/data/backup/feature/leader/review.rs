//! Compares a new backup with the earlier ones, and stores the changes that the operator accepts.

use std::cmp::Reverse;
use std::sync::Arc;

use serde::Deserialize;
use stead_feature::{Store, fail};
use stead_http::node_api::NodeApiResult;
use stead_model::Job;
use stead_operation::Lease;
use stead_sys::error::{Error, ErrorKind, split_hint};
use stead_sys::sort::Order as _;
use stead_sys::text::excerpt;
use stead_view::BackupItem;

use super::alerts::Notice;
use super::records::{self, Settings, item_view};
use super::{former, losses, repository};
use crate::Session;
use crate::catalog::Catalog;
use crate::cause::Cause;
use crate::details::{Document, TaskImage};
use crate::feature::Backups;
use crate::history;
use crate::local::uses;
use crate::manifest::{Item, JobRef, Kind, Status};
use crate::pins;
use crate::verdict::{self, Past};

/// The acceptances, newest first.
const ACCEPTED: &str = "backup/accepted";
/// The [`verdict::baselines`] of the newest backup on any target.
const BASELINES: &str = "backup/baselines";
const MAX_NAMES: usize = 16;

/// The body of `PUT /v1/backup/accept`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct AcceptRequest {
    names: Vec<String>,
    /// Name of the items' node. Empty for any.
    node: String,
    /// Namespace of the items. Empty for any.
    namespace: String,
}

/// Returns the backups of this cluster, newest first.
fn own_backups<'a>(store: &Store, catalog: &'a Catalog) -> Vec<Past<'a>> {
    let state = store.0.state();
    let cluster_id = state.cluster_id().unwrap_or_default();
    let own = catalog.backups.iter().filter(|backup| backup.cluster_id == cluster_id);
    own.map(|manifest| Past { manifest, details: catalog.details(&manifest.id) }).collect()
}

/// The cluster before the first upload of a backup.
pub(super) struct Start {
    pub jobs: Vec<Arc<Job>>,
    /// An undo may finish after the data that it replaces was uploaded.
    leases: Vec<Lease>,
}

impl Start {
    pub(super) fn read(store: &Store) -> Self {
        let state = store.0.state();
        Self { jobs: state.jobs().cloned().collect(), leases: Lease::all(&state) }
    }
}

/// Judges the items of `backup`, and completes its images. Returns the notices for the operator.
pub(super) async fn review(
    cx: &Backups,
    store: &Store,
    session: &mut Session,
    catalog: &Catalog,
    start: &Start,
    backup: &mut Document,
) -> NodeApiResult<Vec<Notice>> {
    let accepted: Vec<Document> = store.get(ACCEPTED)?.unwrap_or_default();
    let baselines: Vec<Document> = store.get(BASELINES)?.unwrap_or_default();
    let mut history: Vec<Past<'_>> = accepted.iter().map(Past::from).collect();
    history.extend(own_backups(store, catalog));
    history.extend(baselines.iter().map(Past::from));
    // The sort is stable, so an acceptance stays ahead of its backup.
    history.order_by_key(|past| Reverse((past.manifest.started, past.manifest.index)));

    verdict::judge(backup, &history);

    for lease in cx.engine.overtaking().await {
        reject_overtaken(&lease, &mut backup.manifest.items);
    }
    // The data of a stuck operation may be partly replaced, or await a rollback.
    for lease in start.leases.iter().chain(&Lease::all(&store.0.state())) {
        let hint = "hint: see `stead operation list`";
        let reason = format!("{} was stuck during the backup; {hint}", lease.holder());
        reject_leased(lease, &reason, &mut backup.manifest.items);
    }
    for job in start.jobs.iter().filter(|job| job.parent_id.is_empty()) {
        let missed = verdict::dumps::missed(job, Past::from(&*backup), &history);
        backup.manifest.items.extend(missed);
        verdict::dumps::mark_redundant(job, &mut backup.manifest.items);
    }
    let retired = verdict::retired::find(&start.jobs, Past::from(&*backup), &history);
    backup.manifest.items.extend(retired);
    complete_images(store, &mut backup.details.images, &history);
    let new = verdict::baselines(Past::from(&*backup), &history);
    store_baselines(store, &baselines, new).await;
    let own = own_backups(store, catalog);
    let previous = own.first().map_or(&[][..], |it| &it.details.doubts);
    backup.details.doubts = verdict::losses::carry(previous, &backup.manifest, &accepted);
    let mut notices = losses::find(cx, store, session, &own, backup).await;
    notices.extend(backup.manifest.items.iter().filter_map(|item| newly_uncovered(item, &own)));
    Ok(notices)
}

/// Returns the notice about an item that is not covered, unless it was so in its last backup.
fn newly_uncovered(item: &Item, history: &[Past<'_>]) -> Option<Notice> {
    let last = || history.iter().flat_map(|it| &it.manifest.items).find(|it| it.is_same(item));
    let is_new = item.is_uncovered() && !last().is_some_and(Item::is_uncovered);
    let (cause, hint) = split_hint(&item.reason);
    let hint = hint.filter(|_| is_new)?.to_owned();
    Some(Notice { item: item.clone(), predicate: format!("is {cause}"), hint })
}

/// Stores as many baselines as fit. A server with a full disk must still complete the backup.
async fn store_baselines(store: &Store, old: &[Document], mut new: Vec<Document>) {
    let mut bytes = 0;
    new.retain(|baseline| {
        bytes += history::json_bytes(baseline) + 1;
        bytes < history::MAX_RECORD_BYTES
    });
    if new != old
        && let Err(error) = store.put(BASELINES, &new).await
    {
        tracing::warn!(%error, "failed to store the baselines of a backup");
    }
}

/// Fails the saved volumes of an operation.
fn reject_leased(lease: &Lease, reason: &str, items: &mut [Item]) {
    for item in items.iter_mut().filter(|item| item.status == Status::Saved) {
        if lease.volumes.iter().any(|it| it.name == item.name && it.namespace == item.namespace) {
            item.status = Status::Failed;
            reason.clone_into(&mut item.reason);
        }
    }
}

/// Fails the data of an operation that did not wait for the backup. The backup may have no item for
/// it, if the data left one node before its upload and reached the other after its upload.
fn reject_overtaken(lease: &Lease, items: &mut Vec<Item>) {
    let reason = format!("{} ran during the backup; hint: run `stead backup run`", lease.holder());
    reject_leased(lease, &reason, items);
    items.extend(lease.jobs.iter().map(|key| Item {
        kind: Kind::Volume,
        name: format!("data of job {}", key.id),
        jobs: vec![JobRef { namespace: key.namespace.to_string(), id: key.id.to_string() }],
        status: Status::Failed,
        reason: reason.clone(),
        ..Item::default()
    }));
}

/// Adds the images of stopped tasks, and the digests of images whose tag has moved since.
fn complete_images(store: &Store, images: &mut Vec<TaskImage>, history: &[Past<'_>]) {
    let earlier = || history.iter().flat_map(|past| &past.details.images);
    for image in images.iter_mut().filter(|image| image.digest.is_empty()) {
        if let Some(old) = earlier().find(|old| old.is_same(image) && old.id == image.id) {
            image.digest.clone_from(&old.digest);
        }
    }
    // A node also reports a task that runs on another one as stopped.
    let running: Vec<TaskImage> = images.iter().filter(|it| !it.id.is_empty()).cloned().collect();
    images.retain(|it| !it.id.is_empty() || !running.iter().any(|other| other.is_same(it)));
    for image in images.iter_mut().filter(|image| image.id.is_empty()) {
        image
            .id
            .extend(earlier().find(|old| old.digest == image.digest).map(|old| old.id.as_str()));
    }
    for wanted in uses::images(&store.0.state()) {
        if !images.iter().any(|image| image.is_same(&wanted)) {
            images.extend(earlier().find(|old| old.is_same(&wanted)).cloned());
        }
    }
    for image in images.iter_mut().filter(|image| !pins::has_registry_digest(image)) {
        image.digest.clear();
    }
}

/// Accepts items as the newest backup found them, and returns them.
pub(crate) async fn accept(
    cx: &Backups,
    store: &Store,
    request: AcceptRequest,
) -> NodeApiResult<Vec<BackupItem>> {
    if !(1..=MAX_NAMES).contains(&request.names.len()) {
        return Err(fail(ErrorKind::Invalid, format!("expected 1 to {MAX_NAMES} names")));
    }
    let newest = newest_backup(cx, store).await?;
    let mut names = Vec::new();
    for name in &request.names {
        let is_item = newest.iter().flat_map(|it| &it.manifest.items).any(|it| it.name == *name);
        let left =
            if is_item { Vec::new() } else { left_by(cx, store, name, &request.namespace).await? };
        names.extend(if left.is_empty() { vec![name.clone()] } else { left });
    }
    let found = names.iter().map(|name| find(&newest, name, &request));
    let mut accepted = found.collect::<NodeApiResult<Vec<Document>>>()?;
    let items: Vec<_> = accepted.iter().flat_map(|it| &it.manifest.items).map(item_view).collect();
    let _configuring = cx.configuring.lock().await;
    for Document { manifest, .. } in &accepted {
        if let Some(ended) = manifest.items.iter().find(|it| it.has_cause(Cause::Accepted)) {
            former::forget(store, ended.host_path.as_ref()).await?;
        }
    }
    accepted.extend(store.get::<Vec<Document>>(ACCEPTED)?.unwrap_or_default());
    while accepted.len() > items.len() && history::json_bytes(&accepted) > history::MAX_RECORD_BYTES
    {
        accepted.pop();
    }
    store.put(ACCEPTED, &accepted).await.map(|()| items)
}

/// Returns the names of the items that backups keep only for the deleted app `id`.
async fn left_by(
    cx: &Backups,
    store: &Store,
    id: &str,
    namespace: &str,
) -> NodeApiResult<Vec<String>> {
    let catalog = repository::read_catalog(cx, &Settings::require(store)?).await?;
    let all = own_backups(store, &catalog);
    let Some(newest) = all.first().map(|it| it.manifest) else { return Ok(Vec::new()) };
    let app = [JobRef {
        namespace: if namespace.is_empty() { "default" } else { namespace }.to_owned(),
        id: id.to_owned(),
    }];
    let was_own = |item: &&Item| {
        let last = all.iter().flat_map(|it| it.manifest.saved()).find(|it| it.is_same(item));
        (item.is_retired() || newest.is_orphan(item)) && last.is_some_and(|it| it.jobs == app)
    };
    Ok(newest.items.iter().filter(was_own).map(|it| it.name.clone()).collect())
}

/// Returns the newest backup from each target that has it. Each was compared with the history of
/// its own target. A target may be unreadable if another one has the last run.
async fn newest_backup(cx: &Backups, store: &Store) -> NodeApiResult<Vec<Document>> {
    let (mut copies, mut failure) = (Vec::new(), None);
    for settings in Settings::select(store, "")? {
        match repository::read_catalog(cx, &settings).await {
            Ok(catalog) => copies.extend(own_backups(store, &catalog).first().map(|past| {
                Document { manifest: past.manifest.clone(), details: past.details.clone() }
            })),
            Err(error) => failure = failure.or(Some(error)),
        }
    }
    let newest = copies.iter().map(|it| &it.manifest).max_by_key(|it| (it.started, it.index));
    let id = newest.map(|manifest| manifest.id.clone()).unwrap_or_default();
    copies.retain(|it| it.manifest.id == id);
    let is_last_run = records::history(store)?.last_run.is_some_and(|run| run.id == id);
    failure.filter(|_| !is_last_run).map_or(Ok(copies), Err)
}

fn find(newest: &[Document], name: &str, request: &AcceptRequest) -> NodeApiResult<Document> {
    let is_named = |item: &&Item| {
        item.name == name
            && (request.node.is_empty() || item.node_name == request.node)
            && (request.namespace.is_empty()
                || item.namespace.is_empty()
                || item.namespace == request.namespace)
    };
    let mut found: Vec<(&Item, Document)> = Vec::new();
    for backup in newest {
        for item in backup.manifest.items.iter().filter(is_named) {
            if !found.iter().any(|(known, _)| known.is_same(item)) {
                found.extend(verdict::acceptance(backup.into(), item).map(|it| (item, it)));
            }
        }
    }
    let mut found = found.into_iter().map(|(_, acceptance)| acceptance);
    let name = excerpt(name);
    match (found.next(), found.next()) {
        (Some(only), None) => Ok(only),
        (Some(_), Some(_)) => {
            let text = format!("several items are named `{name}`");
            Err(Error::invalid(text).hint("select one with -node or -namespace").into())
        }
        (None, _) => {
            let text = format!("the newest backup does not report `{name}` as missing or smaller");
            Err(Error::not_found(text).hint("`stead backup status` lists the items").into())
        }
    }
}
