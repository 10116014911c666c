//! The leader's calls to a node. All are idempotent.
//!
//! A restore and a rollback replace data in the same steps, under an ID that the caller selects:
//!
//! ```text
//! download, snapshot ──▶ staged ──swap──▶ swapped ──commit──▶ the replaced data is deleted
//!                          │                 └──────undo────▶ the replaced data is back
//!                          └──commit, undo──▶ the staged data is deleted
//! ```

use std::sync::Arc;
use std::time::Duration;

use futures::TryStreamExt as _;
use http::Method;
use serde::de::DeserializeOwned;
use stead_feature::calls::json_body;
use stead_feature::fail;
use stead_http::node_api::NodeApiResult;
use stead_model::host_image::HOST_PATHS_ATTRIBUTE;
use stead_model::{Node, project};
use stead_sys::error::ErrorKind;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _};
use tokio_util::io::StreamReader;

use super::protocol::{Event, KINDS, Progress, Repository, Request};
use crate::feature::Backups;
use crate::local::uses::{self, Source, Use};
use crate::manifest::Item;

/// A node that sends no event for this long is considered unreachable.
const SILENCE_TIMEOUT: Duration = Duration::from_mins(2);
const MAX_EVENT_BYTES: u64 = 64 << 20;
/// Instances of a group whose volumes are attributed to it while it is stopped.
const MAX_INSTANCES: u64 = 64;

/// Returns the node's volumes and dumps. The status `Saved` means that a backup would save the item.
pub async fn inventory(cx: &Backups, node: &Arc<Node>) -> NodeApiResult<Vec<Item>> {
    call(cx, node, Request::Inventory { uses: declared(cx, node) }, drop).await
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
    let request = Request::Backup { repository, backup_id, uses: declared(cx, node) };
    call(cx, node, request, on_progress).await
}

/// Stages `items`, and returns where each will be: a host path or, with `beside`, the name of a new
/// volume. The file of a dump is in place at once.
#[expect(clippy::too_many_arguments, reason = "they are the fields of the request")]
pub(crate) async fn download(
    cx: &Backups,
    node: &Arc<Node>,
    repository: &Repository,
    id: &str,
    items: &[Item],
    beside: bool,
    on_progress: impl FnMut(Progress) + Send,
) -> NodeApiResult<Vec<String>> {
    let (repository, id, items) = (repository.clone(), id.to_owned(), items.to_vec());
    let request = Request::Download { repository, id, items, beside, uses: declared(cx, node) };
    call(cx, node, request, on_progress).await
}

/// Stages a local copy of the volumes with these host paths. Ignores those that are not local data,
/// or that `stead_backup_exclude` names.
pub async fn snapshot(
    cx: &Backups,
    node: &Arc<Node>,
    id: &str,
    host_paths: &[String],
) -> NodeApiResult<()> {
    let (id, paths) = (id.to_owned(), host_paths.to_vec());
    let target = crate::feature::target_directory(cx)?;
    call(cx, node, Request::Snapshot { id, paths, target, uses: declared(cx, node) }, drop).await
}

/// Puts the staged data in place once no task uses its volumes. After a failure other than
/// `Conflict`, no task can start on them until this or [`undo`] succeeds.
pub async fn swap(cx: &Backups, node: &Arc<Node>, id: &str) -> NodeApiResult<()> {
    call(cx, node, Request::Swap { id: id.to_owned() }, drop).await
}

/// Puts the replaced data back, and ends the operation.
pub(crate) async fn undo(cx: &Backups, node: &Arc<Node>, id: &str) -> NodeApiResult<()> {
    call(cx, node, Request::Undo { id: id.to_owned() }, drop).await
}

/// Deletes the staged or replaced data, and ends the operation.
pub async fn commit(cx: &Backups, node: &Arc<Node>, id: &str) -> NodeApiResult<()> {
    call(cx, node, Request::Commit { id: id.to_owned() }, drop).await
}

/// Returns the IDs of the operations that have not ended.
pub async fn pending(cx: &Backups, node: &Arc<Node>) -> NodeApiResult<Vec<String>> {
    call(cx, node, Request::Pending, drop).await
}

async fn call<T: DeserializeOwned>(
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
    let path = format!("client/backup/{}?node_id={}", request.name(), node.id);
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
        match serde_json::from_slice(&line).map_err(invalid)? {
            Event::Progress(progress) if progress.phase.is_empty() => {}
            Event::Progress(progress) => on_progress(progress),
            Event::Done(value) => return serde_json::from_value(value).map_err(invalid),
            Event::Failed { kind, text } => {
                let known = KINDS.iter().find(|(name, _)| *name == kind);
                return Err(fail(known.map_or(ErrorKind::Internal, |(_, kind)| *kind), text));
            }
        }
    }
}

/// Returns the mounts of all jobs that may have data on `node`.
fn declared(cx: &Backups, node: &Node) -> Vec<Use> {
    let Some(server) = &cx.server else { return Vec::new() };
    let (state, mut all) = (server.state(), Vec::new());
    for job in state.jobs().filter(|job| job.parent_id.is_empty()) {
        let key = job.key();
        // The allocations of a stopped job are garbage-collected, so it may have run anywhere.
        let may_be_here = state.allocs_by_job(&key).next().is_none()
            || state.allocs_by_job(&key).any(|alloc| alloc.node_id == node.id);
        for group in &job.task_groups {
            let may_bind = node.attributes.contains_key(HOST_PATHS_ATTRIBUTE)
                || group.tasks.iter().any(project::may_mount_host_paths);
            let mut of_group: Vec<Use> = Vec::new();
            let count = u64::try_from(group.count).unwrap_or_default().clamp(1, MAX_INSTANCES);
            for used in (0..count).flat_map(|index| uses::declared(job, group, index)) {
                let applies = match used.source {
                    Source::Block(_) | Source::Named(_) => true,
                    Source::Path(_) => may_be_here && may_bind,
                    Source::Unsupported { .. } => may_be_here,
                };
                if applies && !of_group.contains(&used) {
                    of_group.push(used);
                }
            }
            all.append(&mut of_group);
        }
    }
    all
}
