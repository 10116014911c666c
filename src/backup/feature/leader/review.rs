//! Compares a new backup with the earlier ones, and stores the changes that the operator accepts.

use std::cmp::Reverse;

use serde::Deserialize;
use stead_feature::{Store, fail};
use stead_http::node_api::NodeApiResult;
use stead_operation::Lease;
use stead_sys::error::ErrorKind;
use stead_sys::text::excerpt;
use stead_view::BackupItem;

use super::records::{Settings, item_view};
use super::repository;
use crate::catalog::Catalog;
use crate::details::{Document, TaskImage};
use crate::feature::Backups;
use crate::history;
use crate::local::uses;
use crate::manifest::{Item, Status};
use crate::verdict::{self, Past};

/// The acceptances, newest first.
const ACCEPTED: &str = "backup/accepted";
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

/// Judges the items of `backup`, and completes its images.
pub(super) fn review(store: &Store, catalog: &Catalog, backup: &mut Document) -> NodeApiResult<()> {
    let accepted: Vec<Document> = store.get(ACCEPTED)?.unwrap_or_default();
    let mut history: Vec<Past<'_>> = accepted.iter().map(Past::from).collect();
    history.extend(own_backups(store, catalog));
    // The sort is stable, so an acceptance stays ahead of its backup.
    history.sort_by_key(|past| Reverse((past.manifest.started, past.manifest.index)));
    verdict::judge(backup, &history);
    reject_leased(store, &mut backup.manifest.items);
    complete_images(store, &mut backup.details.images, &history);
    Ok(())
}

/// Fails the volumes of stuck operations, whose data may be partly replaced or await a rollback.
fn reject_leased(store: &Store, items: &mut [Item]) {
    for lease in Lease::all(&store.0.state()) {
        for item in items.iter_mut().filter(|item| item.status == Status::Saved) {
            if lease.volumes.iter().any(|it| it.name == item.name && it.namespace == item.namespace)
            {
                item.status = Status::Failed;
                item.reason =
                    format!("{} is stuck; hint: see `stead operation list`", lease.holder());
            }
        }
    }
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
    let catalog = repository::read_catalog(cx, &Settings::require(store)?).await?;
    let newest = own_backups(store, &catalog).first().copied();
    let found = request.names.iter().map(|name| find(newest, name, &request));
    let mut accepted = found.collect::<NodeApiResult<Vec<Document>>>()?;
    let items: Vec<_> = accepted.iter().flat_map(|it| &it.manifest.items).map(item_view).collect();
    let _configuring = cx.configuring.lock().await;
    accepted.extend(store.get::<Vec<Document>>(ACCEPTED)?.unwrap_or_default());
    while accepted.len() > items.len() && history::json_bytes(&accepted) > history::MAX_RECORD_BYTES
    {
        accepted.pop();
    }
    store.put(ACCEPTED, &accepted).await.map(|()| items)
}

fn find(newest: Option<Past<'_>>, name: &str, request: &AcceptRequest) -> NodeApiResult<Document> {
    let is_named = |item: &&Item| {
        item.name == name
            && (request.node.is_empty() || item.node_name == request.node)
            && (request.namespace.is_empty()
                || item.namespace.is_empty()
                || item.namespace == request.namespace)
    };
    let items = newest.iter().flat_map(|backup| &backup.manifest.items).filter(is_named);
    let mut found = items.filter_map(|item| verdict::acceptance(newest?, item));
    let name = excerpt(name);
    match (found.next(), found.next()) {
        (Some(only), None) => Ok(only),
        (Some(_), Some(_)) => {
            let hint = "hint: select one with -node or -namespace";
            Err(fail(ErrorKind::Invalid, format!("several items are named `{name}`; {hint}")))
        }
        (None, _) => {
            let text = format!(
                "the newest backup does not report `{name}` as missing or smaller; hint: `stead \
                 backup status` lists the items"
            );
            Err(fail(ErrorKind::NotFound, text))
        }
    }
}
