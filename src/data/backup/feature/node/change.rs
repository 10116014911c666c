//! The leader's calls to a node during the change of an app. Internal, with no stable API.
//!
//! `jobs` are admitted, but not registered yet. Their mounts count in addition to those of the stored
//! jobs, and their exclusions in place of the stored ones. All calls work with a node of version 0.3.0.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::de::DeserializeOwned;
use stead_http::node_api::NodeApiResult;
use stead_image::Digest;
use stead_model::{AllocId, Job, JobKey, Node, Task, image_pin};

use super::protocol::{Request, Selection};
use super::remote::{call, images, is_unsupported};
use super::{ImageRequest, WrittenItem, declared};
use crate::feature::{Backups, target_directory};
use crate::images::Tag;
use crate::manifest::JobRef;

/// Returns the default value if the node's version lacks the request.
async fn optional<T: DeserializeOwned + Default>(
    cx: &Backups,
    node: &Arc<Node>,
    request: Request,
) -> NodeApiResult<T> {
    match call(cx, node, request, drop).await {
        Err(error) if is_unsupported(&error) => Ok(T::default()),
        result => result,
    }
}

fn select(cx: &Backups, node: &Node, jobs: &[Job], paths: &[String]) -> NodeApiResult<Selection> {
    let uses = declared::for_snapshot(cx, node, jobs);
    Ok(Selection { paths: paths.to_vec(), target: target_directory(cx)?, uses })
}

fn tag(task: &Task) -> Tag {
    let platform = task.config.as_ref().and_then(|it| it.get("platform")?.as_str());
    Tag {
        reference: image_pin::image_of(task).unwrap_or_default().to_owned(),
        platform: platform.map(str::to_owned),
    }
}

/// Like [`super::written_by`], with `jobs`.
pub async fn written(
    cx: &Backups,
    node: &Arc<Node>,
    jobs: &[Job],
    job: &JobKey,
    tasks: &[(String, String)],
) -> NodeApiResult<Vec<WrittenItem>> {
    let job = JobRef { namespace: job.namespace.to_string(), id: job.id.to_string() };
    let uses = declared::for_snapshot(cx, node, jobs);
    call(cx, node, Request::Written { job, tasks: tasks.to_vec(), uses }, drop).await
}

/// Returns the largest of `host_paths`, without which the snapshot fits. Call it before [`warm`].
pub async fn unfit(
    cx: &Backups,
    node: &Arc<Node>,
    jobs: &[Job],
    host_paths: &[String],
) -> NodeApiResult<Vec<String>> {
    optional(cx, node, Request::Unfit(select(cx, node, jobs, host_paths)?)).await
}

/// Copies the volumes while their tasks run, so that [`snapshot`] has only the difference left. Without
/// that call, the end of the operation or a restart of the node deletes the copy.
pub async fn warm(
    cx: &Backups,
    node: &Arc<Node>,
    jobs: &[Job],
    id: &str,
    host_paths: &[String],
) -> NodeApiResult<()> {
    let selection = select(cx, node, jobs, host_paths)?;
    optional(cx, node, Request::Warm { id: id.to_owned(), selection }).await
}

/// Like [`super::snapshot`], with `jobs`. Running writers are frozen for the last pass.
pub async fn snapshot(
    cx: &Backups,
    node: &Arc<Node>,
    jobs: &[Job],
    id: &str,
    host_paths: &[String],
) -> NodeApiResult<()> {
    let selection = select(cx, node, jobs, host_paths)?;
    call(cx, node, Request::Snapshot { id: id.to_owned(), selection }, drop).await
}

/// Returns the ID that the `image` of each task selects, which is empty if it is absent or unknown.
pub async fn image_ids(
    cx: &Backups,
    node: &Arc<Node>,
    tasks: &[Task],
) -> NodeApiResult<Vec<String>> {
    let request = ImageRequest::Ids(tasks.iter().map(tag).collect());
    let mut ids: Vec<String> = optional(cx, node, Request::Images(request)).await?;
    ids.resize(tasks.len(), String::new());
    Ok(ids)
}

/// Pulls a missing image as the task would, unless only an allocation can expand its name or credentials.
pub async fn pull(cx: &Backups, node: &Arc<Node>, task: &Task) -> NodeApiResult<()> {
    optional(cx, node, Request::Images(ImageRequest::Pull(Box::new(task.clone())))).await
}

/// Exempts images from automatic collection for the retention of the trash. Ignores unknown IDs.
pub async fn keep_images(cx: &Backups, node: &Arc<Node>, ids: &[String]) -> NodeApiResult<()> {
    let ids = ids.iter().filter_map(|id| id.parse().ok()).collect();
    optional(cx, node, Request::Images(ImageRequest::Keep(ids))).await
}

/// Returns a value for the task's `image` that selects the image `id`, unless the node lacks it.
pub async fn select_image(
    cx: &Backups,
    node: &Arc<Node>,
    task: &Task,
    id: &str,
) -> NodeApiResult<Option<String>> {
    let (tag, Ok(id)) = (tag(task), id.parse::<Digest>()) else { return Ok(None) };
    let find = Request::Images(ImageRequest::Find(tag.clone(), Some(id)));
    let (named, is_stored): (Option<Digest>, bool) = optional(cx, node, find).await?;
    if !is_stored {
        return Ok(None);
    }
    let is_forced =
        task.config.as_ref().and_then(|it| it.get("force_pull")).is_some_and(|it| *it == true);
    if named != Some(id) || is_forced {
        let pin = Request::Images(ImageRequest::Pin(tag.clone(), id));
        if let Some(digest) = optional::<Option<Digest>>(cx, node, pin).await? {
            return Ok(tag.reference.split('@').next().map(|name| format!("{name}@{digest}")));
        }
    }
    if named == Some(id) {
        return Ok(Some(tag.reference));
    }
    let alias = tag.alias("restored", &id);
    // A file or a name with variables has no repository for an alias.
    if alias.request().is_none() {
        return Ok(Some(id.to_string()));
    }
    images::<()>(cx, node, ImageRequest::Name(alias.clone(), id)).await?;
    Ok(Some(alias.reference))
}

/// Returns an example of the data that each container has outside its volumes, by the name of its task.
pub async fn stray_files(
    cx: &Backups,
    node: &Arc<Node>,
    containers: &[(AllocId, String)],
) -> NodeApiResult<BTreeMap<String, String>> {
    optional(cx, node, Request::StrayFiles(containers.to_vec())).await
}
