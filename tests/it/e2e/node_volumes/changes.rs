//! The node's part of a change: snapshots that share files, and data outside volumes.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use serde_json::json;
use stead_sys::clock;
use stead_testkit::lab::{Agent, eventually};
use stead_testkit::require_root;

use super::trash::{call, contents, create, list, location, mount_disk, read, up};
use super::{agent_with, entries, volumes_dir};

fn steps(agent: &Agent, id: &str, path: &Path, names: &[&str]) {
    for name in names {
        call(agent, name, &json!({"id": id, "paths": [path], "uses": []}));
    }
}

/// Waits until a snapshot can rely on the change times of the files that were just created.
fn settle(dir: &Path) {
    let changed = dir.metadata().unwrap().ctime();
    eventually("the files are settled", || {
        (clock::unix_nanos() / 1_000_000_000 > changed + 3).then_some(())
    });
}

#[test]
fn snapshots_share_files_and_no_write_reaches_an_earlier_one() {
    let Some(agent) = require_root().then(|| agent_with("")) else { return };
    let path = create(&agent, "db", "mkdir", "one");
    fs::write(path.join("still"), "one").unwrap();
    settle(&path);
    steps(&agent, "dropped", &path, &["warm", "commit"]);
    steps(&agent, "first", &path, &["snapshot", "commit"]);
    steps(&agent, "second", &path, &["warm"]);
    fs::write(path.join("file"), "two").unwrap();
    steps(&agent, "second", &path, &["snapshot", "commit"]);
    assert_eq!(contents(&agent), ["one", "two"]);
    let still = location(&list(&agent)[0]).join("still");
    if stead_sys::file_system::FileSystem::of(&path).unwrap().kind == "ext4" {
        assert_eq!(still.metadata().unwrap().nlink(), 2);
    }

    steps(&agent, "third", &path, &["warm", "snapshot"]);
    fs::write(path.join("file"), "bad").unwrap();
    steps(&agent, "third", &path, &["swap", "commit"]);
    assert_eq!(read(&path), "two");
    fs::write(path.join("still"), "new").unwrap();
    assert_eq!(fs::read_to_string(still).unwrap(), "one");
    assert_eq!(contents(&agent), ["one", "two", "bad"]);
    agent.ok(&["trash", "empty", "-yes"]);
    for dir in ["trash", "volume-copies"] {
        assert_eq!(entries(&agent.dir().join("data/client").join(dir)), [""; 0]);
    }
}

#[test]
fn the_largest_volume_is_left_out_if_the_snapshot_does_not_fit() {
    let Some(agent) = require_root().then(|| agent_with("")) else { return };
    let _disk = mount_disk(&volumes_dir(&agent));
    let paths = [("media", 7), ("db", 4)]
        .map(|(name, mb)| create(&agent, name, "mkdir", &"x".repeat(mb << 20)));
    assert_eq!(call(&agent, "unfit", &json!({"paths": paths, "uses": []})), json!([paths[0]]));
}

#[test]
fn data_outside_volumes_is_reported_and_goes_to_the_trash() {
    let Some(agent) = require_root().then(|| agent_with("")) else { return };
    for (file, expected) in [("/app.pid", json!({})), ("/app.db", json!({"app": "/app.db"}))] {
        up(&agent, "wiki", "");
        let script = format!("echo rows >{file}");
        agent.ok(&["compose", "-p", "wiki", "exec", "-T", "app", "/bin/sh", "-c", &script]);
        let containers = json!([[agent.alloc_with("wiki", "running"), "app"]]);
        assert_eq!(call(&agent, "stray-files", &containers), expected);
        agent.ok(&["compose", "-p", "wiki", "up", "--force-recreate"]);
    }
    let kept = eventually("the files are in the trash", || {
        list(&agent).into_iter().find(|it| it["Name"] == "wiki.app:files")
    });
    assert_eq!(fs::read_to_string(location(&kept).join("app.db")).unwrap(), "rows\n");
}

#[test]
#[ignore = "measurement, not a test"]
fn second_snapshot_of_3_gb() {
    let Some(agent) = require_root().then(|| agent_with("")) else { return };
    let path = create(&agent, "db", "mkdir", "");
    let [first, second] = [("first", 1_u8), ("second", 100)].map(|(id, step)| {
        for number in (0..3000).step_by(step.into()) {
            fs::write(path.join(number.to_string()), vec![step; 1 << 20]).unwrap();
        }
        nix::unistd::syncfs(fs::File::open(&path).unwrap()).unwrap();
        settle(&path);
        let started = clock::monotonic();
        steps(&agent, id, &path, &["warm"]);
        let warm = started.elapsed();
        steps(&agent, id, &path, &["snapshot"]);
        let total = started.elapsed();
        println!("{id} snapshot: {total:?}, of which the warm copy took {warm:?}");
        steps(&agent, id, &path, &["commit"]);
        total
    });
    println!("ratio: {:.3}", second.div_duration_f64(first));
}
