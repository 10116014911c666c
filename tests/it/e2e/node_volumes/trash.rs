//! Deleted and replaced data goes to the trash, and comes back from there.

use std::fs;
use std::path::{Path, PathBuf};

use nix::mount::{MsFlags, mount};
use serde_json::{Value, json};
use stead_testkit::lab::Agent;
use stead_testkit::require_root;

use super::{
    Unmount, agent_with, assert_has, entries, install_plugins, output_text, spec, volume,
    volumes_dir,
};
use crate::alerts::receiver::Receiver;

/// Mounts a tmpfs for each volume.
const PLUGIN: &str = r#"#!/bin/sh -e
dir=$DHV_VOLUMES_DIR/$DHV_VOLUME_ID
case $1 in
fingerprint) echo '{"version": "1.0.0"}' ;;
create) mkdir -p $dir; mountpoint -q $dir || mount -t tmpfs -o mode=755 tmpfs $dir; echo "{\"path\": \"$dir\", \"bytes\": 0}" ;;
delete) umount $dir; rmdir $dir ;;
esac
"#;

pub(super) fn list(agent: &Agent) -> Vec<Value> {
    serde_json::from_str(&agent.ok(&["trash", "list", "-json"])).unwrap()
}

pub(super) fn location(entry: &Value) -> &Path {
    Path::new(entry["Location"].as_str().unwrap())
}

pub(super) fn read(dir: &Path) -> String {
    fs::read_to_string(dir.join("file")).unwrap()
}

pub(super) fn contents(agent: &Agent) -> Vec<String> {
    list(agent).iter().map(|entry| read(location(entry))).collect()
}

fn newest(agent: &Agent) -> String {
    list(agent).last().unwrap()["ID"].as_str().unwrap().to_owned()
}

pub(super) fn create(agent: &Agent, name: &str, plugin: &str, text: &str) -> PathBuf {
    agent.ok(&["volume", "create", &spec(agent, name, plugin, "")]);
    let path = volume(agent, name, "ready").path;
    fs::write(path.join("file"), text).unwrap();
    path
}

pub(super) fn mount_disk(dir: &Path) -> Unmount {
    fs::create_dir_all(dir).unwrap();
    mount(Some("tmpfs"), dir, Some("tmpfs"), MsFlags::empty(), Some("size=20m,mode=700")).unwrap();
    Unmount(dir.to_owned())
}

/// Sends a request of the leader to the node, and returns its result.
pub(super) fn call(agent: &Agent, name: &str, arguments: &Value) -> Value {
    let (path, body) =
        (format!("/v1/client/backup/{name}"), json!({name.replace('-', ""): arguments}));
    let events = agent.ok(&["operator", "api", "-X", "PUT", &path, &body.to_string()]);
    let last: Value = serde_json::from_str(events.trim().lines().last().unwrap()).unwrap();
    last.get("done").unwrap_or_else(|| panic!("{name}: {last}")).clone()
}

#[test]
fn a_deleted_volume_comes_back_and_no_other_mount_is_entered() {
    if !require_root() {
        return;
    }
    let mut agent = agent_with("");
    let path = create(&agent, "db", "mkdir", "first");
    let nested = mount_disk(&path.join("disk"));
    agent.fails(&["volume", "delete", "-yes", "-no-trash", "db"], "unmount it");
    drop(nested);
    let said = agent.ok(&["volume", "delete", "-yes", "db"]);
    let id = newest(&agent);
    assert_has(&said, &format!("for 7 days; `stead trash restore {id}`"));

    agent.kill();
    agent.launch();
    agent.fails(&["trash", "restore", "-yes", "../db"], "has no entry");
    agent.ok(&["trash", "restore", "-yes", &id]);
    assert_eq!(read(&volume(&agent, "db", "ready").path), "first");
    assert!(list(&agent).is_empty());

    agent.ok(&["volume", "delete", "-yes", "db"]);
    let path = create(&agent, "db", "mkdir", "second");
    agent.ok(&["trash", "restore", "-yes", &newest(&agent)]);
    assert_eq!(read(&path), "first");
    agent.ok(&["volume", "delete", "-yes", "-no-trash", "db"]);
    assert_eq!(contents(&agent), ["second"]);

    agent.fails(&["trash", "empty"], "-yes");
    let nested = mount_disk(&location(&list(&agent)[0]).join("disk"));
    fs::write(nested.0.join("file"), "foreign").unwrap();
    agent.fails(&["trash", "empty", "-yes"], "unmount it");
    assert_eq!(read(&nested.0), "foreign");
    drop(nested);
    agent.ok(&["trash", "empty", "-yes"]);
    assert_eq!(entries(&agent.dir().join("data/client/trash")), [""; 0]);
}

#[test]
fn an_undo_keeps_the_entry_and_the_writes_also_on_a_mount_point() {
    if !require_root() {
        return;
    }
    let mut agent = agent_with("");
    let _mounts = Unmount(volumes_dir(&agent));
    install_plugins(&agent, &[("memory", PLUGIN)]);
    for plugin in ["mkdir", "memory"] {
        create(&agent, "db", plugin, "deleted");
        agent.ok(&["volume", "delete", "-yes", "db"]);
        let (path, id) = (create(&agent, "db", plugin, "current"), newest(&agent));
        let request =
            json!({"id": plugin, "cause": "test", "entries": [id], "elsewhere": [], "uses": []});
        call(&agent, "stage-trash", &request);
        call(&agent, "swap", &request);
        assert_eq!(read(&path), "deleted");
        fs::write(path.join("file"), "written").unwrap();
        agent.kill();
        agent.launch();
        agent.fails(&["trash", "empty", "-yes", &id], "is using entry");
        let undone = call(&agent, "undo", &request);
        assert_eq!(read(location(&undone[0])), "written");
        assert_eq!(call(&agent, "undo", &request), undone);
        assert_eq!(read(&path), "current");
        agent.ok(&["trash", "restore", "-yes", &id]);
        agent.ok(&["volume", "delete", "-yes", "db"]);
        assert_eq!(contents(&agent), ["written", "current", "deleted"]);
        agent.ok(&["trash", "empty", "-yes"]);
    }
}

#[test]
fn a_short_disk_loses_its_oldest_entry_with_an_alert() {
    if !require_root() {
        return;
    }
    let (agent, receiver) = (agent_with(""), Receiver::start());
    agent.ok(&["alert", "add", "webhook", &receiver.url()]);
    create(&agent, "other", "mkdir", "other disk");
    agent.ok(&["volume", "delete", "-yes", "other"]);
    let disk = mount_disk(&volumes_dir(&agent));
    for (name, mebibytes) in [("old", 2), ("new", 12)] {
        let path = create(&agent, name, "mkdir", name);
        fs::write(path.join("bulk"), vec![1; mebibytes << 20]).unwrap();
        agent.ok(&["volume", "delete", "-yes", name]);
    }
    assert!(location(&list(&agent)[1]).starts_with(&disk.0));
    fs::write(disk.0.join("filler"), vec![1; 11 << 19]).unwrap();
    let alert = receiver.wait_for("disk-filling", "notice").to_string();
    assert_has(&alert, "deleted: old (");
    assert_eq!(contents(&agent), ["other disk", "new"]);

    // The disk has no space for a copy of this entry.
    agent.ok(&["trash", "restore", "-yes", &newest(&agent)]);
    assert_eq!(read(&volume(&agent, "new", "ready").path), "new");
    assert_eq!(contents(&agent), ["other disk"]);

    let path = create(&agent, "db", "mkdir", "snapshot");
    fs::rename(disk.0.join("filler"), path.join("bulk")).unwrap();
    agent.ok(&["volume", "delete", "-yes", "new"]);
    agent.ok(&["trash", "empty", "-yes", &newest(&agent)]);
    // The disk has space for two snapshots.
    for id in ["update-1", "update-2", "update-3"] {
        for name in ["snapshot", "commit"] {
            call(&agent, name, &json!({"id": id, "paths": [path], "uses": []}));
        }
    }
    assert_eq!(contents(&agent), ["other disk", "snapshot", "snapshot"]);
}

/// Runs a project whose service has the volume `shared`, and returns the output.
pub(super) fn up(agent: &Agent, project: &str, options: &str) -> String {
    let text = format!(
        "services:\n  app:\n    image: app:1\n    command: [sleep 999]\n    network_mode: none\n    \
         stop_signal: SIGKILL\n    volumes: [\"data:/d\"]\nvolumes: {{data: {{name: shared, {options}}}}}\n"
    );
    agent.job("compose.yaml", &text);
    agent.ok(&["compose", "-p", project, "up"])
}

fn write_inside(agent: &Agent, project: &str) {
    let script = "echo rows >/d/file";
    agent.ok(&["alloc", "exec", "-i=false", "-t=false", "-job", project, "/bin/sh", "-c", script]);
}

#[test]
fn a_volume_that_a_stopped_job_mounts_is_in_use() {
    if !require_root() {
        return;
    }
    let mut agent = agent_with("");
    up(&agent, "wiki", "");
    write_inside(&agent, "wiki");
    for stop in
        [&["job", "scale", "-detach", "wiki", "app", "0"][..], &["job", "stop", "-detach", "wiki"]]
    {
        agent.ok(stop);
        agent.await_alloc("wiki", "complete");
        agent.fails(
            &["compose", "-f", "compose.yaml", "-p", "trial", "down", "-v"],
            "in use by the stopped job wiki",
        );
        agent.fails(&["volume", "delete", "shared"], "in use by the stopped job wiki");
        agent.fails(&["volume", "delete", "-yes", "shared"], "-force");
        assert_has(&volume(&agent, "shared", "ready").delete(&agent, ""), "stopped job wiki");
    }
    agent.ok(&["volume", "delete", "-yes", "-force", "shared"]);
    agent.ok(&["trash", "restore", "-yes", &newest(&agent)]);

    // An installation of version 0.2.0 only warns.
    agent.terminate();
    fs::write(agent.dir().join("data/safe-defaults"), "").unwrap();
    agent.launch();
    volume(&agent, "shared", "ready");
    let said = output_text(&agent.cli(&["volume", "delete", "-yes", "shared"]));
    assert_has(&said, "stopped job wiki");
    agent.ok(&["trash", "restore", "-yes", &newest(&agent)]);
    volume(&agent, "shared", "ready");
    assert_has(&agent.ok(&["compose", "-p", "wiki", "down", "-v"]), "is in the trash");
    assert_eq!(contents(&agent), ["rows\n"]);
}

#[test]
fn changed_volume_options_are_applied_or_reported() {
    if !require_root() {
        return;
    }
    let agent = agent_with("plugin \"docker\" {\nconfig {\nvolumes {\nenabled = true\n}\n}\n}");
    up(&agent, "p", "driver_opts: {type: tmpfs, device: tmpfs}");
    assert_has(&up(&agent, "p", ""), "is now stored on disk");
    write_inside(&agent, "p");
    assert_eq!(read(&volume(&agent, "shared", "ready").path), "rows\n");
    agent.ok(&["compose", "-p", "p", "down", "-v", "-no-trash"]);
    assert!(list(&agent).is_empty());

    let bind = |name: &str| {
        let dir = agent.dir().join(name);
        fs::create_dir(&dir).unwrap();
        format!("driver_opts: {{type: none, o: bind, device: {}}}", dir.display())
    };
    up(&agent, "p", &bind("one"));
    assert_has(&up(&agent, "p", &bind("two")), "its previous data stays on bind");
    assert_has(&up(&agent, "p", ""), "two, although it has no `driver_opts`");
}

#[test]
fn a_whole_disk_takes_a_download_that_fits_nowhere_else() {
    if !require_root() {
        return;
    }
    let agent = agent_with("");
    let _mounts = Unmount(volumes_dir(&agent));
    install_plugins(&agent, &[("memory", PLUGIN)]);
    let path = create(&agent, "photos", "memory", "saved");
    fs::create_dir(path.join("album")).unwrap();
    fs::write(path.join("album/bulk"), vec![1; 21 << 20]).unwrap();
    let repository = agent.dir().join("repository").display().to_string();
    agent.ok(&["backup", "init", "-schedule", "off", &repository]);
    fs::remove_dir_all(path.join("album")).unwrap();
    let _small = mount_disk(&agent.dir().join("data/client/volume-copies"));
    fs::remove_file(path.join("file")).unwrap();
    agent.ok(&["backup", "restore", "-yes", "-volume", "photos"]);
    assert_eq!(entries(&path), ["album", "file"]);
    assert_eq!(fs::read(path.join("album/bulk")).unwrap(), vec![1; 21 << 20]);
    // Otherwise the plugin would mount it again when the lab restarts the agent to stop its tasks.
    agent.ok(&["volume", "delete", "-yes", "-no-trash", "photos"]);
}

#[test]
fn a_short_disk_keeps_an_entry_whose_deletion_would_not_help() {
    if !require_root() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let disk = mount_disk(&dir.path().join("disk"));
    let (trash, file) = (stead_trash::Trash::new(&disk.0), disk.0.join("file"));
    fs::write(&file, vec![1; 64 << 10]).unwrap();
    trash.put(&stead_trash::Record::default(), &file, &disk.0).unwrap();
    for (free, entries) in [(512_u64 << 10, 1), (32 << 10, 0)] {
        let excess = stead_sys::quota::space(&disk.0).unwrap().available - free;
        fs::write(disk.0.join(free.to_string()), vec![1; excess.try_into().unwrap()]).unwrap();
        assert!(stead_trash::disk::shortage(&disk.0, 0).unwrap() > 0);
        trash.sweep(0);
        assert_eq!(trash.list().len(), entries);
    }
}

#[test]
fn a_mounted_entry_neither_expires_nor_gives_way() {
    let Some(agent) = require_root().then(|| agent_with("")) else { return };
    let disk = mount_disk(&agent.dir().join("disk"));
    let (trash, source) = (stead_trash::Trash::new(&disk.0), disk.0.join("data"));
    fs::create_dir(&source).unwrap();
    fs::write(source.join("bulk"), vec![1; 12 << 20]).unwrap();
    trash.put(&stead_trash::Record::default(), &source, &disk.0).unwrap();
    fs::create_dir(&source).unwrap();
    let none = None::<&str>;
    mount(Some(trash.list()[0].data()), &source, none, MsFlags::MS_BIND, none).unwrap();
    let mounted = Unmount(source);
    trash.age(0);
    trash.age(u64::MAX);
    assert!(trash.sweep(i64::MAX), "a later sweep retries");
    assert!(!trash.make_room(&disk.0, 12 << 20).unwrap());
    assert!(mounted.0.join("bulk").exists());
}
