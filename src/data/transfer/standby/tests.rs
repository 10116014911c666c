//! Transactions between two directories of this host.

use std::fs::{self, File};
use std::os::unix::fs::{FileExt as _, symlink};
use std::path::{Path, PathBuf};
use std::time::Duration;

use proptest::prelude::*;
use stead_sys::tree::Shape;
use tempfile::TempDir;

use super::worker::Worker;
use super::{Command, DATA, Reply, Summary, log, stage};
use crate::message::Frame;
use crate::receiver::Receiver;
use crate::record::{Decoder, Record};
use crate::sender::pass::has_reliable_times;
use crate::tests::{change, describe, noise, open};

struct Pair {
    _dir: TempDir,
    from: PathBuf,
    tree: PathBuf,
    source: Worker,
    standby: Worker,
}

/// Runs a command, and passes its records to `other`. Returns their size.
fn run(worker: &mut Worker, command: Command, other: &mut Worker) -> (usize, Summary) {
    let (mut sent, mut summary) = (0, None);
    let mut emit = |frame: Frame<Reply>| {
        match frame {
            Frame::Records(records) => {
                sent += records.len();
                return other.serve(Frame::Records(records), &mut |_| Ok(()));
            }
            Frame::Control(Reply::Done(done)) => summary = Some(done),
            Frame::Control(reply) => assert_eq!((reply, sent), (Reply::Spooled, 0)),
        }
        Ok(())
    };
    worker.serve(Frame::Control(command), &mut emit).unwrap();
    (sent, summary.unwrap())
}

impl Pair {
    fn new(create: fn(&Path)) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let [from, tree] = ["from", "to"].map(|name| dir.path().canonicalize().unwrap().join(name));
        fs::create_dir(&tree).unwrap();
        create(&from);
        create(&tree.join(DATA));
        let (source, standby) = Default::default();
        let mut pair = Self { _dir: dir, from, tree, source, standby };
        pair.restart();
        pair
    }

    fn of_directories() -> Self {
        Self::new(|path| fs::create_dir(path).unwrap())
    }

    fn on_source(&mut self, command: Command) -> (usize, Summary) {
        run(&mut self.source, command, &mut self.standby)
    }

    fn on_standby(&mut self, command: Command) {
        run(&mut self.standby, command, &mut self.source);
    }

    fn restart(&mut self) {
        (self.source, self.standby) = Default::default();
        self.on_source(Command::Follow(vec![self.from.clone()]));
        self.on_standby(Command::Stage(vec![self.tree.clone()]));
        self.on_standby(Command::List);
    }

    fn copy(&self) -> Vec<String> {
        describe(&self.tree.join(DATA))
    }

    fn prepare(&mut self) -> usize {
        let (sent, summary) = self.on_source(Command::Cut(self.tree.clone()));
        assert_eq!(summary.conflict, None);
        self.on_standby(Command::Prepare);
        sent
    }

    /// Applies only the first records of the log, like a worker that is killed.
    fn apply_part(&self, count: usize) {
        let mut all = Vec::new();
        let mut collect = |records: Vec<u8>| {
            all.extend(records);
            Ok(())
        };
        log::read(&File::open(self.tree.join(stage::REDO)).unwrap(), &mut collect).unwrap();
        let mut receiver = Receiver::open(std::slice::from_ref(&self.tree)).unwrap();
        let mut records = Decoder(&all);
        for record in std::iter::from_fn(|| records.read().unwrap()).take(count) {
            stage::redo(&mut receiver, &record).unwrap();
        }
    }

    fn apply(&mut self) {
        self.on_standby(Command::Apply(vec![self.tree.clone()]));
        assert_eq!(self.copy(), describe(&self.from));
        assert_eq!(fs::read_dir(&self.tree).unwrap().count(), 1);
        self.on_standby(Command::Stage(vec![self.tree.clone()]));
    }

    fn sync(&mut self) -> usize {
        let sent = self.prepare();
        self.apply();
        sent
    }
}

#[test]
fn a_small_change_of_a_large_file_is_small_also_after_a_restart() {
    let mut pair = Pair::new(|path| fs::write(path, "").unwrap());
    fs::write(&pair.from, noise(1, 5 << 20)).unwrap();
    assert!(pair.sync() > 5 << 20);
    open(&pair.from).unwrap().write_all_at(b"row", 3 << 20).unwrap();
    assert!(pair.prepare() < 10_000);
    assert!(fs::metadata(pair.tree.join(stage::REDO)).unwrap().len() < 10_000);
    pair.apply();
    open(&pair.from).unwrap().write_all_at(b"row", 1 << 20).unwrap();
    open(&pair.tree.join(DATA)).unwrap().write_all_at(b"damage", 2 << 20).unwrap();
    pair.restart();
    assert!(pair.sync() < 140_000);
}

#[test]
fn every_kind_of_change_ends_the_idle_passes() {
    let is_reliable = has_reliable_times(&File::open(std::env::temp_dir()).unwrap()).unwrap();
    let changes: [fn(&Path); 7] = [
        |root| {
            let file = open(&root.join("a/b/file")).unwrap();
            let modified = file.metadata().unwrap().modified().unwrap();
            file.write_all_at(b"new", 0).and_then(|()| file.set_modified(modified)).unwrap();
        },
        |root| fs::write(root.join("a/b/new"), "new").unwrap(),
        |root| fs::write(root.join("lost+found/1"), "new").unwrap(),
        |root| fs::remove_file(root.join("a/b/file")).unwrap(),
        |root| fs::hard_link(root.join("a/b/file"), root.join("a-link")).unwrap(),
        |root| xattr::set(root.join("a/b"), "user.a", b"new").unwrap(),
        |root| {
            fs::rename(root.join("a"), root.join("z")).unwrap();
            symlink("z", root.join("a")).unwrap();
        },
    ];
    let pairs = changes.map(|change| {
        let pair = Pair::of_directories();
        fs::create_dir_all(pair.from.join("a/b")).unwrap();
        fs::create_dir(pair.from.join("lost+found")).unwrap();
        fs::write(pair.from.join("a/b/file"), "old").unwrap();
        (pair, change)
    });
    for (mut pair, change) in pairs {
        let started = stead_sys::clock::monotonic();
        while is_reliable && !pair.on_source(Command::Scan).1.is_settled {
            assert!(started.elapsed() < Duration::from_secs(30));
            std::thread::park_timeout(Duration::from_millis(100));
        }
        let (sent, summary) = pair.on_source(Command::Scan);
        assert_eq!((sent == 0, summary.is_idle), (is_reliable, is_reliable));
        change(&pair.from);
        assert!(!pair.on_source(Command::Scan).1.is_idle);
        // A copy lacks it while it is empty.
        drop(fs::remove_dir(pair.from.join("lost+found")));
        pair.sync();
    }
}

#[test]
fn a_record_that_cannot_be_applied_fails_before_the_commit() {
    let mut pair = Pair::of_directories();
    symlink("missing", pair.from.join("link")).unwrap();
    pair.sync();
    let long = PathBuf::from("x".repeat(2000));
    for record in [
        Record::Remove(Path::new("")),
        Record::Create(&long, Shape::Directory),
        Record::Create(Path::new("missing/new"), Shape::File),
        Record::Create(Path::new("link/new"), Shape::File),
        Record::Open { path: Path::new("link"), size: 0, is_sparse: false },
        Record::Write(0, b"x"),
    ] {
        let mut bytes = Vec::new();
        record.encode(&mut bytes);
        assert!(pair.standby.serve(Frame::Records(bytes), &mut |_| Ok(())).is_err(), "{record:?}");
    }
}

#[test]
fn a_damaged_transaction_is_reported_and_a_new_stream_repairs_the_copy() {
    let damages: [fn(&Path); 3] = [
        |log| open(log).unwrap().set_len(log.metadata().unwrap().len() - 1).unwrap(),
        |log| open(log).unwrap().write_all_at(b"damage", 50).unwrap(),
        |log| fs::remove_dir_all(log.with_file_name("inodes")).unwrap(),
    ];
    for damage in damages {
        let mut pair = Pair::of_directories();
        fs::write(pair.from.join("file"), "text").unwrap();
        pair.prepare();
        damage(&pair.tree.join(stage::REDO));
        let apply = Command::Apply(vec![pair.tree.clone()]);
        assert!(run(&mut pair.standby, apply, &mut pair.source).1.damage.is_some());
        pair.restart();
        pair.sync();
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 32,
        failure_persistence: None,
        rng_seed: proptest::test_runner::RngSeed::Fixed(1),
        ..ProptestConfig::default()
    })]

    #[test]
    fn a_crash_at_any_record_leaves_the_old_or_the_new_copy(
        rounds in prop::collection::vec(
            (
                prop::collection::vec((0..12_u8, 0..7_usize, 0..7_usize, 0..200_000_usize), 0..24),
                prop::option::weighted(0.75, prop::collection::vec(0..30_usize, 0..4)),
            ),
            2..6,
        ),
    ) {
        let mut pair = Pair::of_directories();
        for (changes, crashes_after_commit) in rounds {
            let old = pair.copy();
            for part in changes.chunks(6) {
                pair.on_source(Command::Scan);
                for one in part {
                    drop(change(&pair.from, *one));
                }
            }
            pair.prepare();
            prop_assert_eq!(pair.copy(), old);
            let Some(crashes) = crashes_after_commit else {
                pair.restart();
                continue;
            };
            for count in crashes {
                pair.apply_part(count);
            }
            pair.apply();
        }
    }
}
