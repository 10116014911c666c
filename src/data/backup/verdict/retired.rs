//! Finds the items that have left the inventory, as after the deletion of a volume or of a mount.
//!
//! Each backup lists them until they return or the operator accepts their end, so that retention
//! keeps their last copies. They do not make a backup partial.
//!
//! Pure: no I/O, clock or randomness.

use std::sync::Arc;

use stead_model::Job;

use super::{Past, accept_command, basis, dumps};
use crate::cause::Cause;
use crate::manifest::{Item, Kind, Manifest, RETIRED, Status};

/// Returns an item for the last good copy of each item that `now` no longer lists.
pub(crate) fn find(jobs: &[Arc<Job>], now: Past<'_>, history: &[Past<'_>]) -> Vec<Item> {
    let (items, mut found) = (&now.manifest.items, Vec::<Item>::new());
    for item in previous(now, history) {
        if items.iter().any(|it| it.is_same(item)) || is_replaced_dump(jobs, item) {
            continue;
        }
        let Some((past, old)) = basis(item, now, history) else { continue };
        let continues = |new: &Item| {
            new.is_same(old)
                || (new.is_namesake(old) && past.manifest.copy_of(new, now.manifest) == Some(old))
        };
        if !old.has_cause(Cause::Accepted)
            && old.size_bytes > 0
            && has_reached(now.manifest, &old.node_name)
            && !items.iter().any(continues)
            && !found.iter().any(|it| it.is_same(old))
        {
            found.push(retire(old, &past.manifest.id));
        }
    }
    found
}

fn has_reached(backup: &Manifest, node_name: &str) -> bool {
    backup.saved().any(|it| it.kind == Kind::Node && it.node_name == node_name)
}

/// Returns the data of each node of `now`, back to the last backup that reached the node.
fn previous<'a>(now: Past<'_>, history: &[Past<'a>]) -> Vec<&'a Item> {
    let mut found = Vec::new();
    for node in now.manifest.saved().filter(|it| it.kind == Kind::Node) {
        for past in history {
            found.extend(past.manifest.items.iter().filter(|it| {
                matches!(it.kind, Kind::Volume | Kind::Dump)
                    && it.node_name == node.node_name
                    && (it.status != Status::Skipped || it.is_retired() || it.is_uncovered())
            }));
            if has_reached(past.manifest, &node.node_name) {
                break;
            }
        }
    }
    found
}

/// A backup omits a dump that a job still declares only if it holds the task's volumes.
fn is_replaced_dump(jobs: &[Arc<Job>], item: &Item) -> bool {
    let declares = |job: &Arc<Job>| {
        job.task_groups.iter().any(|group| {
            let mut all = group.tasks.iter().filter_map(|it| dumps::declared(job, group, it, 0));
            all.any(|dump| dump.is_namesake(item))
        })
    };
    item.kind == Kind::Dump && jobs.iter().any(declares)
}

/// The result has no path and no job, so that no restore acts on it.
fn retire(old: &Item, backup_id: &str) -> Item {
    let reason = format!(
        "{RETIRED}, because it is unused or deleted; its last copy is kept in backup {backup_id}; \
         hint: {} lets it expire",
        accept_command(old)
    );
    let Item { kind, name, namespace, node_id, node_name, .. } = old.clone();
    let status = Status::Skipped;
    Item { kind, name, namespace, node_id, node_name, status, reason, ..Item::default() }
}
