//! Selects the backups that a prune keeps.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;

use jiff::civil::Date;
use stead_view::BackupConfig;

use crate::cause::Cause;
use crate::manifest::{Item, Kind, Manifest, Status};
use crate::settings;

/// The time for which the last copy of deleted data stays once its name is in use again.
const REPLACED_SECONDS: i64 = 180 * 86_400;
const EXPIRED: &str = "it has expired; this backup is kept only for the last copy of other data";

/// Maps a date to its day, week or month.
type Period = fn(Date) -> (i16, i16);

/// Returns the IDs of the backups to keep. `backups` are sorted newest first.
///
/// Periods without a backup do not count, so nothing expires while backups fail. Whatever the
/// settings, these are kept: the newest complete backup, the last copy of each item that the newest
/// backup failed to save or lists as no longer backed up or whose node is gone, the last definition
/// of each removed job that has left data, and the backups of other clusters.
pub fn kept<'a>(
    backups: &'a [Manifest],
    config: &BackupConfig,
    cluster_id: &str,
) -> BTreeSet<&'a str> {
    let own: Vec<&Manifest> = backups.iter().filter(|it| it.cluster_id == cluster_id).collect();
    let mut kept = kept_whole(backups, config, cluster_id);
    kept.extend(last_copies(&own).into_iter().map(|it| it.id.as_str()));
    kept
}

/// Returns a backup that is kept only for its last copies, without the data of the other jobs.
pub(crate) fn thinned(backup: &Manifest, newest: &Manifest) -> Manifest {
    let is_data =
        |it: &Item| matches!(it.kind, Kind::Volume | Kind::Dump) && !it.snapshot.is_empty();
    let is_released = |old: &Item| {
        newest.saved().any(|it| it.kind == Kind::Node && it.node_name == old.node_name)
            && newest.items.iter().all(|it| it.name != old.name || it.has_cause(Cause::Accepted))
            && !old.jobs.is_empty()
            && newest.items.iter().all(|it| {
                it.has_cause(Cause::Accepted) || !it.jobs.iter().any(|job| old.jobs.contains(job))
            })
    };
    let lives_on = |old: &Item| is_released(old) || newest.saved().any(|it| it.is_same(old));
    let last = backup.items.iter().filter(|it| is_data(it) && !lives_on(it));
    let needed: BTreeSet<_> = last.flat_map(|it| &it.jobs).collect();
    let mut thinned = backup.clone();
    for item in thinned.items.iter_mut().filter(|it| is_data(it) && lives_on(it)) {
        let is_needed = |job| needed.contains(job) || !(newest.defines(job) || is_released(item));
        if !(item.writers().any(is_needed)
            || (!item.jobs.is_empty() && item.jobs.iter().all(is_needed)))
        {
            (item.status, item.reason, item.snapshot) =
                (Status::Failed, EXPIRED.to_owned(), String::new());
        }
    }
    thinned
}

/// Returns the IDs of the backups with the last copy of deleted data whose name is in use again, as after
/// a new installation, and of those that record the deletion.
pub(crate) fn before_reuse(backups: &[Manifest], newest: &Manifest) -> Vec<String> {
    let mut found = Vec::new();
    for item in newest.saved() {
        let mut deletion = None;
        for backup in backups.iter().filter(|it| it.cluster_id == newest.cluster_id) {
            if backup.saved().any(|it| it.is_same(item)) {
                found.extend(deletion.take().into_iter().flat_map(|id| [id, &backup.id]).cloned());
            } else if newest.started - backup.started < REPLACED_SECONDS
                && backup.items.iter().any(|it| it.is_same(item) && it.is_retired())
            {
                deletion.get_or_insert(&backup.id);
            }
        }
    }
    found
}

/// Like [`kept`], without the backups that only hold last copies.
pub(crate) fn kept_whole<'a>(
    backups: &'a [Manifest],
    config: &BackupConfig,
    cluster_id: &str,
) -> BTreeSet<&'a str> {
    let (own, mut kept): (Vec<&Manifest>, Vec<&Manifest>) =
        backups.iter().partition(|backup| backup.cluster_id == cluster_id);
    let count = |count: u32| usize::try_from(count).unwrap_or(usize::MAX);
    kept.extend(own.iter().take(count(config.keep_last.max(1))));
    kept.extend(own.iter().find(|backup| backup.is_complete()));
    // After a wrong clock, the newest backup may not have the latest date.
    kept.extend(own.iter().rev().filter(|it| it.is_complete()).max_by_key(|it| it.index));

    let zone = settings::zone(config);
    let date = |backup: &Manifest| {
        zone.to_datetime(jiff::Timestamp::from_second(backup.started).unwrap_or_default()).date()
    };
    let rules: [(u32, Period); 3] = [
        (config.keep_daily, |date| (date.year(), date.day_of_year())),
        (config.keep_weekly, |date| {
            let week = date.iso_week_date();
            (week.year(), week.week().into())
        }),
        (config.keep_monthly, |date| (date.year(), date.month().into())),
    ];
    for (periods, period) in rules {
        let groups = own.chunk_by(|a, b| period(date(a)) == period(date(b)));
        for group in groups.take(count(periods)) {
            kept.extend(group.iter().find(|it| it.is_complete()).or_else(|| group.first()));
        }
    }

    kept.into_iter().map(|backup| backup.id.as_str()).collect()
}

/// Returns the backups with the last copy of an item that the newest backup failed to save.
fn last_copies<'a>(backups: &[&'a Manifest]) -> Vec<&'a Manifest> {
    let Some(newest) = backups.first() else { return Vec::new() };
    let is_lacking = |item: &&Item| {
        item.status == Status::Failed
            || item.has_cause(Cause::IdleNode)
            || item.is_absent()
            || item.is_uncovered()
            || item.is_retired()
    };
    let lacking: Vec<&Item> = newest.items.iter().filter(is_lacking).collect();
    let is_unreachable = |item: &Item| {
        // The servers garbage-collect a node that stays down.
        let is_node_gone = newest.items.iter().all(|it| it.node_name != item.node_name);
        (is_node_gone && item.kind != Kind::Node)
            || lacking.iter().any(|it| it.kind == Kind::Node && it.node_name == item.node_name)
    };
    // If the last copy has lost files, the last whole one is kept too.
    let last_copy = |item: &Item, later: &Manifest| {
        [false, true].map(|may_be_damaged| {
            let fits = |copy: &Item| may_be_damaged || copy.status == Status::Saved;
            backups.iter().find(|backup| backup.copy_of(item, later).is_some_and(fits)).copied()
        })
    };
    let mut kept: Vec<_> =
        lacking.iter().flat_map(|item| last_copy(item, newest)).flatten().collect();
    for job in newest.saved().flat_map(|item| &item.jobs) {
        kept.extend(backups.iter().find(|backup| backup.defines(job)));
    }
    let mut seen = Vec::<&Item>::new();
    for backup in backups {
        for item in backup.items.iter().filter(|item| is_unreachable(item)) {
            if !seen.iter().any(|newer| newer.is_same(item)) {
                seen.push(item);
                let [whole, copy] = last_copy(item, backup);
                // Only `backup` links the item to a copy from the node that it was moved from.
                let is_link = copy.is_some_and(|it| it.copies().all(|old| !old.is_same(item)));
                kept.extend(copy.into_iter().chain(whole).chain(is_link.then_some(*backup)));
            }
        }
    }
    kept
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    /// Noon on Thursday, 2026-01-01.
    const START: i64 = 1_767_268_800;

    /// Returns a backup of the volume `data` on a node, which may have been unreachable.
    fn backup(hour: i64, is_reachable: bool) -> Manifest {
        let node = Item { kind: Kind::Node, node_name: "a".into(), ..Item::default() };
        let volume =
            Item { kind: Kind::Volume, name: "data".into(), status: Status::Saved, ..node.clone() };
        let items = vec![if is_reachable { volume } else { node }];
        let (id, started) = (hour.to_string(), START + hour * 3600);
        Manifest { id, started, items, ..Manifest::default() }
    }

    fn kept_days(backups: &[Manifest]) -> Vec<i64> {
        let kept = kept(backups, &settings::defaults("UTC"), "");
        let kept = backups.iter().filter(|backup| kept.contains(backup.id.as_str()));
        kept.map(|backup| (backup.started - START) / 86_400).collect()
    }

    #[test]
    fn a_year_of_nightly_backups_thins_out() {
        let backups: Vec<_> = (0..365).rev().map(|day| backup(day * 24, true)).collect();
        let expected = [364, 363, 362, 361, 360, 359, 358, 353, 346, 333, 303, 272, 242, 211];
        assert_eq!(kept_days(&backups), expected);
    }

    #[test]
    fn the_last_copy_of_an_unreachable_node_is_kept_although_no_backup_is_complete() {
        let mut backups: Vec<_> = (0..365).rev().map(|day| backup(day * 24, day < 10)).collect();
        for backup in &mut backups {
            backup.items.push(Item { name: "broken".into(), ..Item::default() });
        }
        assert_eq!(kept_days(&backups).last(), Some(&9));
        for backup in &mut backups[..100] {
            backup.items.remove(0);
        }
        assert_eq!(kept_days(&backups).last(), Some(&9));
    }

    #[test]
    fn the_last_copy_of_a_path_that_has_vanished_is_kept() {
        let mut backups: Vec<_> = (0..365).rev().map(|day| backup(day * 24, true)).collect();
        for item in backups[..355].iter_mut().flat_map(|backup| &mut backup.items) {
            (item.status, item.reason) = (Status::Skipped, crate::manifest::ABSENT.into());
        }
        assert_eq!(kept_days(&backups).last(), Some(&9));
    }

    #[test]
    fn backups_of_another_cluster_are_kept() {
        let backups: Vec<_> = (0..10).rev().map(|hour| backup(hour, true)).collect();
        assert_eq!(kept(&backups, &settings::defaults("UTC"), "").len(), 3);
        assert_eq!(kept(&backups, &settings::defaults("UTC"), "new").len(), 10);
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(30), ..Default::default() })]

        #[test]
        fn the_newest_and_the_last_good_backup_are_kept_and_a_second_prune_removes_nothing(
            runs in prop::collection::btree_map(0..5000_i64, any::<bool>(), 1..60),
            [keep_last, keep_daily, keep_weekly, keep_monthly] in [0..4_u32, 0..4, 0..4, 0..4],
        ) {
            let defaults = settings::defaults("UTC");
            let config = BackupConfig { keep_last, keep_daily, keep_weekly, keep_monthly, ..defaults };
            let backups: Vec<_> = runs.iter().rev().map(|(hour, ok)| backup(*hour, *ok)).collect();
            let first = kept(&backups, &config, "");
            let is_kept = |backup: &&Manifest| first.contains(backup.id.as_str());
            prop_assert!(is_kept(&&backups[0]));
            prop_assert!(backups.iter().find(|it| it.is_complete()).is_none_or(|it| is_kept(&it)));
            let rest: Vec<_> = backups.iter().filter(is_kept).cloned().collect();
            prop_assert_eq!(&kept(&rest, &config, ""), &first);
        }
    }
}
