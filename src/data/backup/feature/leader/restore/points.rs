//! Adds a restore to the history of each app whose data it replaces, and keeps data from the trash
//! together with the code that wrote it.
//!
//! The records are staged before the swap, so that any leader can complete them.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use stead_feature::Store;
use stead_http::node_api::NodeApiResult;
use stead_model::{Job, JobKey, project};
use stead_operation::feature::jobs::edit;
use stead_plan::compare::is_downgrade;
use stead_plan::data;
use stead_plan::point::{Image, Point};
use stead_project::{Record, points};
use stead_view::TrashEntry;

use super::jobs::AffectedJob;
use super::run::Journal;
use super::{Source, images, risks};
use crate::feature::Backups;

/// One app before the restore.
#[derive(Serialize, Deserialize)]
struct Staged {
    key: JobKey,
    point: Point,
    /// The replaced items that only this app uses.
    names: Vec<String>,
    /// The images that it gets with data from the trash.
    images: Vec<Image>,
}

fn prefix(id: &str) -> String {
    format!("backup/points/{id}/")
}

/// Records the users of the data. Adds the jobs and names that get other images to `journal`.
pub(super) async fn stage(
    cx: &Backups,
    store: &Store,
    source: &Source,
    journal: &mut Journal,
) -> NodeApiResult<()> {
    let (users, state) = (source.users(cx, store).await?, store.0.state());
    let apps: BTreeSet<_> = users.iter().flat_map(|it| &it.1).collect();
    for app in apps {
        let key = JobKey::new(&app.namespace, app.id.as_str());
        let job = state.job(&key).filter(|it| !project::is_one_off(it));
        let number =
            Record::read(store, &key).ok().and_then(|it| Some((it.current()?.version.number, 0)));
        let Some((version, create_index)) =
            number.or_else(|| job.map(|it| (it.version, it.create_index)))
        else {
            continue;
        };
        let (operation, time) = (journal.id.clone(), stead_sys::clock::unix_nanos());
        let point =
            Point { operation, time, version, create_index, is_restore: true, ..Point::default() };
        let mut staged = Staged { key: key.clone(), point, names: Vec::new(), images: Vec::new() };
        staged.point.images = job.map(|it| risks::images(&state, it)).unwrap_or_default();
        if let Some(job) = job {
            crate::feature::node::change::identify(cx, job, &mut staged.point.images).await;
        }
        // An undo needs these images.
        let ids: Vec<String> = staged.point.images.iter().map(|it| it.id.clone()).collect();
        for node in source.nodes() {
            drop(crate::feature::node::change::keep_images(cx, &node, &ids).await);
        }
        for (name, jobs) in users.iter().filter(|it| it.1.contains(app)) {
            let others = jobs.iter().filter(|it| *it != app);
            let mut others =
                others.filter_map(|it| state.job(&JobKey::new(&it.namespace, it.id.as_str())));
            if others.all(|it| project::is_one_off(it)) {
                staged.names.push(name.clone());
            } else {
                staged.point.shared.insert(name.clone());
            }
        }
        if let (Source::Trash(node, entries), Some(job)) = (source, job) {
            let (wanted, mut new) = (writers(store, job, entries)?, Job::clone(job));
            journal.images.extend(images::recall(cx, node, &mut new, &wanted).await?);
            if new != **job {
                staged.images = Image::all(&new);
                if journal.jobs.iter().all(|it| it.key != key) {
                    journal.jobs.push(AffectedJob::new(&state, key.clone()));
                }
            }
        }
        store.put(&(prefix(&journal.id) + &points::segment(&key)), &staged).await?;
    }
    Ok(())
}

/// Returns the images that wrote the `entries`. A task that keeps other data gets no older image.
fn writers(store: &Store, job: &Job, entries: &[TrashEntry]) -> NodeApiResult<Vec<Image>> {
    let all = points::of(store, &job.key())?;
    let found = all.iter().rev().filter(|it| !it.has_failed).find_map(|point| {
        Some((point, entries.iter().find(|it| it.operation == point.operation)?))
    });
    let Some((point, entry)) = found else { return Ok(Vec::new()) };
    let undoes_restore = entry.cause.starts_with("restore ") && all.last() == Some(point);
    let (current, facts) = (Image::all(job), risks::facts(&store.0.state(), job));
    let returns = |path: &PathBuf| {
        let mut names = entries.iter().flat_map(|it| [&it.name, &it.host_path]);
        names.any(|it| !it.is_empty() && path.starts_with(it))
    };
    let fits = |image: &&Image| {
        image.find_in(&current).is_some_and(|now| {
            is_downgrade(&image.reference, &now.reference)
                || (undoes_restore && !is_downgrade(&now.reference, &image.reference))
                || data::reached(job, &image.task, &facts).iter().all(returns)
        })
    };
    Ok(point.images.iter().filter(fits).cloned().collect())
}

/// Gives the held jobs the images that [`stage`] has selected.
pub(super) async fn set_images(store: &Store, id: &str) -> NodeApiResult<()> {
    for Staged { key, images, .. } in store.list::<Staged>(&prefix(id))?.into_values() {
        if !images.is_empty() {
            edit(store, &key, None, |job, _| images.iter().for_each(|it| it.set_in(job))).await?;
        }
    }
    Ok(())
}

/// Adds a version to each project that has none for this restore yet. Can be repeated.
pub(super) async fn add_versions(
    cx: &Backups,
    store: &Store,
    journal: &Journal,
) -> NodeApiResult<()> {
    for Staged { key, point, .. } in store.list::<Staged>(&prefix(&journal.id))?.into_values() {
        if point.create_index == 0 {
            let added = stead_project::restore::note(
                &cx.projects,
                store,
                &key,
                point.version,
                &journal.summary,
            );
            Box::pin(added).await?;
        }
    }
    Ok(())
}

/// Deletes the staged records. If the restore has `replaced` the data, they become points first.
pub(super) async fn conclude(
    store: &Store,
    journal: &Journal,
    replaced: Option<&[TrashEntry]>,
) -> NodeApiResult<()> {
    for (path, Staged { key, mut point, names, .. }) in
        store.list::<Staged>(&prefix(&journal.id))?
    {
        if let Some(entries) = replaced {
            for entry in entries
                .iter()
                .filter(|it| names.iter().any(|name| Path::new(&it.name).starts_with(name)))
            {
                point.volumes.entry(entry.node_id.clone()).or_default().push(entry.name.clone());
            }
            // Data that skipped the trash counts as expired, and not as an app without data.
            if point.volumes.is_empty() && !names.is_empty() {
                point.volumes.extend(journal.nodes.first().map(|node| (node.to_string(), names)));
            }
            points::put(store, &key, &point).await?;
        }
        store.delete(&path).await?;
    }
    Ok(())
}

/// Returns a risk for each entry that a failed version has written. Its code would fail again, so
/// the app keeps today's.
pub(crate) fn failed_writes(store: &Store, entries: &[TrashEntry]) -> NodeApiResult<Vec<String>> {
    let all = points::all(store)?;
    let failed = entries
        .iter()
        .filter(|entry| all.iter().any(|it| it.has_failed && it.operation == entry.operation));
    Ok(failed
        .map(|it| {
            format!(
                "risk: a failed change has written {}, so older code meets its newer data",
                it.name
            )
        })
        .collect())
}
