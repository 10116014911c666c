//! The node's trash, and the anonymous volumes of removed allocations in it.

use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

use stead_model::trash::{TrashEntry, trash_notice};
use stead_model::{AllocId, Allocation};
use stead_trash::{Record, Trash};

use crate::ClientEndpoint;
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

/// Moves each non-empty image volume and anonymous volume of an allocation to the trash. `alloc` is
/// `None` if its record is lost. Idempotent.
pub(crate) async fn keep_image_volumes(
    client: &ClientContext,
    id: &AllocId,
    alloc: Option<&Allocation>,
) -> Result<(), String> {
    let dir = client.image_volumes_dir(id);
    if !dir.exists() {
        return Ok(());
    }
    let template = TrashEntry {
        operation: id.to_string(),
        cause: format!("removal of allocation {}", id.short()),
        name: alloc.map_or_else(|| id.short().to_owned(), |it| it.job_id.clone()),
        namespace: alloc.map(|it| it.namespace.clone()).unwrap_or_default(),
        ..TrashEntry::default()
    };
    let kept = client.trash.run(move |trash| put_all(trash, &dir, &template)).await;
    kept.map_err(|error| format!("failed to move the image volumes to the trash: {error}"))?;
    let entries = created_by(client, id.as_str()).await;
    if !entries.is_empty() {
        client.emit_node_event(&trash_notice(&entries));
    }
    Ok(())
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
