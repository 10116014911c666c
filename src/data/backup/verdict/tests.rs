use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use stead_sys::file_system::FileSystem;
use stead_view::BackupConfig;

use super::*;
use crate::manifest::JobRef;
use crate::{retention, settings};

/// The backups so far, newest first.
#[derive(Default)]
struct Runs {
    backups: Vec<Document>,
    installation: u8,
    missing_disk: Option<String>,
}

fn saved(node: &str, path: &str, size_bytes: u64) -> Item {
    Item {
        name: path.into(),
        host_path: path.into(),
        node_id: node.into(),
        node_name: node.into(),
        jobs: vec![JobRef::default()],
        status: Status::Saved,
        snapshot: "1".into(),
        size_bytes,
        ..Item::default()
    }
}

fn absent(node: &str, path: &str) -> Item {
    let (status, snapshot) = (Status::Skipped, String::new());
    Item { status, snapshot, reason: ABSENT.into(), ..saved(node, path, 0) }
}

impl Runs {
    /// Judges a backup of items with their mount points, and returns whether it is good.
    fn run(&mut self, items: &[(Item, &str)]) -> bool {
        let mut backup = Document::default();
        backup.manifest.id = self.backups.len().to_string();
        for (item, point) in items {
            backup.manifest.items.push(item.clone());
            backup.details.places.push(Place {
                node_id: item.node_id.clone(),
                host_path: item.host_path.clone(),
                file_system: FileSystem { mount_point: point.into(), kind: "ext4".into() },
                installation: format!("{}{}", item.node_id, self.installation),
                parents: Vec::new(),
                links: Vec::new(),
                own: None,
                missing_disk: self.missing_disk.clone(),
                other_disk: None,
                newly_excluded_bytes: 0,
            });
        }
        judge(&mut backup, &self.backups.iter().map(Past::from).collect::<Vec<_>>());
        self.backups.insert(0, backup);
        !self.backups[0].manifest.is_partial()
    }

    fn accept(&mut self) {
        let newest = Past::from(&self.backups[0]);
        let accepted = newest.manifest.items.iter().find_map(|item| acceptance(newest, item));
        self.backups.insert(0, accepted.unwrap());
    }

    /// Keeps as few backups as possible, as if another item had failed in each.
    fn prune(&mut self) {
        let mut all: Vec<_> = self.backups.iter().map(|it| it.manifest.clone()).collect();
        for backup in &mut all {
            backup.items.push(Item::default());
        }
        let usual = settings::defaults("UTC");
        let config =
            BackupConfig { keep_last: 1, keep_daily: 0, keep_weekly: 0, keep_monthly: 0, ..usual };
        let kept = retention::kept(&all, &config, "");
        self.backups.retain(|it| kept.contains(it.manifest.id.as_str()));
        for (age, backup) in self.backups.iter_mut().rev().enumerate() {
            backup.manifest.id = age.to_string();
        }
    }
}

#[test]
fn a_missing_disk_or_path_fails_until_it_is_accepted() {
    let disk = || vec![(saved("a", "/d", 4 << 20), "/d")];
    let outer = Item { excluded: vec!["m".into()], ..saved("a", "/d", 9) };
    for (good, bad) in [
        (disk(), (saved("a", "/d", 4 << 20), "/")),
        (disk(), (absent("a", "/d"), "/")),
        (vec![(outer, "/"), (saved("a", "/d/m", 9), "/d/m")], (saved("a", "/d", 9), "/")),
    ] {
        let (mut runs, bad) = (Runs::default(), [bad]);
        assert!(runs.run(&good));
        for _ in 0..3 {
            assert!(!runs.run(&bad), "{bad:?}");
            runs.prune();
        }
        runs.accept();
        assert!(runs.run(&bad) && runs.run(&bad), "{bad:?}");
        assert!(runs.run(&good) && !runs.run(&bad), "{bad:?}");
    }
}

#[test]
fn a_rebuild_an_exclusion_and_a_move_are_no_loss() {
    let mut runs = Runs::default();
    assert!(runs.run(&[(saved("a", "/d", 9000), "/d"), (absent("b", "/d"), "/")]));
    runs.installation += 1;
    assert!(runs.run(&[(saved("a", "/d", 9000), "/")]));
    let smaller = [(Item { excluded: vec!["cache".into()], ..saved("a", "/d", 1) }, "/")];
    assert!(runs.run(&smaller));
    for _ in 0..2 {
        assert!(runs.run(&[(absent("a", "/d"), "/"), (saved("b", "/d", 1), "/")]));
    }
}

#[test]
fn a_disk_that_the_node_misses_fails_the_first_backup_and_that_after_a_rebuild() {
    let mut runs = Runs::default();
    assert!(runs.run(&[(saved("a", "/d", 9000), "/d")]));
    (runs.installation, runs.missing_disk) = (1, Some("the disk is not mounted".into()));
    assert!(!runs.run(&[(saved("a", "/d", 0), "/")]));
    assert!(!runs.run(&[(absent("a", "/d/new"), "/")]));
}

#[test]
fn a_namesake_on_another_node_is_other_data() {
    let mut runs = Runs::default();
    let large = || (saved("a", "/d", 9000), "/");
    assert!(runs.run(&[large()]) && runs.run(&[large(), (saved("b", "/d", 1), "/")]));
    for _ in 0..2 {
        assert!(!runs.run(&[large(), (absent("b", "/d"), "/")]));
        runs.prune();
    }
}

#[test]
fn a_copy_that_has_lost_some_files_is_still_the_basis() {
    let mut runs = Runs::default();
    assert!(runs.run(&[(saved("a", "/d", 9000), "/d")]));
    for _ in 0..3 {
        crate::catalog::mark_lost(&mut runs.backups[0].manifest.items[0], "file");
        assert!(!runs.run(&[(saved("a", "/d", 1), "/")]));
        runs.prune();
    }
}

#[test]
fn a_copy_that_version_0_3_failed_for_its_size_is_good_and_keeps_the_earlier_one() {
    let backup =
        |id: &str, item| Manifest { id: id.into(), items: vec![item], ..Manifest::default() };
    let [small, unmounted] = ["it has 8 bytes, but had 9000 in backup b1", "it was on a disk"]
        .map(|it| fail(&saved("a", "/d", 8), it));
    let mut backups =
        [backup("b3", small), backup("b2", unmounted), backup("b1", saved("a", "/d", 9000))];
    let mut details = std::collections::BTreeMap::new();
    crate::compat::restore_shrunken(&mut backups, &mut details);
    assert_eq!(backups.each_ref().map(Manifest::is_complete), [true, false, true]);
    assert_eq!(details["b3"].doubts[0].backup_id, "b1");
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(41), ..Default::default() })]

    #[test]
    fn a_volume_that_cannot_be_read_keeps_a_copy_across_moves(
        steps in prop::collection::vec(("[abc]", any::<bool>()), 1..20),
    ) {
        let mut runs = Runs::default();
        runs.run(&[(saved("a", "/d", 1), "/")]);
        for (node, has_data) in steps {
            let nodes = ["a", "b", "c"].map(|it| (Item { kind: Kind::Node, ..saved(it, "", 0) }, "/"));
            let status = if has_data { Status::Saved } else { Status::Failed };
            let volume = (Item { status, ..saved(&node, "/d", 1) }, "/");
            prop_assert_eq!(runs.run(&[nodes.as_slice(), &[volume]].concat()), has_data);
            runs.prune();
            prop_assert!(runs.backups.iter().any(|it| it.manifest.size_bytes() == 1));
        }
    }
}
