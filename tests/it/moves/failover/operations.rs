//! An operation that is stuck on the lost node does not block a failover, or undo it later. Of a
//! queued move and a queued failover, the second changes nothing.

use std::fs;
use std::path::PathBuf;

use stead_testkit::lab::{Nodes, eventually};

use super::{
    CONFIG, EVERY_SECOND, app, await_copy, current, deploy, ended, lose, start,
    start_with_static_volume,
};
use crate::STEAD;
use crate::image::fixture::push_script;
use crate::moves::{NO_MESH, job, node_of, only_copy, settled, start_nodes_with_registry};
use crate::operations::{WAITING, await_idle, await_phase, start_restore};

/// Ignores the signal to stop while the volume has the file `hold`, and removes that at its start.
const SCRIPT: &str = "/bin/busybox rm -f /data/hold; \
    trap '[ -e /data/hold ] || exit' TERM; while :; do /bin/busybox sleep 0.1; done";
const TASK: &str = "kill_signal = \"SIGTERM\"\nkill_timeout = \"5m\"";

fn write_and_copy(lab: &Nodes, files: &[&str]) {
    for file in files {
        fs::write(only_copy(lab, "rows", 1).join(file), "current").unwrap();
    }
    await_copy(lab, 2);
}

fn assert_failover(lab: &mut Nodes, kind: &str) {
    lose(lab, 1);
    lab.server().ok(&["job", "failover", "-yes", "-detach", "app"]);
    let last = eventually("the failover has a result", || {
        Some(lab.server().api("/v1/failovers")[0].take()).filter(|it| it["Status"] != "running")
    });
    assert_eq!(last["Status"], "succeeded", "{last}");
    assert_eq!(node_of(lab, "app"), 2);
    lab.nodes[1].spawn();
    let warnings = ended(lab)["Warnings"].to_string();
    assert!(warnings.contains(&format!("\"{kind} ")), "{warnings}");
    await_idle(lab.server());
    only_copy(lab, "rows", 2);
    assert_eq!((node_of(lab, "app"), current(lab, "file").as_str()), (2, "current"));
    await_copy(lab, 1);
}

#[test]
fn a_restore_is_abandoned_and_its_job_starts_again() {
    let Some(mut lab) = start(&app(EVERY_SECOND, TASK, SCRIPT)) else { return };
    fs::write(only_copy(&lab, "rows", 1).join("file"), "saved").unwrap();
    lab.server().ok(&["backup", "init", lab.server().dir().join("repository").to_str().unwrap()]);
    write_and_copy(&lab, &["file", "hold"]);
    start_restore(lab.server(), "rows");
    await_phase(lab.server(), "restore", "replacing the data");
    assert_failover(&mut lab, "restore");
    lab.server().ok(&["backup", "restore", "-yes", "-volume", "rows"]);
    assert_eq!((node_of(&lab, "app"), current(&lab, "file").as_str()), (2, "saved"));
    lab.server().ok(&["backup", "run"]);
}

/// Returns the text of a job whose dump delays the backup, and the file whose removal ends it.
fn start_slow_backup(lab: &Nodes) -> (String, PathBuf) {
    let server = lab.server();
    server.ok(&["backup", "init", server.dir().join("repository").to_str().unwrap()]);
    let dump = "meta { stead_backup_dump = \": >/d/hold; \
        while [ -e /d/hold ]; do /bin/busybox sleep 0.1; done; echo rows\" }";
    let script = format!("/bin/busybox ln -s busybox /bin/sh; {SCRIPT}");
    let here = format!(
        "constraint {{\nattribute = \"${{node.unique.name}}\"\nvalue = \"{}\"\n}}",
        lab.name(0)
    );
    let slow = job("slow", &here, "volumes = [\"gate:/d\"]", dump, &script);
    server.ok(&["node", "eligibility", "-enable", "-self"]);
    server.ok(&["job", "run", &server.job("slow.hcl", &slow)]);
    let hold = only_copy(lab, "gate", 0).join("hold");
    server.ok(&["backup", "run", "-detach"]);
    eventually("the dump runs", || hold.exists().then_some(()));
    (slow, hold)
}

#[test]
fn a_backup_that_a_failover_overtakes_is_partial() {
    let Some(lab) = start(&app(EVERY_SECOND, TASK, SCRIPT)) else { return };
    let server = lab.server();
    write_and_copy(&lab, &["file"]);
    let (slow, hold) = start_slow_backup(&lab);
    server.ok(&["job", "failover", "-yes", "-from-copy", "app"]);
    ended(&lab);
    fs::remove_file(hold).unwrap();
    server.watch("/v1/backup/status", "the job's data has failed", |status| {
        status["Items"].to_string().contains("ran during the backup").then_some(())
    });
    server.ok(&["job", "run", &server.job("slow.hcl", &slow.replace(": >/d/hold;", ""))]);
    server.ok(&["backup", "run"]);
}

/// Plans both `job` commands during a backup. The second gets its lease when the first releases it.
fn run_queued(lab: &Nodes, commands: [&[&str]; 2]) {
    await_copy(lab, 2);
    let (server, (_, hold)) = (lab.server(), start_slow_backup(lab));
    server.ok(&["node", "eligibility", "-disable", "-self"]);
    for command in commands {
        server.ok(&[&["job", command[0], "-detach"], &command[1..]].concat());
        await_phase(server, command[0], WAITING);
    }
    fs::remove_file(hold).unwrap();
}

#[test]
fn a_failover_that_waited_for_a_move_leaves_no_old_copy() {
    let Some((disks, lab)) = start_with_static_volume() else { return };
    fs::write(disks[1].path().join("file"), "current").unwrap();
    run_queued(&lab, [&["move", "app", &lab.name(2)], &["failover", "-yes", "app"]]);
    assert_eq!(settled(&lab)["Status"], "succeeded");
    let last = ended(&lab);
    assert!(last["Error"].as_str().unwrap().contains("is no longer on"), "{last}");
    lab.server().watch("/v1/standby", "only the new copy is left", |all| {
        (all[0]["Node"] == lab.name(1) && all[1].is_null()).then_some(())
    });
    assert_eq!(fs::read_to_string(disks[2].path().join("file")).unwrap(), "current");
}

#[test]
fn a_move_that_waited_for_a_failover_overwrites_nothing() {
    let Some((disks, lab)) = start_with_static_volume() else { return };
    fs::write(disks[1].path().join("file"), "current").unwrap();
    lab.server().ok(&["job", "stop", "app"]);
    run_queued(&lab, [&["failover", "-yes", "app"], &["move", "-overwrite", "app", &lab.name(2)]]);
    assert_eq!(ended(&lab)["Status"], "succeeded");
    let last = settled(&lab);
    assert!(last["Error"].as_str().unwrap().contains("is no longer on"), "{last}");
    assert_eq!(fs::read_to_string(disks[2].path().join("file")).unwrap(), "current");
}

#[test]
fn a_move_to_the_standby_makes_way() {
    let Some(mut lab) = start(&app(EVERY_SECOND, TASK, SCRIPT)) else { return };
    write_and_copy(&lab, &["file", "hold"]);
    lab.server().ok(&["job", "move", "-detach", "app", &lab.name(2)]);
    lab.server().wait_for_log(&["stopping the jobs"]);
    assert_failover(&mut lab, "move");
    assert_ne!(settled(&lab)["Status"], "succeeded");
    lab.server().ok(&["job", "move", "app", &lab.name(1)]);
    assert_eq!((node_of(&lab, "app"), current(&lab, "file").as_str()), (1, "current"));
}

#[test]
fn an_update_is_abandoned_and_the_copy_gets_the_image_that_wrote_it() {
    let Some(mut lab) = Nodes::new(STEAD) else { return };
    let Some(registry) = start_nodes_with_registry(&mut lab, 3, &format!("{NO_MESH}{CONFIG}"))
    else {
        return;
    };
    let image = format!("{}/db:1", registry.host);
    let push = |lab: &Nodes, script: &str| {
        lab.server().on(|| push_script(&image, &format!("{script}; exec /bin/busybox sleep 999")))
    };
    push(&lab, ":");
    let task = "kill_signal = \"SIGKILL\"\nmeta {\nstead_auto_update = \"notify\"\nstead_auto_update_observe = \"20s\"\n}";
    deploy(&lab, &app(EVERY_SECOND, task, "exec /app").replace("web:1", &image));
    write_and_copy(&lab, &["file"]);
    push(&lab, "echo -n migrated >/data/file");
    lab.server().ok(&["job", "upgrade", "-detach", "app"]);
    eventually("the new image runs", || (current(&lab, "file") == "migrated").then_some(()));
    assert_failover(&mut lab, "image update");
    lab.server().ok(&["job", "upgrade", "app"]);
    assert_eq!(current(&lab, "file"), "migrated");
    lab.server().ok(&["job", "upgrade", "-rollback", "app"]);
    assert_eq!(current(&lab, "file"), "current");
}
