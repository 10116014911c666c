//! Transfers between two directories of this host.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::{FileExt as _, MetadataExt as _, PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};

use proptest::prelude::*;
use stead_sys::tree::Shape;
use tempfile::TempDir;

use crate::message::Message;
use crate::receiver::Receiver;
use crate::record::Record;
use crate::sender::Sender;

struct Pair {
    _dir: TempDir,
    from: PathBuf,
    to: PathBuf,
    sender: Sender,
    receiver: Receiver,
}

impl Pair {
    fn new(create: fn(&Path)) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let [from, to] = ["from", "to"].map(|name| dir.path().canonicalize().unwrap().join(name));
        create(&from);
        create(&to);
        let sender = Sender::open(std::slice::from_ref(&from)).unwrap();
        let receiver = Receiver::open(std::slice::from_ref(&to)).unwrap();
        Self { _dir: dir, from, to, sender, receiver }
    }

    fn of_directories() -> Self {
        Self::new(|path| fs::create_dir(path).unwrap())
    }

    /// Runs a pass, checks the copy, and returns the bytes that were sent.
    fn sync(&mut self) -> u64 {
        let mut emit = |message| match message {
            Message::Records(records) => self.receiver.apply(&records),
            Message::Control(_) => Ok(()),
        };
        let sent = self.sender.pass(false, &mut emit).unwrap().sent;
        assert_eq!(describe(&self.to), describe(&self.from));
        assert_eq!(self.receiver.verify().unwrap(), self.sender.verify().unwrap());
        sent
    }
}

/// Describes a tree without the code under test.
pub(crate) fn describe(root: &Path) -> Vec<String> {
    let (mut pending, mut found) = (vec![root.to_owned()], BTreeMap::new());
    while let Some(path) = pending.pop() {
        let meta = fs::symlink_metadata(&path).unwrap();
        if meta.is_dir() {
            pending.extend(fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
        }
        found.insert(path, meta);
    }
    let line = |(path, meta): (&PathBuf, &fs::Metadata)| {
        let first = found.iter().find(|(_, other)| other.ino() == meta.ino()).unwrap().0;
        let names = [path, first].map(|path| path.strip_prefix(root).unwrap());
        let content = meta.is_file().then(|| blake3::hash(&fs::read(path).unwrap()));
        let value = |name| (xattr::get(path, &name).unwrap(), name);
        let mut extended: Vec<_> = xattr::list(path).unwrap().map(value).collect();
        extended.sort();
        let inode = (meta.mode(), meta.uid(), meta.gid(), meta.mtime(), meta.mtime_nsec());
        format!("{names:?} {inode:?} {content:?} {:?} {extended:?}", fs::read_link(path).ok())
    };
    found.iter().map(line).collect()
}

pub(crate) fn noise(seed: u8, length: usize) -> Vec<u8> {
    let mut data = vec![0; length];
    blake3::Hasher::new().update(&[seed]).finalize_xof().fill(&mut data);
    data
}

pub(crate) fn open(path: &Path) -> std::io::Result<File> {
    File::options().write(true).create(true).truncate(false).open(path)
}

#[test]
fn a_new_name_after_a_pass_counts_as_a_write() {
    let mut pair = Pair::of_directories();
    let dir = pair.from.join("dir");
    fs::create_dir(&dir).unwrap();
    fs::write(dir.join("old"), "text").unwrap();
    pair.sync();
    pair.sender.check_unwritten().unwrap();
    let modified = || dir.metadata().unwrap().modified().unwrap();
    let before = modified();
    // Timestamps are coarse.
    while modified() == before {
        drop(fs::remove_file(dir.join("new")));
        fs::write(dir.join("new"), "text").unwrap();
    }
    assert!(pair.sender.check_unwritten().unwrap_err().to_string().contains("from/dir"));
    pair.sync();
    pair.sender.check_unwritten().unwrap();
}

#[test]
fn attributes_links_and_holes_are_preserved() {
    let mut pair = Pair::of_directories();
    let at = |name: &str| pair.from.join(name);
    fs::create_dir(at("dir")).unwrap();
    fs::write(at("dir/file\n\u{1b}"), "text").unwrap();
    fs::hard_link(at("dir/file\n\u{1b}"), at("link")).unwrap();
    symlink("/etc/passwd", at("symlink")).unwrap();
    nix::unistd::mkfifo(&at("fifo"), nix::sys::stat::Mode::S_IRWXU).unwrap();
    if nix::unistd::geteuid().is_root() {
        for name in ["dir", "link", "symlink", ""] {
            std::os::unix::fs::lchown(at(name), Some(70), Some(71)).unwrap();
        }
        xattr::set(at("link"), "trusted.a", b"\0\xff").unwrap();
    }
    fs::set_permissions(at("link"), fs::Permissions::from_mode(0o4751)).unwrap();
    let sparse = open(&at("sparse")).unwrap();
    sparse.write_all_at(b"middle", 9 << 20).unwrap();
    sparse.set_len(20 << 20).unwrap();
    assert!(pair.sync() < 100_000);
    assert!(fs::metadata(pair.to.join("sparse")).unwrap().blocks() <= 16);
}

#[test]
fn a_later_pass_sends_only_changed_blocks_even_after_a_rename() {
    let mut pair = Pair::of_directories();
    fs::create_dir(pair.from.join("a")).unwrap();
    fs::write(pair.from.join("a/table"), noise(1, 5 << 20)).unwrap();
    assert!(pair.sync() > 5 << 20);
    fs::rename(pair.from.join("a"), pair.from.join("b")).unwrap();
    open(&pair.from.join("b/table")).unwrap().write_all_at(b"row", 3 << 20).unwrap();
    assert!(pair.sync() < 10_000);
}

#[test]
fn a_single_file_follows_its_replacement() {
    let mut pair = Pair::new(|path| fs::write(path, "").unwrap());
    fs::write(&pair.from, noise(1, 200_000)).unwrap();
    pair.sync();
    let new = pair.from.with_extension("new");
    open(&new).unwrap().write_all_at(b"end", 300_000).unwrap();
    fs::rename(new, &pair.from).unwrap();
    pair.sync();
}

#[test]
fn a_change_on_either_side_after_the_last_pass_is_detected() {
    let mut pair = Pair::of_directories();
    fs::write(pair.from.join("file"), "before").unwrap();
    pair.sync();
    let damage = |path: &Path| {
        let meta = fs::metadata(path).unwrap();
        while fs::metadata(path).unwrap().ctime_nsec() == meta.ctime_nsec() {
            fs::write(path, "after!").unwrap();
        }
        open(path).unwrap().set_modified(meta.modified().unwrap()).unwrap();
    };
    damage(&pair.to.join("file"));
    assert_ne!(pair.receiver.verify().unwrap(), pair.sender.verify().unwrap());
    damage(&pair.from.join("file"));
    assert!(pair.sender.verify().unwrap_err().to_string().contains("file: it changed"));
}

#[test]
fn records_cannot_reach_outside_the_tree() {
    let mut pair = Pair::of_directories();
    fs::write(pair.from.join("kept"), "kept").unwrap();
    symlink(&pair.from, pair.to.join("dir")).unwrap();
    symlink(pair.from.join("kept"), pair.to.join("file")).unwrap();
    let absolute = pair.from.join("kept");
    for record in [
        Record::Remove(Path::new("../from/kept")),
        Record::Remove(&absolute),
        Record::Remove(Path::new("dir/kept")),
        Record::Create(Path::new("dir/new"), Shape::File),
        Record::Link { path: Path::new("new"), existing: Path::new("dir/kept") },
        Record::Open { path: Path::new("file"), size: 0, is_sparse: false },
        Record::Write(0, b"x"),
    ] {
        let mut bytes = Vec::new();
        record.encode(&mut bytes);
        assert!(pair.receiver.apply(&bytes).is_err(), "{record:?}");
    }
    assert_eq!(fs::read_dir(&pair.from).unwrap().count(), 1);
    assert_eq!(fs::read(absolute).unwrap(), b"kept");
}

/// Changes a tree. Most combinations fail, for example because a parent is missing.
pub(crate) fn change(
    root: &Path,
    (kind, one, other, size): (u8, usize, usize, usize),
) -> std::io::Result<()> {
    const NAMES: [&str; 7] = ["a", "b", "c", "a/a", "a/b", "b/a", "a/a/a"];
    let (one, other, offset) = (root.join(NAMES[one]), root.join(NAMES[other]), size as u64);
    match kind {
        0 => fs::create_dir(one),
        1 => fs::write(one, noise(1, size)),
        2 => open(&one)?.write_all_at(&noise(2, size % 5000), offset),
        3 => open(&one)?.write_all_at(&vec![0; size], offset / 2),
        4 => open(&one)?.set_len(offset),
        5 => open(&one).and_then(|file| file.set_len(0).and_then(|()| file.set_len(offset))),
        6 => fs::rename(one, other),
        7 => fs::hard_link(one, other),
        8 => symlink(format!("missing/{size}"), one),
        9 => xattr::set(one, "user.a", &size.to_be_bytes()),
        10 => xattr::remove(one, "user.a"),
        _ => fs::remove_file(&one).or_else(|_| fs::remove_dir_all(&one)),
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 48,
        failure_persistence: None,
        rng_seed: proptest::test_runner::RngSeed::Fixed(1),
        ..ProptestConfig::default()
    })]

    #[test]
    fn every_pass_makes_the_trees_equal(
        rounds in prop::collection::vec(
            prop::collection::vec((0..12_u8, 0..7_usize, 0..7_usize, 0..200_000_usize), 0..16),
            1..5,
        ),
    ) {
        let mut pair = Pair::of_directories();
        for changes in rounds {
            for one in changes {
                drop(change(&pair.from, one));
            }
            pair.sync();
        }
    }

    #[test]
    fn damaged_records_do_not_cause_a_panic(at in 0..60_usize, byte: u8, length in 0..60_usize) {
        let mut bytes = Vec::new();
        Record::Link { path: Path::new("a/b"), existing: Path::new("c") }.encode(&mut bytes);
        Record::Write(1, &[7; 30]).encode(&mut bytes);
        bytes[at] = byte;
        crate::fuzz(&bytes);
        crate::fuzz(&bytes[..length]);
    }
}

#[test]
fn damage_to_one_of_many_small_files_is_found() {
    for damaged in [None, Some("0"), Some("99")] {
        let mut pair = Pair::of_directories();
        (0..200).for_each(|it| fs::write(pair.from.join(it.to_string()), noise(it, 100)).unwrap());
        let mut emit = |message| match message {
            Message::Records(records) => pair.receiver.apply(&records),
            Message::Control(_) => Ok(()),
        };
        pair.sender.pass(false, &mut emit).unwrap();
        if let Some(file) = damaged.map(|it| open(&pair.to.join(it)).unwrap()) {
            let modified = file.metadata().unwrap().modified().unwrap();
            file.write_all_at(b"damage", 0).unwrap();
            file.set_modified(modified).unwrap();
        }
        let is_equal = pair.receiver.verify().unwrap() == pair.sender.verify().unwrap();
        assert_eq!(is_equal, damaged.is_none());
    }
}
