//! Restores of a Compose project: after `down`, of single files, with damage, after a move, and on a
//! rebuilt host. Each simulated host has its own `/srv`.

use std::fs;
use std::os::unix::fs::FileExt as _;

use serde_json::json;
use stead_testkit::lab::{Machines, busybox_archive};
use stead_testkit::require_root;

use crate::STEAD;
use crate::alerts::receiver::Receiver;
use crate::image::fixture::push_script;
use crate::image::registry::Registry;

/// `lib/disk` is a mount point, and `lib/in` a bind mount within another.
const PROJECT: &str = r#"
name: site
services:
  app:
    image: web:1
    command: [/bin/busybox, sleep, "999"]
    network_mode: none
    stop_signal: SIGKILL
    env_file: .env
    volumes: ["./lib:/l", "./lib/in:/in", "./tmp:/t", "data:/data", "thumbs:/thumbs"]
    x-stead-backup-exclude: [/thumbs, /t, /l/cache]
    deploy: {update_config: {monitor: 200ms}}
volumes: {data: {}, thumbs: {}}
"#;
const CREATE: &str = "mkdir -p /srv/own/site; cp compose.yaml /srv/own/site; cd /srv/own/site
    echo WORD=first >.env; mkdir -p tmp lib/{in,cache,album/2020}
    echo first | tee lib/{note,in/note,album/2020/note}
    chown 1234:55 .. . tmp lib/{cache,album}; chmod 750 .. . tmp lib/{cache,album}";
const MOUNT: &str = "mkdir -p /srv/own/site/lib/disk; mount -t tmpfs disk /srv/own/site/lib/disk";
const OWNERS: &str = "stat -c '%u:%g %a' .. . tmp lib/{cache,album} | uniq";
const INIT: &str = "stead backup init -schedule off /root/repository; stead backup key >/root/key";
const REBUILD: &str = "stead backup restore -all -key-file /root/key /root/repository";
const RESTORE_LIB: &str = "stead backup restore -yes -volume /srv/own/site/lib";
const EXEC: &str = "stead alloc exec -i=false -job site /bin/busybox sh -c";

/// A simulated host. Its scripts start in the project's directory, if that exists.
#[derive(Clone, Copy)]
struct Host<'a>(&'a Machines, &'a str);

impl Host<'_> {
    #[track_caller]
    fn sh(self, script: &str) -> String {
        self.0.sh(self.1, &format!("cd /srv/own/site 2>/dev/null || true\n{script}"))
    }

    /// Asserts the exit code of a command, and a part of its output.
    #[track_caller]
    fn exits(self, command: &str, code: u8, expected: &str) {
        let output = self.sh(&format!("code=0; {command} 2>&1 || code=$?; echo \"exit $code\""));
        assert!(
            output.contains(expected) && output.ends_with(&format!("exit {code}\n")),
            "{output}"
        );
    }

    /// Runs a script in the project's service, once that runs.
    #[track_caller]
    fn inside(self, script: &str) -> String {
        self.0.wait_for(self.1, &format!("{EXEC} true"));
        self.sh(&format!("{EXEC} '{script}'"))
    }
}

/// Installs server1, and creates the project's directory there.
fn lab() -> Option<Machines> {
    let lab = require_root().then(|| Machines::new(STEAD, &[("server1", 1), ("server9", 9)]))?;
    fs::write(lab.home().join("web.tar"), busybox_archive(&json!({}))).unwrap();
    fs::write(lab.home().join("compose.yaml"), PROJECT).unwrap();
    // Alerts and image pulls need the system's CA certificates.
    fs::copy("/etc/ssl/certs/ca-certificates.crt", lab.home().join("ca.crt")).unwrap();
    lab.sh("server1", "install -D ca.crt /etc/ssl/certs/ca-certificates.crt");
    lab.sh("server1", &format!("stead setup -yes; stead image load web.tar; {CREATE}"));
    Some(lab)
}

/// Backs up the project with a mount and one large file, which is the one that [`damage`] hits.
fn back_up(host: Host<'_>) {
    host.sh(&format!("{MOUNT}; echo first >lib/disk/note; head -c 2M /dev/urandom >lib/film"));
    host.sh("stead compose up");
    host.inside("echo first >/data/note");
    host.sh(INIT);
}

fn damage(lab: &Machines) {
    let largest = lab.sh("server1", "ls -S repository/data/*/* | sed -n 1p");
    let pack = fs::OpenOptions::new().write(true).open(lab.home().join(largest.trim())).unwrap();
    pack.write_all_at(b"damaged", pack.metadata().unwrap().len() / 2).unwrap();
}

#[test]
fn files_are_listed_and_restored_alone_and_despite_damage() {
    let Some(lab) = lab() else { return };
    let host = Host(&lab, "server1");
    back_up(host);
    host.sh("stead compose down; rm -r lib/album; echo second | tee lib/{note,disk/note}");
    let list = "stead backup ls /srv/own/site/lib";
    host.exits(list, 0, "1234:55  0750");
    host.exits(&format!("{list} disk"), 0, "note");
    host.exits(&format!("{list} none"), 1, "has no `none`");
    host.exits(&format!("{RESTORE_LIB} -path ../.env"), 1, "invalid path");
    host.sh("ln -s /srv lib/album");
    host.exits(&format!("{RESTORE_LIB} -path album/2020"), 1, "is a symlink");

    host.sh(&format!(
        "rm lib/album; {RESTORE_LIB} -path album/2020; {RESTORE_LIB} -path disk/note"
    ));
    assert_eq!(host.sh("cat lib/{album/2020/note,disk/note,note}"), "first\nfirst\nsecond\n");
    assert_eq!(host.sh(OWNERS), "1234:55 750\n");
    host.sh(&format!("{RESTORE_LIB} -beside"));
    assert_eq!(host.sh("cat /var/lib/stead/host_volumes/*/disk/note"), "first\n");

    // A disk that was added since the backup receives its files.
    host.sh("mount -t tmpfs disk lib/album; rm lib/disk/note");
    damage(&lab);
    host.exits(&format!("{RESTORE_LIB} -path film"), 1, "film");
    host.sh("test -s lib/film");
    host.exits(RESTORE_LIB, 2, "(1): film");
    host.sh("test -s lib/film");
    assert_eq!(host.sh("cat lib/{album/2020/note,disk/note,note}"), "first\n".repeat(3));
}

#[test]
fn a_deleted_project_is_restored_with_its_values_files_and_directories() {
    let Some(lab) = lab() else { return };
    let host = Host(&lab, "server1");
    back_up(host);
    let restore = "stead backup restore -yes -job site";
    host.sh(&format!("echo WORD=second >.env; stead compose up; {restore}"));
    assert_eq!(host.inside("echo $WORD") + &host.sh("cat .env"), "first\nWORD=first\n");
    host.exits("stead var get $(stead var list -out terse nomad/jobs/site/replaced)", 0, "second");

    host.sh("stead compose down -volumes; umount lib/disk; rm -r /srv/own");
    host.exits(restore, 1, "at /srv/own/site/lib/disk, which is not mounted");
    host.sh(&format!("test ! -e /srv/own; {restore} -without-disk"));
    assert_eq!(
        host.inside("echo $WORD; cat /data/note /l/disk/note /in/note"),
        "first\n".repeat(4)
    );
    assert_eq!(host.sh(OWNERS), "1234:55 750\n");
    host.exits("stead compose up", 0, "unchanged");

    // The job does not start on an empty volume, of which the backup has only a dump.
    host.sh(r#"sed -i 's|"./tmp:/t"|"/bin/busybox:/bin/sh:ro"|' compose.yaml"#);
    let dump = "x-stead-backup-dump: /bin/busybox seq 999\\n    x-stead-backup-dump-covers: /data";
    host.sh(&format!("sed -i 's|env_file: .env|{dump}|' compose.yaml; stead compose up"));
    host.exits("stead backup run", 2, "stead backup accept");
    host.sh("stead backup accept $PWD/lib/disk; stead backup run; stead compose down -volumes");
    host.exits(restore, 0, "job site stays stopped");
    host.exits("stead job inspect site", 0, r#""Stop": true"#);
}

#[test]
fn a_drill_rebuilds_everything_readable_and_leaves_the_original_alone() {
    let Some(lab) = lab() else { return };
    let (old, new) = (Host(&lab, "server1"), Host(&lab, "server9"));
    let receiver = lab.network("server1").run(Receiver::start);
    old.sh(&format!("stead alert add webhook {0}; stead alert heartbeat {0}", receiver.url()));
    back_up(old);
    damage(&lab);
    let files = "find /root/repository -type f | sort";
    let before = old.sh(files);

    new.exits(&format!("{REBUILD} -drill"), 1, "which is not mounted");
    new.sh(&format!("stead setup -yes; stead image load web.tar; {MOUNT}"));
    new.sh("echo own >lib/mine");
    new.exits(&format!("{REBUILD} -drill -force"), 2, "(1): film");
    let read = "test -d /thumbs && echo $WORD; cat /data/note /l/disk/note /in/note";
    assert_eq!(new.inside(read), "first\n".repeat(4));
    assert_eq!(new.sh(OWNERS), "1234:55 750\n");
    new.sh("mountpoint lib/disk; cmp compose.yaml /root/compose.yaml; grep first .env");
    assert_eq!(new.sh("find /srv /var/lib/stead -name '*stead-replaced*'"), "");
    new.exits("stead trash list", 0, "/srv/own/site/lib");

    new.exits("stead backup run", 1, "not set up");
    let sends = |host: Host<'_>| host.sh("stead alert status -json").contains("127.0.0.1");
    assert!(sends(old) && !sends(new));
    assert_eq!(old.sh(files), before);
}

#[test]
fn data_behind_symlinks_returns_to_its_disk() {
    let Some(lab) = lab() else { return };
    let (old, new) = (Host(&lab, "server1"), Host(&lab, "server9"));
    let mount = "mkdir -p /srv/disk; mount -t tmpfs disk /srv/disk";
    let link = "mv lib tmp .env /srv/disk; ln -s disk /srv/via; ln -s /srv/via/{lib,tmp,.env} .";
    old.sh(&format!("{mount}; {link}; stead compose up; {INIT}"));
    let check = |host: Host<'_>, note: &str| {
        let read = "for it in lib tmp .env; do test -L $it; test -e $it; done; cat lib/note .env";
        assert_eq!(host.sh(read), format!("{note}\nWORD=first\n"));
    };
    let restore = "stead backup restore -yes -job site";
    old.sh("stead compose down; rm -r lib tmp .env /srv/disk/lib; mkdir lib");
    old.exits(restore, 1, "lib was a symlink to /srv/via/lib");
    old.sh(&format!("rmdir lib; {restore}"));
    check(old, "first");

    let rebuild = format!("{REBUILD} -drill");
    new.exits(&rebuild, 1, "at /srv/disk, which is not mounted");
    new.sh(&format!("test ! -e /srv/own; {mount}; {rebuild}"));
    check(new, "first");
    for (flag, note) in [("-keep-data", "newer"), ("-force", "first")] {
        new.sh("stead setup -remove -purge -delete-volumes -yes; echo newer >lib/note; rm -r /srv/{own,via}");
        new.exits(&rebuild, 1, "data of its own: /srv/own/site/lib");
        new.sh(&format!("{rebuild} {flag}"));
        check(new, note);
    }
}

#[test]
fn a_rebuild_nests_volumes_by_their_real_paths_and_follows_no_symlink_of_a_task() {
    let Some(lab) = lab() else { return };
    let (old, new) = (Host(&lab, "server1"), Host(&lab, "server9"));
    old.sh(&format!(
        "mkdir -p /srv/pool/photos; echo photo >/srv/pool/photos/a; echo text >/srv/pool/conf
         ln -s pool/photos /srv/album
         sed -i -e 's|volumes: \\[.*|volumes: [/srv/album:/a, /srv/pool:/p, /srv/pool/conf:/c]|' \
             -e 's|exclude: .*|exclude: /p/photos|' compose.yaml
         stead compose up; {INIT}"
    ));
    let rebuild = format!("{REBUILD} -drill");
    new.sh(&rebuild);
    assert_eq!(new.sh("cat /srv/album/a"), "photo\n");
    new.sh("stead setup -remove -purge -delete-volumes -yes; ln -sf /srv/elsewhere /srv/pool/conf");
    new.exits(
        &format!("{rebuild} -keep-data"),
        1,
        "a symlink in a directory that a task can write",
    );
    new.sh("test ! -e /srv/elsewhere");
}

#[test]
fn a_rebuild_follows_the_owners_symlink_in_another_volume() {
    let Some(lab) = lab() else { return };
    let (old, new) = (Host(&lab, "server1"), Host(&lab, "server9"));
    old.sh(&format!(
        "mkdir -p /srv/pool /srv/disk/photos; echo photo >/srv/disk/photos/a
         ln -s /srv/disk/photos /srv/pool/album; sleep 2
         sed -i -e 's|volumes: \\[.*|volumes: [/srv/pool/album:/a]|' -e '/exclude: /d' compose.yaml
         sed -e 's|/album:|:|' -e 's|name: site|name: files|' compose.yaml >files.yaml
         stead compose up; stead compose -f files.yaml up; {INIT}"
    ));
    // The app may wait for the owner to mount the link's target.
    new.sh(&format!("{REBUILD} -drill || true"));
    assert_eq!(
        new.sh("readlink /srv/pool/album; cat /srv/disk/photos/a"),
        "/srv/disk/photos\nphoto\n"
    );
}

#[test]
fn a_lost_data_directory_is_rebuilt_around_volumes_with_driver_opts() {
    let Some(lab) = lab() else { return };
    let (old, new) = (Host(&lab, "server1"), Host(&lab, "server9"));
    let volumes = "data: {driver_opts: {type: none, o: bind, device: /srv/bound}}, \
                   thumbs: {driver_opts: {type: tmpfs, device: tmpfs}}";
    let project = PROJECT.replace("data: {}, thumbs: {}", volumes).replace("[/thumbs, ", "[");
    fs::write(lab.home().join("compose.yaml"), project).unwrap();
    old.sh("cp /root/compose.yaml .; mkdir /srv/bound; echo first >/srv/bound/note");
    old.sh(&format!("stead compose up; {INIT}"));
    old.exits(REBUILD, 1, "pass -keep-data -force to keep");

    new.sh("stead setup -yes; stead image load web.tar");
    new.sh("mkdir /srv/bound; echo newer >/srv/bound/note");
    new.sh("echo 'lost /var/lib/stead/host_volumes xfs nofail' >/etc/fstab");
    for flags in ["", "-force -without-disk"] {
        new.exits(&format!("{REBUILD} {flags}"), 1, "mount unit, then pass -without-disk");
    }
    // The agent still runs.
    new.sh("stead node status; rm /etc/fstab");

    new.exits(REBUILD, 1, "pass -keep-data to keep");
    new.sh(&format!("{REBUILD} -keep-data"));
    assert_eq!(new.inside("test -d /thumbs && cat /data/note"), "newer\n");
    new.sh("stead backup restore -yes -volume site_data");
    assert_eq!(new.inside("cat /data/note"), "first\n");
    new.sh("stead backup run");
}

/// Mounts the static volume `photos`, which has another path on each node. It does not stop while
/// that has the file `hold`.
const STATIC_JOB: &str = r#"job "album" {
  constraint {
    attribute = "${node.unique.name}"
    value     = "server9"
  }
  update { min_healthy_time = "10ms" }
  group "g" {
    migrate { min_healthy_time = "10ms" }
    volume "v" {
      type   = "host"
      source = "photos"
    }
    task "t" {
      driver       = "docker"
      kill_timeout = "30s"
      volume_mount {
        volume      = "v"
        destination = "/v"
      }
      config {
        image        = "web:1"
        network_mode = "none"
        command      = "/bin/busybox"
        args         = ["sh", "-c", "trap 'while test -e /v/hold; do usleep 50000; done; exit' TERM; sleep 999 & wait"]
      }
    }
  }
}"#;

/// Runs the project and [`STATIC_JOB`] on the client server9, and backs them up.
fn two_nodes() -> Option<Machines> {
    let lab = lab()?;
    fs::write(lab.home().join("album.hcl"), STATIC_JOB).unwrap();
    let declare = r#"mkdir -p /etc/stead /srv/$HOSTNAME
        printf 'client {\nhost_volume "photos" {\npath = "%s"\n}\n}\n' /srv/$HOSTNAME >/etc/stead/v.hcl"#;
    lab.sh("server1", &format!("rm -r /srv/own; {declare}"));
    lab.follow("guides/nodes", "Accept other agents");
    let token = lab.sh("server1", "stead operator join-token -client");
    let admin = lab.sh("server1", "cat /var/lib/stead/server/management.token");
    lab.sh("server9", &format!("{declare}; stead setup -yes -join 10.0.0.1 -token {token}"));
    lab.wait_for("server1", "stead node status | grep server9 | grep ready");
    let up = "stead compose up -node server9; echo first >/srv/server9/note";
    lab.sh(
        "server9",
        &format!("export NOMAD_TOKEN={admin}\nstead image load web.tar; {CREATE}; {up}"),
    );
    Host(&lab, "server1").inside("echo first >/data/note");
    lab.sh("server1", &format!("stead job run album.hcl; {INIT}"));
    Some(lab)
}

const REMOVE_CLIENT: &str = "stead node remove -yes server9";
const RESTORE_JOBS: &str = "for job in site album; do stead backup restore -yes -job $job; done";

#[track_caller]
fn assert_first(host: Host<'_>) {
    let album = host.sh("stead alloc exec -i=false -job album /bin/busybox cat /v/note");
    assert_eq!(host.inside("cat /data/note /l/note") + &album, "first\n".repeat(3));
}

#[test]
fn named_static_and_bind_volumes_are_restored_where_they_have_moved() {
    let Some(lab) = two_nodes() else { return };
    let host = Host(&lab, "server1");
    lab.sh("server9", "touch /srv/server9/hold");
    host.sh("stead job move site server1; stead job move -detach album server1");
    lab.wait_for("server1", "test -e /srv/server1/hold");
    let waiting = "stead backup restore -yes -detach -volume photos -node server9";
    let id = host.sh(&format!("{waiting} -t '{{{{ .Operation.ID }}}}'"));
    lab.sh("server9", "rm /srv/server9/hold");
    let result = format!("stead operator api '/v1/backup/operation?id={}'", id.trim());
    lab.wait_for("server1", &format!("{result} | grep 'has moved to node server1'"));

    let spoil = || {
        host.inside("echo second >/data/note; echo second >/l/note");
        host.sh("echo second >/srv/server1/note");
    };
    spoil();
    let restore = "stead backup restore -yes -volume";
    host.exits(&format!("{restore} photos -node server1"), 1, "was not in use");
    host.exits(&format!("{restore} site_data -to server9"), 1, "is on node server1");
    host.sh(&format!("{RESTORE_LIB}; {restore} site_data; {restore} photos -node server9"));
    assert_first(host);

    spoil();
    host.sh(&format!("{REMOVE_CLIENT}; {RESTORE_JOBS}"));
    assert_first(host);
    host.exits(&format!("{restore} site_data -beside"), 0, "on server1 as site_data-restored-");
}

#[test]
fn the_paths_that_a_move_leaves_behind_are_not_the_data_of_the_job() {
    let Some(lab) = two_nodes() else { return };
    let (host, old) = (Host(&lab, "server1"), Host(&lab, "server9"));
    host.sh("stead job move site server1; stead backup run");
    old.sh("echo stale >lib/note");
    host.sh(&format!("stead backup restore -yes -job site; {RESTORE_LIB} -dry-run"));
    assert_eq!(old.sh("cat lib/note; rm -r /srv/own"), "stale\n");
    host.sh("stead backup run");
}

#[test]
fn the_jobs_of_a_lost_node_are_restored_on_another() {
    let Some(lab) = two_nodes() else { return };
    let host = Host(&lab, "server1");
    host.exits(&format!("{RESTORE_LIB} -beside -to other"), 1, "node `other` not found");
    host.exits(&format!("{RESTORE_LIB} -beside -to server1"), 0, "on server1 as");
    assert_eq!(host.sh("cat /var/lib/stead/host_volumes/*/album/2020/note"), "first\n");
    lab.sh("server9", "stead setup -remove -purge -delete-volumes -yes");
    host.sh("stead node remove -yes -leave-volumes server9");
    host.exits(RESTORE_LIB, 1, "restore it with -job");
    host.sh(
        "stead backup restore -yes -job site -to server1; stead backup restore -yes -job album",
    );
    assert_first(host);
}

#[test]
fn data_keeps_its_image_after_garbage_collection_a_restore_and_a_rebuild() {
    let Some(lab) = lab() else { return };
    let (host, network) = (Host(&lab, "server1"), lab.network("server1"));
    let Some(registry) = network.run(|| Registry::start(None)) else { return };
    let image = format!("{}/app", registry.host);
    let push = |version| network.run(|| push_script(&image, &format!("echo {version}")));
    push(1);
    host.sh(&format!(
        r#"echo 'client {{ insecure_registries = ["http://{}"] }}' >/etc/stead/registry.hcl
        systemctl restart stead; sed -i 's|web:1|{image}|' compose.yaml; stead compose up; {INIT}"#,
        registry.host
    ));
    push(2);
    let collect = || {
        host.sh("stead compose down; stead system gc");
        lab.wait_for("server1", "stead image gc; ! stead image list | grep /app");
    };
    let version_after = |script: &str| {
        host.sh(script);
        host.inside("/app")
    };
    collect();
    assert_eq!(version_after("systemctl restart stead; stead compose up"), "1\n");
    assert_eq!(version_after("stead compose up -pull always"), "2\n");
    collect();
    assert_eq!(version_after("stead backup restore -yes -job site"), "1\n");
    assert_eq!(version_after("stead compose up"), "1\n");
    assert_eq!(version_after("stead compose down; stead compose up"), "1\n");

    // The project's files are no reason to refuse the rebuild.
    host.sh("stead setup -remove -purge -delete-volumes -yes; rm -r lib tmp");
    assert_eq!(version_after(REBUILD), "1\n");
    host.exits("stead job inspect site", 0, "/app:latest@sha256:");
    assert_eq!(version_after("stead compose up -pull always"), "2\n");
}

#[test]
fn a_replaced_working_directory_starts_no_project_and_is_kept_while_mounted() {
    let Some(lab) = lab() else { return };
    let host = Host(&lab, "server1");
    host.sh(r#"sed -i 's|volumes: \[.*|volumes: [".:/app"]|; /exclude/d' compose.yaml"#);
    host.sh(&format!("stead compose up; {INIT}; echo second >lib/note"));
    host.exits("stead backup restore -yes -job site", 0, "run `cd \"$PWD\"`");
    let entry = host.sh("stead trash list -verbose");
    let entry = entry.split_whitespace().next_back().unwrap();
    host.exits(&format!("cd {entry}; stead compose up"), 1, "is in the trash");

    host.sh(&format!("sed -i 's|[.]:/app|{entry}/lib:/app|' compose.yaml; stead compose up"));
    host.exits("stead trash empty -yes", 1, "is mounted by process");
    assert_eq!(host.inside("cat /app/note"), "second\n");
    host.sh(&format!("stead compose down; stead trash empty -yes; test ! -e {entry}"));
}

#[test]
fn the_printed_commands_undo_the_restore_of_a_job() {
    let Some(lab) = lab() else { return };
    let host = Host(&lab, "server1");
    back_up(host);
    host.sh("echo WORD=second >.env; echo second | tee lib/{note,disk/note}; stead compose up");
    let output = host.sh("stead backup restore -yes -job site 2>&1");
    assert!(!output.contains("waiting for an image update"), "{output}");
    assert!(output.lines().any(|it| it.starts_with("The previous data of")), "{output}");
    let undo = output.split('`').find(|it| it.starts_with("stead trash restore")).unwrap();
    let output = host.sh(&format!("{undo} -yes 2>&1"));
    assert!(output.contains("run `stead compose up` in /srv/own/site"), "{output}");
    assert!(!output.contains("downloading") && !output.contains("repository"), "{output}");
    host.sh("stead compose up");
    assert_eq!(host.inside("echo $WORD; cat /l/note /l/disk/note"), "second\n".repeat(3));
}
