//! Keeps the writable layer of a project's container, with the ID of the image below it.
//!
//! A stop of the job, a drain and missed heartbeats, as during a reboot, replace an allocation. Its
//! layer passes to an unchanged replacement on the same node.
//!
//! Any other task keeps its layer only across a sleep.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use stead_driver::layer;
use stead_image::Image;
use stead_model::container::{JOB_STOPPED, keeps_containers};
use stead_model::{Allocation, Task, job_meta, startup};
use stead_sys::remove_tree;
use stead_sys::tasks::blocking;

use super::prepare::{PrepareError, TaskRef};
use crate::context::ClientContext;
use crate::volume::local_data::{self, Part};

const IMAGE_FILE: &str = "image";
/// The addresses on which the task listened before its last sleep.
const LISTENERS_FILE: &str = "listeners";
/// Nomad's reason for the stop. The client status is overwritten when the node returns.
const LOST: &str = "alloc is lost since its node is down";
const MIGRATED: &str = "alloc is being migrated";

fn may_sleep(alloc: &Allocation) -> bool {
    alloc.job.as_ref().is_some_and(|job| job_meta::sleep_after(job).is_set())
}

/// Whether the layers of a stopped allocation must stay for its replacement.
pub(crate) fn is_passed_on(alloc: &Allocation) -> bool {
    [LOST, MIGRATED, JOB_STOPPED].contains(&alloc.desired_description.as_str())
        && (keeps_containers(alloc) || !may_sleep(alloc))
}

/// Whether a replacement may still take a layer of this allocation.
pub(crate) fn is_awaited(client: &ClientContext, alloc: &Allocation) -> bool {
    let layers = client.task_state_dir(alloc.id.as_str(), layer::LAYERS);
    is_passed_on(alloc) && std::fs::read_dir(layers).is_ok_and(|mut it| it.next().is_some())
}

/// Returns the part of a container's definition whose change recreates it.
fn definition(TaskRef { group, task, .. }: TaskRef<'_>) -> Task {
    let mut task = task.clone();
    task.meta.extend(group.meta.clone());
    task.meta.retain(|key, _| !startup::is_live_meta(key));
    task
}

/// Takes over the layer of a predecessor with the same definition, once that has stopped.
///
/// One that is lost, or whose ID is in the task's start request, passes its image on too. Any other
/// must have the `resolved` image, because `up` and a restore may change the image of a stopped job.
pub(super) async fn inherit(
    client: &ClientContext,
    task_ref: TaskRef<'_>,
    resolved: Option<&Image>,
) -> Result<(), PrepareError> {
    let TaskRef { alloc, job, task, .. } = task_ref;
    let state = |of: &Allocation| client.task_state_dir(of.id.as_str(), &task.name);
    let path = layer::dir(&state(alloc));
    let has_image = |old: &Allocation| {
        let id = std::fs::read_to_string(layer::dir(&state(old)).join(IMAGE_FILE)).ok();
        resolved.zip(id).is_some_and(|(image, id)| image.id.to_string() == id)
    };
    let is_resumed = |old: &Allocation| {
        startup::lists(task, startup::START_META, old.id.as_str())
            && image_of(client, old, &task.name).is_some()
    };
    let old = client.projects.predecessor(alloc).filter(|old| {
        is_passed_on(old)
            && old.create_index >= job.create_index
            && (old.desired_description == LOST || has_image(old) || is_resumed(old))
            && (old.next_allocation.is_empty() || old.next_allocation == alloc.id)
            && TaskRef::find(old, &task.name).is_ok_and(|it| definition(it) == definition(task_ref))
            && !path.join(IMAGE_FILE).exists()
    });
    let Some(old) = old else { return Ok(()) };
    let runner = client.disks.allocs().get(&old.id).map(|runner| runner.snapshot.clone());
    let Some(mut runner) = runner else { return Ok(()) };
    let has_ended = runner.wait_for(|old| old.ended).await.is_ok();
    let source = layer::dir(&state(&old));
    if !has_ended || !source.exists() {
        return Ok(());
    }
    let moved = layer::keep(&state(alloc)).and_then(|()| std::fs::rename(source, &path));
    moved.map_err(|source| PrepareError::Write { path, source })
}

/// Moves the data in the layer of a stopped predecessor to the trash, once [`inherit`] has left it.
pub(super) async fn retire_predecessor(client: &ClientContext, alloc: &Allocation, task: &str) {
    let old = client.projects.predecessor(alloc).filter(|old| {
        is_passed_on(old)
            && (old.next_allocation.is_empty() || old.next_allocation == alloc.id)
            && client.disks.allocs().get(&old.id).is_some_and(|it| it.snapshot.borrow().ended)
    });
    if let Some(old) = old {
        // The removal of the allocation tries again.
        drop(super::stray_files::keep_layer(client, &old, task).await);
    }
}

/// Gives a container without changed files the layer that a restore has left for it.
pub(super) async fn adopt_restored(
    client: &ClientContext,
    alloc: &Arc<Allocation>,
    task: &str,
) -> Result<(), PrepareError> {
    let adopted =
        local_data::adopt(client, alloc, |it| matches!(it, Part::Layer(own) if own == task));
    let path = || layer::dir(&client.task_state_dir(alloc.id.as_str(), task));
    adopted.await.map_err(|source| PrepareError::Write { path: path(), source })
}

/// Returns the image below the container's kept layer. Its tag may have moved since.
pub(super) fn image(client: &ClientContext, task_ref: TaskRef<'_>) -> Option<Image> {
    image_of(client, task_ref.alloc, &task_ref.task.name)
}

/// Returns the images below the layers that a replacement may still take.
pub(crate) fn awaited_images(client: &ClientContext) -> Vec<Image> {
    let mut images = Vec::new();
    for runner in client.disks.allocs().values() {
        let snapshot = runner.snapshot.borrow();
        if is_passed_on(&snapshot.alloc) {
            let tasks = snapshot.alloc.group().into_iter().flat_map(|group| &group.tasks);
            images.extend(tasks.filter_map(|task| image_of(client, &snapshot.alloc, &task.name)));
        }
    }
    images
}

pub(super) fn image_of(client: &ClientContext, alloc: &Allocation, task: &str) -> Option<Image> {
    let state = client.task_state_dir(alloc.id.as_str(), task);
    let store = client.images.as_ref().filter(|_| keeps_containers(alloc) || has_slept(&state))?;
    let id = std::fs::read_to_string(layer::dir(&state).join(IMAGE_FILE)).ok()?;
    store.get(&id.parse().ok()?)
}

/// Keeps the layer of the task with the state directory `state`, and ties it to `image`.
pub(super) fn keep(state: &Path, image: Option<&Image>) -> Result<(), PrepareError> {
    let path = layer::dir(state).join(IMAGE_FILE);
    let id = image.map(|image| image.id.to_string()).unwrap_or_default();
    if std::fs::read_to_string(&path).is_ok_and(|stored| stored == id) {
        return Ok(());
    }
    let written = layer::keep(state).and_then(|()| std::fs::write(&path, id));
    written.map_err(|source| PrepareError::Write { path, source })
}

/// Like [`keep`], for a task that is about to sleep and listens on `addresses`.
pub(super) fn keep_asleep(
    state: &Path,
    image: Option<&Image>,
    addresses: &[SocketAddr],
) -> Result<(), PrepareError> {
    keep(state, image)?;
    let path = layer::dir(state).join(LISTENERS_FILE);
    let written = std::fs::write(&path, serde_json::json!(addresses).to_string());
    written.map_err(|source| PrepareError::Write { path, source })
}

/// Returns the addresses of [`keep_asleep`].
pub(crate) fn listeners(state: &Path) -> Vec<SocketAddr> {
    let json = std::fs::read(layer::dir(state).join(LISTENERS_FILE)).unwrap_or_default();
    stead_sys::json::from_slice(&json).unwrap_or_default()
}

fn has_slept(state: &Path) -> bool {
    layer::dir(state).join(LISTENERS_FILE).exists()
}

/// Gives a restarting task a new layer, as if it had never slept.
pub(super) async fn discard_after_sleep(
    client: &ClientContext,
    task_ref: TaskRef<'_>,
) -> Result<(), PrepareError> {
    let state = client.task_state_dir(task_ref.alloc.id.as_str(), &task_ref.task.name);
    if keeps_containers(task_ref.alloc) || !has_slept(&state) {
        return Ok(());
    }
    let path = layer::dir(&state);
    let removed = blocking(move || remove_tree::remove(&layer::dir(&state))).await;
    removed.map_err(|source| PrepareError::Write { path, source })
}
