//! Selects the data that some tasks of a job can write, for the snapshot of an update.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::local::inventory::{Volume, is_excluded, is_system};
use crate::local::uses::{Use, group_of, task_key};
use crate::manifest::{Item, JobRef, Status};

/// Local data that the tasks can write.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct WrittenItem {
    /// The status `Failed` means that it cannot be copied.
    pub item: Item,
    /// The job and group of each other task that mounts the item or a part of it, or writes a
    /// parent, and whether that task writes.
    pub other_users: Vec<(JobRef, String, bool)>,
}

/// `tasks` are names of groups with names of their tasks.
pub(super) fn select(
    volumes: &[Volume],
    job: &JobRef,
    tasks: &[(String, String)],
) -> Vec<WrittenItem> {
    let keys: Vec<String> = tasks.iter().map(|(group, task)| task_key(group, task)).collect();
    let is_own = |used: &Use| used.job == *job && keys.contains(&used.task);
    let is_written = |volume: &&Volume| {
        let writes = |it: &Use| it.writes && is_own(it) && !is_excluded(it, &volume.item.name);
        volume.item.status != Status::Skipped && volume.uses.iter().any(writes)
    };
    let describe = |volume: &Volume| {
        let is_part = |other: &&Volume| {
            let offset = other.location().strip_prefix(volume.location());
            offset.or_else(|_| other.path().strip_prefix(volume.path())).is_ok()
        };
        let others = volumes.iter().filter(is_part).flat_map(|part| &part.uses);
        let is_parent = |other: &&Volume| {
            let path = other.location();
            path.is_absolute() && !is_system(path) && volume.location().starts_with(path)
        };
        let above = volumes.iter().filter(is_parent).flat_map(|parent| &parent.uses);
        let others: BTreeSet<_> = others
            .chain(above.filter(|used| used.writes))
            .filter(|used| !is_own(used))
            .map(|used| (used.job.clone(), group_of(used).to_owned(), used.writes))
            .collect();
        WrittenItem { item: volume.item.clone(), other_users: others.into_iter().collect() }
    };
    volumes.iter().filter(is_written).map(describe).collect()
}
