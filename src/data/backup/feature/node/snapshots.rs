//! Stages a snapshot beside its volumes.
//!
//! Without reflinks, a snapshot has hard links to the unchanged files of the volume's previous snapshot
//! in the trash. Each snapshot is a complete tree, so any of them can be deleted. Before one becomes
//! the volume, [`unshare`] gives it files of its own.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use stead_feature::fail;
use stead_http::node_api::NodeApiResult;
use stead_sys::error::ErrorKind;
use stead_sys::sort::Order as _;
use stead_sys::tasks::{blocking, cpu_bound};
use stead_sys::{quota, tree};
use stead_trash::{Record, Trash, Worth, disk};

use super::journal::{self, Entry, Operation};
use super::protocol::Selection;
use super::survey::{self, Survey};
use super::{Local, capture, failed, stage, swap};
use crate::local::copier::{self, Copier, Pair, Request, Results, Source};
use crate::local::inventory::Volume;
use crate::local::space::Budget;
use crate::local::{mirror, paths};
use crate::manifest::{Item, Status};

/// Limit of the pause after a warm copy, which must not fail a change for a large changed file.
const MAX_WARM_PAUSE: Duration = Duration::from_mins(2);

/// Returns the selected volumes with the survey of all.
async fn select(local: &Local<'_>, selection: Selection) -> NodeApiResult<(Survey, Vec<Volume>)> {
    let Selection { paths, target, uses } = selection;
    let is_searched = |it: &Volume| paths.iter().any(|path| Path::new(path).starts_with(it.path()));
    let mut survey = survey::for_snapshot(local, uses, &is_searched).await?;
    survey.exclude_target(target.as_deref());
    let selected = survey.volumes.iter().filter(|it| paths.contains(&it.item.host_path));
    // A rollback would discard the host's writes to a volume that tasks only read.
    let mut selected: Vec<Volume> =
        selected.filter(|it| it.uses.is_empty() || it.is_written()).cloned().collect();
    selected.order_by(|one, other| one.real.cmp(&other.real));
    Ok((survey, selected))
}

pub(super) fn entry_of(Volume { real, item, .. }: &Volume) -> Option<Entry> {
    Some(Entry {
        path: real.clone()?,
        keep: item.excluded.clone(),
        is_file: item.is_file,
        ..Entry::default()
    })
}

/// Returns the operation with an entry for each outermost volume. Keeps the warm copies of those.
async fn open(
    local: &Local<'_>,
    id: &str,
    selection: Selection,
) -> NodeApiResult<(Survey, Operation)> {
    let ((survey, volumes), mut wanted) = (select(local, selection).await?, Vec::new());
    for volume in &volumes {
        if let Item { name, status: Status::Failed, reason, .. } = &volume.item {
            return Err(fail(ErrorKind::Conflict, format!("failed to copy {name}: {reason}")));
        }
        let entry =
            entry_of(volume).filter(|it| !wanted.iter().any(|outer| stage::is_nested(it, outer)));
        wanted.extend(entry);
    }
    let mut operation = Operation::load(local, id).await?.unwrap_or_else(|| Operation::new(id));
    for warm in std::mem::take(&mut operation.entries) {
        let is_same =
            |it: &Entry| (&it.path, &it.keep, it.is_file) == (&warm.path, &warm.keep, warm.is_file);
        if let Some(index) = wanted.iter().position(is_same) {
            wanted.remove(index);
            operation.entries.push(Entry { aliases: survey.aliases(&warm.path), ..warm });
        } else {
            warm.remove().await?;
        }
    }
    for entry in wanted {
        operation.add(local, &survey, entry).await?;
    }
    operation.entries.order_by(|one, other| one.path.cmp(&other.path));
    Ok((survey, operation))
}

/// Copies the volumes without pausing their tasks. The copies stay disposable until [`take`].
pub(super) async fn warm(local: &Local<'_>, id: &str, selection: Selection) -> NodeApiResult<()> {
    if stage::finished(local, id).await?.is_some() {
        return Ok(());
    }
    local.cx.volumes.warm().remove(id);
    let (_, operation) = open(local, id, selection).await?;
    operation.save(local)?;
    let may_reflink = |it: &Entry| {
        mirror::may_reflink(&tree::Entry::root(&it.path)?, &tree::Entry::root(&it.work_dir)?)
    };
    let mut entries = operation.entries;
    cpu_bound(|| entries.retain(|it| !may_reflink(it).unwrap_or_default()));
    if !entries.is_empty() {
        begin(local, id, &entries).await?;
        release_bases(local, id)?;
        let synced = blocking(move || entries.iter().try_for_each(|it| paths::sync(&it.work_dir)));
        synced.await.map_err(failed("sync the local copy"))?;
    }
    local.cx.volumes.warm().insert(id.to_owned());
    Ok(())
}

/// Copies the volumes as they are at one instant.
pub(super) async fn take(local: &Local<'_>, id: &str, selection: Selection) -> NodeApiResult<()> {
    if stage::finished(local, id).await?.is_some() {
        return Ok(());
    }
    let is_warm = local.cx.volumes.warm().remove(id);
    let (survey, operation) = open(local, id, selection).await?;
    if !operation.entries.is_empty() {
        operation.reserve(local);
        let mut copier = begin(local, id, &operation.entries).await?;
        let limit = if is_warm { MAX_WARM_PAUSE } else { capture::MAX_PAUSE };
        check(capture::finish(local, &survey, &operation.entries, &mut copier, limit).await?)?;
        release_bases(local, id)?;
    }
    stage::complete(local, operation).await
}

fn check(results: Results) -> NodeApiResult<()> {
    results
        .into_iter()
        .find_map(Result::err)
        .map_or(Ok(()), |reason| Err(fail(ErrorKind::Internal, reason)))
}

/// Runs the passes before the last one. The earlier snapshots stay held until [`release_bases`].
async fn begin(local: &Local<'_>, id: &str, entries: &[Entry]) -> NodeApiResult<Copier> {
    let source = |it: &Entry| Source {
        pair: Pair { from: it.path.clone(), to: it.staged(), keep: it.keep.clone() },
        base: hold_base(local.client.trash(), id, it),
    };
    // In this task, so that a cancelled request cannot take a hold later.
    let mut sources: Vec<Source> = cpu_bound(|| entries.iter().map(source).collect());
    if !make_room(local, sources.clone()).await && sources.iter().any(|it| it.base.is_some()) {
        release_bases(local, id)?;
        for source in &mut sources {
            source.base = None;
        }
        make_room(local, sources.clone()).await;
    }
    let mut copier = Copier::start().map_err(failed("start the copy process"))?;
    let results =
        copier.begin_snapshot(&sources, local.phase("copying the volumes".to_owned())).await;
    check(results.map_err(failed("copy the data"))?).map(|()| copier)
}

/// Holds the newest unused snapshot of a volume that has no warm copy, and returns its path.
fn hold_base(trash: &Trash, id: &str, entry: &Entry) -> Option<PathBuf> {
    if entry.staged().exists() {
        return None;
    }
    let own = &entry.subject.entry;
    let is_base = |it: &Record| {
        it.entry.is_snapshot
            && (&it.entry.namespace, &it.entry.name) == (&own.namespace, &own.name)
            && Record::index(it.data()).exists()
            && disk::is_same(it.data(), &entry.work_dir)
    };
    let mut bases = trash.list().into_iter().rev().filter(is_base);
    bases.find_map(|it| Some(trash.hold(&it.entry.id, id).ok()?.data().to_owned()))
}

fn release_bases(local: &Local<'_>, id: &str) -> NodeApiResult<()> {
    cpu_bound(|| local.client.trash().release(id)).map_err(failed("release the earlier snapshots"))
}

/// Returns whether each directory has space for all the data on the file systems of the sources.
fn surely_fit(sources: &[&Path], dirs: &[&Path]) -> bool {
    let used = |path: &&Path| {
        let space = quota::space(path).ok().filter(|it| it.total > 0)?;
        Some(space.total.saturating_sub(space.available))
    };
    let used: Option<BTreeSet<u64>> = sources.iter().map(used).collect();
    used.is_some_and(|used| {
        dirs.iter().all(|dir| matches!(disk::shortage(dir, used.iter().sum()), Ok(0)))
    })
}

/// Deletes earlier snapshots, if only they keep these copies from fitting in their work directories.
/// Returns `false` if that is not enough. The copy itself reports a lack of space.
pub(super) async fn make_room(local: &Local<'_>, mut sources: Vec<Source>) -> bool {
    let made = local.client.trash().run(move |trash| {
        sources.retain(|it| !(it.pair.to.exists() && Record::index(&it.pair.to).exists()));
        let from: Vec<&Path> = sources.iter().map(|it| it.pair.from.as_path()).collect();
        let dirs: Vec<&Path> =
            sources.iter().map(|it| it.pair.to.ancestors().nth(2).unwrap_or(&it.pair.to)).collect();
        if trash.list().is_empty() || surely_fit(&from, &dirs) {
            return Ok(true);
        }
        let mut needed: BTreeMap<&Path, u64> = BTreeMap::new();
        for (Source { pair, base }, dir) in sources.iter().zip(dirs) {
            *needed.entry(dir).or_default() +=
                mirror::needed_bytes(&pair.from, dir, &pair.keep, base.as_deref())?;
        }
        needed.iter().try_fold(true, |fits, (dir, bytes)| {
            Ok(fits && trash.make_room_up_to(dir, *bytes, Worth::Snapshot)?)
        })
    });
    made.await.unwrap_or_default()
}

/// Returns the host paths of the largest volumes, without which the others fit. Sharing the files of
/// an earlier snapshot never saves more than its eviction frees, so only the eviction counts.
pub(super) async fn unfit(local: &Local<'_>, selection: Selection) -> NodeApiResult<Vec<String>> {
    let (survey, volumes) = select(local, selection).await?;
    let (default, writable) = (local.dir.clone(), Arc::clone(&survey.writable));
    let found = local.client.trash().run(move |trash| {
        let mut all = Vec::new();
        for volume in volumes {
            let Some(entry) = entry_of(&volume) else { continue };
            let work_dir = paths::work_parent(&entry.path, &default, &writable)?;
            all.push((0, Entry { work_dir, ..entry }, volume.item.host_path));
        }
        let (from, dirs): (Vec<_>, Vec<_>) =
            all.iter().map(|(_, it, _)| (it.path.as_path(), it.work_dir.as_path())).unzip();
        if surely_fit(&from, &dirs) {
            return Ok(Vec::new());
        }
        for (bytes, it, _) in &mut all {
            *bytes = mirror::needed_bytes(&it.path, &it.work_dir, &it.keep, None)?;
        }
        all.order_by_key(|(bytes, ..)| *bytes);
        let (mut budget, mut taken, mut unfit) =
            (Budget::default(), Vec::<(u64, Entry)>::new(), Vec::new());
        for (bytes, entry, host_path) in all {
            let inner = taken.iter().filter(|(_, it)| stage::is_nested(it, &entry));
            let (bytes, dir) =
                (bytes.saturating_sub(inner.map(|(bytes, _)| bytes).sum()), &entry.work_dir);
            if budget.take(dir, bytes, 0).is_ok()
                || budget.take(dir, bytes, trash.evictable_bytes(dir, Worth::Snapshot)).is_ok()
            {
                taken.push((bytes, entry));
            } else {
                unfit.push(host_path);
            }
        }
        Ok(unfit)
    });
    found.await.map_err(failed("measure the volumes"))
}

/// Ensures that no snapshot shares a file with the staged data, and returns whether that succeeded.
/// If a copy does not fit, the snapshots give way.
///
/// With `is_final`, the volume's present data goes to the trash, and may get the shared files.
pub(super) async fn unshare(local: &Local<'_>, entry: &Entry, is_final: bool) -> bool {
    let (staged, copy) = (entry.staged(), entry.work_dir.join("unshared"));
    if !Record::index(&staged).exists() {
        return true;
    }
    let unshared = async {
        journal::remove_dir(&copy).await.map_err(io::Error::other)?;
        let mut usage = cpu_bound(|| disk::usage(&[&staged]))?;
        if usage.is_shared && is_final {
            std::fs::File::create(traded_marker(entry))?.sync_all()?;
            if let Err(error) = cpu_bound(|| mirror::trade(&staged, &entry.path, &copy)) {
                tracing::debug!(%error, "failed to exchange the files of a snapshot; copying them");
                paths::remove(&copy)?;
            }
            usage = cpu_bound(|| disk::usage(&[&staged]))?;
        }
        if usage.is_shared && disk::shortage(&entry.work_dir, usage.total)? > 0 {
            cpu_bound(|| local.client.trash().evict_sharing(&entry.subject.entry, &staged));
            usage = cpu_bound(|| disk::usage(&[&staged]))?;
        }
        if usage.is_shared {
            copier::check_space(&entry.work_dir, usage.total)?;
            let pair = Pair { from: staged.clone(), to: copy.clone(), keep: Vec::new() };
            swap::copy(&[Request::Replace(pair)]).await.map_err(io::Error::other)?;
            cpu_bound(|| paths::exchange(&staged, &copy))?;
        }
        // The index marks data that may share files, which the replaced data then does.
        if traded_marker(entry).exists() { Ok(()) } else { paths::remove(&Record::index(&staged)) }
    };
    let unshared = unshared.await;
    // The removal of the operation tries again.
    drop(journal::remove_dir(&copy).await);
    unshared
        .inspect_err(
            |error| tracing::warn!(%error, "failed to separate a snapshot from the others"),
        )
        .is_ok()
}

fn traded_marker(entry: &Entry) -> PathBuf {
    entry.work_dir.join("traded")
}

/// Deletes the snapshots whose files [`unshare`] has put into data that stays in use after all.
pub(super) fn evict_traded(local: &Local<'_>, entry: &Entry) {
    if traded_marker(entry).exists() {
        cpu_bound(|| local.client.trash().evict_sharing(&entry.subject.entry, &entry.path));
    }
}
