//! The items for data that lives in allocations. Their host paths are the slots of
//! [`stead_client::volume::local_data`], and their real paths the current directories.

use std::path::{Path, PathBuf};

use stead_client::volume::local_data::{LocalData, Part, TRANSIENT_DIRS};
use stead_http::node_api::NodeApiResult;
use stead_sys::error::Error;
use stead_sys::tasks::cpu_bound;

use super::survey::on_node;
use super::{Local, failed};
use crate::local::inventory::Volume;
use crate::local::uses::{self, Source, Use};
use crate::manifest::{Item, Status};
use crate::options::{EVERYTHING, TaskOptions};

/// Returns the node's sticky disks and layers that `is_wanted` selects.
pub(super) fn volumes(local: &Local<'_>, is_wanted: fn(&LocalData) -> bool) -> Vec<Volume> {
    cpu_bound(|| {
        local
            .client
            .local_data()
            .iter()
            .filter(|it| is_wanted(it))
            .filter_map(|it| volume(local, it))
            .collect()
    })
}

fn volume(local: &Local<'_>, data: &LocalData) -> Option<Volume> {
    let (job, group) = data.alloc.job.as_deref().zip(data.alloc.group())?;
    let instance =
        data.alloc.index().filter(|it| *it > 0).map(|it| format!(".{it}")).unwrap_or_default();
    let (disk, mut excluded) = (stead_inventory::disk_name(job, group), Vec::new());
    let (name, target, owner) = match &data.part {
        Part::Shared => (format!("{disk}{instance}"), "/alloc/data", None),
        Part::Local(task) => (format!("{disk}{instance}, task {task}"), "/local", Some(task)),
        Part::Layer(task) => {
            excluded.extend(TRANSIENT_DIRS.map(|dir| dir[1..].to_owned()));
            excluded.retain(|dir| data.path.join(dir).symlink_metadata().is_ok());
            (format!("container files of {}.{task}{instance}", job.id), "/", Some(task))
        }
        _ => return None,
    };
    let tasks = group.tasks.iter().filter(|task| owner.is_none_or(|it| *it == task.name));
    let uses = tasks.map(|task| {
        let mut options = TaskOptions::of(job, group, task);
        options.excludes.extend(options.excludes.contains(&disk).then(|| EVERYTHING.to_owned()));
        let (source, task) =
            (Source::Path(data.slot.clone()), uses::task_key(&group.name, &task.name));
        Use { job: uses::owner(job), source, target: target.into(), writes: true, options, task }
    });
    let (namespace, host_path) = (job.namespace.clone(), data.slot.display().to_string());
    let item = on_node(
        local,
        Item { name, namespace, host_path, status: Status::Saved, excluded, ..Item::default() },
    );
    let mut volume = Volume { item, uses: uses.collect(), real: Some(real(data)?), is_live: false };
    volume.list_users();
    volume.apply_options(|_| false);
    Some(volume)
}

/// Returns the path with the symlinks of its parents resolved.
pub(super) fn real(data: &LocalData) -> Option<PathBuf> {
    Some(data.path.parent()?.canonicalize().ok()?.join(data.path.file_name()?))
}

/// Moves the current data of a slot into it, so that a swap replaces that data.
pub(super) fn vacate(local: &Local<'_>, slot: &Path) -> NodeApiResult<()> {
    let all = cpu_bound(|| local.client.local_data());
    let Some(data) = all.iter().find(|it| it.slot.file_name() == slot.file_name()) else {
        return Ok(());
    };
    if local.client.running_tasks().iter().any(|task| task.alloc.id == data.alloc.id) {
        let text = format!("job {:?} uses the data", data.alloc.job_id);
        return Err(Error::conflict(text).hint("stop the job").into());
    }
    cpu_bound(|| data.vacate()).map_err(failed(format!("move {}", data.path.display())))
}
