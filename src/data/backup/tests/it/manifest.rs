//! The tags and totals of a backup.

use stead_backup::manifest::{self, Item, Kind, Manifest, Status};

use crate::item;

#[test]
fn only_a_snapshot_with_both_tags_belongs_to_a_backup() {
    let tags = manifest::tags("b1", Kind::Volume.as_str());
    assert_eq!(tags, ["stead", "backup:b1", "kind:volume"]);
    assert_eq!(manifest::backup_id(&tags), Some("b1"));
    assert_eq!(manifest::backup_id(&tags[..1]), None);
    assert_eq!(manifest::backup_id(&tags[1..]), None);
}

#[test]
fn only_saved_items_count_and_only_failed_ones_make_a_backup_incomplete() {
    let sized =
        |status| Item { size_bytes: 5, added_bytes: 2, ..item(Kind::Volume, "v", "a", status) };
    let items = [Status::Saved, Status::Saved, Status::Skipped].map(sized).into();
    let mut backup = Manifest { items, ..Manifest::default() };
    assert!(backup.is_complete());
    backup.items.push(sized(Status::Failed));
    assert!(!backup.is_complete());
    assert_eq!((backup.size_bytes(), backup.added_bytes()), (10, 4));
    let statuses: Vec<_> = backup.items.iter().map(|item| item.status.as_str()).collect();
    assert_eq!(statuses, ["saved", "saved", "skipped", "failed"]);
}

#[test]
fn an_item_is_found_by_its_kind_only_if_it_was_saved() {
    let items =
        vec![item(Kind::State, "", "", Status::Failed), item(Kind::Jobs, "", "", Status::Saved)];
    let backup = Manifest { items, ..Manifest::default() };
    assert_eq!(
        [Kind::State, Kind::Jobs].map(|kind| backup.find(kind)),
        [None, Some(&backup.items[1])]
    );
}

#[test]
fn a_missing_path_is_not_an_intended_skip() {
    assert!(manifest::is_intended_skip(manifest::DUMPED));
    assert!(!manifest::is_intended_skip(manifest::ABSENT));
    let skipped = |reason: &str| Item {
        reason: reason.into(),
        ..item(Kind::Volume, "v", "a", Status::Skipped)
    };
    assert!(skipped(manifest::ABSENT).is_absent() && !skipped(manifest::DUMPED).is_absent());
}
