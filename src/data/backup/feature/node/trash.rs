//! Lists, stages and deletes the entries of the node's trash.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use stead_client::volume::writers::Writers;
use stead_feature::{fail, now};
use stead_http::node_api::{NodeApiError, NodeApiResult};
use stead_model::Node;
use stead_sys::error::{Error, ErrorKind};
use stead_sys::mount_table;
use stead_sys::tasks::blocking;
use stead_trash::{Record, Trash, Worth, disk};
use stead_view::TrashEntry;

use super::journal::{Entry, Operation};
use super::survey::Survey;
use super::{Local, failed, journal, leftovers, patch, stage, swap};
use crate::feature::Backups;
use crate::local::copier::Pair;
use crate::local::inventory;
use crate::local::patch::Patch;
use crate::manifest::Item;

/// Interval of the checks of the free space while the trash has entries.
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);
/// Time between the writes of the remaining retention of each entry.
const AGING_INTERVAL: Duration = Duration::from_mins(30);
const REPORT_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_REPORTED_ENTRIES: usize = 100;

fn trash_error(error: &io::Error) -> NodeApiError {
    let kind = match error.kind() {
        io::ErrorKind::NotFound => ErrorKind::NotFound,
        io::ErrorKind::ResourceBusy => ErrorKind::Conflict,
        _ => ErrorKind::Internal,
    };
    fail(kind, error.to_string())
}

fn join(path: &str, offset: &str) -> PathBuf {
    Path::new(path).components().chain(Path::new(offset).components()).collect()
}

fn on_node(node: &Node, entry: TrashEntry) -> TrashEntry {
    TrashEntry { node_id: node.id.to_string(), node_name: node.name.clone(), ..entry }
}

/// Describes the data at the path of `entry`, as a part of the innermost volume that has a key.
pub(super) fn describe(survey: &Survey, entry: &Entry) -> Record {
    let around = survey.volumes.iter().filter_map(|volume| {
        let root = volume.real.as_deref().unwrap_or_else(|| volume.path());
        let offset = entry.path.strip_prefix(root).ok().filter(|_| root.is_absolute())?;
        Some((&volume.item, offset.to_str()?))
    });
    let path = entry.path.display().to_string();
    let name = entry.definition.as_ref().map_or(&path, |volume| &volume.name).clone();
    let own = Item {
        name,
        namespace: entry.definition.iter().map(|it| it.namespace.as_str()).collect(),
        volume_key: entry
            .definition
            .iter()
            .map(stead_model::host_volume::HostVolume::node_key)
            .collect(),
        host_path: path,
        definition: json!(entry.definition),
        ..Item::default()
    };
    let best =
        around.chain([(&own, "")]).min_by_key(|(it, at)| (it.volume_key.is_empty(), at.len()));
    let (item, offset) = best.unwrap_or((&own, ""));
    let described = TrashEntry {
        name: join(&item.name, offset).display().to_string(),
        namespace: item.namespace.clone(),
        volume_key: item.volume_key.clone(),
        offset: offset.to_owned(),
        host_path: join(&item.host_path, offset).display().to_string(),
        ..TrashEntry::default()
    };
    let definition = stead_sys::json::from_ref(&item.definition).ok();
    Record { entry: described, definition, ..Record::default() }
}

/// Returns the entries, with the current paths of their volumes.
pub(super) async fn list(local: &Local<'_>) -> NodeApiResult<Vec<TrashEntry>> {
    let records = local.client.trash().run(|trash| Ok(trash.list())).await;
    let (node, (volumes, _)) = (local.client.node(), local.client.dynamic_volumes().await);
    let current = |Record { mut entry, .. }| {
        let dynamic = volumes.iter().find(|it| {
            it.volume.node_key() == entry.volume_key && it.volume.namespace == entry.namespace
        });
        let root = match dynamic {
            Some(it) => {
                it.bound.as_ref().map_or(Some(it.volume.host_path.as_str()), |it| it.to_str())
            }
            None => node
                .host_volumes
                .get(&entry.volume_key)
                .filter(|it| it.id.is_empty())
                .map(|it| it.path.as_str()),
        };
        if let Some(root) = root {
            entry.host_path = join(root, &entry.offset).display().to_string();
        }
        on_node(&node, entry)
    };
    Ok(records.map_err(failed("read the trash"))?.into_iter().map(current).collect())
}

/// Deletes entries. Continues after a failure.
pub(super) async fn empty(local: &Local<'_>, ids: Vec<String>) -> NodeApiResult<()> {
    let removed = local.client.trash().run(move |trash| {
        let errors: Vec<_> = ids.iter().filter_map(|id| trash.remove(id).err()).collect();
        errors.into_iter().find(|it| it.kind() != io::ErrorKind::NotFound).map_or(Ok(()), Err)
    });
    removed.await.map_err(|error| trash_error(&error))
}

/// Stages entries, and returns where each will be. `elsewhere` are the keys of the volumes on other
/// nodes.
pub(super) async fn stage(
    local: &Local<'_>,
    survey: &Survey,
    id: &str,
    entries: Vec<String>,
    elsewhere: &[String],
) -> NodeApiResult<Vec<String>> {
    if let Some(operation) = stage::finished(local, id).await? {
        return Ok(operation.locations);
    }
    // Removing the record releases the holds, so it comes first.
    let (mut operation, mut taken) = (Operation::new(id), Vec::new());
    operation.save(local)?;
    for entry_id in entries {
        // In this task, so that a cancelled request cannot take the hold later.
        let held = stead_sys::tasks::cpu_bound(|| local.client.trash().hold(&entry_id, id));
        let record = held.map_err(|error| trash_error(&error))?;
        let (location, entry) = destination(survey, &record, elsewhere)?;
        let (owned, writers) = (record.clone(), local.client.writers());
        let action = format!("put back {}", record.entry.name);
        let entry = blocking(move || check(entry, &owned, &writers)).await;
        let mut entry = entry.map_err(failed(&action))?;
        let checked = local.client.check_disks(std::slice::from_ref(&entry.path)).await;
        checked.map_err(|cause| fail(ErrorKind::Conflict, cause))?;
        if taken.iter().any(|it| covers(it, &entry) || covers(&entry, it)) {
            let text = format!("failed to {action}: another entry has the same data");
            return Err(Error::invalid(text).hint("select one").into());
        }
        taken.push(entry.clone());
        let attachment = Record::attachment(record.data());
        let patch =
            attachment.try_exists().map_err(failed(&action))?.then(patch::Progress::default);
        entry.subject = describe(survey, &entry);
        if patch.is_some() && Patch::read(&attachment).map_err(failed(&action))?.is_single {
            entry.path.pop();
            entry.keep.clear();
        }
        let entry = operation.add(local, survey, Entry { patch, ..entry }).await?;
        let (from, dir) = (record.data().to_owned(), entry.work_dir.clone());
        let shortage = blocking(move || disk::shortage(&dir, disk::usage(&[&from])?.total)).await;
        // With a copy, the entry stays unchanged even if a job damages the data and is undone.
        if patch.is_some() || shortage.is_ok_and(|bytes| bytes == 0) {
            drop(local.phase(format!("copying {}", record.entry.name)));
            swap::save(
                local,
                Pair { from: record.data().to_owned(), to: entry.staged(), keep: Vec::new() },
            )
            .await?;
        } else if let Some(added) = operation.entries.last_mut() {
            added.lent = Some(record.data().to_owned());
        }
        if patch.is_some() {
            tokio::fs::copy(attachment, patch::file(&entry)).await.map_err(failed(&action))?;
            Box::pin(patch::complete(local, &entry, &entry.staged())).await?;
        }
        operation.locations.push(location);
    }
    let locations = operation.locations.clone();
    stage::complete(local, operation).await.map(|()| locations)
}

/// Returns whether replacing `outer` replaces `inner` too.
fn covers(outer: &Entry, inner: &Entry) -> bool {
    let offset = inner.path.strip_prefix(&outer.path);
    offset.is_ok_and(|offset| !outer.keep.iter().any(|kept| offset.starts_with(kept)))
}

/// Selects the place of an entry: its volume, or a new one if that is gone for good.
fn destination(
    survey: &Survey,
    record: &Record,
    elsewhere: &[String],
) -> NodeApiResult<(String, Entry)> {
    let TrashEntry { id, name, namespace, volume_key, offset, host_path, is_file, .. } =
        record.entry.clone();
    let current = survey.volumes.iter().map(|volume| &volume.item).find(|it| {
        if volume_key.is_empty() {
            !host_path.is_empty() && it.host_path == host_path
        } else {
            it.volume_key == volume_key && it.namespace == namespace
        }
    });
    let at = |path: PathBuf| {
        let mut roots = survey.volumes.iter().map(|it| Path::new(&it.item.host_path));
        let is_piece = roots.any(|it| it.is_absolute() && path != it && path.starts_with(it));
        (path.display().to_string(), Entry { path, is_file, is_piece, ..Entry::default() })
    };
    let definition = json!(record.definition);
    let item =
        Item { name, namespace, volume_key, host_path, is_file, definition, ..Item::default() };
    let is_dynamic = record.definition.is_some();
    match current {
        Some(volume) if !offset.is_empty() => Ok(at(join(&volume.host_path, &offset))),
        Some(volume) => stage::in_place(survey, &Item { is_file, ..volume.clone() }),
        None if !is_dynamic && !item.host_path.is_empty() => Ok(at(item.host_path.into())),
        // A second volume of the name would let jobs start on outdated data.
        None if is_dynamic && offset.is_empty() && !elsewhere.contains(&item.volume_key) => {
            stage::in_place(survey, &item).or_else(|_| stage::new_volume(survey, &id, &item))
        }
        None if !is_file => stage::new_volume(survey, &id, &item),
        None => {
            let text =
                format!("failed to put back {}: the node no longer has its volume", item.name);
            let hint = format!("copy the file {}", record.entry.location);
            Err(Error::conflict(text).hint(hint).into())
        }
    }
}

/// Resolves the path of `entry`, and ensures that all data of `record` will be visible there.
fn check(mut entry: Entry, record: &Record, writers: &Writers) -> io::Result<Entry> {
    let real = writers.resolve(&entry.path)?;
    if inventory::is_system(&real) || !entry.path.is_absolute() {
        return Err(io::Error::other(format!("{} is a system path", real.display())));
    }
    // An empty directory may have been a mount point.
    let has = |offset: &Path| disk::is_empty(&record.data().join(offset)).is_ok_and(|is| !is);
    for point in mount_table::points_under(&real)? {
        if point != real && point.strip_prefix(&real).is_ok_and(has) {
            let point = point.display();
            return Err(io::Error::other(format!(
                "{point} would hide a part of it; hint: unmount it"
            )));
        }
    }
    entry.keep.extend(record.entry.excluded.iter().cloned());
    entry.keep.retain(|kept| !has(Path::new(kept)));
    Ok(Entry { aliases: vec![entry.path.clone()], path: real, ..entry })
}

/// Sweeps the trash while it has entries, and reports those that were deleted early.
pub(crate) async fn maintain(cx: &Backups) {
    let Some(client) = &cx.node else { return };
    let trash = client.trash();
    let (stop, mut has_work) = (cx.tasks.stop_token(), trash.exists());
    let mut uncounted = Duration::ZERO;
    while !stop.is_cancelled() {
        if !has_work {
            trash.changed().await;
        }
        tokio::time::sleep(SWEEP_INTERVAL).await;
        uncounted += SWEEP_INTERVAL;
        let elapsed = (uncounted >= AGING_INTERVAL).then(|| std::mem::take(&mut uncounted));
        let (journals, data_dir) = (journal::dir(client), cx.config.data_dir.clone());
        let sweep = move |trash: &Trash| {
            if let Some(elapsed) = elapsed {
                trash.age(elapsed.as_secs());
            }
            // The copies of an operation may be the cause of a shortage, and soon give way themselves.
            if journal::has_recent(&journals) {
                return Ok(trash.sweep_up_to(now(), Worth::Snapshot));
            }
            // The next sweep retries.
            drop(leftovers::release_dumps(trash, &data_dir));
            Ok(trash.sweep(now()))
        };
        has_work = trash.run(sweep).await.unwrap_or(true);
        if let Err(error) = Box::pin(report_evicted(cx, trash)).await {
            tracing::debug!(%error, "failed to report the trash entries that were deleted early");
        }
    }
}

async fn report_evicted(cx: &Backups, trash: &Arc<Trash>) -> io::Result<()> {
    let mut evicted = trash.evicted();
    evicted.truncate(MAX_REPORTED_ENTRIES);
    if evicted.is_empty() {
        return Ok(());
    }
    // The call also waits for the node's registration, and the sweeps must continue without it.
    let sent = cx.call_leader::<Value>("trash/evicted", &evicted, REPORT_TIMEOUT);
    tokio::time::timeout(REPORT_TIMEOUT, sent).await?.map_err(io::Error::other)?;
    trash.run(move |trash| evicted.iter().try_for_each(|it| trash.remove(&it.id).map(drop))).await
}
