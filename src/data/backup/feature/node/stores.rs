//! Describes the data that a job can write on a node, for the plan of a change.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use stead_http::node_api::NodeApiResult;
use stead_sys::tasks::blocking;
use stead_sys::tree;

use super::survey::{self, Survey};
use super::{Local, snapshots, stage};
use crate::cause::Cause;
use crate::local::contents::{self, Contents};
use crate::local::inventory::{Volume, is_excluded, is_system};
use crate::local::uses::{Source, Use, group_of};
use crate::local::{mirror, paths};
use crate::manifest::{Item, JobRef, Status};

/// The part of a [`Store`] that a mount covers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Extent {
    Whole,
    /// A path within it.
    Part,
    /// A directory that contains it.
    Parent,
}

/// A task's access to a [`Store`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mount {
    pub job: JobRef,
    pub group: String,
    pub task: String,
    pub source: Source,
    /// Path in the task. Empty if it is unknown.
    pub target: PathBuf,
    pub writes: bool,
    pub extent: Extent,
    /// Whether the task's keys exclude the mount from snapshots.
    pub is_excluded: bool,
}

/// A volume or a host path that a job can write.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Store {
    /// The status `Saved` means that the node can copy it.
    pub item: Item,
    /// Those of all jobs.
    pub mounts: Vec<Mount>,
    /// `None` if the node has not read them.
    pub contents: Option<Contents>,
    /// Whether a copy shares its blocks with the original.
    pub has_reflinks: bool,
    /// The host paths of the job's other stores whose copy contains this one.
    pub within: Vec<String>,
}

/// Returns the mounts of all `volumes` that reach the data of one.
pub(super) fn mounts<'a>(volumes: &'a [Volume], volume: &'a Volume) -> Vec<Mount> {
    let extent = |other: &Volume| {
        let (own, path) = (volume.location(), other.location());
        if std::ptr::eq(other, volume) || (own == path && own.is_absolute()) {
            Some(Extent::Whole)
        } else if !own.is_absolute() {
            None
        } else if path.starts_with(own) || other.path().starts_with(volume.path()) {
            Some(Extent::Part)
        } else {
            (path.is_absolute() && !is_system(path) && own.starts_with(path))
                .then_some(Extent::Parent)
        }
    };
    let mut found = Vec::new();
    for (other, extent) in volumes.iter().filter_map(|it| Some((it, extent(it)?))) {
        for used in &other.uses {
            let mount = Mount {
                job: used.job.clone(),
                group: group_of(used).to_owned(),
                task: used.task.rsplit('/').next().unwrap_or_default().to_owned(),
                source: used.source.clone(),
                target: used.target.clone(),
                writes: used.writes,
                extent,
                is_excluded: is_excluded(used, &other.item.name),
            };
            if !found.contains(&mount) {
                found.push(mount);
            }
        }
    }
    found
}

/// Serves [`super::change::stores`].
pub(super) async fn list(
    local: &Local<'_>,
    job: &JobRef,
    uses: Vec<Use>,
    target: Option<PathBuf>,
) -> NodeApiResult<Vec<Store>> {
    let is_written = |it: &Volume| it.uses.iter().any(|used| used.writes && used.job == *job);
    let mut survey = survey::for_snapshot(local, uses, &is_written).await?;
    survey.exclude_target(target.as_deref());
    let has_no_data = |it: &Volume| {
        it.item.status == Status::Skipped
            && (it.item.is_absent() || it.item.cause().is_some_and(Cause::is_no_data))
    };
    let own: Vec<_> =
        survey.volumes.iter().filter(|it| is_written(it) && !has_no_data(it)).collect();
    let mut stores = Vec::new();
    for volume in &own {
        let mounts = mounts(&survey.volumes, volume);
        let mut store = Store { item: volume.item.clone(), mounts, ..Store::default() };
        store.within = own
            .iter()
            .filter(|it| contains(it, volume))
            .map(|it| it.item.host_path.clone())
            .collect();
        (store.contents, store.has_reflinks) =
            read(local, &survey, volume).await.unwrap_or_default();
        stores.push(store);
    }
    Ok(stores)
}

/// Whether a snapshot of `outer` also has the data of `inner`.
fn contains(outer: &Volume, inner: &Volume) -> bool {
    let entry = super::journal::Entry { path: inner.location().to_owned(), ..Default::default() };
    !std::ptr::eq(outer, inner)
        && snapshots::entry_of(outer).is_some_and(|outer| stage::is_nested(&entry, &outer))
}

/// Returns `None` after an error, which the copy then reports.
async fn read(
    local: &Local<'_>,
    survey: &Survey,
    volume: &Volume,
) -> Option<(Option<Contents>, bool)> {
    let (real, excluded) = (volume.real.clone()?, volume.item.excluded.clone());
    let (default, writable) = (local.dir.clone(), survey.writable.to_vec());
    let read = move || {
        let work_dir = tree::Entry::root(&paths::work_parent(&real, &default, &writable)?)?;
        let has_reflinks = mirror::may_reflink(&tree::Entry::root(&real)?, &work_dir)?;
        Ok::<_, std::io::Error>((Some(contents::read(&real, &excluded)?), has_reflinks))
    };
    blocking(read).await.ok()
}
