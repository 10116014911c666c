//! The node's trash, and the anonymous volumes of removed allocations in it.

use std::path::{Component, Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use serde_json::Value;
use stead_model::bind_mount::{is_read_only, mount_type};
use stead_model::trash::{TrashEntry, trash_notice};
use stead_model::{AllocId, Allocation, JobType, Task};
use stead_trash::{Record, Trash};

use crate::ClientEndpoint;
use crate::alloc::dir::AllocDir;
use crate::context::ClientContext;

impl ClientEndpoint {
    /// Returns the node's trash.
    pub fn trash(&self) -> &Arc<Trash> {
        &self.client.trash
    }

    /// Returns the trash entries that an operation has created.
    pub async fn trashed_by(&self, operation: &str) -> Vec<TrashEntry> {
        created_by(&self.client, operation).await
    }
}

pub(super) async fn created_by(client: &ClientContext, operation: &str) -> Vec<TrashEntry> {
    let operation = operation.to_owned();
    let entries = client.trash.run(move |trash| Ok(trash.created_by(&operation))).await;
    let node = client.node.borrow();
    let on_node =
        |entry| TrashEntry { node_id: node.id.to_string(), node_name: node.name.clone(), ..entry };
    entries.into_iter().flatten().map(on_node).collect()
}

/// Moves each non-empty image volume, anonymous volume and mounted task directory of an allocation
/// to the trash. `alloc` is `None` if its record is lost. Idempotent.
pub(crate) async fn keep_image_volumes(
    client: &ClientContext,
    id: &AllocId,
    alloc: Option<&Allocation>,
) -> Result<(), String> {
    let dir = client.image_volumes_dir(id);
    if alloc.and_then(|it| it.job.as_deref()).is_some_and(stead_model::project::is_dump_test) {
        let removed =
            stead_sys::tasks::blocking(move || stead_sys::remove_tree::remove(&dir)).await;
        return removed.map_err(|error| format!("failed to remove the test database: {error}"));
    }
    let near = client.settings.alloc_dir.clone();
    let own = AllocDir::new(&near, id);
    let mounted = alloc.map(|alloc| mounted_dirs(alloc, &own)).unwrap_or_default();
    if !dir.exists() && mounted.is_empty() {
        return Ok(());
    }
    let template = TrashEntry {
        operation: id.to_string(),
        cause: format!("removal of allocation {}", id.short()),
        name: alloc.map_or_else(|| id.short().to_owned(), |it| it.job_id.clone()),
        namespace: alloc.map(|it| it.namespace.clone()).unwrap_or_default(),
        ..TrashEntry::default()
    };
    let kept = client.trash.run(move |trash| {
        if !mounted.is_empty() {
            own.unmount_all().map_err(io::Error::other)?;
        }
        for (name, path) in mounted {
            let entry = TrashEntry { name, ..template.clone() };
            trash.put(&Record { entry, ..Record::default() }, &path, &near)?;
        }
        if dir.exists() { put_all(trash, &dir, &template) } else { Ok(()) }
    });
    kept.await.map_err(|error| format!("failed to move the volumes to the trash: {error}"))?;
    let entries = created_by(client, id.as_str()).await;
    if !entries.is_empty() {
        client.emit_node_event(&trash_notice(&entries));
    }
    Ok(())
}

/// Returns the entry name and the path of each task directory that holds a service's data.
pub(crate) fn mounted_dirs(alloc: &Allocation, dir: &AllocDir) -> Vec<(String, PathBuf)> {
    let kind = alloc.job.as_deref().map(|job| &job.kind);
    let group = alloc.group().filter(|_| matches!(kind, Some(JobType::Service | JobType::System)));
    let is_dir = |path: &Path| fs::symlink_metadata(path).is_ok_and(|meta| meta.is_dir());
    let mut found = Vec::new();
    for task in group.into_iter().flat_map(|group| &group.tasks) {
        let root = dir.task(&task.name);
        for top in written_sources(task).into_iter().filter_map(top_dir) {
            let path = root.join(top);
            if is_dir(&root) && is_dir(&path) {
                found.push((format!("{}.{}:{top}", alloc.job_id, task.name), path));
            }
        }
    }
    found
}

/// Returns the sources of a container's writable binds, except its templates and artifacts.
fn written_sources(task: &Task) -> Vec<&str> {
    let Some(config) = task.config.as_ref().filter(|_| task.is_container()) else {
        return Vec::new();
    };
    let items = |key: &str| {
        config.get(key).into_iter().flat_map(|value| {
            value.as_array().map_or_else(|| std::slice::from_ref(value), Vec::as_slice)
        })
    };
    let volumes = items("volumes").filter_map(Value::as_str).filter(|it| !it.ends_with(":ro"));
    let volumes = volumes.filter_map(|it| it.split(':').next());
    let binds = items("mount").chain(items("mounts"));
    let binds = binds.filter(|it| mount_type(it) == "bind" && !is_read_only(it));
    let is_generated = |source: &str| {
        let templates = task.templates.iter().map(|it| &it.dest_path);
        let mut all = templates.chain(task.artifacts.iter().map(|it| &it.relative_dest));
        all.any(|it| Path::new(".").join(it) == Path::new(".").join(source))
    };
    let sources = volumes.chain(binds.filter_map(|it| it["source"].as_str()));
    sources.filter(|it| !is_generated(it)).collect()
}

/// Returns the first directory of a relative source, unless every task has it. A deeper path could
/// lead through a task's symbolic link.
fn top_dir(source: &str) -> Option<&str> {
    let first = Path::new(source).components().find(|it| *it != Component::CurDir)?;
    let Component::Normal(name) = first else { return None };
    name.to_str().filter(|it| !matches!(*it, "local" | "secrets" | "private" | "alloc" | "tmp"))
}

/// `dir` has a directory for each task, and that has one for each volume.
fn put_all(trash: &Trash, dir: &Path, template: &TrashEntry) -> io::Result<()> {
    let subdirs = |dir: &Path| -> io::Result<Vec<fs::DirEntry>> {
        let all: Vec<_> = fs::read_dir(dir)?.collect::<io::Result<_>>()?;
        Ok(all.into_iter().filter(|it| it.file_type().is_ok_and(|it| it.is_dir())).collect())
    };
    for task in subdirs(dir)? {
        for volume in subdirs(&task.path())? {
            let path = volume.file_name().to_string_lossy().replace('+', "/");
            let name = format!("{}.{}:{path}", template.name, task.file_name().display());
            let entry = TrashEntry { name, ..template.clone() };
            let record = Record { entry, ..Record::default() };
            trash.put(&record, &volume.path(), dir.parent().unwrap_or(dir))?;
        }
    }
    Ok(())
}
