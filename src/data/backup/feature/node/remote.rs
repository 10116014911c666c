//! The leader's calls to a node. All are idempotent.
//!
//! A restore and a rollback replace data in the same steps, under an ID that the caller selects:
//!
//! ```text
//! download, snapshot, ──▶ staged ──swap──▶ swapped ──commit──▶ the replaced data is in the trash
//! stage_trash               │                 └──────undo────▶ the new data is in the trash
//!                           └──commit, undo──▶ a snapshot is in the trash, other data is deleted
//! ```

use std::sync::Arc;
use std::time::Duration;

use futures::TryStreamExt as _;
use http::Method;
use serde::de::DeserializeOwned;
use stead_feature::calls::json_body;
use stead_feature::fail;
use stead_http::node_api::{NodeApiError, NodeApiResult};
use stead_model::{JobKey, Node};
use stead_sys::error::{Error, ErrorKind};
use stead_view::TrashEntry;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _};
use tokio_util::io::StreamReader;

use super::declared::{declared, with_former};
use super::download::{Order, Staged};
use super::protocol::{Event, KINDS, Progress, Repository, Request};
use super::written::WrittenItem;
use crate::details::Details;
use crate::feature::Backups;
use crate::feature::leader::records::Settings;

use crate::manifest::Item;

/// A node that sends no event for this long is considered unreachable.
const SILENCE_TIMEOUT: Duration = Duration::from_mins(2);
const MAX_EVENT_BYTES: u64 = 64 << 20;

/// Returns the node's volumes and dumps. The status `Saved` means that a backup would save the item.
pub async fn inventory(cx: &Backups, node: &Arc<Node>) -> NodeApiResult<Vec<Item>> {
    call(cx, node, Request::Inventory { uses: with_former(cx, node)? }, drop).await
}

/// Returns the paths of the backup targets that are directories.
pub fn directory_targets(cx: &Backups) -> NodeApiResult<Vec<String>> {
    crate::feature::target_directories(cx)
}

/// Returns the local data that `tasks` can write, apart from that which they exclude from snapshots.
/// Each task is the name of its group with its own name.
pub async fn written_by(
    cx: &Backups,
    node: &Arc<Node>,
    job: &JobKey,
    tasks: &[(String, String)],
) -> NodeApiResult<Vec<WrittenItem>> {
    super::change::written(cx, node, &[], job, tasks).await
}

/// Returns the places of the node's `items`, and the images of its tasks.
pub(crate) async fn describe(
    cx: &Backups,
    node: &Arc<Node>,
    items: &[Item],
) -> NodeApiResult<Details> {
    let paths = items.iter().filter(|item| !item.host_path.is_empty()).flat_map(|item| {
        let excluded = item.excluded.iter().map(|path| format!("{}/{path}", item.host_path));
        excluded.chain([item.host_path.clone()])
    });
    let mut images = crate::local::uses::images(&cx.store()?.0.state());
    let saved = || items.iter().filter(|item| !item.snapshot.is_empty());
    images.retain(|it| {
        saved().any(|item| item.jobs.contains(&it.job) && !item.readers.contains(&it.job))
    });
    call(cx, node, Request::Describe { paths: paths.collect(), images }, drop).await
}

/// Sends a request about local images. Fails for a node of version 0.2.0.
pub(crate) async fn images<T: DeserializeOwned>(
    cx: &Backups,
    node: &Arc<Node>,
    request: super::ImageRequest,
) -> NodeApiResult<T> {
    call(cx, node, Request::Images(request), drop).await.map_err(|error| {
        if !is_unsupported(&error) {
            return error;
        }
        let text = format!("node {} cannot copy images", node.name);
        Error::conflict(text).hint("upgrade its agent").into()
    })
}

/// Returns the node's copies of data that are not in its trash. Fails for a node of version 0.3.0.
pub(crate) async fn copies(cx: &Backups, node: &Arc<Node>) -> NodeApiResult<Vec<TrashEntry>> {
    call(cx, node, Request::Copies, drop).await
}

/// Loads a dump that the operation has downloaded. Its task must run on an emptied volume.
pub(crate) async fn load_dump(
    cx: &Backups,
    node: &Arc<Node>,
    id: &str,
    dump: &Item,
) -> NodeApiResult<()> {
    call(cx, node, Request::LoadDump { id: id.to_owned(), dump: Box::new(dump.clone()) }, drop)
        .await
}

/// Returns the reason if the node has skipped the step.
pub(crate) async fn dump_step(
    cx: &Backups,
    node: &Arc<Node>,
    id: &str,
    step: super::DumpStep,
) -> NodeApiResult<Option<String>> {
    match call(cx, node, Request::Dump { id: id.to_owned(), step: Box::new(step) }, drop).await {
        Err(error) if is_unsupported(&error) => {
            Ok(Some(format!("node {} runs an earlier version", node.name)))
        }
        result => result,
    }
}

/// Checks that the node can write to the repository, and returns warnings.
pub(crate) async fn probe(
    cx: &Backups,
    node: &Arc<Node>,
    repository: &Repository,
) -> NodeApiResult<Vec<String>> {
    call(cx, node, Request::Probe { repository: repository.clone() }, drop).await
}

/// Saves the node's configuration, volumes and dumps, and returns the result of each.
pub(crate) async fn backup(
    cx: &Backups,
    node: &Arc<Node>,
    repository: &Repository,
    backup_id: &str,
    on_progress: impl FnMut(Progress) + Send,
) -> NodeApiResult<Vec<Item>> {
    let (repository, backup_id) = (repository.clone(), backup_id.to_owned());
    let request = Request::Backup { repository, backup_id, uses: with_former(cx, node)? };
    call(cx, node, request, on_progress).await
}

/// Stages the items of an order. The file of a dump is in place at once.
pub(crate) async fn download(
    cx: &Backups,
    node: &Arc<Node>,
    repository: &Repository,
    id: &str,
    order: Order,
    on_progress: impl FnMut(Progress) + Send,
) -> NodeApiResult<Staged> {
    let (repository, id) = (repository.clone(), id.to_owned());
    let request = Request::Restore { repository, id, order, uses: declared(cx, node) };
    let result = call(cx, node, request, on_progress).await;
    if result.as_ref().is_err_and(|error| error.kind == ErrorKind::Invalid) {
        // A node of version 0.2.0 rejects both requests, and this error names the remedy.
        trash(cx, node).await?;
    }
    result
}

/// Restores items into temporary directories, and returns the result of each.
pub(crate) async fn test_restore(
    cx: &Backups,
    node: &Arc<Node>,
    repository: &Repository,
    id: &str,
    items: Vec<Item>,
    on_progress: impl FnMut(Progress) + Send,
) -> NodeApiResult<Vec<super::Tested>> {
    let (repository, id, uses) = (repository.clone(), id.to_owned(), declared(cx, node));
    call(cx, node, Request::TestRestore { repository, id, items, uses }, on_progress).await
}

/// Stages a local copy of the volumes with these host paths. Ignores those that are not local data,
/// or that are excluded from snapshots.
pub async fn snapshot(
    cx: &Backups,
    node: &Arc<Node>,
    id: &str,
    host_paths: &[String],
) -> NodeApiResult<()> {
    super::change::snapshot(cx, node, &[], id, host_paths).await
}

/// Puts the staged data in place once no task uses its volumes. After a failure other than
/// `Conflict`, no task can start on them until this or [`undo`] succeeds.
pub async fn swap(cx: &Backups, node: &Arc<Node>, id: &str) -> NodeApiResult<()> {
    let (id, repositories) = (id.to_owned(), repositories(cx)?);
    call(cx, node, Request::Swap { id, ends_failed_update: false, repositories }, drop).await
}

/// Like [`swap`], for the snapshot of a failed update. The update's data gives way on a full disk.
pub async fn roll_back_failed_update(
    cx: &Backups,
    node: &Arc<Node>,
    id: &str,
) -> NodeApiResult<()> {
    let (id, repositories) = (id.to_owned(), Vec::new());
    call(cx, node, Request::Swap { id, ends_failed_update: true, repositories }, drop).await
}

fn repositories(cx: &Backups) -> NodeApiResult<Vec<Repository>> {
    Ok(Settings::all(&cx.store()?)?.iter().map(Settings::repository).collect())
}

/// Puts the replaced data back, ends the operation, and returns its trash entries. A snapshot that
/// ends this way counts as the only good copy, and not as one that the next update may evict.
pub async fn undo(
    cx: &Backups,
    node: &Arc<Node>,
    id: &str,
    cause: &str,
) -> NodeApiResult<Vec<TrashEntry>> {
    let request = Request::Undo {
        id: id.to_owned(),
        repositories: repositories(cx)?,
        cause: cause.to_owned(),
    };
    call(cx, node, request, drop).await.map(Option::unwrap_or_default)
}

/// Ends the operation, and returns its trash entries. Without `keep`, or on a node of version 0.2.0,
/// the snapshot or the replaced data is deleted at once.
pub async fn commit(
    cx: &Backups,
    node: &Arc<Node>,
    id: &str,
    cause: &str,
    keep: bool,
) -> NodeApiResult<Vec<TrashEntry>> {
    let request = Request::Commit { id: id.to_owned(), cause: cause.to_owned(), no_trash: !keep };
    call(cx, node, request, drop).await.map(Option::unwrap_or_default)
}

/// Returns the entries of the node's trash, oldest first. Fails for a node of version 0.2.0.
pub async fn trash(cx: &Backups, node: &Arc<Node>) -> NodeApiResult<Vec<TrashEntry>> {
    call(cx, node, Request::Trash, drop).await.map_err(|error| match error.kind {
        ErrorKind::Invalid | ErrorKind::NotFound => {
            let text = format!("node {} has no trash", node.name);
            Error::conflict(text).hint("upgrade its agent").into()
        }
        _ => error,
    })
}

/// Stages entries of the trash, and returns where each will be: a host path or the name of a new
/// volume. They leave the trash when the swap is committed.
pub async fn stage_trash(
    cx: &Backups,
    node: &Arc<Node>,
    id: &str,
    entry_ids: &[String],
) -> NodeApiResult<Vec<String>> {
    let elsewhere = (cx.server()?.state().host_volumes("*"))
        .filter(|volume| volume.node_id != node.id)
        .map(|volume| volume.node_key())
        .collect();
    let (id, entries, uses) = (id.to_owned(), entry_ids.to_vec(), declared(cx, node));
    let target = crate::feature::target_directory(cx)?;
    let repositories = repositories(cx)?;
    call(cx, node, Request::StageTrash { id, repositories, entries, elsewhere, target, uses }, drop)
        .await
}

/// Deletes entries of the trash.
pub async fn empty_trash(
    cx: &Backups,
    node: &Arc<Node>,
    entry_ids: &[String],
) -> NodeApiResult<()> {
    call(cx, node, Request::EmptyTrash { entries: entry_ids.to_vec() }, drop).await
}

/// Returns the IDs of the operations that have not ended.
pub async fn pending(cx: &Backups, node: &Arc<Node>) -> NodeApiResult<Vec<String>> {
    call(cx, node, Request::Pending, drop).await
}

/// Returns whether a node has rejected a request that its version lacks.
pub(super) fn is_unsupported(error: &NodeApiError) -> bool {
    ["unknown variant", "invalid request body"].iter().any(|text| error.text.contains(text))
        && error.kind != ErrorKind::Conflict
}

pub(super) async fn call<T: DeserializeOwned>(
    cx: &Backups,
    node: &Arc<Node>,
    request: Request,
    mut on_progress: impl FnMut(Progress) + Send,
) -> NodeApiResult<T> {
    let lost = |cause: &str| {
        fail(ErrorKind::Unavailable, format!("lost the connection to node {}: {cause}", node.name))
    };
    let invalid =
        |error: serde_json::Error| fail(ErrorKind::Internal, format!("invalid response: {error}"));
    // In the query, because a node of version 0.2.0 rejects other keys beside the request.
    let targets = crate::feature::target_directories(cx)?.join("\n");
    let targets: String = url::form_urlencoded::byte_serialize(targets.as_bytes()).collect();
    let path = format!("client/backup/{}?node_id={}&targets={targets}", request.name(), node.id);
    let sent = cx.call_node(node, Method::PUT, &path, json_body(&request));
    let body =
        tokio::time::timeout(SILENCE_TIMEOUT, sent).await.map_err(|_| lost("timed out"))??;
    let mut reader = StreamReader::new(body.into_data_stream().map_err(std::io::Error::other));
    loop {
        let (mut line, mut limited) = (Vec::new(), (&mut reader).take(MAX_EVENT_BYTES));
        let read =
            tokio::time::timeout(SILENCE_TIMEOUT, limited.read_until(b'\n', &mut line)).await;
        read.map_err(|_| lost("timed out"))?.map_err(|error| lost(&error.to_string()))?;
        if !line.ends_with(b"\n") {
            return Err(lost("its agent stopped"));
        }
        match stead_sys::json::from_slice(&line).map_err(invalid)? {
            Event::Progress(progress) if progress.phase.is_empty() => {}
            Event::Progress(progress) => on_progress(progress),
            Event::Done(value) => return stead_sys::json::from_value(value).map_err(invalid),
            Event::Failed { kind, text } => {
                let known = KINDS.iter().find(|(name, _)| *name == kind);
                return Err(fail(known.map_or(ErrorKind::Internal, |(_, kind)| *kind), text));
            }
        }
    }
}
