use std::collections::BTreeMap;
use std::os::unix::fs::{FileExt as _, PermissionsExt as _, symlink};

use nix::sys::stat::Mode;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;

/// Describes each entry: its metadata, its content and the first path with its inode.
fn describe(root: &Path) -> BTreeMap<PathBuf, String> {
    let (mut found, mut inodes) = (BTreeMap::new(), HashMap::new());
    let mut pending = vec![root.to_owned()];
    while let Some(path) = pending.pop() {
        let (meta, name) = (path.symlink_metadata().unwrap(), path.strip_prefix(root).unwrap());
        if meta.is_dir() {
            pending.extend(fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
            pending.sort();
        }
        let content = meta.is_file().then(|| fs::read(&path).unwrap());
        let first = meta
            .is_file()
            .then(|| inodes.entry(meta.ino()).or_insert_with(|| name.to_owned()).clone());
        let link = fs::read_link(&path).ok();
        let attribute = xattr::get(&path, "user.a").ok().flatten();
        let (mode, time) = (meta.mode(), meta.modified().unwrap());
        let text = format!("{mode:o} {time:?} {content:?} {link:?} {first:?} {attribute:?}");
        found.insert(name.to_owned(), text);
    }
    found
}

fn change(root: &Path, (kind, one, other): (u8, usize, usize)) {
    const NAMES: [&str; 6] = ["a", "b", "c", "a/x", "b/x", "a/x/y"];
    let (path, second) = (root.join(NAMES[one]), root.join(NAMES[other]));
    // Many changes do not apply to the current tree.
    drop(match kind {
        0 | 1 => fs::write(path, NAMES[other]),
        2 => fs::create_dir_all(path),
        3 => fs::rename(path, second),
        4 => fs::hard_link(path, second),
        5 => symlink("/nonexistent/target", path),
        6 => fs::remove_file(&path).or_else(|_| fs::remove_dir_all(&path)),
        7 => xattr::set(path, "user.a", NAMES[other].as_bytes()),
        8 => xattr::remove(path, "user.a"),
        _ => fs::set_permissions(path, fs::Permissions::from_mode(0o4750)),
    });
}

fn directories() -> (tempfile::TempDir, PathBuf, PathBuf) {
    let dir = tempfile::tempdir().unwrap();
    let [from, to] = ["from", "to"].map(|name| dir.path().canonicalize().unwrap().join(name));
    fs::create_dir(&from).unwrap();
    (dir, from, to)
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 48, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Default::default()
    })]

    #[test]
    fn each_pass_makes_the_trees_equal(
        rounds in prop::collection::vec(prop::collection::vec((0..10_u8, 0..6_usize, 0..6_usize), 0..16), 3),
    ) {
        let (_dir, from, to) = directories();
        let mut mirror = Mirror::open(&from, &to, Vec::new()).unwrap();
        for changes in rounds {
            for one in changes {
                change(&from, one);
            }
            mirror.pass(false, &mut |_| Ok(())).unwrap();
            prop_assert_eq!(describe(&from), describe(&to));
        }
    }
}

#[test]
fn holes_and_kept_paths_stay_and_symlinks_are_not_followed() {
    let (dir, from, to) = directories();
    let outside = dir.path().join("outside");
    for path in [&outside, &from.join("d"), &from.join("x/cache"), &to.join("y/cache")] {
        fs::create_dir_all(path).unwrap();
    }
    fs::write(outside.join("file"), "outside").unwrap();
    fs::write(from.join("d/file"), "inside").unwrap();
    symlink(&outside, to.join("d")).unwrap();
    symlink(outside.join("file"), from.join("link")).unwrap();
    nix::unistd::mkfifo(&from.join("fifo"), Mode::S_IRWXU).unwrap();
    File::create(from.join("sparse")).unwrap().write_all_at(b"end", 1 << 30).unwrap();
    let before = describe(&outside);
    let mut mirror = Mirror::open(&from, &to, vec!["x/cache".into(), "y/cache".into()]).unwrap();
    for is_last in [false, true] {
        mirror.pass(is_last, &mut |_| Ok(())).unwrap();
    }
    assert_eq!(describe(&outside), before);
    assert_eq!(fs::read(to.join("d/file")).unwrap(), b"inside");
    assert!(to.join("y/cache").exists() && !to.join("x/cache").exists());
    assert!(to.join("fifo").metadata().unwrap().file_type().is_fifo());
    let sparse = to.join("sparse").metadata().unwrap();
    assert!(sparse.len() == (1 << 30) + 3 && sparse.blocks() < 1 << 12);
}

#[test]
fn a_settled_file_is_read_again_only_after_a_change() {
    let (_dir, from, to) = directories();
    fs::write(from.join("file"), "one").unwrap();
    let mut mirror = Mirror::open(&from, &to, Vec::new()).unwrap();
    let read = |mirror: &mut Mirror| {
        let mut total = 0;
        let mut count = |bytes| {
            total += bytes;
            Ok(())
        };
        mirror.pass(true, &mut count).unwrap();
        total
    };
    assert_eq!([read(&mut mirror), read(&mut mirror)], [3, 3]);
    let meta = from.join("file").metadata().unwrap();
    for (seconds, expected) in [(meta.ctime(), 0), (meta.ctime() - 1, 3)] {
        for origin in mirror.origins.values_mut() {
            origin.settled = Some((seconds, meta.ctime_nsec()));
        }
        assert_eq!(read(&mut mirror), expected);
    }
}
