//! The disks, directories and images that the jobs of a rebuilt node need beside their data.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::{fs, io};

use anyhow::Context as _;
use stead_backup::details::{Directory, Link, Place};
use stead_backup::local::directories::{create_like, create_within, set_like};
use stead_backup::local::inventory;
use stead_backup::local::links::{self, Resolved};
use stead_backup::manifest::{Item, Status};
use stead_backup::{Failure, Session, images};
use stead_client::volume::guard;
use stead_image::{Request, Store, StoreConfig};
use stead_model::host_volume::NAMED_PLUGIN;
use stead_sys::file_system::{FileSystems, resolve};

use super::plan::Plan;
use crate::agent::recovery::host::is_normal;
use crate::setup::restore::is_system_path;

/// Describes each volume whose disk this host has not mounted.
pub(super) fn missing_disks(plan: &Plan<'_>) -> anyhow::Result<Vec<String>> {
    let mounts = FileSystems::read().context("failed to read the mount table")?;
    let lacking = plan.lacking().filter(|it| starts_empty(plan, it) || it.is_uncovered());
    let items = plan.downloads().map(|(_, item)| *item).chain(lacking);
    let missing = items.filter_map(|item| {
        let disk = &plan.details.place(item)?.file_system;
        follow_own(plan, item, Path::new(&item.host_path), &[]).ok()?.missing_disk(&mounts, disk)
    });
    Ok(missing.collect())
}

/// Returns the symlinks that led to the node's data, apart from those within its volumes, which a
/// task may have created.
pub(super) fn recorded_links(plan: &Plan<'_>) -> Vec<Link> {
    let items = plan.data.iter().map(|(_, item)| *item).chain(plan.lacking());
    let items = items.filter(|item| !inventory::is_system(Path::new(&item.host_path)));
    let (mut links, mut volumes) = (Vec::new(), Vec::new());
    for (item, place) in items.filter_map(|item| Some((item, plan.details.place(item)?))) {
        links.extend(place.links.iter().cloned());
        if !item.snapshot.is_empty() || item.readers.len() < item.jobs.len() {
            volumes.extend(Resolved::new(Path::new(&item.host_path), &place.links, &[]));
        }
    }
    links.retain(|link| {
        !volumes.iter().any(|it| link.path != it.real && link.path.starts_with(&it.real))
    });
    links
}

fn follow(plan: &Plan<'_>, path: &Path) -> io::Result<Resolved> {
    Resolved::new(path, &plan.links, &[])
}

/// Like [`follow`], and fails for a symlink below `dirs`, unless it led to the saved item.
fn follow_own(plan: &Plan<'_>, it: &Item, path: &Path, dirs: &[PathBuf]) -> io::Result<Resolved> {
    let place = plan.details.place(it).filter(|_| !it.snapshot.is_empty());
    Resolved::accepting(path, &plan.links, place.map_or(&[], Place::accepted_links), dirs)
}

/// Returns the path to which an item is downloaded. That is its real path if the owner's symlink to
/// it lies in another volume. Fails for any other symlink in a volume that tasks write.
pub(super) fn destination(plan: &Plan<'_>, item: &Item, path: &Path) -> io::Result<PathBuf> {
    let resolved = follow_own(plan, item, path, &written_paths(plan))?;
    let mut own = plan.details.place(item).into_iter().flat_map(Place::accepted_links);
    if own.all(|it| plan.links.contains(it)) {
        return Ok(path.to_owned());
    }
    // The other volume lacks a symlink that it excludes.
    resolved.missing.iter().try_for_each(links::create)?;
    Ok(resolved.real)
}

/// Returns the real paths of the node's volumes that tasks write, restored or not.
fn written_paths(plan: &Plan<'_>) -> Vec<PathBuf> {
    let items = plan.data.iter().map(|(_, item)| *item).chain(plan.lacking());
    let written = items.filter(|item| item.readers.len() < item.jobs.len());
    let paths = written.map(|item| Path::new(&item.host_path)).filter(|path| path.is_absolute());
    let real = paths.filter_map(|path| Some(follow(plan, path).ok()?.real));
    real.filter(|path| !inventory::is_system(path)).collect()
}

/// Orders the downloads so that a volume precedes those within it, also through symlinks.
pub(super) fn sort_outer_first(plan: &mut Plan<'_>) {
    let links = &plan.links;
    plan.data.sort_by_cached_key(|(path, _)| {
        Resolved::new(path, links, &[]).map_or_else(|_| path.clone(), |it| it.real)
    });
}

/// Returns a path to the data that `path` will reach after [`create_links`].
pub(super) fn location(plan: &Plan<'_>, path: &Path) -> PathBuf {
    let resolved = follow(plan, path).ok().filter(|it| !it.missing.is_empty());
    resolved.map_or_else(|| path.to_owned(), |it| it.real)
}

/// Creates the missing symlinks that lead to the node's data, and the directories around them.
pub(super) fn create_links(plan: &Plan<'_>) -> io::Result<()> {
    let written = written_paths(plan);
    for item in plan.data.iter().map(|(_, item)| *item).chain(plan.lacking()) {
        let Some(place) = plan.details.place(item).filter(|it| !it.links.is_empty()) else {
            continue;
        };
        let mut missing = match follow_own(plan, item, Path::new(&item.host_path), &written) {
            Err(_) if item.snapshot.is_empty() => continue,
            resolved => resolved?.missing,
        };
        missing.retain(|it| plan.links.contains(it));
        if !missing.is_empty() && (!item.snapshot.is_empty() || starts_empty(plan, item)) {
            for directory in place.parents.iter().chain(&place.own) {
                create_like(&follow(plan, &directory.path)?.real, directory)?;
            }
        }
        missing.iter().try_for_each(links::create)?;
    }
    Ok(())
}

/// Returns whether an item that the backup lacks gets an empty directory. The jobs of a dumped volume
/// are stopped, unless the node joins a running cluster.
fn starts_empty(plan: &Plan<'_>, item: &Item) -> bool {
    let path = Path::new(&item.host_path);
    let was_directory = plan.details.place(item).is_some_and(|place| place.own.is_some());
    let is_wanted = if item.is_dumped {
        plan.snapshot.is_some()
    } else {
        // The directory of a named volume may be only the mount point for a share.
        item.is_excluded() || item.definition["PluginID"] == NAMED_PLUGIN
    };
    item.status == Status::Skipped
        && is_wanted
        && (was_directory || (!item.is_file && !item.volume_key.is_empty()))
        && is_normal(path)
        && !inventory::is_system(path)
}

/// Resolves a path around `item`, unless a restored volume has put a task's symlink into it.
fn real(plan: &Plan<'_>, item: &Item, path: &Path) -> anyhow::Result<PathBuf> {
    let restored: Vec<PathBuf> = plan.downloads().map(|(path, _)| resolve(path)).collect();
    let resolved = follow_own(plan, item, path, &restored);
    Ok(resolved.with_context(|| format!("failed to create {}", path.display()))?.real)
}

/// Gives the parents of an item their former owners and modes, unless this host uses them otherwise.
pub(super) fn create_parents(plan: &Plan<'_>, item: &Item) -> anyhow::Result<()> {
    for parent in plan.details.place(item).iter().flat_map(|place| &place.parents) {
        let path = real(plan, item, &parent.path)?;
        let apply = if is_scaffold(plan, parent) { set_like } else { create_like };
        apply(&path, parent).with_context(|| format!("failed to create {}", path.display()))?;
    }
    Ok(())
}

/// Returns whether a directory is as `mkdir -p` or `mkfs` leaves it, and holds only the backup's paths.
fn is_scaffold(plan: &Plan<'_>, Directory { path, .. }: &Directory) -> bool {
    let is_expected = |entry: fs::DirEntry| {
        entry.file_name() == "lost+found"
            || plan.backup.items.iter().any(|it| Path::new(&it.host_path).starts_with(entry.path()))
    };
    !is_system_path(path)
        && path.metadata().is_ok_and(|meta| (meta.uid(), meta.gid()) == (0, 0))
        && path.read_dir().is_ok_and(|entries| entries.flatten().all(is_expected))
}

/// Creates the excluded volumes and directories, without data.
pub(super) fn create_excluded(plan: &Plan<'_>) -> anyhow::Result<()> {
    for (path, item) in plan.downloads().filter(|(path, _)| path.is_dir()) {
        create_within(&real(plan, item, path)?, path, &plan.details.excluded(item))
            .with_context(|| format!("failed to create a directory in {}", path.display()))?;
    }
    for item in plan.lacking().filter(|item| starts_empty(plan, item)) {
        let path = Path::new(&item.host_path);
        if path.symlink_metadata().is_ok() {
            continue;
        }
        create_parents(plan, item)?;
        let own = plan.details.place(item).and_then(|place| place.own.clone());
        let own = own.unwrap_or_else(|| Directory { mode: 0o755, ..Directory::default() });
        create_like(&real(plan, item, path)?, &own)
            .with_context(|| format!("failed to create {}", path.display()))?;
    }
    Ok(())
}

/// Makes the node's tasks wait if a disk with restored data is missing later, and distrust the
/// symlinks in data that tasks have written.
pub(super) fn record_disks(plan: &Plan<'_>) -> anyhow::Result<()> {
    let paths: Vec<PathBuf> = plan.downloads().map(|(path, _)| path.clone()).collect();
    if let Some(client) = &plan.adapted.config.client {
        guard::note_restored(&client.node.state_dir, &paths)
            .context("failed to record the disks")?;
        let written = plan.downloads().filter(|(_, item)| item.readers.len() < item.jobs.len());
        let written: Vec<PathBuf> = written.map(|(path, _)| path.clone()).collect();
        stead_client::volume::writers::note_restored(&client.node.state_dir, &written)
            .context("failed to record the restored paths")?;
    }
    Ok(())
}

/// Downloads the node's built, imported and loaded images. Returns a warning for each that fails.
pub(super) async fn restore_images(
    plan: &Plan<'_>,
    session: &mut Session,
) -> anyhow::Result<Vec<String>> {
    let (mut all, mut warnings) = (plan.local_images().collect::<Vec<_>>(), Vec::new());
    if all.is_empty() {
        return Ok(warnings);
    }
    // If tasks ran several images under one name, the one that it selected gets it.
    all.sort_by_key(|image| image.is_current);
    let store = Store::open(&plan.data_dir().join("images"), StoreConfig::default())?;
    for image in all {
        let snapshot = image.snapshot.as_deref().unwrap_or_default();
        match images::fetch(session, &store, snapshot, image.task.id.parse()?).await {
            Ok(stored) => image.tag().set(&store, stored).await?,
            Err(error) => {
                let text = format!(
                    "failed to restore the image {}: {}",
                    image.task.reference, error.message
                );
                anyhow::ensure!(error.failure != Failure::Unreachable, text);
                warnings.push(format!("{text}; hint: build or load it again"));
            }
        }
    }
    Ok(warnings)
}

/// Gives the tags in the node's image store the digests that they had.
pub(super) async fn restore_tags(plan: &Plan<'_>) -> anyhow::Result<()> {
    let own = plan.details.images.iter().filter(|it| it.node_name == plan.staged.host.name);
    let parsed = own.filter(|it| plan.is_pulled(it)).filter_map(|it| {
        Some((
            Request::new(it.reference.parse().ok()?),
            it.id.parse().ok()?,
            it.digest.parse().ok()?,
        ))
    });
    let tags: Vec<_> = parsed.collect();
    if tags.is_empty() {
        return Ok(());
    }
    let store = Store::open(&plan.data_dir().join("images"), StoreConfig::default())?;
    for (request, id, digest) in tags {
        store.set_last_digest(&request, id, digest).await?;
    }
    Ok(())
}
