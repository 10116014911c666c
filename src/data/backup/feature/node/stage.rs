//! Completes staged data, and finds the volume that it replaces.

use std::path::PathBuf;

use stead_feature::fail;
use stead_http::node_api::NodeApiResult;
use stead_model::host_volume::{
    Capability, HostVolume, MKDIR_PLUGIN, NAMED_PLUGIN, READER_ONLY, WRITER, named_key,
};
use stead_model::{Timestamp, named_volume};
use stead_sys::error::{Error, ErrorKind};
use stead_sys::tasks::blocking;
use stead_sys::{clock, ids, mount_table};

use super::journal::{Entry, Operation, Phase};
use super::survey::Survey;
use super::{Local, failed, swap};
use crate::local::paths;
use crate::manifest::Item;

/// Characters of a volume's name that the name of its restored copy repeats.
const MAX_STEM_CHARS: usize = 200;

/// Returns the operation if it was staged before, and otherwise removes its remains.
pub(super) async fn finished(local: &Local<'_>, id: &str) -> NodeApiResult<Option<Operation>> {
    swap::discard_unfinished(local, id).await;
    Ok(Operation::load(local, id).await?.filter(|it| it.phase != Phase::Disposable))
}

/// Makes the staged data durable, and records that it is complete.
pub(super) async fn complete(local: &Local<'_>, mut operation: Operation) -> NodeApiResult<()> {
    let dirs: Vec<PathBuf> =
        operation.entries.iter().map(|it| it.staging_dir().to_owned()).collect();
    let synced = blocking(move || dirs.iter().try_for_each(|dir| paths::sync(dir))).await;
    synced.map_err(failed("sync the local copy"))?;
    operation.phase = Phase::Staged;
    operation.save(local)
}

/// Returns whether the data of `inner` is part of that of `outer`.
pub(super) fn is_nested(inner: &Entry, outer: &Entry) -> bool {
    let is_between = |point: &PathBuf| *point != outer.path && inner.path.starts_with(point);
    inner.path.strip_prefix(&outer.path).is_ok_and(|relative| {
        mount_table::points_under(&outer.path).is_ok_and(|points| !points.iter().any(is_between))
            && !outer.keep.iter().any(|kept| relative.starts_with(kept))
    })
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
    let mut definition: Option<HostVolume> = stead_sys::json::from_ref(&source.definition).ok();
    if let Some(deleted) = definition.take_if(|_| current.is_none()) {
        definition = Some(match deleted.plugin_id.as_str() {
            MKDIR_PLUGIN | NAMED_PLUGIN => renew(survey, deleted),
            "" => HostVolume { host_path: item.host_path.clone(), ..renew(survey, deleted) },
            plugin => {
                let text = format!(
                    "failed to restore {}: the volume was deleted, and only the plugin `{plugin}` \
                     can create it",
                    item.name
                );
                let hint = "run `stead volume create` first, or use -beside";
                return Err(Error::conflict(text).hint(hint).into());
            }
        });
    }
    let path = definition.as_ref().map_or(&source.host_path, |volume| &volume.host_path).clone();
    // The repository, or a path that is excluded now, may have moved into the volume since.
    let keep = item.excluded.iter().chain(&source.excluded).cloned().collect();
    let is_file = item.is_file;
    Ok((path.clone(), Entry { path: path.into(), keep, is_file, definition, ..Entry::default() }))
}
