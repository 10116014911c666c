//! The backups that a prune keeps beyond the configured counts.

use stead_backup::manifest::Kind::{Node, Volume};
use stead_backup::manifest::Status::{Failed, Saved, Skipped};
use stead_backup::manifest::{Item, Manifest};
use stead_backup::{retention, settings};
use stead_view::BackupConfig;

use crate::item;

/// Returns the positions of the kept backups, newest first, if the settings keep only the last one.
/// No backup is complete.
fn kept(backups: &[Vec<Item>]) -> String {
    let backup = |(position, items): (usize, &Vec<Item>)| {
        let items = [items.as_slice(), &[item(Volume, "broken", "z", Failed)]].concat();
        Manifest { id: position.to_string(), items, ..Manifest::default() }
    };
    let backups: Vec<_> = backups.iter().enumerate().map(backup).collect();
    let defaults = settings::defaults("UTC");
    let config =
        BackupConfig { keep_last: 1, keep_daily: 0, keep_weekly: 0, keep_monthly: 0, ..defaults };
    retention::kept(&backups, &config, "").into_iter().collect()
}

#[test]
fn each_failing_volume_keeps_its_own_last_copy() {
    let volumes = |x, y| vec![item(Volume, "x", "a", x), item(Volume, "y", "a", y)];
    let backups = [
        volumes(Failed, Failed),
        volumes(Saved, Failed),
        volumes(Saved, Failed),
        volumes(Saved, Saved),
        volumes(Saved, Saved),
    ];
    assert_eq!(kept(&backups), "013");
}

#[test]
fn a_volume_that_is_unlisted_or_excluded_expires() {
    for newest in [
        vec![item(Node, "", "a", Saved)],
        vec![item(Volume, "x", "a", Skipped)],
        vec![item(Volume, "other", "a", Failed)],
        vec![item(Node, "", "a", Saved), item(Node, "", "b", Failed)],
    ] {
        assert_eq!(kept(&[newest.clone(), vec![item(Volume, "x", "a", Saved)]]), "0", "{newest:?}");
    }
}

#[test]
fn a_node_that_is_gone_keeps_the_last_copy_of_its_volumes_only() {
    let backups = [vec![], vec![item(Node, "", "a", Saved)], vec![item(Volume, "x", "a", Saved)]];
    assert_eq!(kept(&backups), "02");
}
