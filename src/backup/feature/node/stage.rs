//! Puts data beside the volumes that it will replace: from a backup, or from the volumes themselves.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use stead_feature::fail;
use stead_http::node_api::NodeApiResult;
use stead_model::host_volume::{
    Capability, HostVolume, MKDIR_PLUGIN, NAMED_PLUGIN, READER_ONLY, WRITER, named_key,
};
use stead_model::{Timestamp, named_volume};
use stead_sys::error::ErrorKind;
use stead_sys::tasks::blocking;
use stead_sys::{clock, ids, mount_table};

use super::journal::{Entry, Operation, Phase};
use super::survey::Survey;
use super::{Local, Repository, capture, engine_error, failed, swap};
use crate::Session;
use crate::local::copier::check_space;
use crate::local::{inventory, paths};
use crate::manifest::{Item, Kind, Status};

/// Characters of a volume's name that the name of its restored copy repeats.
const MAX_STEM_CHARS: usize = 200;
/// Interval of the checks of the free space during a download.
const SPACE_INTERVAL: Duration = Duration::from_millis(200);

/// Returns the operation if it was staged before, and otherwise removes its remains.
pub(super) async fn finished(local: &Local<'_>, id: &str) -> NodeApiResult<Option<Operation>> {
    swap::discard_unfinished(local, id).await;
    Ok(Operation::load(local, id).await?.filter(|it| it.phase != Phase::Disposable))
}

/// Makes the staged data durable, and records that it is complete.
pub(super) async fn complete(local: &Local<'_>, mut operation: Operation) -> NodeApiResult<()> {
    let dirs: Vec<PathBuf> = operation.entries.iter().map(|it| it.work_dir.clone()).collect();
    let synced = blocking(move || dirs.iter().try_for_each(|dir| paths::sync(dir))).await;
    synced.map_err(failed("sync the local copy"))?;
    operation.phase = Phase::Staged;
    operation.save(local)
}

/// Returns whether the data of `inner` is part of that of `outer`.
fn is_nested(inner: &Entry, outer: &Entry) -> bool {
    let is_between = |point: &PathBuf| *point != outer.path && inner.path.starts_with(point);
    inner.path.strip_prefix(&outer.path).is_ok_and(|relative| {
        mount_table::points_under(&outer.path).is_ok_and(|points| !points.iter().any(is_between))
            && !outer.keep.iter().any(|kept| relative.starts_with(kept))
    })
}

/// Downloads an item into the staged data of `outer`, which may lack it or hold another version.
async fn fetch_nested(
    local: &Local<'_>,
    session: &mut Session,
    item: &Item,
    inner: Entry,
    outer: &mut Entry,
) -> NodeApiResult<()> {
    let relative = inner.path.strip_prefix(&outer.path).map(Path::to_owned).unwrap_or_default();
    if relative.as_os_str().is_empty() {
        return Ok(());
    }
    outer.keep.extend(inner.keep.iter().map(|kept| relative.join(kept).display().to_string()));
    outer.aliases.extend(inner.aliases.iter().cloned());
    let inner = Entry { work_dir: outer.work_dir.join("nested"), ..inner };
    let action = format!("restore {}", item.name);
    paths::create_private(&inner.work_dir).map_err(failed(&action))?;
    fetch(local, session, item, &inner).await?;
    let to = outer.staged().join(relative);
    let moved = blocking(move || {
        paths::remove(&to)?;
        paths::create_empty(to.parent().unwrap_or(&to), false)?;
        fs::rename(inner.staged(), to)?;
        paths::remove(&inner.work_dir)
    });
    moved.await.map_err(failed(action))
}

/// Copies the volumes at `host_paths`.
pub(super) async fn snapshot(
    local: &Local<'_>,
    survey: &Survey,
    id: &str,
    host_paths: &[String],
) -> NodeApiResult<()> {
    if finished(local, id).await?.is_some() {
        return Ok(());
    }
    let mut entries = Vec::new();
    let selected = survey.volumes.iter().filter(|it| host_paths.contains(&it.item.host_path));
    // A rollback would discard the host's writes to a volume that tasks only read.
    for volume in selected.filter(|it| it.uses.is_empty() || it.uses.iter().any(|used| used.writes))
    {
        let Item { name, status, reason, excluded, is_file, .. } = &volume.item;
        if *status == Status::Failed {
            return Err(fail(ErrorKind::Conflict, format!("failed to copy {name}: {reason}")));
        }
        let entry =
            |path| Entry { path, keep: excluded.clone(), is_file: *is_file, ..Entry::default() };
        entries.extend(volume.real.clone().map(entry));
    }
    entries.sort_by(|one, other| one.path.cmp(&other.path));
    let mut operation = Operation::new(id);
    for entry in entries {
        if !operation.entries.iter().any(|outer| is_nested(&entry, outer)) {
            operation.add(local, survey, entry).await?;
        }
    }
    if !operation.entries.is_empty() {
        let captured = capture::capture(local, survey, &operation.entries, "the volumes").await?;
        if let Some(reason) = captured.results.into_iter().find_map(Result::err) {
            return Err(fail(ErrorKind::Internal, reason));
        }
    }
    complete(local, operation).await
}

/// Downloads `items`, and returns where each will be.
pub(super) async fn download(
    local: &Local<'_>,
    survey: &Survey,
    repository: &Repository,
    id: &str,
    items: Vec<Item>,
    beside: bool,
) -> NodeApiResult<Vec<String>> {
    if let Some(operation) = finished(local, id).await? {
        return Ok(operation.locations);
    }
    let (mut operation, mut planned) = (Operation::new(id), Vec::new());
    for item in items {
        let (location, entry) = match item.kind {
            Kind::Dump => dump_file(local, id, &item),
            _ if beside => new_volume(survey, id, &item)?,
            _ => in_place(survey, &item)?,
        };
        let (path, writable) = (entry.path.clone(), Arc::clone(&survey.writable));
        let real = blocking(move || paths::resolve(&path, &writable)).await;
        let real = real.map_err(failed(format!("restore {}", item.name)))?;
        if inventory::is_system(&real) || !entry.path.is_absolute() {
            let text =
                format!("failed to restore {}: {} is a system path", item.name, real.display());
            return Err(fail(ErrorKind::Invalid, text));
        }
        operation.locations.push(location);
        planned.push((item, Entry { aliases: vec![entry.path.clone()], path: real, ..entry }));
    }
    planned.sort_by(|(_, one), (_, other)| one.path.cmp(&other.path));
    let mut session = Session::open(&repository.options(local.cx)).await.map_err(engine_error)?;
    for (item, entry) in planned {
        let outer = operation.entries.iter_mut().find(|outer| is_nested(&entry, outer));
        if let Some(outer) = outer.filter(|_| item.kind != Kind::Dump) {
            fetch_nested(local, &mut session, &item, entry, outer).await?;
            continue;
        }
        let entry = operation.add(local, survey, entry).await?;
        fetch(local, &mut session, &item, &entry).await?;
        if item.kind == Kind::Dump {
            let (from, to) = (entry.staged(), entry.path.clone());
            let placed = blocking(move || place_dump(&from, &to)).await;
            placed.map_err(failed(format!("write {}", entry.path.display())))?;
            super::journal::remove_dir(&entry.work_dir).await?;
            operation.entries.pop();
        }
    }
    let locations = operation.locations.clone();
    complete(local, operation).await.map(|()| locations)
}

/// Downloads an item to the entry's staging path.
async fn fetch(
    local: &Local<'_>,
    session: &mut Session,
    item: &Item,
    entry: &Entry,
) -> NodeApiResult<()> {
    let action = format!("restore {}", item.name);
    let report = local.phase(format!("downloading {} {}", item.kind.as_str(), item.name));
    let dir = if item.is_file { entry.work_dir.join("download") } else { entry.staged() };
    let restored =
        session.restore(&item.snapshot, &item.path, &dir, |it| report(it.done, it.total));
    // The item's size includes the holes of sparse files, so it does not show the space needed.
    let filled = async {
        loop {
            if let Err(error) = check_space(&entry.work_dir, 0) {
                return error;
            }
            tokio::time::sleep(SPACE_INTERVAL).await;
        }
    };
    tokio::select! {
        restored = restored => drop(restored.map_err(engine_error)?),
        error = filled => return Err(failed(action)(error)),
    }
    if !item.is_file {
        return Ok(());
    }
    let name = Path::new(&item.path).file_name().unwrap_or_default();
    let file = dir.join(name);
    if entry.is_file {
        fs::rename(file, entry.staged()).map_err(failed(action))
    } else {
        // The file becomes the only one of a new volume.
        let mode = std::os::unix::fs::PermissionsExt::from_mode(0o755);
        let renamed =
            fs::set_permissions(&dir, mode).and_then(|()| fs::rename(&dir, entry.staged()));
        renamed.map_err(failed(action))
    }
}

fn place_dump(from: &Path, to: &Path) -> io::Result<()> {
    paths::create_private(to.parent().unwrap_or(to))?;
    fs::rename(from, to).or_else(|_| fs::copy(from, to).map(drop))?;
    paths::sync(to)
}

fn dump_file(local: &Local<'_>, id: &str, item: &Item) -> (String, Entry) {
    let dir = local.cx.config.data_dir.join("restored-dumps").join(id);
    let path = dir.join(format!("{}.dump", item.name.replace('/', "_")));
    (path.display().to_string(), Entry { path, is_file: true, ..Entry::default() })
}

/// Gives a volume a new identity, and the path at which the node will create it.
fn renew(survey: &Survey, volume: HostVolume) -> HostVolume {
    let (id, now) = (ids::uuid(), Timestamp(clock::unix_nanos()));
    HostVolume {
        host_path: survey.volumes_dir.join(&id).display().to_string(),
        id,
        create_index: 0,
        modify_index: 0,
        capacity_bytes: 0,
        create_time: now,
        modify_time: now,
        ..volume
    }
}

pub(super) fn new_volume(survey: &Survey, id: &str, item: &Item) -> NodeApiResult<(String, Entry)> {
    let stem = item.name.rsplit('/').next().unwrap_or_default().chars().take(MAX_STEM_CHARS);
    let allowed = |c: char| if c.is_ascii_alphanumeric() || "_.-".contains(c) { c } else { '-' };
    let name = format!("{}-restored-{id:.8}", stem.map(allowed).collect::<String>());
    let name = name.trim_start_matches(['_', '.', '-']).to_owned();
    named_volume::check_name(&name).map_err(|reason| fail(ErrorKind::Invalid, reason))?;
    let of_job = item.jobs.first().map_or("default", |job| job.namespace.as_str());
    let namespace = if item.namespace.is_empty() { of_job } else { item.namespace.as_str() };
    if survey.volumes.iter().any(|it| it.item.volume_key == named_key(namespace, &name)) {
        return Err(fail(ErrorKind::Conflict, format!("volume {name} already exists")));
    }
    let volume = HostVolume {
        namespace: namespace.to_owned(),
        name: name.clone(),
        plugin_id: NAMED_PLUGIN.to_owned(),
        requested_capabilities: [WRITER, READER_ONLY].map(Capability::file_system).into(),
        ..HostVolume::default()
    };
    let volume = renew(survey, volume);
    let path = PathBuf::from(&volume.host_path);
    Ok((name, Entry { path, definition: Some(volume), ..Entry::default() }))
}

pub(super) fn in_place(survey: &Survey, item: &Item) -> NodeApiResult<(String, Entry)> {
    let mut all = survey.volumes.iter().map(|volume| &volume.item);
    let current = all.find(|now| {
        (&now.volume_key, &now.namespace, &now.name)
            == (&item.volume_key, &item.namespace, &item.name)
    });
    let source = current.unwrap_or(item);
    let mut definition: Option<HostVolume> = serde_json::from_value(source.definition.clone()).ok();
    if let Some(deleted) = definition.take_if(|_| current.is_none()) {
        definition = Some(match deleted.plugin_id.as_str() {
            MKDIR_PLUGIN | NAMED_PLUGIN => renew(survey, deleted),
            "" => HostVolume { host_path: item.host_path.clone(), ..renew(survey, deleted) },
            plugin => {
                let text = format!(
                    "failed to restore {}: the volume was deleted, and only the plugin `{plugin}` \
                     can create it; hint: run `stead volume create` first, or use -beside",
                    item.name
                );
                return Err(fail(ErrorKind::Conflict, text));
            }
        });
    }
    let path = definition.as_ref().map_or(&source.host_path, |volume| &volume.host_path).clone();
    // The repository, or a path that is excluded now, may have moved into the volume since.
    let keep = item.excluded.iter().chain(&source.excluded).cloned().collect();
    let is_file = item.is_file;
    Ok((path.clone(), Entry { path: path.into(), keep, is_file, definition, ..Entry::default() }))
}
