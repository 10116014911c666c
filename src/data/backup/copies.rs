//! Gives each job of a rebuilt node its newest good copy, and describes any choice between two copies.
//!
//! Pure: no I/O, clock or randomness.

use stead_sys::error::split_hint;

use std::collections::BTreeSet;

use crate::catalog::Catalog;
use crate::details::{Details, Document, Level};
use crate::manifest::{Item, JobRef, Kind, Manifest, Status};

/// Returns `newest`, in which each job that lacks data on `node` has the items of its newest whole
/// backup instead, and a notice about each such job. Data that another job writes stays the newest.
pub fn newest_good(catalog: &Catalog, newest: &Manifest, node: &str) -> (Document, Vec<String>) {
    let mut merged = as_it_is(catalog, newest);
    let older = catalog.backups.iter().skip_while(|it| it.id != newest.id).skip(1);
    let older =
        older.filter(|it| it.cluster_id == newest.cluster_id && catalog.fault_of(it).is_none());
    let own = || newest.items.iter().filter(|it| it.node_name == node && it.kind != Kind::Node);
    let (mut taken, mut notices) = (BTreeSet::new(), Vec::new());
    for failed in own().filter(|it| it.is_lacking()) {
        if !merged.manifest.items.contains(failed) {
            continue;
        }
        let jobs: Vec<&JobRef> = failed.writers().collect();
        let belongs = |item: &&Item| {
            let mut writers = item.writers().peekable();
            *item == failed || (writers.peek().is_some() && writers.all(|it| jobs.contains(&it)))
        };
        let group: Vec<&Item> = own()
            .filter(belongs)
            .filter(|it| it.status != Status::Skipped && !it.is_redundant())
            .collect();
        let is_whole = |backup: &&Manifest| {
            let has_failed =
                |item: &Item| backup.items.iter().any(|it| it.is_same(item) && it.is_lacking());
            good_copy(backup, failed, newest).is_some() && !group.iter().any(|it| has_failed(it))
        };
        let has_copy = |backup: &&Manifest| good_copy(backup, failed, newest).is_some();
        let Some(backup) = older.clone().find(is_whole).or_else(|| older.clone().find(has_copy))
        else {
            continue;
        };
        for item in merged.manifest.items.iter_mut().filter(|it| group.contains(&&**it)) {
            let Some(copy) = good_copy(backup, item, newest) else { continue };
            // The place of a failed item is the wrong disk.
            if let Some(place) = catalog.details(&backup.id).place(copy) {
                merged.details.places.insert(0, place.clone());
            }
            let Item { is_file, status, reason, excluded, snapshot, path, size_bytes, .. } =
                copy.clone();
            *item = Item {
                is_file,
                status,
                reason,
                excluded,
                snapshot,
                path,
                size_bytes,
                ..item.clone()
            };
        }
        let names: Vec<&str> = jobs.iter().map(|job| job.id.as_str()).collect();
        let subject =
            if jobs.is_empty() { failed.label() } else { format!("job {}", names.join(", ")) };
        if taken.insert((subject.clone(), &backup.id)) {
            notices.push(older_notice(&subject, backup, newest, Some(failed)));
        }
    }
    (merged, notices)
}

/// Returns the jobs that had other images when they wrote the older data in `merged`.
pub fn mismatched(catalog: &Catalog, merged: &Document) -> BTreeSet<JobRef> {
    let tag = |image: &str| image.split('@').next().unwrap_or_default().to_owned();
    let mut jobs = BTreeSet::new();
    for item in merged.manifest.saved() {
        let origin =
            catalog.backups.iter().find(|it| it.saved().any(|it| it.snapshot == item.snapshot));
        let Some(origin) = origin.filter(|it| it.id != merged.manifest.id) else { continue };
        for old in catalog
            .details(&origin.id)
            .images
            .iter()
            .filter(|it| item.writers().any(|job| *job == it.job))
        {
            let mut new = merged
                .details
                .images
                .iter()
                .filter(|it| (&it.job, &it.task) == (&old.job, &old.task));
            jobs.extend(new.any(|it| tag(&it.image) != tag(&old.image)).then(|| old.job.clone()));
        }
    }
    jobs
}

/// Returns a backup with its details.
pub fn as_it_is(catalog: &Catalog, backup: &Manifest) -> Document {
    Document { manifest: backup.clone(), details: catalog.details(&backup.id).clone() }
}

fn good_copy<'a>(backup: &'a Manifest, item: &Item, newest: &Manifest) -> Option<&'a Item> {
    backup.copy_of(item, newest).filter(|copy| copy.status == Status::Saved)
}

/// Returns the sentence that `subject` comes from `used`, because `newest` lacks it or `failed`.
pub fn older_notice(
    subject: &str,
    used: &Manifest,
    newest: &Manifest,
    failed: Option<&Item>,
) -> String {
    let explain = |item: &Item| {
        let (cause, _) = split_hint(&item.reason);
        let sizes = good_copy(used, item, newest).filter(|_| item.is_suspect());
        let sizes =
            sizes.map(|old| format!(" (it has {}, and the older copy {})", size(item), size(old)));
        format!(
            "no good copy of {}{}: {cause}; hint: `-backup {}` restores that backup anyway",
            item.label(),
            sizes.unwrap_or_default(),
            newest.id
        )
    };
    format!(
        "{subject} is restored from {}, which is not the newest backup; {} has {}",
        name(&used.id, used.started),
        name(&newest.id, newest.started),
        failed.map_or_else(|| "no complete copy of it".to_owned(), explain)
    )
}

/// Describes both copies of each of the `items` of `backup` that is much smaller than before.
pub fn doubtful<'a>(
    backup: &Manifest,
    details: &Details,
    items: impl Iterator<Item = &'a Item>,
) -> Vec<String> {
    let describe = |item: &Item| {
        let larger = details.doubts.iter().filter(|it| {
            it.level >= Level::Shown && it.is_about(item) && it.copy.size_bytes > item.size_bytes
        });
        let doubt = larger.max_by_key(|it| it.copy.size_bytes)?;
        Some(format!(
            "{} has {} in {}, which is restored, and had {} in {}; \
             hint: `-volume` with `-backup {}` selects that copy",
            item.label(),
            size(item),
            name(&backup.id, backup.started),
            size(&doubt.copy),
            name(&doubt.backup_id, doubt.started),
            doubt.backup_id
        ))
    };
    items.filter_map(describe).collect()
}

/// Returns a backup's ID with its time.
pub(crate) fn name(id: &str, started: i64) -> String {
    let time = jiff::Timestamp::from_second(started).unwrap_or_default();
    format!("backup {id} of {}", time.strftime("%Y-%m-%d %H:%M UTC"))
}

fn size(item: &Item) -> String {
    let units = [(30, "GiB"), (20, "MiB"), (10, "KiB")];
    let (shift, unit) =
        units.into_iter().find(|(shift, _)| item.size_bytes >> shift >= 10).unwrap_or((0, "bytes"));
    format!("{} {unit}", item.size_bytes >> shift)
}
