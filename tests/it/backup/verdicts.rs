//! Backups that must not pass for complete, beside similar ones that are.

use std::os::unix::fs::FileExt as _;
use std::sync::mpsc::{self, TryRecvError};

use serde_json::json;
use stead_backup::local::{inventory, uses};
use stead_backup::manifest::{Status, is_intended_skip};
use stead_model::Job;

use super::commands::expect;
use super::coverage::{Disk, back_up, up, with_project, write};
use super::further_targets::{KEEP_ONE, backups};

const DUMPS: &str = "
  excluded:
    <<: *base
    volumes: ['./a:/db']
    x-stead-backup-dump: echo rows
    x-stead-backup-exclude: /db
  covered:
    <<: *base
    volumes: ['./b:/db', './cache:/cache']
    x-stead-backup-dump: echo rows
    x-stead-backup-dump-covers: /db
    x-stead-backup-exclude: /cache";

#[test]
fn the_dump_of_a_stopped_task_fails_and_is_kept_unless_its_volumes_are_saved() {
    with_project(&json!({}), |agent, dir| {
        write(dir.join("a/file"), "rows");
        write(dir.join("b/file"), "rows");
        up(agent, DUMPS);
        back_up(agent, 0, &[("p.excluded", "saved")]);
        let good = agent.api("/v1/backup/list")[0]["ID"].take();
        agent.ok(&["job", "stop", "p"]);
        agent.watch("/v1/job/p/allocations", "the tasks have exited", |allocs| {
            allocs.as_array()?.iter().all(|it| it["ClientStatus"] == "complete").then_some(())
        });
        back_up(agent, 2, &[("p.excluded", "failed: it is missing"), ("/b$", "saved")]);
        agent.ok(&["backup", "configure", "-keep-last", "1"]);
        agent.ok(&["backup", "prune"]);
        assert_eq!(agent.api("/v1/backup/list")[1]["ID"], good);
        agent.ok(&["backup", "accept", "p.excluded.excluded"]);
        back_up(agent, 0, &[("p.excluded", "skipped: excluded")]);
    });
}

#[test]
fn a_new_exclusion_explains_only_the_loss_of_its_own_files() {
    with_project(&json!({}), |agent, dir| {
        for name in ["a/cache/large", "b/large", "b/cache/old/large", "c/large"] {
            write(dir.join(name), vec![1; 100_000]);
        }
        for name in ["a/small", "b/small", "b/cache/small", "c/small"] {
            write(dir.join(name), "rows");
        }
        let exclude = |paths: &str| {
            let mounts = "volumes: ['./a:/a', './b:/b', './c:/c']";
            up(
                agent,
                &format!("\n  app: {{<<: *base, {mounts}, x-stead-backup-exclude: [{paths}]}}"),
            );
        };
        exclude("/b/cache/old");
        back_up(agent, 0, &[("/b/cache/old$", "skipped: excluded")]);
        exclude("/a/cache, /a/absent, /b/cache, /c/large");
        std::fs::remove_file(dir.join("b/large")).unwrap();
        back_up(agent, 0, &[]);
        let plan = agent.ok(&["backup", "restore", "-job", "p", "-dry-run"]);
        let doubts: Vec<_> = plan.lines().filter(|it| it.contains("and had")).collect();
        assert!(matches!(doubts[..], [only] if only.contains("/p/b on")), "{plan}");
    });
}

#[test]
fn a_mounted_symlink_is_covered_only_by_a_volume_that_has_its_target() {
    with_project(&json!({}), |agent, dir| {
        write(dir.join("certs/archive/1.pem"), "certificate");
        write(dir.join("other.pem"), "certificate");
        let link = dir.join("certs/live.pem");
        std::os::unix::fs::symlink("archive/1.pem", &link).unwrap();
        up(agent, "\n  app: {<<: *base, volumes: ['./certs:/c', './certs/live.pem:/live:ro']}");
        back_up(agent, 0, &[("/certs$", "saved"), ("/live.pem$", "skipped: it is a symlink")]);
        std::fs::remove_file(&link).unwrap();
        std::os::unix::fs::symlink("../other.pem", &link).unwrap();
        back_up(agent, 2, &[("/live.pem$", "failed")]);
    });
}

/// Runs `test` while this process, which no backup pauses, repeats `change`.
fn while_changing(change: impl Fn(u64) + Send, test: impl FnOnce()) {
    let (running, ended) = mpsc::sync_channel::<()>(0);
    std::thread::scope(|scope| {
        let is_running = move |_: &u64| ended.try_recv() == Err(TryRecvError::Empty);
        scope.spawn(|| (0..u64::MAX).take_while(is_running).for_each(change));
        test();
        drop(running);
    });
}

#[test]
fn a_file_that_the_host_keeps_rewriting_fails_and_a_growing_log_does_not() {
    with_project(&json!({}), |agent, dir| {
        // A file system with reflinks would copy the files atomically.
        let _disk = Disk::tmpfs(dir.join("d"));
        let [database, live, log] = ["db", "live", "log"].map(|name| {
            let path = dir.join("d").join(name).join("file");
            write(&path, vec![1; 16 << 20]);
            std::fs::File::options().write(true).open(path).unwrap()
        });
        let services = "
  app: {<<: *base, volumes: ['./d/db:/db', './d/log:/log']}
  live: {<<: *base, volumes: ['./d/live:/live'], x-stead-backup: live}";
        up(agent, services);
        let change = |round: u64| {
            database.write_all_at(&round.to_le_bytes(), 0).unwrap();
            live.write_all_at(&round.to_le_bytes(), 0).unwrap();
            log.write_all_at(b"x", (16 << 20) + round / 100).unwrap();
        };
        let expected = [("/db$", "failed: `"), ("/live$", "saved: `"), ("/log$", "saved")];
        while_changing(change, || back_up(agent, 2, &expected));
        back_up(agent, 0, &[("/db$", "saved")]);
    });
}

#[test]
fn only_the_files_of_the_system_are_skipped_without_a_report() {
    let saved = "/usr/local/photos:/m:ro /usr/share/nginx/html:/m:ro /etc/caddy/Caddyfile:/m:ro";
    let reported = "/usr/lib/unifi/data:/m /lib/app:/m /run/media/disk:/m:ro";
    let skipped = "/etc/localtime:/m /lib/modules:/m /usr/share/zoneinfo/UTC:/m:ro /usr/bin/docker:/m \
        /run/app.sock:/m /etc/os-release:/m:ro /usr/lib/libz.so.1:/m /var/log/app:/m:ro /usr:/m:ro";
    for (mounts, expected) in [
        (saved, (Status::Saved, false)),
        (reported, (Status::Skipped, false)),
        (skipped, (Status::Skipped, true)),
    ] {
        for mount in mounts.split(' ') {
            let task = json!({"Driver": "docker", "Config": {"volumes": [mount]}});
            let job: Job =
                serde_json::from_value(json!({"TaskGroups": [{"Tasks": [task]}]})).unwrap();
            let mut volumes = Vec::new();
            inventory::assign(&mut volumes, uses::declared(&job, &job.task_groups[0], 0));
            let item = &volumes[0].item;
            assert_eq!((item.status, is_intended_skip(&item.reason)), expected, "{mount}");
        }
    }
}

#[test]
fn a_dump_that_loses_its_rows_is_shown_with_its_earlier_copy() {
    with_project(&json!({}), |agent, dir| {
        write(dir.join("db/table"), "row\n".repeat(200));
        let dump = "x-stead-backup-dump: /bin/busybox cat /db/table";
        up(agent, &format!("\n  db: {{<<: *base, volumes: ['./db:/db'], {dump}}}"));
        back_up(agent, 0, &[]);
        write(dir.join("db/table"), "-- done\n");
        back_up(agent, 0, &[("p.db.db", "saved")]);
        expect(
            agent,
            "backup restore -dry-run -volume p.db.db",
            0,
            &["has 8 bytes", "had 800 bytes"],
        );
    });
}

#[test]
fn a_relative_bind_mount_is_reported_unless_each_allocation_provides_it() {
    let mounts =
        "rel:/rel ./a/b:/b ro:/m:ro local/x:/m ./secrets:/m ../alloc/x:/m conf:/m site/x:/m";
    let task = json!({
        "Name": "t",
        "Driver": "docker",
        "Config": {"volumes": mounts.split(' ').collect::<Vec<_>>()},
        "Templates": [{"DestPath": "conf/app.ini"}],
        "Artifacts": [{"RelativeDest": "site"}],
    });
    let job = json!({"ID": "j", "Type": "service", "TaskGroups": [{"Tasks": [task]}]});
    let (job, mut volumes): (Job, _) = (serde_json::from_value(job).unwrap(), Vec::new());
    inventory::assign(&mut volumes, uses::declared(&job, &job.task_groups[0], 0));
    let names: Vec<_> = volumes.iter().map(|it| it.item.name.as_str()).collect();
    assert_eq!(names, ["/rel of j.t", "/b of j.t"]);
    assert!(volumes.iter().all(|it| it.item.reason.starts_with("it ends with its allocation")));
}

#[test]
fn the_last_copy_of_unused_data_is_kept_until_its_end_is_accepted() {
    with_project(&json!({}), |agent, dir| {
        let [old, photos] = ["old one", "photos"].map(|it| dir.join(it).display().to_string());
        write(dir.join("old one/file"), "old");
        write(dir.join("photos/file"), "photo");
        expect(agent, &format!("backup configure {KEEP_ONE}"), 0, &[]);
        let kept = || {
            agent.ok(&["backup", "prune", "-now"]);
            backups(agent, "main").len()
        };
        up(agent, "\n  app: {<<: *base, volumes: ['./old one:/o', './photos:/p']}");
        back_up(agent, 0, &[]);
        up(agent, "\n  app: {<<: *base, volumes: ['./photos:/p']}");
        back_up(agent, 0, &[]);
        expect(agent, "backup status", 0, &[&format!("`stead backup accept '{old}'`")]);
        agent.ok(&["compose", "down", "-file", "p/compose.yaml"]);
        let unused = [
            ("/old one$", "skipped: no longer"),
            ("/photos$", "saved"),
            ("/compose.yaml", "saved"),
        ];
        for _ in 0..2 {
            back_up(agent, 0, &unused);
            assert_eq!(kept(), 3);
        }
        std::fs::remove_dir_all(&photos).unwrap();
        agent.ok(&["backup", "restore", "-yes", "-job", "p"]);
        assert_eq!(std::fs::read(dir.join("photos/file")).unwrap(), b"photo");
        agent.ok(&["backup", "accept", &old]);
        back_up(agent, 0, &[("/photos$", "saved")]);
        assert_eq!(kept(), 1);
        agent.ok(&["compose", "down", "-file", "p/compose.yaml"]);
        back_up(agent, 0, &[]);
        agent.ok(&["backup", "accept", &photos]);
        back_up(agent, 0, &[]);
        assert!(!agent.api("/v1/backup/status")["Items"].to_string().contains(&photos));
    });
}

#[test]
fn a_missing_disk_fails_the_first_backup() {
    with_project(&json!({}), |agent, dir| {
        let disk = Disk::tmpfs(dir.join("disk"));
        write(dir.join("disk/file"), "rows");
        up(agent, "\n  app: {<<: *base, volumes: ['./disk:/d']}");
        drop(disk);
        back_up(agent, 2, &[("/disk$", "failed: the tmpfs file system")]);
    });
}
