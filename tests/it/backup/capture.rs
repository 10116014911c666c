//! The worker's capture of volumes that change before and after its instant.

use std::fs::{self, File};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{FileExt as _, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use nix::mount::{MntFlags, umount2};
use rustic_core::repofile::SnapshotFile;
use rustic_core::{
    BackupOptions, Credentials, PathList, Repository, RepositoryBackends, RepositoryOptions,
};
use stead_backup::local::fs_snapshot;
use stead_backup::worker::capture::{Captured, Method, Volume};
use stead_backup::{Failure, Session, Source};
use stead_sys::clock;
use stead_testkit::lab::eventually;
use stead_testkit::{require, require_program, require_root};

use super::engine::{Fixture, PATH, describe, label, noise};

const MIB: usize = 1 << 20;

/// A new file system with the directories `data` and `work`.
struct Disk(PathBuf);

impl Disk {
    fn new(it: &Fixture, kind: &str, mib: u64) -> Option<Self> {
        let (image, dir, mkfs) = (it.path("image"), it.path("disk"), format!("mkfs.{kind}"));
        let run = |command: &mut Command| {
            let output = command.output().unwrap();
            assert!(output.status.success(), "{output:?}");
        };
        require_root().then_some(())?;
        fs::create_dir(&dir).unwrap();
        if kind == "tmpfs" {
            run(Command::new("mount").args(["-t", kind, kind]).arg(&dir));
        } else {
            let has_loop = require(Path::new("/dev/loop-control").exists(), "needs loop devices");
            (has_loop && require_program(&mkfs)).then_some(())?;
            File::create(&image).unwrap().set_len(mib << 20).unwrap();
            run(Command::new(mkfs).arg("-q").arg(&image));
            run(Command::new("mount").args(["-o", "loop"]).args([&image, &dir]));
        }
        let disk = Self(dir);
        // On btrfs, this is a subvolume.
        stead_sys::quota::create_dir(&disk.0.join("data")).unwrap();
        fs::create_dir(disk.0.join("work")).unwrap();
        Some(disk)
    }

    fn volume(&self) -> Volume {
        volume(self.0.join("data"), self.0.join("work"))
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        umount2(&self.0, MntFlags::MNT_DETACH).unwrap_or_default();
    }
}

fn volume(path: PathBuf, work_dir: PathBuf) -> Volume {
    let mut label = label(PATH);
    label.host = path.display().to_string();
    Volume {
        label,
        path,
        is_file: false,
        is_read_only: false,
        excluded: Vec::new(),
        work_dir,
        max_pause: Duration::MAX,
    }
}

fn open(path: &Path) -> File {
    File::options().read(true).write(true).open(path).unwrap()
}

/// The first byte of a file, in a shared mapping.
struct Mapping(*mut u8);

#[expect(unsafe_code, reason = "mappings have no safe interface")]
impl Mapping {
    fn new(file: &File) -> Self {
        let (access, fd) = (libc::PROT_READ | libc::PROT_WRITE, file.as_raw_fd());
        // SAFETY: the kernel selects an unused address.
        let at = unsafe { libc::mmap(std::ptr::null_mut(), 1, access, libc::MAP_SHARED, fd, 0) };
        assert_ne!(at, libc::MAP_FAILED);
        Self(at.cast())
    }

    fn write(&self, byte: u8) {
        // SAFETY: the byte stays mapped until the process exits, and the file is never truncated.
        unsafe { self.0.write_volatile(byte) };
    }
}

/// Waits until a capture trusts the change times of all earlier writes.
fn settle() {
    let since = clock::unix_nanos();
    eventually("the files settle", || (clock::unix_nanos() - since > 2_100_000_000).then_some(()));
}

/// Runs a capture with changes `before` and `after` its instant, and compares a restore.
async fn capture(
    it: &Fixture,
    session: &mut Session,
    volume: &Volume,
    before: impl FnOnce(),
    after: impl FnOnce(),
) -> Captured {
    let earlier = session.snapshots().await.unwrap();
    assert_eq!(session.begin_capture(vec![volume.clone()], |_| {}).await.unwrap(), 1);
    before();
    session.stage_capture().await.unwrap();
    let expected = describe(&volume.path);
    after();
    assert_eq!(session.snapshots().await.unwrap(), earlier);
    let captured = session.finish_capture(|_| {}).await.unwrap().remove(0).unwrap();
    fs_snapshot::remove(&volume.work_dir).unwrap();
    assert_eq!(fs::read_dir(&volume.work_dir).unwrap().count(), 0);
    assert_eq!(it.restore(session, &captured.saved).await, expected);
    captured
}

/// Returns the first capture, unless the host lacks the file system.
async fn every_kind_of_change(kind: &str) -> Option<Captured> {
    let (it, mut session) = Fixture::new().await;
    let disk = Disk::new(&it, kind, 320)?;
    let volume = disk.volume();
    let at = |name: &str| volume.path.join(name);
    fs::create_dir(at("album")).unwrap();
    for name in ["mapped", "disguised", "deleted", "linked", "replaced", "cut"] {
        fs::write(at(name), name).unwrap();
    }
    for number in 0..50 {
        fs::write(at(&format!("album/{number}")), noise(number, 100)).unwrap();
    }
    fs::write(at("database"), noise(99, 9 * MIB)).unwrap();
    File::create(at("sparse")).unwrap().set_len(3 << 20).unwrap();
    // A second write to this dirty page would not change the file's times.
    let mapping = Mapping::new(&open(&at("mapped")));
    mapping.write(1);
    settle();
    let write = |byte| {
        mapping.write(byte);
        for (name, offset) in [("database", 4096), ("sparse", 1 << 20), ("disguised", 0)] {
            let file = open(&at(name));
            let modified = file.metadata().unwrap().modified().unwrap();
            file.write_all_at(&[byte; 4], offset).unwrap();
            file.set_modified(modified).unwrap();
        }
    };
    let before = || {
        write(2);
        fs::rename(at("album"), at("moved")).unwrap();
        fs::remove_file(at("deleted")).unwrap();
        fs::hard_link(at("linked"), at("moved/link")).unwrap();
        xattr::set(at("linked"), "trusted.note", b"new").unwrap();
        fs::write(at("new"), "new").unwrap();
        fs::rename(at("new"), at("replaced")).unwrap();
        open(&at("cut")).set_len(1).unwrap();
    };
    let after = || {
        write(3);
        fs::remove_file(at("replaced")).unwrap();
    };
    let first = capture(&it, &mut session, &volume, before, after).await;
    // One chunk of the database has at most 4 MiB.
    assert!(first.staged_bytes < 5 << 20, "{first:?}");
    let second = capture(&it, &mut session, &volume, || {}, || {}).await;
    assert!(second.staged_bytes == 0 && second.saved.added_bytes < 5 << 20, "{second:?}");
    assert_eq!(second.saved.read_files < 50, kind != "tmpfs", "{second:?}");
    if let Some(restic) = it.restic() {
        restic.run(&["check", "--read-data"]);
    }
    Some(first)
}

#[tokio::test]
async fn ext4_stages_only_the_changed_chunks() {
    let Some(first) = every_kind_of_change("ext4").await else { return };
    assert!(first.method == Method::Copy && first.staged_bytes > 0, "{first:?}");
    assert_eq!(first.saved.read_files, 58 + 7, "the renamed directory is read once");
}

#[tokio::test]
async fn xfs_uses_reflinks() {
    let Some(first) = every_kind_of_change("xfs").await else { return };
    assert!(first.method == Method::Reflinks && first.staged_bytes < 100, "{first:?}");
}

#[tokio::test]
async fn btrfs_uses_a_snapshot() {
    let Some(first) = every_kind_of_change("btrfs").await else { return };
    assert_eq!((first.method, first.staged_bytes), (Method::Snapshot, 0));
}

#[tokio::test]
async fn tmpfs_compares_every_file() {
    let Some(first) = every_kind_of_change("tmpfs").await else { return };
    assert!(first.saved.read_files >= 58 + 57, "{first:?}");
}

#[tokio::test]
async fn a_volume_that_cannot_be_compared_in_time_fails_before_the_pause() {
    let (it, mut session) = Fixture::new().await;
    let Some(disk) = Disk::new(&it, "tmpfs", 0) else { return };
    let written = Volume { max_pause: Duration::ZERO, ..disk.volume() };
    let read_only = Volume { is_read_only: true, ..written.clone() };
    assert_eq!(session.begin_capture(vec![written, read_only], |_| {}).await.unwrap(), 1);
    session.stage_capture().await.unwrap();
    let error = session.finish_capture(|_| {}).await.unwrap().remove(0).unwrap_err();
    assert!(error.message.contains("tmpfs") && error.hint.unwrap().contains("live"));
}

#[tokio::test]
async fn a_nested_subvolume_is_never_saved_as_empty() {
    let (it, mut session) = Fixture::new().await;
    let Some(disk) = Disk::new(&it, "btrfs", 128) else { return };
    let volume = disk.volume();
    fs::write(volume.path.join("file"), "outer").unwrap();
    session.begin_capture(vec![volume.clone()], |_| {}).await.unwrap();
    stead_sys::quota::create_dir(&volume.path.join("nested")).unwrap();
    fs::write(volume.path.join("nested/file"), "inner").unwrap();
    session.stage_capture().await.unwrap();
    let error = session.finish_capture(|_| {}).await.unwrap().remove(0).unwrap_err();
    assert!(error.message.contains("a subvolume was created"), "{error}");
    fs_snapshot::remove(&volume.work_dir).unwrap();
    assert_eq!(capture(&it, &mut session, &volume, || {}, || {}).await.method, Method::Copy);
}

#[tokio::test]
async fn a_full_disk_is_saved_and_one_that_disappears_fails_alone() {
    let (it, mut session) = Fixture::new().await;
    let Some(disk) = Disk::new(&it, "ext4", 6) else { return };
    let photos = disk.volume();
    let fill = || assert!(fs::write(photos.path.join("video"), noise(2, 6 * MIB)).is_err());
    fs::write(photos.path.join("photo"), noise(1, 3 * MIB)).unwrap();
    assert_eq!(capture(&it, &mut session, &photos, fill, || {}).await.staged_bytes, 0);

    let both = vec![volume(disk.0.clone(), it.path("")), volume(it.path("data"), it.path(""))];
    session.begin_capture(both.clone(), |_| {}).await.unwrap();
    assert_eq!(session.finish_capture(|_| {}).await.unwrap_err().failure, Failure::Invalid);
    session.begin_capture(both, |_| {}).await.unwrap();
    drop(disk);
    session.stage_capture().await.unwrap();
    let results = session.finish_capture(|_| {}).await.unwrap();
    assert!(results[0].as_ref().unwrap_err().message.contains("its file system changed"));
    assert!(results[1].is_ok() && session.snapshots().await.unwrap().snapshots.len() == 2);
}

/// Makes a random change within or between the directories `a` and `b`. Many are impossible.
fn mutate(root: &Path, seed: u64) {
    let random = &noise(seed, 24)[16..];
    let [one, other] = [random[0], random[1]].map(|byte| {
        let top = root.join(if byte & 1 == 0 { "a" } else { "b" }).join((byte / 2 % 8).to_string());
        if byte < 100 { top } else { top.join((byte / 16 % 4).to_string()) }
    });
    let file = || File::options().write(true).open(&one);
    drop(match random[2] % 10 {
        0 | 1 => fs::write(&one, noise(seed, usize::from(random[3]) * 20)),
        2 => file().and_then(|file| file.write_all_at(random, random[3].into())),
        3 => file().and_then(|file| file.set_len(random[3].into())),
        4 => fs::create_dir(&one),
        5 | 6 if one.symlink_metadata().is_ok_and(|it| it.is_dir()) => {
            fs::rename(&one, one.with_file_name((random[3] % 8).to_string()))
        }
        // A restore cannot link the files of two volumes, so linked files stay in their directory.
        5 => fs::hard_link(&one, one.with_file_name((random[3] % 4).to_string())),
        6 => fs::copy(&one, root.join("new")).and_then(|_| fs::rename(root.join("new"), other)),
        7 => symlink("missing/target", &one),
        _ => fs::remove_file(&one).or_else(|_| fs::remove_dir(&one)),
    });
}

#[tokio::test]
async fn two_volumes_under_a_random_writer_are_saved_as_of_the_pause() {
    let (it, mut session) = Fixture::new().await;
    let root = it.path("data");
    let volumes = ["a", "b"].map(|name| volume(root.join(name), root.clone()));
    for volume in &volumes {
        fs::create_dir(&volume.path).unwrap();
    }
    for seed in (0..8).map(|round| round << 32) {
        let is_paused = Arc::new(AtomicBool::new(false));
        let (dir, flag) = (root.clone(), Arc::clone(&is_paused));
        let writer = std::thread::spawn(move || {
            let steps =
                (0..1_000_000).take_while(|step| *step < 200 || !flag.load(Ordering::Relaxed));
            steps.for_each(|step| mutate(&dir, seed + step));
        });
        let begun = session.begin_capture(volumes.to_vec(), |_| {}).await;
        is_paused.store(true, Ordering::Relaxed);
        writer.join().unwrap();
        begun.unwrap();
        session.stage_capture().await.unwrap();
        let expected = volumes.each_ref().map(|volume| describe(&volume.path));
        (0..100).for_each(|step| mutate(&root, !seed - step));
        let results = session.finish_capture(|_| {}).await.unwrap();
        for (result, expected) in results.into_iter().zip(expected) {
            assert_eq!(it.restore(&mut session, &result.unwrap().saved).await, expected, "{seed}");
        }
    }
}

#[tokio::test]
async fn content_that_the_archiver_of_earlier_releases_stored_is_not_uploaded_again() {
    let (it, mut session) = Fixture::new().await;
    let file = it.write("file", noise(1, 6 * MIB));
    let backends = RepositoryBackends::new(it.options.target.open(&it.options.http).unwrap(), None);
    let repository = Repository::new(&RepositoryOptions::default().no_cache(true), &backends);
    let key = Credentials::password(it.options.key.expose());
    let repository = repository.unwrap().open(&key).unwrap().to_indexed_ids().unwrap();
    let paths = PathList::from_iter([file]);
    repository.backup(&BackupOptions::default(), &paths, SnapshotFile::default()).unwrap();
    assert!(it.save(&mut session).await.added_bytes < 10_000);
}

#[tokio::test]
async fn a_new_snapshot_does_not_depend_on_damaged_trees() {
    let (it, mut session) = Fixture::new().await;
    // The deepest tree that is allowed, whose paths are longer than `PATH_MAX`.
    let mut dir = File::open(it.path("data")).unwrap();
    for _ in 1..500 {
        let path = stead_sys::mount_table::fd_path(&dir).join("directory");
        fs::create_dir(&path).unwrap();
        dir = File::open(path).unwrap();
    }
    fs::write(stead_sys::mount_table::fd_path(&dir).join("file"), "deep").unwrap();
    it.save(&mut session).await;
    fs::remove_file(it.largest_pack()).unwrap();
    let saved = it.save(&mut session).await;
    let path = format!("{PATH}/{}file", "directory/".repeat(499));
    assert_eq!(session.read(&saved.snapshot, &path, 9).await.unwrap(), b"deep");
}

#[tokio::test]
async fn a_disk_that_is_mounted_during_a_capture_is_a_defect() {
    let (it, mut session) = Fixture::new().await;
    let Some(disk) = Disk::new(&it, "tmpfs", 0) else { return };
    for (path, is_data) in [(".zfs/snapshot/daily", false), ("photos", true)] {
        session.begin_capture(vec![disk.volume()], |_| {}).await.unwrap();
        let _inner = super::coverage::Disk::tmpfs(disk.volume().path.join(path));
        session.stage_capture().await.unwrap();
        let captured = session.finish_capture(|_| {}).await.unwrap().remove(0).unwrap();
        assert_eq!(captured.defect().is_some(), is_data, "{captured:?}");
    }
}

#[tokio::test]
async fn a_mapped_file_on_tmpfs_is_read_again_in_a_live_or_read_only_volume() {
    let (it, mut session) = Fixture::new().await;
    let Some(disk) = Disk::new(&it, "tmpfs", 0) else { return };
    let volume = Volume { is_read_only: true, ..disk.volume() };
    let live = Source::Directory { dir: volume.path.clone(), excludes: Vec::new(), origin: None };
    fs::write(volume.path.join("mapped"), "rows").unwrap();
    let mapping = Mapping::new(&open(&volume.path.join("mapped")));
    mapping.write(0);
    settle();
    for byte in [1, 2] {
        mapping.write(byte);
        let saved = session.save(&label(PATH), &live, |_| {}).await.unwrap();
        assert_eq!(it.restore(&mut session, &saved).await, describe(&volume.path));
        capture(&it, &mut session, &volume, || {}, || {}).await;
    }
}
