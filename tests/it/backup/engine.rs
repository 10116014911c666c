//! The worker process, driven through its handle and verified with restic.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, BufRead as _, Write as _};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{FileExt as _, MetadataExt as _, PermissionsExt as _, lchown, symlink};
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, SystemTime};

use nix::sys::signal::{Signal, kill};
use nix::sys::stat::{Mode, SFlag, makedev, mknod};
use nix::unistd::Pid;
use rustic_core::repofile::{Metadata, Node, NodeType, SnapshotFile};
use rustic_core::{
    BackupOptions, Credentials, ReadSource, ReadSourceEntry, Repository, RepositoryBackends,
    RepositoryOptions, RusticResult,
};
use serde_json::json;
use sha2::{Digest as _, Sha256};
use stead_backup::{Failure, Label, Options, Origin, Prune, RecoveryKey, Saved, Session, Source};
use stead_sys::clock;
use stead_testkit::require_root;
use tempfile::TempDir;

use super::servers::Restic;
use crate::STEAD;

pub(super) const PATH: &str = "/stead/volumes/data";
const NOW: Prune = Prune { dry_run: false, grace_seconds: 0 };

pub(super) struct Fixture {
    dir: TempDir,
    pub(super) options: Options,
}

impl Fixture {
    pub(super) async fn new() -> (Self, Session) {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("data")).unwrap();
        let target = dir.path().join("repository").to_str().unwrap().parse().unwrap();
        let mut options = Options::new(target, RecoveryKey::generate());
        options.program = STEAD.into();
        let session = Session::init(&options).await.unwrap();
        assert!(session.created());
        (Self { dir, options }, session)
    }

    pub(super) fn path(&self, relative: &str) -> PathBuf {
        self.dir.path().join(relative)
    }

    pub(super) fn write(&self, name: &str, content: impl AsRef<[u8]>) -> PathBuf {
        let path = self.path("data").join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, content).unwrap();
        path
    }

    fn source(&self) -> Source {
        Source::Directory { dir: self.path("data"), excludes: Vec::new(), origin: None }
    }

    pub(super) async fn save(&self, session: &mut Session) -> Saved {
        session.save(&label(PATH), &self.source(), |_| {}).await.unwrap()
    }

    pub(super) async fn restore(
        &self,
        session: &mut Session,
        saved: &Saved,
    ) -> BTreeMap<PathBuf, String> {
        let out = tempfile::tempdir_in(self.dir.path()).unwrap();
        let restored = session.restore(&saved.snapshot, PATH, out.path(), |_| {}).await.unwrap();
        assert_eq!((restored.files, restored.bytes), (saved.files, saved.bytes));
        assert!(restored.warnings.is_empty(), "{restored:?}");
        describe(out.path())
    }

    pub(super) fn restic(&self) -> Option<Restic> {
        Restic::new(self.path("repository"), self.options.key.expose())
    }

    pub(super) fn largest_pack(&self) -> PathBuf {
        let data = self.path("repository/data");
        let files = describe(&data).into_keys().map(|name| data.join(name));
        files.filter(|path| path.is_file()).max_by_key(|it| it.metadata().unwrap().len()).unwrap()
    }
}

pub(super) fn label(path: &str) -> Label {
    Label { host: "server1".into(), path: path.into(), tags: vec!["stead".into()] }
}

/// Returns incompressible bytes.
pub(super) fn noise(seed: u64, length: usize) -> Vec<u8> {
    let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
    let mut bytes = Vec::with_capacity(length + 8);
    while bytes.len() < length {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        bytes.extend_from_slice(&state.to_le_bytes());
    }
    bytes.truncate(length);
    bytes
}

/// Returns the content and attributes of a tree's entries.
pub(super) fn describe(root: &Path) -> BTreeMap<PathBuf, String> {
    let (mut entries, mut pending) = (BTreeMap::new(), vec![root.to_owned()]);
    while let Some(path) = pending.pop() {
        let stat = path.symlink_metadata().unwrap();
        let content = if stat.is_dir() {
            pending.extend(path.read_dir().unwrap().map(|entry| entry.unwrap().path()));
            String::new()
        } else if stat.is_file() {
            format!("{:x} {}", Sha256::digest(fs::read(&path).unwrap()), stat.nlink())
        } else {
            format!("{:?} {}", path.read_link().ok(), stat.rdev())
        };
        let names = xattr::list(&path).unwrap();
        let xattrs: BTreeMap<_, _> =
            names.map(|name| (name.clone(), xattr::get(&path, name).unwrap())).collect();
        let facts = (stat.mode(), stat.uid(), stat.gid(), stat.mtime(), stat.mtime_nsec(), xattrs);
        entries.insert(path.strip_prefix(root).unwrap().to_owned(), format!("{facts:?} {content}"));
    }
    entries
}

/// Waits until earlier changes are old enough for the worker to trust their change times.
async fn settle() {
    tokio::time::sleep(Duration::from_millis(40)).await;
}

fn write_every_kind(it: &Fixture) {
    let data = it.path("data");
    it.write("large", noise(1, 5 << 20));
    it.write("empty", "");
    it.write("a b/\"quoted\"\\\n\u{1b}é", "name");
    fs::write(data.join(OsStr::from_bytes(b"latin\xe9")), "bytes").unwrap();
    let program = it.write("bin/program", "#!/bin/sh");
    lchown(&program, Some(70), Some(100_070)).unwrap();
    fs::set_permissions(&program, fs::Permissions::from_mode(0o6750)).unwrap();
    xattr::set(&program, "user.note", b"\0\xff").unwrap();
    fs::hard_link(&program, data.join("link")).unwrap();
    symlink("/etc/hostname", data.join("symlink")).unwrap();
    lchown(data.join("symlink"), Some(5), Some(6)).unwrap();
    symlink(OsStr::from_bytes(b"nowhere\xff"), data.join("dangling")).unwrap();
    mknod(&data.join("fifo"), SFlag::S_IFIFO, Mode::S_IRUSR, 0).unwrap();
    mknod(&data.join("null"), SFlag::S_IFCHR, Mode::S_IRUSR, makedev(1, 3)).unwrap();
    let sparse = File::create(data.join("sparse")).unwrap();
    sparse.write_all_at(b"middle", 1 << 20).unwrap();
    sparse.set_len(4 << 20).unwrap();
    sparse.set_modified(SystemTime::UNIX_EPOCH + Duration::new(86_400, 123)).unwrap();
    fs::create_dir(data.join("shared")).unwrap();
    fs::set_permissions(data.join("shared"), fs::Permissions::from_mode(0o1777)).unwrap();
    lchown(&data, Some(999), Some(999)).unwrap();
}

#[tokio::test]
async fn restic_verifies_the_repository_and_restores_the_same_files() {
    if !require_root() {
        return;
    }
    let (it, mut session) = Fixture::new().await;
    write_every_kind(&it);
    let expected = describe(&it.path("data"));
    let mut reports = 0;
    let saved = session.save(&label(PATH), &it.source(), |_| reports += 1).await.unwrap();
    assert!(reports > 0 && saved.warnings.is_empty(), "{saved:?}");
    assert_eq!(it.restore(&mut session, &saved).await, expected);
    let out = it.path("out");
    session.restore(&saved.snapshot, PATH, &out, |_| {}).await.unwrap();
    assert!(out.join("sparse").metadata().unwrap().blocks() < 1024);
    let error = session.restore(&saved.snapshot, PATH, &out, |_| {}).await.unwrap_err();
    assert!(error.message.contains("not empty"), "{error}");

    let state = noise(2, 300_000);
    let file = session.save_bytes(&label("/stead/state"), &state).await.unwrap().snapshot;
    assert!(session.read(&file, "/stead/state", 300_000).await.unwrap() == state);
    assert_eq!(session.read(&file, "/stead/state", 9).await.unwrap_err().failure, Failure::Invalid);
    assert_eq!(session.read(&file, "/other", 9).await.unwrap_err().failure, Failure::NotFound);
    let parts = [Ok(bytes::Bytes::from("half")), Err(io::Error::other("the dump failed"))];
    let broken = tokio_util::io::StreamReader::new(futures::stream::iter(parts));
    let error = session.save_stream(&label("/dump"), broken, |_| {}).await.unwrap_err();
    assert!(error.message.contains("the dump failed"), "{error}");
    let listed = session.snapshots().await.unwrap().snapshots;
    assert_eq!(listed.iter().map(|it| &it.id).collect::<Vec<_>>(), [&saved.snapshot, &file]);
    assert!(session.check(1, |_| {}).await.unwrap().read_bytes > 5 << 20);

    let Some(restic) = it.restic() else { return };
    restic.run(&["check", "--read-data"]);
    let out = it.path("restic");
    restic.run(&["restore", &saved.snapshot, "--verify", "--target", out.to_str().unwrap()]);
    assert_eq!(describe(&out.join(&PATH[1..])), expected);
}

#[tokio::test]
async fn only_changed_files_of_a_new_copy_are_read() {
    let (it, mut session) = Fixture::new().await;
    let rewrite = |name: &str, content: &str| {
        let file = File::options().write(true).open(it.write(name, content)).unwrap();
        file.set_modified(SystemTime::UNIX_EPOCH + Duration::from_secs(1000)).unwrap();
    };
    for name in ["same", "dir/same", "edited", "late", "skipped.log"] {
        rewrite(name, "old");
    }
    let mut round = 0;
    let mut backup = async |after_copy: &dyn Fn()| {
        settle().await;
        round += 1;
        let (dir, live) = (it.path(&format!("copy{round}")), it.path("data"));
        let origin = Some(Origin { dir: live.clone(), copied_at: clock::unix_nanos() });
        assert!(Command::new("cp").arg("-a").args([&live, &dir]).status().unwrap().success());
        after_copy();
        let source = Source::Directory { dir, excludes: vec!["*.log".into()], origin };
        let saved = session.save(&label(PATH), &source, |_| {}).await.unwrap();
        let mut contents = Vec::new();
        for name in ["edited", "late"] {
            let path = format!("{PATH}/{name}");
            contents.extend(session.read(&saved.snapshot, &path, 9).await.unwrap());
        }
        assert_eq!(saved.files, 4);
        (saved.read_files, String::from_utf8(contents).unwrap())
    };
    assert_eq!(backup(&|| {}).await, (4, "oldold".into()));
    assert_eq!(backup(&|| {}).await, (0, "oldold".into()));
    // Neither change alters the size or the modification time.
    rewrite("edited", "new");
    assert_eq!(backup(&|| rewrite("late", "new")).await, (2, "newold".into()));
    assert_eq!(backup(&|| {}).await, (1, "newnew".into()));
}

#[tokio::test]
async fn a_single_file_keeps_its_attributes_and_no_source_is_reached_through_a_symlink() {
    if !require_root() {
        return;
    }
    let (it, mut session) = Fixture::new().await;
    let file = it.write("app.conf", "setting");
    lchown(&file, Some(1000), Some(1001)).unwrap();
    fs::set_permissions(&file, fs::Permissions::from_mode(0o664)).unwrap();
    let saved = session.save(&label("/app.conf"), &Source::File(file), |_| {}).await.unwrap();
    session.restore(&saved.snapshot, "/app.conf", &it.path("out"), |_| {}).await.unwrap();
    let name = Path::new("app.conf");
    assert_eq!(describe(&it.path("out"))[name], describe(&it.path("data"))[name]);

    symlink("data", it.path("link")).unwrap();
    let dir = Source::Directory { dir: it.path("link"), excludes: Vec::new(), origin: None };
    for source in [dir, Source::File(it.path("link/app.conf"))] {
        let error = session.save(&label(PATH), &source, |_| {}).await.unwrap_err();
        assert_eq!(error.failure, Failure::Local, "{error}");
    }
    assert_eq!(session.snapshots().await.unwrap().snapshots.len(), 1);
}

#[tokio::test]
async fn failures_are_classified() {
    let (it, mut session) = Fixture::new().await;
    let failure = async |change: &dyn Fn(&mut Options)| {
        let mut options = it.options.clone();
        change(&mut options);
        let error = Session::open(&options).await.unwrap_err();
        assert!(error.hint.is_some() && !error.message.contains(options.key.expose()), "{error}");
        error.failure
    };
    assert_eq!(failure(&|it| it.key = RecoveryKey::generate()).await, Failure::WrongKey);
    assert_eq!(failure(&|it| it.repository_id = Some("0".into())).await, Failure::OtherRepository);
    assert_eq!(failure(&|it| it.memory_limit_mb = 15).await, Failure::OutOfMemory);
    let empty = it.path("data").to_str().unwrap().to_owned();
    assert_eq!(failure(&|it| it.target = empty.parse().unwrap()).await, Failure::NotARepository);

    // Some attributes of the loopback device, such as its speed, are unreadable even for root.
    let dir = fs::canonicalize("/sys/class/net/lo").unwrap();
    let unreadable = Source::Directory { dir, excludes: Vec::new(), origin: None };
    let error = session.save(&label(PATH), &unreadable, |_| {}).await.unwrap_err();
    assert_eq!(error.failure, Failure::Local, "{error}");
    assert!(session.snapshots().await.unwrap().snapshots.is_empty());

    let intact = session.save_bytes(&label("/intact"), b"intact").await.unwrap().snapshot;
    it.write("file", noise(3, 200_000));
    let saved = it.save(&mut session).await;
    let pack = it.largest_pack();
    fs::set_permissions(&pack, fs::Permissions::from_mode(0o600)).unwrap();
    File::options().write(true).open(&pack).unwrap().write_all_at(b"damage", 5000).unwrap();
    let name = &pack.file_name().unwrap().to_str().unwrap()[..8];
    let restored = session.restore(&saved.snapshot, PATH, &it.path("out"), |_| {}).await;
    for error in [restored.unwrap_err(), session.check(5, |_| {}).await.unwrap_err()] {
        println!("{error}");
        assert!(error.failure == Failure::Damaged && error.message.contains(name), "{error}");
    }
    let file = it.path("repository/snapshots").join(&saved.snapshot);
    fs::remove_file(&file).unwrap();
    fs::write(file, "damage").unwrap();
    let listing = session.snapshots().await.unwrap();
    assert_eq!((listing.snapshots.len(), listing.damaged), (1, vec![saved.snapshot]));
    assert_eq!(session.read(&intact, "/intact", 9).await.unwrap(), b"intact");
}

#[tokio::test]
async fn kills_and_prunes_leave_earlier_backups_valid() {
    let (it, mut session) = Fixture::new().await;
    it.write("kept", noise(4, 400_000));
    // This file has the same hash as the tree of the empty directory.
    it.write("graph.json", "{\"nodes\":[]}\n");
    fs::create_dir(it.path("data/empty")).unwrap();
    let (expected, kept) = (describe(&it.path("data")), it.save(&mut session).await);
    for (round, delay) in (10..).zip(noise(5, 8)) {
        it.write("churn", noise(round, 600_000));
        let mut victim = Session::open(&it.options).await.unwrap();
        let pid = Pid::from_raw(victim.pid().unwrap().try_into().unwrap());
        let work = async {
            loop {
                let saved = victim.save(&label(PATH), &it.source(), |_| {}).await?;
                victim.forget(&[saved.snapshot]).await?;
                victim.prune(NOW, |_| {}).await?;
            }
        };
        let killer = async {
            tokio::time::sleep(Duration::from_millis(delay.into())).await;
            kill(pid, Signal::SIGKILL).unwrap();
        };
        let (result, ()): (Result<(), stead_backup::EngineError>, ()) = tokio::join!(work, killer);
        assert_eq!(result.unwrap_err().message, "the backup worker stopped: it was killed");
        session.check(100, |_| {}).await.unwrap();
    }
    it.write("churn", noise(6, 600_000));
    it.save(&mut session).await;
    let listed = session.snapshots().await.unwrap().snapshots.into_iter().map(|it| it.id);
    session.forget(&listed.filter(|id| *id != kept.snapshot).collect::<Vec<_>>()).await.unwrap();
    let marked = session.prune(Prune::default(), |_| {}).await.unwrap();
    assert!(marked.freed_bytes == 0 && marked.pending_bytes >= 600_000, "{marked:?}");
    if let Some(restic) = it.restic() {
        restic.run(&["check", "--read-data"]);
    }
    assert!(session.prune(NOW, |_| {}).await.unwrap().freed_bytes >= 600_000);
    assert!(session.check(100, |_| {}).await.unwrap().total_bytes < 500_000);
    assert_eq!(it.restore(&mut session, &kept).await, expected);
}

#[tokio::test]
async fn a_blocked_worker_dies_when_its_parent_closes_the_pipe() {
    let (it, mut session) = Fixture::new().await;
    let snapshot = session.save_bytes(&label("/file"), &noise(7, 500_000)).await.unwrap().snapshot;
    let mut worker = Command::new(&it.options.program);
    worker.args(["__backup", "512"]).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut worker = worker.spawn().unwrap();
    let Options { target, key, .. } = &it.options;
    let open = json!({ "target": target, "key": key, "mode": "Existing", "ca_certificates": [] });
    let dump = json!({ "Dump": { "snapshot": snapshot, "path": "/file", "limit": 500_000 } });
    writeln!(worker.stdin.as_mut().unwrap(), "{open}\n{dump}").unwrap();
    // The file exceeds the pipe's capacity, and is never read.
    let mut lines = io::BufReader::new(worker.stdout.take().unwrap()).lines();
    assert!(lines.any(|line| line.unwrap().starts_with(r#"{"Data":"#)));
    drop(worker.stdin.take());
    assert_eq!(worker.wait().unwrap().signal(), Some(9));
}

/// Entries whose names need not match their paths.
struct Forged(Vec<(&'static str, Node)>);

impl ReadSource for Forged {
    type Open = &'static [u8];
    type Iter = std::vec::IntoIter<RusticResult<ReadSourceEntry<Self::Open>>>;

    fn size(&self) -> RusticResult<Option<u64>> {
        Ok(None)
    }

    fn entries(&self) -> Self::Iter {
        let entry = |(path, node): &(&str, Node)| {
            Ok(ReadSourceEntry { path: path.into(), node: node.clone(), open: Some(&b"x"[..]) })
        };
        self.0.iter().map(entry).collect::<Vec<_>>().into_iter()
    }
}

#[tokio::test]
async fn a_forged_snapshot_writes_nothing_outside_the_destination() {
    let (it, mut session) = Fixture::new().await;
    let victim = it.write("victim", "unchanged");
    let before = describe(&it.path("data"));
    let backend = it.options.target.open(&it.options.http).unwrap();
    let options = RepositoryOptions::default().no_cache(true);
    let repository = Repository::new(&options, &RepositoryBackends::new(backend, None)).unwrap();
    let key = Credentials::password(it.options.key.expose());
    let repository = repository.open(&key).unwrap().to_indexed_ids().unwrap();
    let node = |name: &str, kind| Node::new_node(name.as_ref(), kind, Metadata::default());
    let link = |to: &Path| ("/d/l", node("l", NodeType::from_link(to)));
    let cases = [
        vec![("/d/f", node("../data/new", NodeType::File))],
        vec![("/d/f", node(it.path("data/new").to_str().unwrap(), NodeType::File))],
        vec![link(&victim), ("/d/l", node("l", NodeType::File))],
        vec![link(&it.path("data")), ("/d/l/new", node("new", NodeType::File))],
    ];
    for (number, entries) in cases.into_iter().enumerate() {
        let (options, paths) = (BackupOptions::default(), ["/d".into()]);
        let saved = repository.archive(&options, &Forged(entries), SnapshotFile::default(), &paths);
        let (id, out) = (saved.unwrap().id.to_hex(), it.path(&format!("out{number}")));
        let error = session.restore(&id, "/d", &out, |_| {}).await.unwrap_err();
        assert!(["entry named", "exists"].iter().any(|it| error.message.contains(it)), "{error}");
        assert_eq!(describe(&it.path("data")), before);
    }
}
