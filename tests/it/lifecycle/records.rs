//! Reads the apps' records from a directory, wherever it is: a volume, a trash entry or a restored
//! backup. A file's name identifies its store.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use super::apps::{Kind, STORES, Store, store};

/// Each record has the name of its store, and a number that is never used again.
pub(super) type Records = BTreeSet<(&'static str, u32)>;

pub(super) fn entries(dir: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path())
}

/// Returns the records at or below `path`, except in stead's own directories.
pub(super) fn read(path: &Path) -> Records {
    if path.is_dir() {
        let is_own = |it: &PathBuf| it.file_name().unwrap().to_string_lossy().contains("stead-");
        return entries(path).filter(|it| !is_own(it)).flat_map(|it| read(&it)).collect();
    }
    let name = path.file_name().unwrap().to_string_lossy();
    let (owner, numbers) = match name.rsplit_once('.') {
        Some((name, "records")) => (store(name), read_text(path)),
        Some((name, "db")) => (store(name), read_database(path)),
        Some((_, "dump")) => {
            (STORES.iter().find(|it| it.kind == Kind::Dumped).unwrap(), read_text(path))
        }
        _ => return Records::new(),
    };
    numbers.into_iter().map(|number| (owner.name(), number)).collect()
}

/// Skips records that a full disk has truncated.
fn read_text(path: &Path) -> Vec<u32> {
    let text = fs::read_to_string(path).unwrap_or_default();
    text.split('<').filter_map(|it| it.split_once('>')?.0.parse().ok()).collect()
}

/// Opens a copy, because recovery from the journal changes the files.
fn read_database(path: &Path) -> Vec<u32> {
    let dir = tempfile::tempdir().unwrap();
    for extension in ["db", "db-journal"] {
        drop(fs::copy(path.with_extension(extension), dir.path().join(extension)));
    }
    let database = rusqlite::Connection::open(dir.path().join("db")).unwrap();
    let verdict = database.query_row("pragma integrity_check", [], |it| it.get::<_, String>(0));
    assert_eq!(verdict.ok().as_deref(), Some("ok"), "damaged database: {}", path.display());
    let Ok(mut query) = database.prepare("select n from records") else { return Vec::new() };
    query.query_map([], |row| row.get::<_, u32>(0)).unwrap().map(Result::unwrap).collect()
}

/// Returns the records of the stores that satisfy `is_selected`.
pub(super) fn select(records: &Records, is_selected: impl Fn(&Store) -> bool) -> Records {
    let of = |it: &Store| records.range((it.name(), 0)..=(it.name(), u32::MAX));
    STORES.iter().filter(|it| is_selected(it)).flat_map(of).copied().collect()
}

/// Panics with `violation` unless `found` has all of `expected`.
#[track_caller]
pub(super) fn assert_within(expected: &Records, found: &Records, violation: &str) {
    let ignored: String = super::setting("IGNORE").unwrap_or_default();
    let missing = select(&(expected - found), |it| !ignored.contains(it.name()));
    let describe = |store: &Store| {
        let own = select(&missing, |it| it.target == store.target);
        let (first, last) = (own.first()?.1, own.last()?.1);
        Some(format!("{} of {} ({first} to {last})", own.len(), store.name()))
    };
    let stores: Vec<String> = STORES.iter().filter_map(describe).collect();
    assert!(stores.is_empty(), "{violation}: {}", stores.join(", "));
}
