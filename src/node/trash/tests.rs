use proptest::prelude::*;
use tempfile::TempDir;

use super::*;

fn add(trash: &Trash, dir: &Path, name: &str, created: i64) -> Record {
    let source = dir.join("volume");
    fs::create_dir(&source).unwrap();
    fs::write(source.join("file"), name).unwrap();
    let entry = TrashEntry { name: name.to_owned(), created, ..TrashEntry::default() };
    trash.put(&Record { entry, ..Record::default() }, &source, dir).unwrap();
    assert!(!source.exists());
    trash.list().into_iter().find(|it| it.entry.name == name).unwrap()
}

fn open() -> (TempDir, Arc<Trash>) {
    let dir = tempfile::tempdir().unwrap();
    let trash = Trash::new(dir.path());
    (dir, trash)
}

#[test]
fn an_entry_expires_after_seven_days_unless_it_is_held() {
    let (dir, trash) = open();
    let [free, held] = ["free", "held"].map(|name| add(&trash, dir.path(), name, 100));
    for secs in [u64::MAX, 7 * 24 * 3600 - 1, 1] {
        assert!(trash.sweep(i64::MAX) && free.has_data(), "a clock that is ahead deletes nothing");
        trash.age(secs);
    }
    let held = trash.hold(&held.entry.id, "restore").unwrap();
    let (trash, expiry) = (Trash::new(dir.path()), 100 + 7 * 24 * 3600);
    assert!(trash.sweep(expiry - 1));
    assert_eq!(fs::read_to_string(free.data().join("file")).unwrap(), "free");
    assert!(trash.sweep(expiry));
    assert!(trash.remove(&held.entry.id).unwrap_err().to_string().contains("operation restore"));
    assert_eq!(trash.list(), [held]);
    trash.release("restore").unwrap();
    assert!(!trash.sweep(expiry), "an empty trash needs no timer");
    assert_eq!(fs::read_dir(&trash.dir).unwrap().count(), 0);
}

#[test]
fn interrupted_steps_leave_no_entry_and_a_corrupt_record_keeps_its_data() {
    let (dir, trash) = open();
    let [unfilled, partial, corrupt] = ["a", "b", "c"].map(|it| add(&trash, dir.path(), it, 1));
    fs::remove_dir_all(unfilled.data()).unwrap();
    fs::rename(partial.data(), partial.partial()).unwrap();
    fs::write(corrupt.data().with_extension("json"), "{}").unwrap();
    let trash = Trash::new(dir.path());
    assert_eq!(trash.list(), []);
    assert!(!trash.sweep(1));
    assert!(!partial.partial().exists() && corrupt.has_data());
}

#[test]
fn an_entry_returns_with_its_disk() {
    let (dir, trash) = open();
    let [disk, away, file] = ["disk", "away", "file"].map(|name| dir.path().join(name));
    fs::create_dir(&disk).unwrap();
    fs::write(&file, "rows").unwrap();
    trash.put_copy(&Record::default(), &file, Some(&disk)).unwrap();
    fs::rename(&disk, &away).unwrap();
    assert!(trash.sweep(1) && trash.list().is_empty());
    fs::rename(&away, &disk).unwrap();
    assert_eq!(fs::read_to_string(Trash::new(dir.path()).list()[0].data()).unwrap(), "rows");
}

#[test]
fn empty_data_is_kept_only_as_a_snapshot() {
    let (dir, trash) = open();
    let (source, mut record) = (dir.path().join("volume"), Record::default());
    fs::create_dir(&source).unwrap();
    trash.put(&record, &source, dir.path()).unwrap();
    assert!(!trash.exists());
    record.entry.is_snapshot = true;
    for _ in 0..2 {
        trash.put(&record, &source, dir.path()).unwrap();
        assert_eq!(trash.list().len(), 1);
    }
}

#[test]
fn nothing_is_evicted_for_data_that_cannot_fit() {
    let (dir, trash) = open();
    let kept = add(&trash, dir.path(), "kept", 1);
    assert!(!trash.make_room(dir.path(), u64::MAX).unwrap());
    assert_eq!(trash.list(), [kept]);
}

#[test]
fn entries_give_way_by_their_worth_also_after_a_restart() {
    let (dir, trash) = open();
    for (operation, name) in [
        ("delete-1", "a"),
        ("restore", "b"),
        ("only", "c"),
        ("old", "d"),
        ("new", "d"),
        ("failed", "d"),
    ] {
        let (source, is_snapshot) =
            (dir.path().join("file"), matches!(operation, "only" | "old" | "new"));
        let entry = TrashEntry {
            operation: operation.into(),
            name: name.into(),
            is_snapshot,
            ..TrashEntry::default()
        };
        fs::write(&source, "rows").unwrap();
        trash.put(&Record { entry, ..Record::default() }, &source, dir.path()).unwrap();
    }
    trash.mark_leftovers("failed");
    let order = |limit| -> Vec<String> {
        let records = Trash::new(dir.path()).evictable(dir.path(), limit);
        records.into_iter().map(|it| it.entry.operation).collect()
    };
    assert_eq!(order(Worth::Deleted), ["old", "failed", "only", "new", "restore", "delete-1"]);
    assert_eq!(order(Worth::Snapshot), ["old", "failed", "only", "new"]);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(8))]

    #[test]
    fn eviction_takes_the_oldest_free_entries_and_no_more_than_needed(
        entries in prop::collection::vec((1..4_i64, any::<bool>()), 1..6),
        needed in 0..3_usize,
    ) {
        let ((dir, trash), mut free) = (open(), Vec::new());
        for (index, (created, is_held)) in entries.iter().enumerate() {
            let entry = add(&trash, dir.path(), &index.to_string(), *created).entry;
            if *is_held {
                trash.hold(&entry.id, "move").unwrap();
            } else {
                free.push(entry);
            }
        }
        free.sort_by_key(|entry| entry.created);
        free.truncate(needed);
        let evictable = trash.evictable(dir.path(), Worth::Deleted);
        trash.evict_while(&evictable, || trash.evicted().len() < needed);
        let trash = Trash::new(dir.path());
        prop_assert_eq!(trash.list().len(), entries.len() - free.len());
        prop_assert_eq!(trash.evicted(), free);
    }
}

#[test]
fn shared_files_count_once_and_only_if_all_their_links_give_way() {
    let (dir, trash) = open();
    let (file, staged) = (dir.path().join("file"), dir.path().join("staged"));
    let entry = TrashEntry { is_snapshot: true, ..TrashEntry::default() };
    fs::write(&file, vec![1; 1 << 20]).unwrap();
    let link =
        |data: &Path| fs::write(Record::index(data), "").and_then(|()| fs::hard_link(&file, data));
    let record = Record { entry, ..Record::default() };
    for _ in 0..2 {
        trash.put_with(&record, None, link).unwrap();
    }
    assert_eq!(trash.evictable_bytes(dir.path(), Worth::Snapshot), 0);
    fs::remove_file(&file).unwrap();
    assert_eq!(trash.evictable_bytes(dir.path(), Worth::Snapshot) >> 20, 1);
    fs::hard_link(trash.list()[0].data(), &staged).unwrap();
    trash.evict_sharing(&record.entry, &staged);
    assert_eq!(trash.evicted().len(), 2);
    assert!(!disk::usage(&[&staged]).unwrap().is_shared);
}
