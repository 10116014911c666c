//! Gives a restored job its [local images](crate::images).
//!
//! The image gets its name back, so it stays until the next build or load. If that would change the
//! image of another task, the job gets a tag of its own instead.

use std::sync::Arc;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use stead_feature::{Store, fail};
use stead_http::node_api::NodeApiResult;
use stead_image::{Digest, Reference};
use stead_model::{Job, Node, NodeId, job_meta};
use stead_plan::point::Image;
use stead_state::State;
use stead_sys::error::ErrorKind;

use super::contents::Located;
use crate::details::Details;
use crate::feature::Backups;
use crate::feature::leader::repository::{is_alive, on_node};
use crate::feature::node::{self, ImageRequest, Repository};
use crate::images::{LocalImage, Tag};
use crate::local::uses;
use crate::placement;

const HINT: &str = "hint: run `stead compose build` in the project's directory or `stead image \
                    load` first, or select another backup with -backup";

/// An image that a node must have under a name.
#[derive(Debug)]
pub(super) struct Needed {
    node: Arc<Node>,
    image: LocalImage,
    id: Digest,
    tag: Tag,
    /// The image that the task's own name selects now.
    present: Option<Digest>,
}

/// The change of a name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Renamed {
    node: NodeId,
    tag: Tag,
    from: Option<Digest>,
    to: Digest,
}

async fn call<T: DeserializeOwned>(
    cx: &Backups,
    node: &Arc<Node>,
    request: ImageRequest,
) -> NodeApiResult<T> {
    on_node(&cx.store()?, node, Box::pin(node::images(cx, node, request))).await
}

/// Returns the images to put in place. Fails if the job cannot start for lack of one.
pub(super) async fn plan(
    cx: &Backups,
    job: &mut Job,
    details: &Details,
    located: &[Located],
    warnings: &mut Vec<String>,
) -> NodeApiResult<Vec<Needed>> {
    let (state, mut needed, mut notes) = (cx.store()?.0.state(), Vec::new(), Vec::new());
    for image in of_job(job, details) {
        let (id, name) = (image.task.id.parse().ok(), &image.task.reference);
        let nodes = destinations(&state, job, &image, located);
        let mut can_start = nodes.is_empty();
        for node in nodes {
            let (present, is_stored): (Option<Digest>, bool) =
                call(cx, &node, ImageRequest::Find(image.tag(), id)).await?;
            let id = id.filter(|_| is_stored || image.snapshot.is_some());
            can_start |= id.or(present).is_some();
            match id {
                Some(id) => {
                    needed.push(Needed {
                        node,
                        tag: image.tag(),
                        image: image.clone(),
                        id,
                        present,
                    });
                }
                None => notes.push(format!(
                    "the backup lacks the image {name}, so the job runs the one on its node, which \
                     may be newer than the data"
                )),
            }
        }
        if !can_start && !job.stop {
            let text = format!(
                "job {} cannot start without the image {name}, which neither the backup nor its \
                 node has; {HINT}",
                job.id
            );
            return Err(fail(ErrorKind::Conflict, text));
        }
    }
    separate(&state, job, &mut needed);
    notes.extend(needed.iter().filter_map(Needed::describe));
    notes.sort();
    notes.dedup();
    warnings.extend(notes);
    Ok(needed)
}

/// Gives a job earlier images. Returns the names to change, because they select other images now.
pub(super) async fn recall(
    cx: &Backups,
    node: &Arc<Node>,
    job: &mut Job,
    images: &[Image],
) -> NodeApiResult<Vec<Renamed>> {
    let mut needed = Vec::new();
    for wanted in images {
        wanted.set_in(job);
        let task =
            job.group(&wanted.group).and_then(|it| uses::image(job, it, it.task(&wanted.task)?));
        let task = task.filter(|it| !it.image.contains(['@', '$']));
        let (Some(task), Ok(id)) = (task, wanted.id.parse()) else { continue };
        let image = LocalImage::new(job, task);
        let (present, is_stored): (Option<Digest>, bool) =
            call(cx, node, ImageRequest::Find(image.tag(), Some(id))).await?;
        if is_stored && present != Some(id) {
            needed.push(Needed { node: Arc::clone(node), tag: image.tag(), image, id, present });
        }
    }
    separate(&cx.store()?.0.state(), job, &mut needed);
    let change = |Needed { image, id, tag, present, .. }| Renamed {
        node: node.id.clone(),
        from: present.filter(|_| tag == image.tag()),
        tag,
        to: id,
    };
    Ok(needed.into_iter().map(change).collect())
}

/// Returns the job's local images. An older backup lists none, but a task may forbid a pull.
fn of_job(job: &Job, details: &Details) -> Vec<LocalImage> {
    let mut images = Vec::new();
    for group in &job.task_groups {
        for task in &group.tasks {
            let Some(defined) = uses::image(job, group, task) else { continue };
            let count = images.len();
            images.extend(
                details.local_images.iter().filter(|it| it.task.is_same(&defined)).cloned(),
            );
            let policy = job_meta::pull_policy(task).text;
            let is_local =
                matches!(policy, Some("build" | "never")) && !defined.image.contains('@');
            if images.len() == count && is_local && group.count > 0 {
                let ran = details.images.iter().find(|it| it.is_same(&defined)).cloned();
                images.push(LocalImage::new(job, ran.unwrap_or(defined)));
            }
        }
    }
    images
}

/// Returns the nodes on which the task may start.
fn destinations(state: &State, job: &Job, image: &LocalImage, data: &[Located]) -> Vec<Arc<Node>> {
    let origin = image.task.node_id.as_str();
    let own = data.iter().filter(|it| origin.is_empty() || it.wanted.item.node_id == origin);
    let mut ids: Vec<&str> = own.map(|it| it.node.id.as_str()).collect();
    if ids.is_empty() {
        ids.push(placement::tied_node(job).unwrap_or(origin));
    }
    let alive = state.nodes().filter(|node| is_alive(node)).cloned();
    let (known, others): (Vec<_>, Vec<_>) = alive.partition(|it| ids.contains(&it.id.as_str()));
    if known.is_empty() { others } else { known }
}

/// Gives a task its own tag if another task needs another image under the same name.
fn separate(state: &State, job: &mut Job, needed: &mut [Needed]) {
    let (owner, all) = (uses::owner(job), uses::images(state));
    let others = all.iter().filter(|it| it.job != owner);
    let others: Vec<Reference> = others.filter_map(|it| it.image.parse().ok()).collect();
    for index in 0..needed.len() {
        let Needed { node, image, id, tag, present } = &needed[index];
        let is_shared = present.is_some_and(|it| it != *id)
            && tag.request().is_some_and(|it| others.contains(&it.reference));
        let is_rival = |it: &Needed| it.node.id == node.id && it.tag == *tag && it.id != *id;
        if *tag != image.tag() || !(is_shared || needed.iter().any(is_rival)) {
            continue;
        }
        let (own, alias) = (image.task.clone(), tag.alias("restored", id));
        let groups = job.task_groups.iter_mut().filter(|it| it.name == own.group);
        for task in groups.flat_map(|it| &mut it.tasks).filter(|it| it.name == own.task) {
            let config = task.config.get_or_insert_default();
            config.insert("image".to_owned(), alias.reference.as_str().into());
        }
        for same in needed.iter_mut().filter(|it| it.image.task.is_same(&own)) {
            same.tag = alias.clone();
        }
    }
}

impl Needed {
    fn describe(&self) -> Option<String> {
        let name = &self.image.task.reference;
        if self.tag.reference != *name {
            return Some(format!(
                "other tasks use {name}, so the job runs the backup's image as {} until it is \
                 submitted again",
                self.tag.reference
            ));
        }
        match self.present {
            None => Some(format!("the image {name} is restored too")),
            Some(present) if present == self.id => None,
            Some(present) => Some(format!(
                "{name} is the backup's image until the next build or load; the current one is \
                 kept as {}",
                self.tag.alias("replaced", &present).reference
            )),
        }
    }
}

/// Downloads the images, and returns the names to change. Adds damaged ones to `missing`.
pub(super) async fn download(
    cx: &Backups,
    repository: &Repository,
    needed: &[Needed],
    missing: &mut Vec<String>,
) -> NodeApiResult<Vec<Renamed>> {
    let mut changes = Vec::new();
    for Needed { node, image, id, tag, present } in needed {
        let (from, mut is_stored): (Option<Digest>, bool) =
            call(cx, node, ImageRequest::Find(tag.clone(), Some(*id))).await?;
        if let Some(snapshot) = image.snapshot.clone().filter(|_| !is_stored) {
            let request = ImageRequest::Fetch { repository: repository.clone(), snapshot, id: *id };
            is_stored = call(cx, node, request).await?;
        }
        let name = &image.task.reference;
        let Some(to) = is_stored.then_some(*id).or(*present) else {
            let text = format!("the backup's copy of the image {name} is damaged; {HINT}");
            return Err(fail(ErrorKind::Conflict, text));
        };
        if !is_stored {
            missing.push(format!("the image {name}, so the job runs the current one"));
        }
        let change = Renamed { node: node.id.clone(), tag: tag.clone(), from, to };
        if from != Some(to) && !changes.contains(&change) {
            changes.push(change);
        }
    }
    Ok(changes)
}

/// Changes the names. A replaced image may exist nowhere else, so it gets another one.
pub(super) async fn rename(cx: &Backups, store: &Store, all: &[Renamed]) -> NodeApiResult<()> {
    for Renamed { node, tag, from, to } in all {
        let Some(node) = store.0.state().node(node).cloned() else { continue };
        if let Some(from) = from {
            call::<()>(cx, &node, ImageRequest::Name(tag.alias("replaced", from), *from)).await?;
        }
        call::<()>(cx, &node, ImageRequest::Name(tag.clone(), *to)).await?;
    }
    Ok(())
}

/// Undoes [`rename`], except for images that were removed since. Can be repeated.
pub(super) async fn revert(cx: &Backups, store: &Store, all: &[Renamed]) -> NodeApiResult<()> {
    for Renamed { node, tag, from, .. } in all {
        let Some((node, from)) = store.0.state().node(node).cloned().zip(*from) else { continue };
        match call::<()>(cx, &node, ImageRequest::Name(tag.clone(), from)).await {
            Err(error) if error.kind != ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    Ok(())
}
