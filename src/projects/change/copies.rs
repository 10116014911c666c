//! The copies of a change's data. They are staged beside the volumes during the change, and are in
//! the trash afterwards.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use stead_backup::feature::node::{self as volumes, change as remote};
use stead_backup::trashed;
use stead_feature::{Store, fail};
use stead_http::node_api::{NodeApiError, NodeApiResult};
use stead_model::{Job, Nanos, Node, NodeStatus};
use stead_plan::point::Point;
use stead_plan::store::{Effect, Omission, StoreLine};
use stead_project::points;
use stead_sys::cluster_clock;
use stead_sys::error::Error;
use stead_view::TrashEntry;

use crate::data::Volume;
use crate::journal::{COPY_PREFIX, Data, JOURNALS, Journal, Scope};
use crate::{Changes, node, snapshot};

/// Exists while a node may have a copy that its change has failed to move to the trash.
pub const LEFTOVERS: &str = "updates/leftovers";
const LEFTOVERS_INTERVAL: Duration = Duration::from_mins(5);
/// Time for which the snapshot of an abandoned rollback stays staged.
const STAGED_TIME: Nanos = Nanos::from_secs(7 * 86_400);
const EXCLUDE_HINT: &str = "hint: `stead_snapshot_exclude` omits a volume";

/// Returns the trash entry with the data `name` of a point.
pub(crate) fn entry_of<'a>(
    trash: &'a [TrashEntry],
    point: &Point,
    name: &str,
) -> Option<&'a TrashEntry> {
    trash
        .iter()
        .find(|it| it.operation == point.operation && (it.name == name || it.host_path == name))
}

fn unavailable(name: &str) -> NodeApiError {
    let text = format!(
        "the snapshot of {name} is no longer on the volume's node, or the job is not the volume's only user"
    );
    Error::conflict(text).hint("see `stead trash list`, or use `stead backup restore`").into()
}

/// Adds the job's volumes to `data` that an undo takes from the `points`, and returns a line for each of
/// its stores. Fails unless the trash has all the data of the points.
pub(crate) async fn locate(
    cx: &Changes,
    store: &Store,
    points: &[Point],
    job: &Job,
    data: &mut Data,
    scope: &mut Scope,
) -> NodeApiResult<Vec<StoreLine>> {
    let mut volumes = crate::data::written(cx, store, job, &scope.nodes).await?;
    let (mut trash, mut staged) = (Vec::new(), Vec::new());
    for id in &scope.nodes {
        trash.extend(volumes::trash(&cx.backups, &node(store, id)?).await?);
        staged.extend(volumes::pending(&cx.backups, &node(store, id)?).await?);
    }
    data.is_undo = true;
    data.is_of_restore = !points.is_empty() && points.iter().all(|it| it.is_restore);
    let mut lines = Vec::new();
    for (index, point) in points.iter().enumerate() {
        let is_staged = points.len() == 1 && staged.contains(&point.operation);
        if is_staged {
            data.copy.clone_from(&point.operation);
        }
        add_shared(point, scope, data);
        let returned = data.own.clone();
        for name in point.volumes.values().flatten().filter(|it| is_source(points, index, it)) {
            let entry = entry_of(&trash, point, name).cloned();
            let volume = match (position(&volumes, name, entry.as_ref()), &entry) {
                (Some(at), _) => &volumes[at],
                // A restore also replaces files that the job only reads.
                (None, Some(it)) if is_deleted(store, it) || (!it.is_snapshot && index == 0) => {
                    &Volume::of_entry(it, job)
                }
                // Only a later version writes it.
                (None, _) if index > 0 || entry.is_some() => continue,
                (None, _) => return Err(unavailable(name)),
            };
            let path = &volume.store.item.host_path;
            let part = entry.as_ref().filter(|it| it.host_path != *path).map(|it| it.name.clone());
            if part.is_none() && returned.get(&volume.node).is_some_and(|it| it.contains(path)) {
                continue;
            }
            if volume.other_user().is_some() || (entry.is_none() && !is_staged) {
                return Err(unavailable(name));
            }
            let effect = if entry.as_ref().is_some_and(trashed::was_missing) {
                Effect::Removed
            } else {
                Effect::Returns(point.time / 1_000_000_000)
            };
            if let Some(entry) = entry {
                trash.retain(|it| it.id != entry.id);
                data.entries.entry(volume.node.clone()).or_default().push(entry.id);
            }
            data.add_own(scope, volume);
            let name = part.unwrap_or_else(|| volume.name().to_owned());
            lines.push(StoreLine::new(&name, effect));
            data.returned.insert(name);
        }
    }
    let wanted = points.iter().flat_map(|it| it.volumes.values().flatten()).next();
    if let Some(name) = wanted.filter(|_| data.own.is_empty() && !volumes.is_empty()) {
        return Err(unavailable(name));
    }
    volumes.retain(|it| {
        let mut around = it.store.within.iter().chain([&it.store.item.host_path]);
        !around.any(|path| data.own.get(&it.node).is_some_and(|own| own.contains(path)))
    });
    lines.extend(staying(points, job, &volumes, data));
    Ok(lines)
}

fn add_shared(point: &Point, scope: &Scope, data: &mut Data) {
    if !point.shared.is_empty() && data.shared.is_empty() {
        // The result names the entries of that copy.
        data.shared_copy =
            point.operation.replacen(COPY_PREFIX, &format!("{COPY_PREFIX}shared-"), 1);
        data.shared.extend(scope.nodes.iter().map(|id| (id.clone(), Vec::new())));
    }
    data.shared_names.extend(point.shared.clone());
}

/// Whether the volume of an entry is no longer on its node.
fn is_deleted(store: &Store, entry: &TrashEntry) -> bool {
    node(store, &entry.node_id.clone().into()).is_ok_and(|node| {
        !entry.volume_key.is_empty() && !node.host_volumes.contains_key(&entry.volume_key)
    })
}

/// Whether an undo takes the data `name` from the point at `index`. A store goes back to the instant
/// of the others, or not at all. A file that a restore has replaced gives way to a later copy of its
/// whole directory.
fn is_source(points: &[Point], index: usize, name: &str) -> bool {
    let has_parent = |point: &Point| {
        let mut names = point.volumes.values().flatten();
        names.any(|it| it != name && Path::new(name).starts_with(it))
    };
    let gives_way = |at: usize| {
        points[at].is_restore && !has_parent(&points[at]) && points[at + 1..].iter().any(has_parent)
    };
    let decides = |(at, it): (usize, &Point)| {
        it.left_out.get(name).is_some_and(|it| *it != Omission::NotRestored)
            || it.shared.contains(name)
            || (it.volumes.values().flatten().any(|it| it == name) && !gives_way(at))
            || (points[index].is_restore && has_parent(it))
    };
    !gives_way(index) && !points[..index].iter().enumerate().any(decides)
}

/// Returns the index of the innermost volume that has the data with this name and `entry`.
fn position(volumes: &[Volume], name: &str, entry: Option<&TrashEntry>) -> Option<usize> {
    let is_it = |it: &Volume| match entry {
        Some(entry) => {
            it.node.as_str() == entry.node_id
                && Path::new(&entry.host_path).starts_with(&it.store.item.host_path)
        }
        None => it.name() == name || it.store.item.host_path == name,
    };
    let all = volumes.iter().enumerate();
    let found = all.filter(|it| is_it(it.1) && !it.1.store.item.host_path.is_empty());
    found.max_by_key(|it| it.1.store.item.host_path.len()).map(|it| it.0)
}

/// Adds the `volumes` that an undo leaves as they are to `data`, and returns their lines.
fn staying(points: &[Point], job: &Job, volumes: &[Volume], data: &mut Data) -> Vec<StoreLine> {
    let mut lines = Vec::new();
    let unknown = snapshot::unknown(job).map(|name| (name, Omission::Unknown));
    let cause = if data.is_of_restore { Omission::NotRestored } else { Omission::NoSnapshot };
    let others = volumes.iter().map(|it| (it.name().to_owned(), cause));
    for (name, default) in others.chain(unknown) {
        let cause = if data.shared_names.contains(&name) {
            Omission::Shared
        } else {
            let mut noted = points.iter().filter_map(|it| it.left_out.get(&name).copied());
            let noted = noted.find(|it| *it != Omission::NotRestored);
            *data.left_out.entry(name.clone()).or_insert_with(|| noted.unwrap_or(default))
        };
        lines.push(StoreLine::new(&name, Effect::Stays(cause)));
    }
    lines
}

/// Stages the data of an undo, or most of a snapshot, while the tasks run.
pub(crate) async fn prepare(
    cx: &Changes,
    store: &Store,
    jobs: &[Job],
    data: &Data,
) -> NodeApiResult<()> {
    for (id, entries) in &data.entries {
        volumes::stage_trash(&cx.backups, &node(store, id)?, &data.copy, entries).await?;
    }
    copy(cx, store, jobs, data, false).await
}

/// Makes one pass over the data. The last one freezes the writers that still run.
pub(crate) async fn copy(
    cx: &Changes,
    store: &Store,
    jobs: &[Job],
    data: &Data,
    is_last: bool,
) -> NodeApiResult<()> {
    if data.is_undo {
        return Ok(());
    }
    for (copy, all) in [(&data.shared_copy, &data.shared), (&data.copy, &data.own)] {
        for (id, paths) in all {
            let node = node(store, id)?;
            let done = if is_last {
                remote::snapshot(&cx.backups, &node, jobs, copy, paths).await
            } else {
                remote::warm(&cx.backups, &node, jobs, copy, paths).await
            };
            done.map_err(|it| {
                fail(
                    it.kind,
                    format!("failed to take a snapshot of the volumes: {it}; {EXCLUDE_HINT}"),
                )
            })?;
        }
    }
    Ok(())
}

/// Gives the volumes the data that they had before the change. No task may use them.
pub(crate) async fn roll_back(cx: &Changes, store: &Store, data: &Data) -> NodeApiResult<()> {
    for id in data.own.keys() {
        let node = node(store, id)?;
        if data.is_undo {
            volumes::undo(&cx.backups, &node, &data.copy, "a cancelled undo").await?;
        } else {
            volumes::roll_back_failed_update(&cx.backups, &node, &data.copy).await?;
        }
    }
    Ok(())
}

/// Moves the copies of the changes that ended without their node to the trash, or waits for the
/// next attempt.
pub(crate) async fn retire_leftovers(cx: &Changes, store: &Store) -> NodeApiResult<()> {
    let (nodes, mut is_done): (Vec<Arc<Node>>, _) =
        (store.0.state().nodes().cloned().collect(), true);
    for node in &nodes {
        is_done &=
            node.status == NodeStatus::Ready && retire_on(cx, store, node).await.unwrap_or(false);
    }
    if is_done {
        return store.delete(LEFTOVERS).await;
    }
    tokio::time::sleep(LEFTOVERS_INTERVAL).await;
    Ok(())
}

/// Returns whether no copy is left.
async fn retire_on(cx: &Changes, store: &Store, node: &Arc<Node>) -> NodeApiResult<bool> {
    let mut pending = volumes::pending(&cx.backups, node).await?;
    pending.retain(|id| id.starts_with(COPY_PREFIX));
    // A copy of an update of 0.3.0 has no journal here until that update is taken over.
    if store.contains("updates/journal") {
        return Ok(pending.is_empty());
    }
    let running = store.list::<Journal>(JOURNALS)?.into_values();
    let mut kept: Vec<String> =
        running.flat_map(|it| [it.data.copy, it.data.shared_copy]).collect();
    let is_kept =
        |it: &Point| it.is_staged && cluster_clock::lead().min_age(it.time) < STAGED_TIME.0;
    kept.extend(points::all(store)?.into_iter().filter(is_kept).map(|it| it.operation));
    let (left, retired): (Vec<_>, Vec<_>) = pending.into_iter().partition(|id| kept.contains(id));
    for id in retired {
        volumes::commit(&cx.backups, node, &id, "an earlier change", true).await?;
    }
    Ok(left.is_empty())
}
