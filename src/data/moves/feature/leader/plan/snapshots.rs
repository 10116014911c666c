//! Selects the update snapshots that follow their volumes, so that a rollback works after a move.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use stead_sys::sort::CollectMap as _;
use stead_view::TrashEntry;

use crate::feature::journal::{Item, Kind};

/// Number of the newest snapshots that follow, apart from the newest one of each path.
const MAX_OLDER: usize = 16;

/// Returns an item for the snapshots of the paths in `items` that the destination lacks. `here` and
/// `there` are the trash of the source and of the destination, oldest first.
pub(crate) fn following(items: &[Item], here: &[TrashEntry], there: &[TrashEntry]) -> Vec<Item> {
    let snapshots = || here.iter().filter(|entry| entry.is_snapshot);
    let newest: BTreeMap<&str, &str> =
        snapshots().map(|entry| (entry.host_path.as_str(), entry.id.as_str())).collect_map();
    let is_missing = |entry: &&TrashEntry| {
        !there
            .iter()
            .any(|it| it.is_snapshot && it.operation == entry.operation && it.name == entry.name)
    };
    let follow = |entry: &TrashEntry| {
        // No task writes the data of an app that is down.
        let has_data = |item: &&Item| {
            let is_cut =
                item.cuts_below(&item.path).any(|it| Path::new(&entry.host_path).starts_with(it));
            item.is_written || (item.is_whole && !is_cut)
        };
        let path: PathBuf = items.iter().filter(has_data).find_map(|item| {
            // Its `path` may be that behind a symlink, which moves too.
            if item.kind == Kind::HostPath && Path::new(&entry.host_path).starts_with(&item.name) {
                return Some(PathBuf::from(&entry.host_path));
            }
            let offset = Path::new(&entry.host_path).strip_prefix(&item.path).ok()?;
            Some(item.target_path.components().chain(offset.components()).collect())
        })?;
        let moved = TrashEntry { host_path: path.display().to_string(), ..entry.clone() };
        let name = format!("update snapshot of {}", entry.name);
        let item = Item::new(&name, Kind::Snapshot(Box::new(moved)), &entry.location);
        Some(Item { is_file: entry.is_file, ..item })
    };
    let (latest, older): (Vec<_>, Vec<_>) =
        snapshots().filter(is_missing).partition(|it| newest[it.host_path.as_str()] == it.id);
    let mut all: Vec<Item> = older.into_iter().filter_map(follow).collect();
    all.drain(..all.len().saturating_sub(MAX_OLDER));
    all.extend(latest.into_iter().filter_map(follow));
    all
}
