//! Merges commits into a working copy that a service changes.

use proptest::collection::btree_map;
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::RngSeed;

use super::*;

type Files = BTreeMap<&'static str, &'static str>;

/// Writes the files that no other file obstructs, and returns them.
fn write(root: &Path, mut files: Files) -> Files {
    files.retain(|path, text| {
        let path = root.join(path);
        fs::create_dir_all(path.parent().unwrap()).and_then(|()| fs::write(path, *text)).is_ok()
    });
    files
}

fn commit(volume: &Entry, files: Files) -> String {
    let dir = tempfile::tempdir().unwrap();
    write(dir.path(), files);
    let digest = Tree::read(dir.path(), &[PathBuf::new()].into()).unwrap().digest;
    if !has_tree(volume, &digest).unwrap() {
        store_tree(volume, &digest, dir.path()).unwrap();
    }
    digest
}

fn files(texts: &'static [&'static str]) -> impl Strategy<Value = Files> {
    btree_map(select(vec!["a", "a/b", "a/b/c", "d", "d/e", "f"]), select(texts), 0..4)
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn a_merge_keeps_written_data_and_its_undo_restores_everything(
        old in files(&["1", "2"]), new in files(&["1", "2", "data"]), data in files(&["data"]),
    ) {
        let dir = tempfile::tempdir_in("/dev/shm").unwrap();
        let (volume, copy) = (Entry::root(dir.path()).unwrap(), dir.path().join(WORKING_COPY));
        let digest = || Tree::read(&copy, &[PathBuf::new()].into()).unwrap().digest;
        merge::apply(&volume, "1", &commit(&volume, old)).unwrap();
        let (data, new) = (write(&copy, data), commit(&volume, new));
        let before = digest();
        for _ in 0..2 {
            merge::apply(&volume, "2", &new).unwrap();
            prop_assert!(!data.is_empty() || digest() == new);
            for path in data.keys() {
                prop_assert_eq!(fs::read_to_string(copy.join(path)).unwrap(), "data");
            }
        }
        prune(&volume, "").unwrap();
        for _ in 0..2 {
            merge::undo(&volume, "2").unwrap();
            prop_assert_eq!(&digest(), &before);
        }
    }
}

#[test]
fn a_symlink_of_a_service_is_a_conflict_until_it_is_removed() {
    let (dir, outside) = (tempfile::tempdir_in("/dev/shm").unwrap(), tempfile::tempdir().unwrap());
    let (volume, link) = (Entry::root(dir.path()).unwrap(), dir.path().join("files/a"));
    merge::apply(&volume, "1", &commit(&volume, Files::new())).unwrap();
    std::os::unix::fs::symlink(outside.path(), &link).unwrap();
    let new = commit(&volume, [("a/b", "1")].into());
    assert!(merge::apply(&volume, "2", &new).unwrap().conflicts.contains(Path::new("a/b")));
    assert!(!outside.path().join("b").exists());
    fs::remove_file(&link).unwrap();
    assert!(merge::apply(&volume, "3", &new).unwrap().conflicts.is_empty());
    assert!(link.join("b").exists());
}
