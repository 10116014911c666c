//! Selects the update snapshots that follow their volumes, so that a rollback works after a move.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use stead_sys::sort::CollectMap as _;
use stead_view::TrashEntry;

use crate::feature::journal::{Item, Kind};

/// Returns an item for the newest snapshot of each path in `items`, unless the destination has it.
/// `here` and `there` are the trash of the source and of the destination, oldest first.
pub(super) fn following(items: &[Item], here: &[TrashEntry], there: &[TrashEntry]) -> Vec<Item> {
    let snapshots = here.iter().filter(|entry| entry.is_snapshot);
    let newest: BTreeMap<&str, &TrashEntry> =
        snapshots.map(|entry| (entry.host_path.as_str(), entry)).collect_map();
    let is_missing = |entry: &&TrashEntry| {
        !there
            .iter()
            .any(|it| it.is_snapshot && it.operation == entry.operation && it.name == entry.name)
    };
    let follow = |entry: &TrashEntry| {
        let path: PathBuf = items.iter().filter(|item| item.is_written).find_map(|item| {
            let offset = Path::new(&entry.host_path).strip_prefix(&item.path).ok()?;
            Some(item.target_path.components().chain(offset.components()).collect())
        })?;
        let moved = TrashEntry { host_path: path.display().to_string(), ..entry.clone() };
        let name = format!("update snapshot of {}", entry.name);
        let item = Item::new(&name, Kind::Snapshot(Box::new(moved)), &entry.location);
        Some(Item { is_file: entry.is_file, ..item })
    };
    newest.into_values().filter(is_missing).filter_map(follow).collect()
}
