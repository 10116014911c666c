//! Fails the items of a new backup whose path or disk is missing. Anything else that was read whole
//! is a good copy, however much smaller it is: [`losses`] only keeps the earlier copy too.
//!
//! A failed item never becomes the basis of a comparison, so it fails until the data is back or the
//! operator accepts the change. An acceptance is a small backup in the history, with only that item.
//!
//! Pure: no I/O, clock or randomness.

pub(crate) mod dumps;
pub(crate) mod losses;
pub(crate) mod retired;

use stead_sys::error::split_hint;
use stead_sys::escape::ShellWord;

use crate::cause::Cause;
use crate::details::{Details, Document, Place};

use crate::manifest::{self, ABSENT, ACCEPTED, Item, Kind, MISSING, Manifest, NOT_COVERED, Status};
use crate::options::EXCLUDE_META;

/// Part of the reason of each item whose path or disk is missing.
const DISK_HINT: &str = stead_model::reason::Symptom::DiskMissing.text();

/// An earlier backup, or an acceptance.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Past<'a> {
    pub manifest: &'a Manifest,
    pub details: &'a Details,
}

impl<'a> From<&'a Document> for Past<'a> {
    fn from(document: &'a Document) -> Self {
        Self { manifest: &document.manifest, details: &document.details }
    }
}

/// Fails the items whose data is missing, and marks those that are not covered. `history` is sorted
/// newest first.
pub(crate) fn judge(backup: &mut Document, history: &[Past<'_>]) {
    let now = Past::from(&*backup);
    let mut judged = Vec::new();
    // The data of a removed job counts only while it exists and can be saved.
    let has_ended = |item: &Item| {
        let place = now.details.place(item);
        now.manifest.is_orphan(item)
            && item.status == Status::Skipped
            && !manifest::is_intended_skip(&item.reason)
            && place.is_none_or(|it| it.missing_disk.is_none())
    };
    for item in now.manifest.items.iter().filter(|it| !has_ended(it)) {
        if !matches!(item.kind, Kind::Volume | Kind::Dump) {
            judged.push(item.clone());
        } else if item.is_absent() {
            judged.extend(judge_absent(item, now, history));
        } else if item.status == Status::Saved {
            judged.push(
                wrong_disk(item, now, history).map_or_else(|| item.clone(), |it| fail(item, &it)),
            );
        } else if item.status == Status::Skipped
            && !item.jobs.is_empty()
            && !manifest::is_intended_skip(&item.reason)
        {
            judged.push(uncovered(item));
        } else {
            judged.push(item.clone());
        }
    }
    for outer in &now.manifest.items {
        for inner in vanished(outer, now, history) {
            if !judged.iter().any(|known| known.is_same(&inner)) {
                judged.push(inner);
            }
        }
    }
    backup.manifest.items = judged;
}

/// Returns the record of accepting `item` of `backup` as it is, if that changes anything.
pub(crate) fn acceptance(backup: Past<'_>, item: &Item) -> Option<Document> {
    let (status, reason) = if backup.manifest.is_orphan(item) {
        (Status::Skipped, ACCEPTED)
    } else if item.is_suspect()
        || (item.status == Status::Saved
            && backup.details.doubts.iter().any(|it| it.is_about(item)))
    {
        (Status::Saved, "")
    } else if item.is_retired() || (item.status == Status::Failed && item.has_cause(Cause::Missing))
    {
        (Status::Skipped, ACCEPTED)
    } else {
        return None;
    };
    Some(excerpt(backup, vec![Item { status, reason: reason.to_owned(), ..item.clone() }]))
}

/// Returns the parts of `history` with which the failed and retired items were compared. A target
/// that lacks those backups reaches the same verdicts with them.
pub(crate) fn baselines(now: Past<'_>, history: &[Past<'_>]) -> Vec<Document> {
    let is_open = |item: &&Item| {
        matches!(item.kind, Kind::Volume | Kind::Dump)
            && (item.status == Status::Failed || item.is_retired())
    };
    let reduce = |(past, old): (Past<'_>, &Item)| {
        let is_related =
            |it: &&Item| it.is_same(old) || it.is_namesake(old) || old.offset_in(it).is_some();
        let related = past.manifest.items.iter().filter(is_related);
        excerpt(past, related.cloned().collect())
    };
    let open = now.manifest.items.iter().filter(is_open);
    open.filter_map(|item| basis(item, now, history)).map(reduce).collect()
}

/// Returns `backup` with only `items`, and without the fields that no comparison reads.
fn excerpt(backup: Past<'_>, mut items: Vec<Item>) -> Document {
    let mut details = Details::default();
    for item in &mut items {
        item.definition = serde_json::Value::Null;
        let place = backup.details.place(item).cloned();
        details.places.extend(place.map(|it| Place { parents: Vec::new(), own: None, ..it }));
    }
    Document { manifest: Manifest { items, ..backup.manifest.clone() }, details }
}

/// Returns the last good or accepted state of `item`.
pub(crate) fn basis<'a>(
    item: &Item,
    now: Past<'_>,
    history: &[Past<'a>],
) -> Option<(Past<'a>, &'a Item)> {
    history.iter().find_map(|past| {
        let accepted =
            past.manifest.items.iter().find(|it| it.has_cause(Cause::Accepted) && it.is_same(item));
        Some((*past, accepted.or_else(|| past.manifest.copy_of(item, now.manifest))?))
    })
}

/// Returns `None` if the path is on another node, because a stopped job names it on all nodes.
fn judge_absent(item: &Item, now: Past<'_>, history: &[Past<'_>]) -> Option<Item> {
    let mut others = now.manifest.items.iter().filter(|it| it.is_namesake(item) && !it.is_absent());
    match basis(item, now, history) {
        Some((_, old)) if old.has_cause(Cause::Accepted) => {
            Some(Item { reason: ACCEPTED.to_owned(), ..item.clone() })
        }
        Some((past, old)) => {
            // A move leaves a project's files on both nodes.
            let is_spare = old.is_file && old.readers == old.jobs;
            let has_moved =
                others.any(|it| is_spare || past.manifest.copies().all(|old| !old.is_same(it)));
            (!has_moved).then(|| fail(item, &format!("{MISSING}: {ABSENT}")))
        }
        None if others.next().is_some() => None,
        None => Some(
            wrong_disk(item, now, history)
                .map_or_else(|| uncovered(item), |it| fail(item, &format!("{MISSING}: {it}"))),
        ),
    }
}

/// Describes the evidence that a saved item was not read from its disk, if there is any.
fn wrong_disk(item: &Item, now: Past<'_>, history: &[Past<'_>]) -> Option<String> {
    let good = basis(item, now, history).filter(|(_, old)| !old.has_cause(Cause::Accepted));
    let Some((past, old)) = good else { return now.details.place(item)?.missing_disk.clone() };
    let accepted = past.details.place(old).and_then(|it| it.other_disk.as_ref());
    let other_disk = now.details.place(item).and_then(|it| it.other_disk.as_ref());
    if other_disk.is_some() && other_disk != accepted {
        return other_disk.cloned();
    }
    let after = now.details.place(item)?;
    match past.details.place(old) {
        Some(before)
            if (&before.installation, &before.host_path)
                == (&after.installation, &after.host_path) =>
        {
            let is_mounted =
                after.file_system.mount_point.starts_with(&before.file_system.mount_point);
            (!is_mounted).then(|| format!("it was on {}, which is not mounted", before.file_system))
        }
        // After a rebuild or a move, only the node knows its disks.
        Some(_) | None => after.missing_disk.clone(),
    }
}

/// Returns a failed item for each mount that earlier backups found in `outer`, and this one lacks.
fn vanished(outer: &Item, now: Past<'_>, history: &[Past<'_>]) -> Vec<Item> {
    let mut found = Vec::new();
    if outer.status == Status::Skipped {
        return found;
    }
    for past in history {
        let old =
            past.manifest.items.iter().find(|it| !it.excluded.is_empty() && it.is_same(outer));
        let Some((old, place)) = old.and_then(|old| Some((old, past.details.place(old)?))) else {
            continue;
        };
        if now.details.place(outer).is_some_and(|it| it.installation != place.installation) {
            continue;
        }
        for inner in past.manifest.copies() {
            let Some(offset) = inner.offset_in(old) else { continue };
            // A directory that was mounted on itself is now a part of `outer`.
            let was_separate = past.details.place(inner).is_some_and(|it| {
                it.file_system != place.file_system || it.file_system.kind == "btrfs"
            });
            if was_separate
                && !outer.excluded.iter().any(|path| offset.starts_with(path))
                && basis(inner, now, history).is_some_and(|(_, it)| !it.has_cause(Cause::Accepted))
            {
                let (jobs, readers) = (outer.jobs.clone(), outer.readers.clone());
                let mut item =
                    Item { jobs, readers, size_bytes: 0, added_bytes: 0, ..inner.clone() };
                (item.snapshot, item.path, item.method) = Default::default();
                found.push(fail(&item, &format!("{MISSING}: nothing is mounted there")));
            }
        }
    }
    found
}

fn fail(item: &Item, problem: &str) -> Item {
    let reason =
        format!("{problem}; {DISK_HINT}; if that is gone for good, run {}", accept_command(item));
    Item { status: Status::Failed, reason, ..item.clone() }
}

/// Returns the command that accepts `item`, quoted for a shell.
fn accept_command(Item { name, .. }: &Item) -> String {
    format!("`stead backup accept {}`", ShellWord(name))
}

fn uncovered(item: &Item) -> Item {
    let has_hint = split_hint(&item.reason).1.is_some();
    let advice = if has_hint { ", or" } else { "; hint: save it otherwise, and" };
    let reason = format!(
        "{NOT_COVERED}: {}{advice} add its name or its path in the task to the job's meta \
         `{EXCLUDE_META}` (`x-stead-backup-exclude` in Compose)",
        item.reason
    );
    Item { reason, ..item.clone() }
}

#[cfg(test)]
mod tests;
