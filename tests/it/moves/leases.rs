//! Moves and restores together with commands and with each other.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use stead_testkit::lab::{Nodes, eventually, succeed};
use stead_testkit::require_program;

use super::{NO_MESH, job, node_of, only_copy, run_on, settled};
use crate::STEAD;
use crate::operations::{
    WAITING, assert_locked, await_idle, await_phase, await_restore, await_stuck, start_restore,
};

/// Does not exit while the volume has the file `hold`.
const SCRIPT: &str = "trap 'while [ -e /data/hold ]; do /bin/busybox sleep 0.1; done; exit' TERM; \
    /bin/busybox sleep 999 & wait";

/// Runs the job on the second node. Its `file` has changed since the backup.
fn start() -> Option<Nodes> {
    let lab =
        Nodes::start(STEAD, 2, &format!("{NO_MESH}client {{\nmax_kill_timeout = \"5m\"\n}}\n"))?;
    let task = "kill_signal = \"SIGTERM\"\nkill_timeout = \"5m\"";
    run_on(&lab, 1, &job("app", "", "volumes = [\"rows:/data\"]", task, SCRIPT));
    let file = only_copy(&lab, "rows", 1).join("file");
    fs::write(&file, "saved").unwrap();
    lab.server().ok(&["backup", "init", lab.server().dir().join("repository").to_str().unwrap()]);
    fs::write(&file, "current").unwrap();
    Some(lab)
}

fn content(lab: &Nodes) -> String {
    fs::read_to_string(only_copy(lab, "rows", node_of(lab, "app")).join("file")).unwrap()
}

#[test]
fn restores_and_moves_lock_their_job_and_wait_for_each_other() {
    let Some(lab) = start() else { return };
    let (server, hold) = (lab.server(), only_copy(&lab, "rows", 1).join("hold"));

    fs::write(&hold, "").unwrap();
    let restore = start_restore(server, "rows");
    await_phase(server, "restore", "replacing the data");
    assert_locked(server, &format!("restore {restore}"), "app", "g", "rows");
    let alloc = server.alloc_with("app", "running");
    lab.nodes[1].fails(&["alloc", "restart", &alloc], "is locked by restore");
    server.ok(&["job", "move", "-detach", "app", &lab.name(0)]);
    server.ok(&["operation", "cancel", &await_phase(server, "move", WAITING)]);
    assert_eq!(settled(&lab)["Status"], "cancelled");
    server.ok(&["operation", "cancel", &restore]);
    server.fails(&["operation", "cancel", &restore], "must first finish undoing");
    fs::remove_file(&hold).unwrap();
    assert_eq!(await_restore(server, &restore)["Status"], "cancelled");
    assert_eq!(content(&lab), "current");

    server.watch("/v1/job/app/deployment", "it is deployed", |it| {
        (it["Status"] == "successful").then_some(())
    });
    fs::write(&hold, "").unwrap();
    server.ok(&["job", "move", "-detach", "app", &lab.name(0)]);
    let id = await_phase(server, "move", "copying the data");
    server.wait_for_log(&["stopping the jobs", &id]);
    assert_locked(server, &format!("move {id}"), "app", "g", "rows");
    let restore = start_restore(server, "rows");
    await_phase(server, "restore", WAITING);
    fs::remove_file(&hold).unwrap();
    assert_eq!(settled(&lab)["Status"], "succeeded");
    // Its plan names the old node.
    assert_eq!(await_restore(server, &restore)["Status"], "failed");
    assert_eq!((node_of(&lab, "app"), content(&lab)), (0, "current".to_owned()));
    await_idle(server);
}

#[test]
fn a_stuck_undo_keeps_its_lease_until_it_is_abandoned_and_loses_nothing() {
    let Some(mut lab) = start() else { return };
    lab.nodes[1].ok(&["node", "eligibility", "-disable", "-self"]);
    let restore = start_restore(lab.server(), "rows");
    await_phase(lab.server(), "restore", "starting jobs");
    lab.nodes[1].kill();
    let server = lab.server();
    server.ok(&["operation", "cancel", &restore]);
    let result = await_restore(server, &restore);
    assert!(result["Warnings"].to_string().contains("not undone yet"), "{result}");
    server.ok(&["system", "gc"]);
    server.fails(&["job", "stop", "-detach", "app"], &format!("is locked by restore {restore}"));
    await_stuck(server);
    server.ok(&["operation", "cancel", &restore]);

    lab.nodes[1].spawn();
    let server = lab.server();
    await_idle(server);
    assert_eq!(server.api("/v1/job/app")["Stop"], true);
    let entry = server.api("/v1/trash")["Entries"][0]["ID"].take();
    server.ok(&["trash", "restore", "-yes", entry.as_str().unwrap()]);
    assert_eq!(fs::read_to_string(only_copy(&lab, "rows", 1).join("file")).unwrap(), "current");
}

#[test]
fn a_stuck_undo_of_a_move_is_cancelled_and_the_copy_of_a_lost_source_is_kept() {
    let Some(mut lab) = start() else { return };
    fs::write(only_copy(&lab, "rows", 1).join("hold"), "").unwrap();
    let node = lab.nodes[1].ok(&["node", "status", "-self", "-t", "{{.ID}}"]);
    lab.server().ok(&["job", "move", "-detach", "app", &lab.name(0)]);
    let id = await_phase(lab.server(), "move", "copying the data");
    lab.server().wait_for_log(&["stopping the jobs", &id]);
    lab.nodes[1].kill();
    let (server, remove) = (lab.server(), ["node", "remove", "-yes", node.trim()]);
    server.ok(&["operation", "cancel", &id]);
    await_stuck(server);
    server.fails(&remove, &format!("is locked by move {id}"));
    server.fails(&["node", "remove", "-undo", node.trim()], "removed nodes: none");

    server.ok(&["volume", "moves", "cancel", &id]);
    server.ok(&remove);
    server.ok(&["volume", "moves", "cancel", &id]);
    assert_eq!(settled(&lab)["Status"], "cancelled");
    let trashed = server.api("/v1/trash")["Entries"][0]["Location"].take();
    let file = format!("{}/file", trashed.as_str().unwrap());
    assert_eq!(fs::read_to_string(file).unwrap(), "current");
    await_idle(server);
}

/// A directory that cannot be renamed or changed until this is dropped.
struct Immutable(PathBuf);

impl Drop for Immutable {
    fn drop(&mut self) {
        drop(Command::new("chattr").arg("-i").arg(&self.0).status());
    }
}

#[test]
fn data_that_awaited_an_undo_at_the_start_of_a_backup_is_no_good_copy() {
    let Some(lab) = require_program("chattr").then(start).flatten() else { return };
    // This dump delays the backup until the lease has ended.
    let dump = "meta { stead_backup_dump = \": >/d/hold; \
        while [ -e /d/hold ]; do /bin/busybox sleep 0.1; done; echo rows\" }";
    let script = format!("/bin/busybox ln -s busybox /bin/sh; {SCRIPT}");
    let (server, slow) = (lab.server(), job("slow", "", "volumes = [\"gate:/d\"]", dump, &script));
    lab.nodes[1].ok(&["node", "eligibility", "-disable", "-self"]);
    server.ok(&["job", "run", &server.job("slow.hcl", &slow)]);
    let hold = only_copy(&lab, "gate", 0).join("hold");
    let rows = Immutable(only_copy(&lab, "rows", 1));
    let restore = start_restore(server, "rows");
    await_phase(server, "restore", "starting jobs");
    succeed(Command::new("chattr").arg("+i").arg(&rows.0));
    server.ok(&["operation", "cancel", &restore]);
    await_restore(server, &restore);
    server.ok(&["backup", "run", "-detach"]);
    eventually("the dump runs", || hold.exists().then_some(()));
    drop(rows);
    server.watch("/v1/operations", "the lease has ended", |all| {
        (!all.to_string().contains(&restore)).then_some(())
    });
    fs::remove_file(hold).unwrap();
    server.watch("/v1/backup/status", "the volume has failed", |status| {
        status["Items"].to_string().contains("was stuck during the backup").then_some(())
    });
}
