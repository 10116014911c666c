//! Keeps the current version of each file that is damaged in the backup. The files are copied into
//! the staged data once their tasks have stopped, so the replaced data stays complete.

use std::path::{Path, PathBuf};

use stead_http::node_api::NodeApiResult;
use stead_sys::tasks::cpu_bound;
use stead_sys::tree::{self, Found};

use super::journal::Entry;
use super::swap;
use crate::local::copier::{Pair, Request};
use crate::local::paths;

/// Files in one request to the copier, which keeps two descriptors open for each.
const BATCH_FILES: usize = 200;

/// Returns the current file or directory at `offset`, if the swap would remove it.
fn current(entry: &Entry, offset: &Path) -> Option<tree::Entry> {
    let found = tree::Entry::root(&entry.path).ok()?.open(offset).ok()?;
    let is_kept = entry.keep.iter().any(|kept| offset.starts_with(kept));
    (!is_kept && (found.meta.is_file() || found.meta.is_dir())).then_some(found)
}

/// Returns the host paths of the `damaged` files that exist now. Blocks.
pub(super) fn find(entry: &Entry, damaged: &[String]) -> Vec<PathBuf> {
    let Ok(staged) = tree::Entry::root(&entry.staged()) else { return Vec::new() };
    let fits = |offset: &&String| {
        current(entry, Path::new(offset)).is_some_and(|now| match staged.find(offset) {
            Ok(Found::Missing) => true,
            Ok(Found::Entry(dir)) => {
                now.meta.is_dir() && dir.meta.is_dir() && dir.names().is_ok_and(|it| it.is_empty())
            }
            Ok(Found::MountPoint) | Err(_) => false,
        })
    };
    damaged.iter().filter(fits).map(|offset| entry.path.join(offset)).collect()
}

/// Durably copies those of `spared` that belong to the entry into its staged data.
pub(super) async fn stage(entry: &Entry, spared: &[PathBuf]) -> NodeApiResult<()> {
    let pair = |path: &PathBuf| {
        let offset = path.strip_prefix(&entry.path).ok()?;
        current(entry, offset)?;
        Some(Pair { from: path.clone(), to: entry.staged().join(offset), keep: Vec::new() })
    };
    for batch in spared.chunks(BATCH_FILES) {
        let pairs = cpu_bound(|| batch.iter().filter_map(pair).collect());
        swap::copy(&[Request::Begin(pairs), Request::Finish]).await?;
        cpu_bound(|| paths::sync(entry.staging_dir()))
            .map_err(super::failed("sync the local copy"))?;
    }
    Ok(())
}
