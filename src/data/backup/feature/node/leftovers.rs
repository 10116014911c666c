//! The copies that operations keep beside the volumes: lists them, and moves them to the trash.

use std::path::{Path, PathBuf};
use std::{fs, io};

use stead_http::node_api::NodeApiResult;
use stead_sys::quota;
use stead_sys::tasks::blocking;
use stead_trash::{Record, Trash, Worth, disk};
use stead_view::TrashEntry;

use super::destination::DUMPS_DIR;
use super::journal::{self, Entry, Operation, Phase};
use super::{Local, failed, patch};
use crate::local::patch::{Patch, Scope};
use crate::local::{paths, vacate};
use crate::trashed;

/// Moves the [`Entry::leftover`]s to the trash.
pub(super) async fn put(local: &Local<'_>, operation: Operation) -> NodeApiResult<()> {
    let moved = local.client.trash().run(move |trash| {
        operation.entries.iter().try_for_each(|entry| put_entry(trash, &operation, entry))?;
        if operation.ends_failed_update {
            trash.mark_leftovers(&operation.id);
        }
        // The history of an app keeps its data after an undo, unless that has used the entry itself.
        let is_undo = operation.id.starts_with("update-")
            && operation.entries.iter().all(|it| it.lent.is_none() && it.leftover.is_some());
        if operation.phase == Phase::Committed && !is_undo {
            trash.remove_held(&operation.id)
        } else {
            Ok(())
        }
    });
    moved.await.map_err(failed("move the replaced data to the trash"))
}

fn put_entry(trash: &Trash, operation: &Operation, entry: &Entry) -> io::Result<()> {
    let Some(leftover) = &entry.leftover else { return Ok(()) };
    let parent = entry.work_dir.parent().unwrap_or(&entry.work_dir);
    let (near, mut record) =
        (vacate::near(parent).unwrap_or(parent), record(operation, entry, leftover));
    if Record::index(leftover).exists() && leftover.exists() && !disk::is_empty(leftover)? {
        return trash.put_with(&record, Some(near), |data| {
            fs::hard_link(Record::index(leftover), Record::index(data))?;
            fs::rename(leftover, data)?;
            fs::File::open(data.with_file_name(""))?.sync_all()
        });
    }
    // The undo of a restore needs an entry, even for a volume that was empty.
    let keeps_empty = (entry.is_piece || !(entry.is_new || operation.locations.is_empty()))
        && operation.phase == Phase::Committed;
    if !leftover.exists() || (entry.patch.is_none() && !keeps_empty) {
        return trash.put(&record, leftover, near);
    }
    let patch = if entry.patch.is_some() {
        Some(Patch {
            compared: None,
            verifies: false,
            scope: Scope::All,
            ..Patch::read(&patch::file(entry))?
        })
    } else if entry.is_new && disk::is_empty(leftover)? {
        // An undo must remove the piece, and not bring back its empty placeholder.
        paths::remove(leftover)?;
        paths::create_empty(leftover, false)?;
        record.entry.is_file = false;
        let single = Patch::single(&entry.path);
        Some(if entry.is_piece {
            single.with_added(&entry.path.with_file_name(""))?
        } else {
            single
        })
    } else {
        None
    };
    record.entry.cause.push_str(match &patch {
        Some(it) if !it.is_single => ", changed files",
        Some(_) if disk::is_empty(leftover)? => trashed::WAS_MISSING,
        _ => "",
    });
    disk::check_no_mounts(leftover)?;
    trash.put_with(&record, Some(near), |data| {
        patch.iter().try_for_each(|it| it.write(&Record::attachment(data)))?;
        fs::rename(leftover, data).and_then(|()| paths::sync(data))
    })
}

fn record(operation: &Operation, entry: &Entry, data: &Path) -> Record {
    let mut record = entry.subject.clone();
    let new = &mut record.entry;
    // Version 0.2.0 records no subject, and sends no cause.
    if new.name.is_empty() {
        new.name = entry.path.display().to_string();
        new.host_path.clone_from(&new.name);
    }
    new.cause.clone_from(if operation.cause.is_empty() { &operation.id } else { &operation.cause });
    new.operation.clone_from(&operation.id);
    new.excluded.clone_from(&entry.keep);
    new.is_file = data.is_file();
    record
}

/// Frees the disks that a failed update has filled, so that the previous version can start.
pub(super) async fn relieve(local: &Local<'_>, mut operation: Operation) -> NodeApiResult<()> {
    operation.entries.retain(|it| disk::shortage(&it.work_dir, 0).is_ok_and(|bytes| bytes > 0));
    for entry in &mut operation.entries {
        entry.leftover = Some(entry.swapped_out());
    }
    "failed image update".clone_into(&mut operation.cause);
    // The trash needs space for its record. The commit retries after any other failure.
    if let Err(error) = put(local, operation.clone()).await
        && quota::space(&local.dir).is_ok_and(|it| it.available < 1 << 20)
    {
        tracing::warn!(%error, "discarding the data of a failed update");
        for entry in &operation.entries {
            journal::remove_dir(&entry.swapped_out()).await?;
        }
    }
    let free = move |trash: &Trash| {
        operation
            .entries
            .iter()
            .try_for_each(|it| trash.make_room_up_to(&it.work_dir, 0, Worth::Snapshot).map(drop))
    };
    local.client.trash().run(free).await.map_err(failed("free disk space"))
}

/// Returns the copies that are not in the trash: those of unfinished operations, and restored dumps.
pub(super) async fn list(local: &Local<'_>) -> NodeApiResult<Vec<TrashEntry>> {
    let mut found = Vec::new();
    for id in journal::ids(local).await? {
        for entry in Operation::load(local, &id).await?.into_iter().flat_map(|it| it.entries) {
            let dirs = entry.inner_dir.into_iter().chain([entry.work_dir]);
            found.extend(
                dirs.map(|dir| copy(&entry.subject.entry.name, format!("operation {id}"), &dir)),
            );
        }
    }
    let (data_dir, node_name) =
        (local.cx.config.data_dir.clone(), local.client.node().name.clone());
    let slots = local.client.slots_dir();
    let measure = move || {
        found.extend(dumps(&data_dir));
        found.extend(slots.read_dir().into_iter().flatten().flatten().map(|it| {
            copy("data of an allocation", "restored for its next start".to_owned(), &it.path())
        }));
        for entry in &mut found {
            entry.size_bytes = disk::measure(Path::new(&entry.location)).unwrap_or_default();
            entry.node_name.clone_from(&node_name);
        }
        Ok(found)
    };
    blocking(measure).await.map_err(failed("measure the local copies"))
}

/// Returns the restored dumps. Blocks.
fn dumps(data_dir: &Path) -> Vec<TrashEntry> {
    let all = data_dir.join(DUMPS_DIR).read_dir().into_iter().flatten().flatten();
    let describe = |path: PathBuf| copy(&path.to_string_lossy(), "restored dump".to_owned(), &path);
    all.map(|entry| describe(entry.path())).collect()
}

/// Hands the restored dumps to the trash if their disk is short of space. Blocks.
pub(super) fn release_dumps(trash: &Trash, data_dir: &Path) -> io::Result<()> {
    if disk::shortage(data_dir, 0)? == 0 {
        return Ok(());
    }
    for dump in dumps(data_dir) {
        let path = PathBuf::from(&dump.location);
        let entry = TrashEntry {
            operation: DUMPS_DIR.to_owned(),
            host_path: dump.location.clone(),
            is_file: path.is_file(),
            ..dump
        };
        trash.put(&Record { entry, ..Record::default() }, &path, data_dir)?;
        trash.mark_leftovers(DUMPS_DIR);
    }
    Ok(())
}

fn copy(name: &str, cause: String, path: &Path) -> TrashEntry {
    TrashEntry {
        cause,
        name: name.to_owned(),
        location: path.display().to_string(),
        ..TrashEntry::default()
    }
}
