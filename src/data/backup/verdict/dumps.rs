//! Finds the dumps that jobs declare and a backup lacks. Nodes know only those of running tasks.
//!
//! Pure: no I/O, clock or randomness.

use std::path::Path;

use stead_model::{Job, Task, TaskGroup};

use super::{ACCEPTED, MISSING, Past, accept_command, basis};
use crate::cause::Cause;
use crate::local::uses::{self, Source, Use};
use crate::manifest::{BESIDE_VOLUMES, Item, Kind, Status};
use crate::options::{self, Dump, Mode, Purpose, TaskOptions};

/// Returns the item of an instance's dump, if the task has one.
pub(crate) fn declared(job: &Job, group: &TaskGroup, task: &Task, index: u64) -> Option<Item> {
    Dump::of(task).filter(|_| TaskOptions::of(job, group, task).mode != Mode::Off)?;
    let owner = uses::owner(job);
    let suffix = if index == 0 { String::new() } else { format!(".{index}") };
    Some(Item {
        kind: Kind::Dump,
        name: format!("{}.{}.{}{suffix}", owner.id, group.name, task.name).replace('/', "_"),
        namespace: owner.namespace.clone(),
        is_file: true,
        jobs: vec![owner],
        status: Status::Saved,
        ..Item::default()
    })
}

/// Returns the dumps of `job`, each with whether `items` have the volumes of its task.
fn all(job: &Job, items: &[Item]) -> Vec<(Item, bool)> {
    let mut found = Vec::new();
    for group in &job.task_groups {
        let count = stead_inventory::instances(group).end;
        for (task, index) in group.tasks.iter().flat_map(|it| std::iter::repeat(it).zip(0..count)) {
            let dump = declared(job, group, task, index);
            found
                .extend(dump.map(|it| (it, are_saved(&described(job, group, task, index), items))));
        }
    }
    found
}

/// Returns the dumps of `job` that did not run, unless the backup holds their tasks' volumes.
pub(crate) fn missed(job: &Job, now: Past<'_>, history: &[Past<'_>]) -> Vec<Item> {
    let items = &now.manifest.items;
    let needed = all(job, items)
        .into_iter()
        .filter_map(|(dump, has_volumes)| (!has_volumes).then_some(dump));
    needed
        .filter(|dump| !items.iter().any(|it| it.is_namesake(dump)))
        .map(|it| judge(it, now, history))
        .collect()
}

/// Marks the dumps of `job` that a restore does not need.
pub(crate) fn mark_redundant(job: &Job, items: &mut [Item]) {
    for (dump, has_volumes) in all(job, items) {
        for item in items.iter_mut().filter(|it| has_volumes && it.is_namesake(&dump)) {
            BESIDE_VOLUMES.clone_into(&mut item.method);
        }
    }
}

/// Returns the mounts that a dump covers, or else all that its task writes.
pub(crate) fn described(job: &Job, group: &TaskGroup, task: &Task, index: u64) -> Vec<Use> {
    let mut mounts = uses::of_instance(job, group, index, Purpose::Backup);
    mounts.retain(|used| used.writes && used.task == uses::task_key(&group.name, &task.name));
    let covers = options::dump_covers(job, task);
    let is_covered = |used: &Use| {
        covers.iter().map(Path::new).any(|entry| entry == used.target || entry == name(used))
    };
    if mounts.iter().any(is_covered) {
        mounts.retain(is_covered);
    }
    mounts
}

pub(crate) fn name(used: &Use) -> &Path {
    match &used.source {
        Source::Block(name) | Source::Named(name) | Source::Unsupported { name, .. } => {
            Path::new(name)
        }
        Source::Path(path) => path,
    }
}

/// Returns whether the mounts have data, and all of it is saved. A volume is empty after a restore,
/// until its dump is imported.
fn are_saved(mounts: &[Use], items: &[Item]) -> bool {
    let is_data = |item: &&Item| {
        let is_named = |used: &Use| {
            [&item.name, &item.host_path].iter().any(|it| Path::new(it).starts_with(name(used)))
        };
        item.kind == Kind::Volume
            && !matches!(
                item.cause(),
                Some(Cause::SystemPath | Cause::SpecialFile | Cause::InMemory | Cause::Unconfined)
            )
            && mounts.iter().any(|used| item.jobs.contains(&used.job) && is_named(used))
    };
    let is_whole = |item: &Item| {
        let is_nested =
            |path: &String| items.iter().any(|it| it.offset_in(item) == Some(Path::new(path)));
        item.status == Status::Saved && item.excluded.iter().all(is_nested)
    };
    let data = || items.iter().filter(is_data);
    data().all(is_whole) && data().any(|item| item.size_bytes > 0)
}

fn judge(mut dump: Item, now: Past<'_>, history: &[Past<'_>]) -> Item {
    let last = history.iter().flat_map(|it| &it.manifest.items).find(|it| it.is_namesake(&dump));
    // Retention recognizes a removed node by its having no item.
    let is_beside = |item: &&Item| last.is_some_and(|last| last.node_name == item.node_name);
    if let Some(other) = now.manifest.items.iter().find(is_beside) {
        dump = Item { node_id: other.node_id.clone(), node_name: other.node_name.clone(), ..dump };
    }
    if basis(&dump, now, history).is_some_and(|(_, old)| old.has_cause(Cause::Accepted)) {
        return Item { status: Status::Skipped, reason: ACCEPTED.to_owned(), ..dump };
    }
    let reason = format!(
        "{MISSING}: its task is not running, and no saved volume replaces it; hint: start the job, \
         or let the earlier dumps expire with {}",
        accept_command(&dump)
    );
    Item { status: Status::Failed, reason, ..dump }
}
