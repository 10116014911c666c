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
pub use super::stores::{Extent, Mount, Store};
use super::{ImageRequest, WrittenItem, declared};
use crate::feature::{Backups, target_directory};
use crate::images::Tag;
use crate::local::uses::{self, Source};
use crate::manifest::JobRef;

/// Number of files that [`stray_files`] lists of one container.
pub const MAX_STRAY_FILES: usize = 64;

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

/// Returns the data that `job` can write on the node.
pub async fn stores(cx: &Backups, node: &Arc<Node>, job: &Job) -> NodeApiResult<Vec<Store>> {
    let uses = declared::for_snapshot(cx, node, std::slice::from_ref(job));
    let request = Request::Stores { job: uses::owner(job), target: target_directory(cx)?, uses };
    match call(cx, node, request, drop).await {
        Err(error) if is_unsupported(&error) => stores_of_older_node(cx, node, job).await,
        result => result,
    }
}

/// A node of 0.3.0 or 0.4.0 describes no contents, and omits the data that it would not copy.
async fn stores_of_older_node(
    cx: &Backups,
    node: &Arc<Node>,
    job: &Job,
) -> NodeApiResult<Vec<Store>> {
    let mut stores = BTreeMap::<String, Store>::new();
    for (group, task) in image_pin::tasks(job) {
        let tasks = [(group.name.clone(), task.name.clone())];
        for found in written(cx, node, std::slice::from_ref(job), &job.key(), &tasks).await? {
            let mount = |(job, group, writes), task: &str, extent| Mount {
                job,
                group,
                task: task.to_owned(),
                source: Source::Path(found.item.host_path.as_str().into()),
                target: std::path::PathBuf::new(),
                writes,
                extent,
                is_excluded: false,
            };
            let store = stores.entry(found.item.host_path.clone()).or_default();
            let own = (uses::owner(job), group.name.clone(), true);
            store.mounts.push(mount(own, &task.name, Extent::Whole));
            store
                .mounts
                .extend(found.other_users.iter().map(|it| mount(it.clone(), "", Extent::Part)));
            store.item = found.item;
        }
    }
    Ok(stores.into_values().collect())
}

/// Like [`super::written_by`], with `jobs`.
pub(super) async fn written(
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

/// Returns the time at which a user has last pulled or loaded the tag of a task that has a digest, if
/// that has brought another image.
pub async fn requested_at(
    cx: &Backups,
    node: &Arc<Node>,
    task: &Task,
) -> NodeApiResult<Option<i64>> {
    optional(cx, node, Request::Images(ImageRequest::Requested(tag(task)))).await
}

/// Returns a value for the task's `image` that selects the image `id`, unless the node lacks it.
pub async fn select_image(
    cx: &Backups,
    node: &Arc<Node>,
    task: &Task,
    id: &str,
    pulls_at_start: bool,
) -> NodeApiResult<Option<String>> {
    let (tag, Ok(id)) = (tag(task), id.parse::<Digest>()) else { return Ok(None) };
    let find = Request::Images(ImageRequest::Find(tag.clone(), Some(id)));
    let (named, is_stored): (Option<Digest>, bool) = optional(cx, node, find).await?;
    if !is_stored {
        return Ok(None);
    }
    if named != Some(id) || pulls_at_start {
        let pin = Request::Images(ImageRequest::Pin(tag.clone(), id));
        if let Some(digest) = optional::<Option<Digest>>(cx, node, pin).await? {
            let name = tag.reference.split('@').next().unwrap_or_default();
            let tagged = image_pin::ImageName::parse(&tag.reference).map(|it| it.with(it.tag, ""));
            return Ok(Some(format!("{}@{digest}", tagged.as_deref().unwrap_or(name))));
        }
    }
    if named == Some(id) && !pulls_at_start {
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

/// Returns the files with data that the containers have outside their volumes, by the name of their
/// task. Returns none from a node of 0.3.0.
pub async fn stray_files(
    cx: &Backups,
    node: &Arc<Node>,
    containers: &[(AllocId, String)],
) -> NodeApiResult<BTreeMap<String, Vec<String>>> {
    match call(cx, node, Request::StrayPaths(containers.to_vec()), drop).await {
        Err(error) if is_unsupported(&error) => {
            let examples: BTreeMap<String, String> =
                optional(cx, node, Request::StrayFiles(containers.to_vec())).await?;
            Ok(examples.into_iter().map(|(task, path)| (task, vec![path])).collect())
        }
        result => result,
    }
}

/// Completes the `images` of a job file with the IDs that its tasks have last run. Only the containers
/// of a project report them to the servers.
pub async fn identify(cx: &Backups, job: &Job, images: &mut [stead_plan::point::Image]) {
    const TIMEOUT: std::time::Duration = std::time::Duration::from_secs(10);
    let Some(store) = cx.store().ok().filter(|_| !stead_model::project::is_project(job)) else {
        return;
    };
    let (state, key) = (store.0.state(), job.key());
    for image in images.iter_mut().filter(|it| it.id.is_empty()) {
        let all = state.allocs_by_job(&key).filter(|it| it.task_group == image.group);
        let last = all
            .filter_map(|it| Some((it, it.group()?.task(&image.task)?, state.node(&it.node_id)?)))
            .filter(|it| image_pin::image_of(it.1) == Some(&image.reference))
            .max_by_key(|it| (!it.0.is_terminal(), it.0.create_index));
        let Some((alloc, task, node)) = last else { continue };
        let read = async {
            let request = ImageRequest::Running(alloc.id.to_string(), task.name.clone());
            match optional::<Option<Digest>>(cx, node, Request::Images(request)).await.ok()? {
                Some(id) => Some(id.to_string()),
                None => image_ids(cx, node, std::slice::from_ref(task)).await.ok()?.pop(),
            }
        };
        image.id =
            tokio::time::timeout(TIMEOUT, Box::pin(read)).await.ok().flatten().unwrap_or_default();
    }
}
