//! Damaged repositories: the cost of each kind of damage, and its repair.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};

use serde_json::Value;
use stead_backup::{Failure, Prune, Session};
use stead_testkit::lab::Agent;
use stead_testkit::require_root;

use super::commands::expect;
use super::engine::{Fixture, PATH, describe, noise};
use super::further_targets::{Handling, KEEP_ONE, agent_with_volume, backups, proxy};
use super::servers::{Restic, S3_KEY_ID, S3_SECRET, S3Server};

fn files(dir: &Path) -> Vec<PathBuf> {
    describe(dir).into_keys().map(|name| dir.join(name)).filter(|path| path.is_file()).collect()
}

fn contents(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let read = |path: PathBuf| (path.strip_prefix(dir).unwrap().into(), fs::read(&path).unwrap());
    files(dir).into_iter().map(read).collect()
}

fn flip(path: &Path, offset: usize) {
    let mut bytes = fs::read(path).unwrap();
    bytes[offset] ^= 1;
    fs::write(path, bytes).unwrap();
}

/// A repository as restic sees it while it is intact.
struct Layout {
    dir: PathBuf,
    restic: Restic,
    packs: Vec<Value>,
}

impl Layout {
    fn read(dir: PathBuf, key: &str) -> Option<Self> {
        let mut layout = Self { restic: Restic::new(&dir, key)?, dir, packs: Vec::new() };
        for id in layout.restic.run(&["--no-lock", "list", "index"]).lines() {
            let index = layout.json(&["cat", "index", id]);
            layout.packs.extend(index["packs"].as_array().unwrap().clone());
        }
        Some(layout)
    }

    fn json(&self, arguments: &[&str]) -> Value {
        let text = self.restic.run(&[&["--no-lock", "--json"], arguments].concat());
        serde_json::from_str(&text).unwrap()
    }

    fn snapshot(&self, kind: &str) -> String {
        let found = self.json(&["snapshots", "--tag", &format!("kind:{kind}")]);
        found[0]["id"].as_str().unwrap().to_owned()
    }

    /// Replaces all files of the repository.
    fn reset(&self, contents: &BTreeMap<PathBuf, Vec<u8>>) {
        files(&self.dir).iter().try_for_each(fs::remove_file).unwrap();
        for (name, content) in contents {
            let path = self.dir.join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, content).unwrap();
        }
    }

    /// Damages a file in the first backup of the volume.
    fn damage_file(&self, name: &str) {
        let found = self.json(&["snapshots", "--tag", "kind:volume"]);
        let path = format!("{}/{name}", found[0]["paths"][0].as_str().unwrap());
        let (pack, offset) = self.blob(found[0]["id"].as_str().unwrap(), &path);
        flip(&pack, offset);
    }

    /// Returns the pack, and an offset in it, of a directory's tree or a file's first blob.
    fn blob(&self, snapshot: &str, path: &str) -> (PathBuf, usize) {
        let (parent, name) = path.rsplit_once('/').unwrap();
        let tree = self.json(&["cat", "tree", &format!("{snapshot}:{parent}/")]);
        let node = tree["nodes"].as_array().unwrap().iter().find(|it| it["name"] == name).unwrap();
        let id = if node["type"] == "dir" { &node["subtree"] } else { &node["content"][0] };
        let locate = |pack: &Value| {
            let blob = pack["blobs"].as_array()?.iter().find(|blob| blob["id"] == *id)?;
            let (name, offset) = (pack["id"].as_str()?, blob["offset"].as_u64()?);
            let file = self.dir.join("data").join(&name[..2]).join(name);
            Some((file, usize::try_from(offset).ok()? + 20))
        };
        self.packs.iter().find_map(locate).unwrap()
    }
}

/// Damages a repository, in which `late` has a pack of its own.
fn inflict(layout: &Layout, snapshot: &str, fault: &str, path: &str) {
    let (pack, offset) = layout.blob(snapshot, &format!("{PATH}/{path}"));
    let (bytes, indexes) = (fs::read(&pack).unwrap(), files(&layout.dir.join("index")));
    match fault {
        "flip" => flip(&pack, offset),
        "cut" => fs::write(pack, &bytes[..offset]).unwrap(),
        "cut header" => fs::write(pack, &bytes[..bytes.len() - 9]).unwrap(),
        "delete" => fs::remove_file(pack).unwrap(),
        "flip index" => indexes.iter().for_each(|index| flip(index, 30)),
        "delete index" => indexes.iter().try_for_each(fs::remove_file).unwrap(),
        other => panic!("{other}"),
    }
}

/// Asserts that a restore names exactly `lost`, and has all other files.
async fn assert_loses(it: &Fixture, session: &mut Session, snapshot: &str, lost: &[&str]) {
    let out = tempfile::tempdir().unwrap();
    let salvaged = session.salvage(snapshot, PATH, out.path(), |_| {}).await.unwrap();
    assert_eq!(salvaged.damaged, lost);
    let mut expected = contents(&it.path("data"));
    expected.retain(|path, _| !lost.iter().any(|lost| path.starts_with(lost)));
    assert!(contents(out.path()) == expected);
    assert_eq!(salvaged.restored.files, expected.len() as u64);
}

#[tokio::test]
async fn damage_costs_only_its_files_and_the_backup_after_a_repair_has_them_again() {
    let faults: [(_, _, &[&str]); 7] = [
        ("flip", "a", &["a", "link"]),
        ("flip", "dir/inner", &["dir/inner"]),
        ("cut", "late", &["late"]),
        ("delete", "late", &["late"]),
        ("cut header", "a", &[]),
        ("flip index", "a", &[]),
        ("delete index", "a", &[]),
    ];
    for (fault, path, lost) in faults {
        println!("{fault} {path}");
        let (it, mut session) = Fixture::new().await;
        for (seed, name) in (1..).zip(["a", "b", "dir/c", "dir/inner/d"]) {
            it.write(name, noise(seed, 5000));
        }
        fs::hard_link(it.path("data/a"), it.path("data/link")).unwrap();
        it.save(&mut session).await;
        it.write("late", noise(9, 5000));
        let old = it.save(&mut session).await.snapshot;
        let Some(layout) = Layout::read(it.path("repository"), it.options.key.expose()) else {
            return;
        };
        inflict(&layout, &old, fault, path);

        let mut session = Session::open(&it.options).await.unwrap();
        assert_loses(&it, &mut session, &old, lost).await;
        assert!(session.check(100, |_| {}).await.unwrap_err().hint.unwrap().contains("repair"));
        session.repair(|_| {}).await.unwrap();
        layout.restic.run(&["check", "--read-data"]);
        assert_loses(&it, &mut session, &old, lost).await;
        let strict = session.restore(&old, PATH, &it.path("out"), |_| {}).await;
        assert_eq!(strict.is_ok(), lost.is_empty());
        assert_eq!(session.repair(|_| {}).await.unwrap(), stead_backup::Repaired::default());
        let new = it.save(&mut session).await.snapshot;
        assert_loses(&it, &mut session, &new, &[]).await;
    }
}

#[tokio::test]
async fn a_backup_does_not_refer_to_a_missing_pack_and_a_missing_disk_is_not_damage() {
    let (it, mut session) = Fixture::new().await;
    it.write("file", noise(1, 50_000));
    let old = it.save(&mut session).await.snapshot;
    fs::remove_file(it.largest_pack()).unwrap();
    let mut session = Session::open(&it.options).await.unwrap();
    let error = session.salvage(&old, PATH, &it.path("out"), |_| {}).await.unwrap_err();
    assert!(error.message.starts_with("failed to restore `file`"), "{error}");
    let new = it.save(&mut session).await.snapshot;
    for snapshot in [&new, &old] {
        assert_loses(&it, &mut session, snapshot, &[]).await;
    }
    fs::rename(it.path("repository"), it.path("unmounted")).unwrap();
    let error = session.read(&old, &format!("{PATH}/file"), 50_000).await.unwrap_err();
    assert!(error.message.contains("has disappeared"), "{error}");
}

#[tokio::test]
async fn a_prune_changes_nothing_while_any_index_file_is_missing() {
    let (it, mut session) = Fixture::new().await;
    for round in 0..3 {
        for seed in 20 * round..20 * (round + 1) {
            it.write(&format!("{seed}/file"), noise(seed, 100));
        }
        it.save(&mut session).await;
    }
    let indexes = files(&it.path("repository/index"));
    assert!(indexes.len() >= 3);
    for index in indexes {
        fs::rename(&index, it.path("aside")).unwrap();
        let before = contents(&it.path("repository"));
        for options in [Prune::default(), Prune { dry_run: false, grace_seconds: 0 }] {
            let error = session.prune(options, |_| {}).await.unwrap_err();
            assert_eq!(error.failure, Failure::Damaged, "{error}");
            assert!(error.message.contains("is not in the index"), "{error}");
            assert!(contents(&it.path("repository")) == before);
        }
        fs::rename(it.path("aside"), index).unwrap();
    }
}

#[tokio::test]
async fn a_prune_recovers_the_marked_packs_of_a_snapshot_that_was_written_late() {
    let (it, mut session) = Fixture::new().await;
    it.write("file", noise(1, 5000));
    let snapshot = it.save(&mut session).await.snapshot;
    let file = it.path("repository/snapshots").join(&snapshot);
    fs::rename(&file, it.path("aside")).unwrap();
    assert!(session.prune(Prune::default(), |_| {}).await.unwrap().pending_bytes > 5000);
    fs::rename(it.path("aside"), file).unwrap();
    session.prune(Prune { dry_run: false, grace_seconds: 0 }, |_| {}).await.unwrap();
    session.check(100, |_| {}).await.unwrap();
    assert_loses(&it, &mut session, &snapshot, &[]).await;
}

/// Backs up a volume with the files `one` and `two`.
fn backed_up() -> Option<(Agent, PathBuf, Layout)> {
    let (agent, data) = require_root().then(agent_with_volume)?;
    fs::write(data.join("one"), noise(1, 200_000)).unwrap();
    fs::write(data.join("two"), noise(2, 200_000)).unwrap();
    let dir = agent.dir().join("repository");
    agent.ok(&["backup", "init", "-schedule", "off", dir.to_str()?]);
    let layout = Layout::read(dir, agent.ok(&["backup", "key"]).trim())?;
    Some((agent, data, layout))
}

#[test]
fn a_damaged_manifest_snapshot_file_or_top_directory_costs_no_file() {
    let Some((agent, data, layout)) = backed_up() else { return };
    let (saved, intact) = (contents(&data), contents(&layout.dir));
    let [volume, manifest, spare] = ["volume", "manifest", "spare"].map(|it| layout.snapshot(it));
    let file = |id: &str| (layout.dir.join("snapshots").join(id), 30);
    for places in [
        vec![file(&volume), layout.blob(&manifest, "/stead/manifest/manifest.json")],
        vec![file(&manifest), layout.blob(&volume, "/stead")],
        vec![layout.blob(&spare, "/stead")],
    ] {
        layout.reset(&intact);
        for (path, offset) in places {
            flip(&path, offset);
        }
        let restore = || {
            fs::remove_file(data.join("one")).unwrap();
            expect(&agent, "backup restore -volume data -yes", 0, &[]);
            assert!(contents(&data) == saved);
        };
        restore();
        expect(&agent, "backup check", 1, &["stead backup repair"]);
        expect(&agent, "backup repair", 0, &["no file is lost"]);
        layout.restic.run(&["check", "--read-data"]);
        expect(&agent, "backup check", 0, &["Checked 1 backup "]);
        assert_eq!(backups(&agent, "main")[0]["Complete"], true);
        restore();
    }
}

#[test]
fn a_backup_that_has_lost_a_file_never_passes_for_complete() {
    let Some((agent, data, layout)) = backed_up() else { return };
    let saved = contents(&data);
    layout.damage_file("one");
    expect(&agent, "backup restore -volume data -beside -yes", 2, &["one"]);
    expect(&agent, "backup status -exit-code", 2, &["stead backup repair"]);
    expect(&agent, "backup run", 2, &["stead backup repair"]);
    expect(&agent, "backup prune", 1, &["stead backup repair"]);
    expect(&agent, "backup repair", 0, &["lost from 2 backups", "lost to damage: `one`"]);
    layout.restic.run(&["check", "--read-data"]);
    let damaged = backups(&agent, "main");
    assert!(damaged.len() == 2 && damaged.iter().all(|it| it["Complete"] == false));
    assert_eq!(agent.api("/v1/backup/status")["LastSuccess"], Value::Null);

    let restore = "backup restore -volume data -yes";
    let id = damaged[1]["ID"].as_str().unwrap();
    expect(&agent, &format!("{restore} -beside -backup {id}"), 2, &["one"]);
    expect(&agent, "backup run", 0, &[]);
    expect(&agent, "backup status -exit-code", 0, &["healthy"]);
    expect(&agent, "backup prune -now", 0, &[]);
    fs::remove_file(data.join("one")).unwrap();
    expect(&agent, restore, 0, &[]);
    assert!(contents(&data) == saved);
}

#[test]
fn a_backup_that_lacks_a_pack_does_not_displace_an_intact_one() {
    let Some((agent, data, layout)) = backed_up() else { return };
    fs::write(data.join("one"), noise(3, 900_000)).unwrap();
    expect(&agent, &format!("backup configure {KEEP_ONE}"), 0, &[]);
    expect(&agent, "backup run", 0, &[]);
    let largest = files(&layout.dir).into_iter().max_by_key(|it| it.metadata().unwrap().len());
    fs::remove_file(largest.unwrap()).unwrap();
    expect(&agent, "backup prune -now", 1, &["stead backup repair"]);
    expect(&agent, "backup prune", 1, &["stead backup repair"]);
    expect(&agent, "backup status -exit-code", 2, &["damage"]);
    assert_eq!(backups(&agent, "main").len(), 2);
}

#[test]
fn no_trash_deletes_the_replaced_data_unless_the_backup_is_damaged() {
    let Some((agent, data, layout)) = backed_up() else { return };
    let (saved, restore) = (contents(&data), "backup restore -volume data -yes -no-trash");
    fs::write(data.join("one"), "newer").unwrap();
    expect(&agent, restore, 0, &[]);
    assert!(contents(&data) == saved);
    assert_eq!(agent.api("/v1/trash")["Entries"][0], Value::Null);

    layout.damage_file("one");
    expect(&agent, restore, 2, &["(1): one", "trash", "current version of 1 of 1"]);
    assert!(contents(&data) == saved, "the intact file stays in the volume");
    let kept = agent.api("/v1/trash")["Entries"][0]["Location"].take();
    assert!(contents(Path::new(kept.as_str().unwrap())) == saved);
}

#[test]
fn a_repair_that_is_interrupted_after_any_write_loses_nothing_and_can_be_repeated() {
    let Some((agent, data)) = require_root().then(agent_with_volume) else { return };
    let Some(server) = S3Server::start(agent.dir()) else { return };
    let writes_left = Arc::new(AtomicI32::new(i32::MAX));
    let left = Arc::clone(&writes_left);
    let proxy = proxy(&server, move |line| {
        let is_write = line.starts_with("PUT") || line.starts_with("DELETE");
        let is_denied = is_write && left.fetch_sub(1, Ordering::SeqCst) <= 0;
        if is_denied { Handling::Deny } else { Handling::Forward }
    });
    fs::write(data.join("two"), noise(2, 5000)).unwrap();
    fs::write(data.join("one"), noise(1, 5000)).unwrap();
    // A restore keeps the live version of the damaged file.
    let intact = contents(&data);
    let keys = format!("AWS_ACCESS_KEY_ID={S3_KEY_ID}\nAWS_SECRET_ACCESS_KEY={S3_SECRET}\n");
    let (keys, url) =
        (agent.job("keys", &keys), format!("s3:http://{}/bucket/repository", proxy.address));
    agent.ok(&["backup", "init", "-schedule", "off", "-credentials-file", &keys, &url]);
    let key = agent.ok(&["backup", "key"]);
    let Some(layout) = Layout::read(server.repository(), key.trim()) else { return };
    layout.damage_file("one");
    let (damaged, id) = (contents(&layout.dir), backups(&agent, "main")[0]["ID"].take());
    let restore = || {
        fs::remove_file(data.join("two")).unwrap();
        let line = format!("backup restore -volume data -yes -backup {}", id.as_str().unwrap());
        expect(&agent, &line, 2, &["(1): one"]);
        assert!(contents(&data) == intact);
    };
    let needed = (1..100).find(|&writes| {
        println!("{writes} writes");
        layout.reset(&damaged);
        writes_left.store(writes, Ordering::SeqCst);
        let has_succeeded = agent.cli(&["backup", "repair"]).status.success();
        assert_eq!(has_succeeded, writes_left.swap(i32::MAX, Ordering::SeqCst) >= 0);
        restore();
        expect(&agent, "backup repair", 0, &["lost from 1 backup,", "lost to damage: `one`"]);
        layout.restic.run(&["--no-lock", "check", "--read-data"]);
        restore();
        has_succeeded
    });
    assert!(needed > Some(10), "{needed:?}");
}
