//! Selects the data that some tasks of a job can write, for a leader of 0.3.0 or 0.4.0.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::stores::{Extent, Mount, mounts};
use crate::local::inventory::Volume;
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
    let is_own = |it: &Mount| {
        it.job == *job && tasks.iter().any(|(group, task)| *group == it.group && *task == it.task)
    };
    let describe = |volume: &Volume| {
        let (own, others): (Vec<_>, Vec<_>) = mounts(volumes, volume).into_iter().partition(is_own);
        own.iter().find(|it| it.writes && it.extent == Extent::Whole && !it.is_excluded)?;
        let others = others.into_iter().filter(|it| it.writes || it.extent != Extent::Parent);
        let others: BTreeSet<_> = others.map(|it| (it.job, it.group, it.writes)).collect();
        Some(WrittenItem { item: volume.item.clone(), other_users: others.into_iter().collect() })
    };
    volumes.iter().filter(|it| it.item.status != Status::Skipped).filter_map(describe).collect()
}
