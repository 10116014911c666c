//! Stages a download inside a volume that is a whole disk, if it fits nowhere else.
//!
//! Root must not work in a directory that others can change. The volume is therefore held until the
//! staged data has left its directory, and only root may be able to write the volume's top level.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::{fs, io};

use stead_feature::fail;
use stead_http::node_api::NodeApiResult;
use stead_sys::error::{Error, ErrorKind};
use stead_sys::mount_table;
use stead_sys::tree::{self, Found};
use stead_trash::{PRIVATE_DIR, disk};

use super::journal::{Entry, Operation};
use super::survey::{self, Survey};
use super::{Local, failed};
use crate::local::entries::{self, Kept};
use crate::local::paths;

/// The remedy for a download that [`prepare`] could not move.
pub(super) const HINT: &str = "hint: a volume that is a whole disk can take the download itself, \
                               if its jobs are stopped and only root can write its top directory";

/// Moves the staging path of the operation's last entry into its volume, if `bytes` fit only there
/// and that is safe.
pub(super) async fn prepare(
    local: &Local<'_>,
    survey: &Survey,
    operation: &mut Operation,
    bytes: u64,
) -> NodeApiResult<()> {
    let Some(entry) = operation.entries.last_mut() else { return Ok(()) };
    let (path, aliases) = (entry.path.clone(), entry.aliases.clone());
    let fits = |dir: &Path| disk::shortage(dir, bytes).is_ok_and(|missing| missing == 0);
    let is_wanted = !fits(&entry.work_dir)
        && mount_table::points_under(&path).is_ok_and(|points| points.contains(&path))
        && !survey.writable.iter().any(|dir| *dir != path && path.starts_with(dir))
        && fits(&path);
    if !is_wanted || !is_exclusive(local, &path, &aliases).await? {
        return Ok(());
    }
    let dir = path.join(PRIVATE_DIR).join(entry.work_dir.file_name().unwrap_or_default());
    entry.inner_dir = Some(dir.clone());
    operation.save(local)?;
    let inner = operation.entries.iter().filter(|it| it.inner_dir.is_some());
    let held = inner.flat_map(|it| it.aliases.clone()).collect();
    let held = local.client.hold_paths(&operation.id, held).await;
    held.map_err(|reason| fail(ErrorKind::Internal, reason))?;
    if !is_exclusive(local, &path, &aliases).await? {
        let text = format!("a job has started on {}", path.display());
        return Err(Error::conflict(text).hint("stop it").into());
    }
    paths::create_private(&dir).map_err(failed(format!("create {}", dir.display())))
}

/// Returns whether neither a task nor another user can change the staging directory.
async fn is_exclusive(local: &Local<'_>, path: &Path, aliases: &[PathBuf]) -> NodeApiResult<bool> {
    let is_private =
        |meta: fs::Metadata| meta.is_dir() && meta.uid() == 0 && meta.mode() & 0o022 == 0;
    let is_starting = local.client.is_starting_on(aliases);
    let tasks = survey::active_users(local.client).await?;
    let mut mounts = tasks.iter().flat_map(|task| &task.mounts);
    Ok(!is_starting
        && !mounts.any(|mount| aliases.iter().any(|it| mount.source.starts_with(it)))
        && path.symlink_metadata().is_ok_and(is_private)
        && path.join(PRIVATE_DIR).symlink_metadata().ok().is_none_or(is_private))
}

/// Durably removes the volume's data, which is saved.
pub(super) fn clear(entry: &Entry) -> io::Result<()> {
    entries::clear(&tree::Entry::root(&entry.path)?, Path::new(""), Kept(&entry.keep))?;
    paths::sync(&entry.path)
}

/// Renames the staged data into the cleared volume. Can be repeated.
pub(super) fn fill(entry: &Entry) -> io::Result<()> {
    if paths::inspect(&entry.staged())?.is_some() {
        let (from, to) = (tree::Entry::root(&entry.staged())?, tree::Entry::root(&entry.path)?);
        merge(&from, &to, Path::new(""), Kept(&entry.keep))?;
    }
    paths::sync(&entry.path)?;
    remove(entry)
}

/// `to` has only kept paths and mount points, with their parents.
fn merge(from: &tree::Entry, to: &tree::Entry, path: &Path, kept: Kept<'_>) -> io::Result<()> {
    for name in from.names()? {
        let path = path.join(&name);
        match (from.find(&name)?.required()?, to.find(&name)?) {
            (_, Found::Missing) => fs::rename(from.path().join(&name), to.path().join(&name))?,
            (_, Found::MountPoint) => {}
            _ if kept.contains(&path) => {}
            (new, Found::Entry(old)) if new.meta.is_dir() && old.meta.is_dir() => {
                merge(&new, &old, &path, kept)?;
            }
            _ => return Err(tree::located(&path, &io::ErrorKind::AlreadyExists.into())),
        }
    }
    tree::Attributes::of(from, tree::XattrPolicy::Local)?.apply(to, tree::XattrPolicy::Local)
}

/// Removes the entry's staging directory from its volume, if it has one.
pub(super) fn remove(entry: &Entry) -> io::Result<()> {
    let Some(dir) = &entry.inner_dir else { return Ok(()) };
    paths::remove(dir)?;
    // It may hold the data of another operation.
    drop(fs::remove_dir(entry.path.join(PRIVATE_DIR)));
    Ok(())
}
