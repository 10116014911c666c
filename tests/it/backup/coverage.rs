//! The data that a backup covers, and the losses that make it partial.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use serde_json::{Value, json};
use stead_testkit::lab::{Agent, id, image_archive, succeed, with_agent};
use stead_testkit::{require, require_program};

use crate::STEAD;

const HEADER: &str = "
x-base: &base
  image: app:1
  command: [/bin/busybox, sleep, '1000']
  network_mode: none
  stop_signal: SIGKILL
  restart: always
  deploy: {update_config: {monitor: 100ms}}
services:";

/// A mount that ends when it is dropped.
pub(super) struct Disk(pub(super) PathBuf);

impl Disk {
    pub(super) fn tmpfs(path: PathBuf) -> Self {
        fs::create_dir_all(&path).unwrap();
        mount(Some("tmpfs"), &path, Some("tmpfs"), MsFlags::empty(), Some("size=64m")).unwrap();
        Self(path)
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        umount2(&self.0, MntFlags::MNT_DETACH).unwrap_or_default();
    }
}

/// Loads an image with busybox and other programs of this host, each with its path in the image.
pub(super) fn load(agent: &Agent, tag: &str, volumes: &Value, programs: &[(&str, &str)]) {
    let mut files = std::collections::BTreeMap::new();
    for (from, to) in programs {
        files.insert((*to).to_owned(), fs::read(from).unwrap());
        let needed = String::from_utf8(Command::new("ldd").arg(from).output().unwrap().stdout);
        for library in needed.unwrap().split_whitespace().filter(|it| it.starts_with('/')) {
            files.insert(library[1..].to_owned(), fs::read(library).unwrap());
        }
    }
    files.insert("bin/busybox".to_owned(), fs::read("/bin/busybox").unwrap());
    let settings = json!({"Volumes": volumes, "Env": ["PATH=/usr/bin"]});
    agent.load_image(&image_archive(&[tag], &settings, &Vec::from_iter(files)));
}

/// Runs `test` with backups set up, and the directory of the project `p`.
pub(super) fn with_project(volumes: &Value, test: impl FnOnce(&Agent, &Path) + Send) {
    let config = "plugin \"docker\" {\nconfig {\nvolumes { enabled = true }\n}\n}";
    with_agent(STEAD, config, |node| {
        let agent = &node.agent;
        load(agent, "app:1", volumes, &[("/bin/busybox", "bin/sh")]);
        let repository = agent.dir().join("repository").display().to_string();
        agent.ok(&["backup", "init", "-no-backup", "-schedule", "off", &repository]);
        test(agent, &agent.dir().join("p"));
    });
}

pub(super) fn write(path: impl AsRef<Path>, content: impl AsRef<[u8]>) {
    fs::create_dir_all(path.as_ref().parent().unwrap()).unwrap();
    fs::write(path, content).unwrap();
}

pub(super) fn up(agent: &Agent, services: &str) {
    write(agent.dir().join("p/compose.yaml"), format!("{HEADER}{services}"));
    agent.ok(&["compose", "up", "-file", "p/compose.yaml"]);
}

/// Takes a backup. Asserts its exit code, and the start of `status: reason` of the items whose names
/// contain a text. `$` marks the end of a name.
#[track_caller]
pub(super) fn back_up(agent: &Agent, code: i32, expected: &[(&str, &str)]) {
    let output = agent.cli(&["backup", "run"]);
    assert_eq!(output.status.code(), Some(code), "{output:?}");
    let items = agent.api("/v1/backup/status")["Items"].take();
    let text = |item: &Value, key: &str| item[key].as_str().unwrap().to_owned();
    for (name, start) in expected {
        let mut all = items.as_array().unwrap().iter();
        let item = all.find(|item| (text(item, "Name") + "$").contains(name));
        let found = item.map(|item| format!("{}: {}", text(item, "Status"), text(item, "Reason")));
        assert!(found.is_some_and(|found| found.starts_with(start)), "{name}: {items:#}");
    }
}

/// Sends a request to the node, and returns its result.
pub(super) fn call(agent: &Agent, name: &str, arguments: &Value) -> Value {
    let (path, body) = (format!("/v1/client/backup/{name}"), json!({name: arguments}).to_string());
    let events = agent.ok(&["operator", "api", "-X", "PUT", &path, &body]);
    serde_json::from_str::<Value>(events.trim().lines().last().unwrap()).unwrap()["done"].take()
}

#[test]
fn missing_disks_fail_until_they_are_accepted() {
    with_project(&json!({}), |agent, dir| {
        // Only the file system shows the loss of this disk.
        write(dir.join("disk/file"), "old");
        let disks = ["disk", "data/nested", "data/cache"].map(|name| Disk::tmpfs(dir.join(name)));
        for name in ["disk/file", "data/nested/file", "plain/file", ".env", "app.env"] {
            write(dir.join(name), "A=1");
        }
        let mounts = "volumes: ['./disk:/a', './data:/b', './plain:/c']";
        let keys = "env_file: app.env, x-stead-backup-exclude: /b/cache";
        up(agent, &format!("\n  app: {{<<: *base, {keys}, {mounts}}}"));
        let saved = ["/nested$", "/compose.yaml", "/.env", "/app.env"].map(|name| (name, "saved"));
        back_up(agent, 0, &saved);
        let good = agent.api("/v1/backup/list")[0]["ID"].as_str().unwrap().to_owned();
        let details = call(agent, "describe", &json!({"paths": [dir.join("disk")]}));
        let parent = details["Places"][0]["Parents"].as_array().unwrap().last().unwrap();
        assert_eq!((&parent["Path"], &parent["Uid"]), (&json!(dir), &json!(0)));
        assert!(details["Images"][0]["ID"].as_str().unwrap().starts_with("sha256:"));

        let [disk, nested, plain] =
            ["disk", "data/nested", "plain"].map(|name| dir.join(name).display().to_string());
        agent.fails(&["backup", "accept", &plain], "does not report");
        drop(disks);
        fs::remove_file(dir.join("plain/file")).unwrap();
        let lost = [
            ("/disk$", "failed: it was on the tmpfs file system"),
            ("/nested$", "failed: it is missing"),
            ("/plain$", "saved"),
            ("/p/data$", "saved"),
        ];
        for _ in 0..2 {
            back_up(agent, 2, &lost);
        }
        let plan = agent.ok(&["backup", "restore", "-volume", &plain, "-dry-run"]);
        assert!(plan.contains(&good), "{plan}");
        let second = agent.dir().join("second").display().to_string();
        let first = agent.dir().join("repository").display().to_string();
        agent.ok(&["backup", "init", "-no-backup", &second]);
        back_up(agent, 2, &lost);
        agent.ok(&["backup", "init", "-no-backup", &first]);
        agent.ok(&["backup", "accept", &disk, &nested, &plain]);
        back_up(agent, 0, &[("/plain$", "saved")]);
    });
}

#[test]
fn a_btrfs_subvolume_is_an_item_of_its_own() {
    let has_loops = Path::new("/dev/loop-control").exists();
    if !require(has_loops, "needs loop devices") || !require_program("mkfs.btrfs") {
        return;
    }
    with_project(&json!({}), |agent, dir| {
        let script = "mkdir -p p/pool; truncate -s 256M btrfs.img; mkfs.btrfs -q btrfs.img
            mount -o loop btrfs.img p/pool; mkdir p/pool/a; btrfs subvolume create p/pool/a/photos";
        let pool = Disk(dir.join("pool"));
        succeed(Command::new("sh").args(["-ec", script]).current_dir(agent.dir()));
        write(pool.0.join("a/photos/file"), "one");
        up(agent, "\n  app: {<<: *base, volumes: ['./pool:/pool']}");
        back_up(agent, 0, &[("/a/photos$", "saved")]);
        write(pool.0.join("a/photos/file"), "two");
        agent.ok(&["backup", "restore", "-job", "p", "-yes"]);
        assert_eq!(fs::read_to_string(pool.0.join("a/photos/file")).unwrap(), "one");
    });
}

#[test]
fn the_volumes_of_an_image_survive_an_update_and_are_restored() {
    with_project(&json!({"/db": {}, "/cache": {}}), |agent, _| {
        let service = |round: u8| {
            format!(
                "\n  app: {{<<: *base, environment: [R={round}], x-stead-backup-exclude: /cache}}"
            )
        };
        let run = |script| agent.exec(&id(&agent.await_alloc("p", "running")), "app", script);
        up(agent, &service(1));
        run("echo one >/db/file; echo one >/cache/file");
        up(agent, &service(2));
        assert_eq!(run("echo $R $(cat /db/file)"), "2 one");
        back_up(agent, 0, &[("p_app.image-", "saved")]);
        run("echo two >/db/file; echo two >/cache/file");
        agent.ok(&["backup", "restore", "-job", "p", "-yes"]);
        assert_eq!(run("echo $(cat /db/file /cache/file)"), "one two");

        let name = agent.api("/v1/volumes?type=host")[0]["Name"].take();
        let config = format!("mount {{\nsource = {name}\ntarget = \"/v\"\n}}");
        agent.run_job("other.hcl", &plain_job("", &config));
        agent.watch("/v1/job/plain/allocations", "the mount is refused", |allocs| {
            allocs.to_string().contains("cannot be mounted").then_some(())
        });
        agent.ok(&["job", "stop", "-purge", "-detach", "plain"]);
        stead_testkit::lab::eventually("the volume is deleted", || {
            let down = agent.cli(&["compose", "down", "-file", "p/compose.yaml", "-volumes"]);
            String::from_utf8_lossy(&down.stdout).contains("Deleted volume p_app.").then_some(())
        });
    });
}

pub(super) fn plain_job(group: &str, config: &str) -> String {
    format!(
        "job \"plain\" {{\ngroup \"g\" {{\n{group}\ntask \"t\" {{\ndriver = \"docker\"\n\
         kill_signal = \"SIGKILL\"\nconfig {{\nimage = \"app:1\"\nnetwork_mode = \"none\"\n\
         args = [\"/bin/busybox\", \"sleep\", \"1000\"]\n{config}\n}}\n}}\n}}\n}}\n"
    )
}

#[test]
fn data_of_an_allocation_is_reported_until_it_is_excluded_or_in_a_volume() {
    with_project(&json!({"/db": {}}), |agent, _| {
        let submit = |canary: u8, more: &str| {
            let group = format!(
                "ephemeral_disk {{ sticky = true }}\n{more}\n\
                 update {{\ncanary = {canary}\nmin_healthy_time = \"10ms\"\n}}"
            );
            agent.ok(&["job", "run", &agent.job("plain.hcl", &plain_job(&group, ""))]);
            id(&agent.await_alloc("plain", "running"))
        };
        let first = submit(1, "");
        agent.exec(&first, "t", "echo one >/db/file");
        back_up(agent, 0, &[("ephemeral disk", "saved"), ("/db of", "skipped: not covered")]);
        assert_eq!(submit(0, ""), first);
        let second = submit(0, "meta { stead_backup_exclude = \"ephemeral disk of plain.g\" }");
        assert_ne!(second, first);
        assert_eq!(agent.exec(&second, "t", "cat /db/file"), "one");
        back_up(agent, 0, &[("ephemeral disk", "skipped: excluded"), ("plain_t.image-", "saved")]);
    });
}

#[test]
fn the_newest_data_of_running_allocations_enters_the_volume_after_an_upgrade() {
    with_agent(STEAD, "safe_defaults = false", |node| {
        load(&node.agent, "app:1", &json!({"/db": {}}), &[]);
        let file = |agent: &Agent, round: u8, canary: u8| {
            let group = format!(
                "meta {{ round = {round} }}\nupdate {{\ncanary = {canary}\nmin_healthy_time = \"10ms\"\n}}"
            );
            agent.job("plain.hcl", &plain_job(&group, ""))
        };
        let deploy = |agent: &Agent, round: u8| {
            agent.ok(&["job", "run", &file(agent, round, 0)]);
            let script = format!("echo {round} >>/db/file; echo $(cat /db/file)");
            agent.exec(&id(&agent.await_alloc("plain", "running")), "t", &script)
        };
        assert_eq!([deploy(&node.agent, 1), deploy(&node.agent, 2)], ["1", "2"]);
        node.reconfigure("safe_defaults = false", "safe_defaults = true");
        let agent = &node.agent;
        agent.watch("/v1/volumes?type=host", "the running task has a volume", |volumes| {
            (volumes[0]["State"] == "ready").then_some(())
        });
        assert_eq!(deploy(agent, 3), "2 3");
        agent.fails(&["job", "run", "-detach", &file(agent, 4, 1)], "a canary would lack its data");
    });
}

const DUMPS: &str = "
  pipe: {<<: *base, x-stead-backup-dump: '(echo rows; exit 3) | gzip'}
  list: {<<: *base, x-stead-backup-dump: 'false; echo rows'}
  script: {<<: *base, x-stead-backup-dump: '/bin/sh -c \"false | gzip\"'}
  dash: {<<: *base, image: 'dash:1', x-stead-backup-dump: 'false | echo rows'}
  bash: {<<: *base, image: 'bash:1', x-stead-backup-dump: '(exit 4) | echo rows'}
  tiny:
    <<: *base
    volumes: ['./large:/db']
    x-stead-backup-dump: echo error
    x-stead-backup-dump-covers: /db
  good:
    <<: *base
    volumes: ['db:/db', 'uploads:/uploads']
    x-stead-backup-dump: echo rows | gzip
    x-stead-backup-dump-covers: db
volumes: {db: {}, uploads: {}}";

#[test]
fn a_dump_fails_with_any_of_its_parts_and_replaces_only_what_it_covers() {
    with_project(&json!({}), |agent, dir| {
        let shells = [("/bin/dash", "bin/sh"), ("/bin/bash", "usr/bin/bash")];
        load(agent, "dash:1", &json!({}), &shells[..1]);
        load(agent, "bash:1", &json!({}), &shells);
        write(dir.join("large/file"), vec![1; 2 << 20]);
        up(agent, DUMPS);
        let expected = [
            ("p.pipe", "failed: the dump command exited with code 3"),
            ("p.list", "failed: the dump command exited with code 1"),
            ("p.script", "failed: the dump command wrote 20 bytes"),
            ("p.dash", "failed: the dump command"),
            ("p.bash", "failed: the dump command exited with code 4"),
            ("p.tiny", "failed: the dump command wrote 6 bytes"),
            ("p.good", "saved"),
            ("p_db", "skipped: the task's dump"),
            ("p_uploads", "saved"),
        ];
        back_up(agent, 2, &expected);
    });
}

const SNAPSHOTS: &str = "
  app:
    <<: *base
    volumes: ['a:/a', 'b:/b', 'c:/c:ro']
    x-stead-backup-exclude: /a
    x-stead-snapshot-exclude: /b
  live: {<<: *base, volumes: ['c:/c', 'a:/a:ro'], x-stead-backup: live}
  inner: {<<: *base, volumes: ['./media/photos:/photos']}
  outer: {<<: *base, volumes: ['./media:/media']}
  old: {<<: *base, volumes: ['d:/d'], x-stead-backup-exclude: /d}
volumes: {a: {}, b: {}, c: {}, d: {}}";

#[test]
fn snapshots_and_backups_have_separate_exclusions() {
    with_project(&json!({}), |agent, _| {
        up(agent, SNAPSHOTS);
        back_up(agent, 0, &[("p_a$", "skipped: excluded"), ("p_b$", "saved"), ("p_c$", "saved")]);
        let job = json!({"Namespace": "default", "ID": "p"});
        let written = |task| {
            call(agent, "written", &json!({"job": job, "tasks": [[task, task]], "uses": []}))
        };
        let of_app = written("app");
        assert_eq!((&of_app[0]["item"]["Name"], &of_app[1]), (&json!("p_a"), &Value::Null));
        assert_eq!(of_app[0]["other_users"], json!([[job, "live", false]]));
        assert_eq!(written("inner")[0]["other_users"], json!([[job, "outer", true]]));
        assert_eq!(written("live")[0]["item"]["Name"], "p_c");
        assert_eq!(written("old"), json!([]));
    });
}
