//! The way back to the old node.

use std::fs;

use stead_testkit::lab::{Nodes, eventually};

use super::{EVERY_SECOND, FAILOVER, app, await_copy, current, ended, lose, start, trashed};
use crate::moves::{WRITER, assert_no_lost_row, fails, node_of, only_copy};
use crate::operations::await_phase;

const DETACHED: [&str; 5] = ["job", "failover", "-yes", "-detach", "app"];

/// Starts a job that writes a file and then runs `elsewhere`, on any node but its first.
fn start_tied(elsewhere: &str) -> Option<Nodes> {
    let script = format!(
        "[ -e /data/home ] || echo $NODE >/data/home; read home </data/home; \
         [ $home = $NODE ] || {{ echo -n new >/data/file; {elsewhere}; }}; {WRITER}"
    );
    let text = app(EVERY_SECOND, "env {\nNODE = \"${node.unique.id}\"\n}", &script);
    let text =
        text.replace("migrate { min_healthy_time = \"10ms", "migrate { min_healthy_time = \"8s");
    start(&text).inspect(|lab| await_copy(lab, 2))
}

#[test]
fn a_job_that_fails_returns_to_its_ineligible_node_with_its_new_writes() {
    let Some(lab) = start_tied("exit 1") else { return };
    lab.nodes[1].ok(&["node", "eligibility", "-disable", "-self"]);
    let error = fails(&lab, 1, &FAILOVER);
    assert!(error.contains("was undone") && error.contains("has failed on"), "{error}");
    assert_eq!((node_of(&lab, "app"), current(&lab, "file").as_str()), (1, "new"));
    assert_no_lost_row(&lab, &only_copy(&lab, "rows", 1));
    assert!(lab.nodes[1].ok(&["node", "status", "-self"]).contains("ineligible"));
    await_copy(&lab, 2);
}

#[test]
fn an_undo_waits_for_the_old_node_without_holding_the_job() {
    let Some(mut lab) = start_tied("/bin/busybox sleep 2; exit 1") else { return };
    lab.server().ok(&DETACHED);
    lab.server().wait_for_log(&["phase=Switch"]);
    lab.nodes[1].kill();
    lab.server().wait_for_log(&["phase=Waiting"]);
    crate::operations::await_idle(lab.server());
    lab.nodes[1].spawn();
    lab.server().watch("/v1/failovers", "the failover is undone", |all| {
        (all[0]["Status"] == "failed").then_some(())
    });
    assert_eq!((node_of(&lab, "app"), current(&lab, "file").as_str()), (1, "new"));
    assert_no_lost_row(&lab, &only_copy(&lab, "rows", 1));
}

#[test]
fn a_failback_cancels_the_wait_for_health_in_its_own_name() {
    let text = app(EVERY_SECOND, "", WRITER);
    let text =
        text.replace("migrate { min_healthy_time = \"10ms", "migrate { min_healthy_time = \"4m");
    let Some(lab) = start(&text) else { return };
    await_copy(&lab, 2);
    lab.server().ok(&DETACHED);
    await_phase(lab.server(), "failover", "waiting until the jobs are healthy");
    eventually("the failback starts", || {
        lab.server().cli(&DETACHED).status.success().then_some(())
    });
    eventually("the job has returned", || (node_of(&lab, "app") == 1).then_some(()));
    let all = lab.server().api("/v1/failovers");
    assert_eq!(
        all[0]["Error"],
        format!("failover {} cancelled it", all[1]["ID"].as_str().unwrap())
    );
}

#[test]
fn the_first_pass_to_the_old_node_sends_only_the_difference() {
    let meta = EVERY_SECOND.replace("1s", "1h");
    let script = format!(
        "[ -e /data/big ] || /bin/busybox head -c 8000000 /dev/urandom >/data/big; {WRITER}"
    );
    let Some(mut lab) = start(&app(&meta, "", &script)) else { return };
    let sent_to = |lab: &Nodes, node: usize| {
        lab.server().watch("/v1/standby", "a pass has ended", |all| {
            all[0]["SentBytes"].as_u64().filter(|it| *it > 0 && all[0]["Node"] == lab.name(node))
        })
    };
    sent_to(&lab, 2);
    lab.server().ok(&FAILOVER);
    assert!(sent_to(&lab, 1) < 1 << 20);
    let old = only_copy(&lab, "rows", 2);
    lose(&mut lab, 2);
    fs::write(old.join("file"), "late").unwrap();
    lab.server().ok(&FAILOVER);
    lab.nodes[2].spawn();
    assert!(sent_to(&lab, 2) < 1 << 20);
    assert_eq!(trashed(&lab, "file"), "late");
    lab.server().ok(&FAILOVER);
    assert!(!only_copy(&lab, "rows", 2).join("file").exists());
}

#[test]
fn the_old_data_is_the_copy_if_the_new_node_is_lost_before_a_pass() {
    let meta = format!("{EVERY_SECOND}\nstead_failover = \"auto\"");
    let Some(mut lab) = start(&app(&meta, "", WRITER)) else { return };
    let old = only_copy(&lab, "rows", 1);
    await_copy(&lab, 2);
    lose(&mut lab, 1);
    fs::write(old.join("file"), "late").unwrap();
    eventually("the job runs on the standby", || (node_of(&lab, "app") == 2).then_some(()));
    lose(&mut lab, 2);
    lab.nodes[1].spawn();
    lab.server().watch("/v1/failovers", "the job has returned", |all| {
        (all[1]["Status"] == "succeeded").then_some(())
    });
    assert_eq!((node_of(&lab, "app"), current(&lab, "file").as_str()), (1, "late"));
    lab.nodes[2].spawn();
    ended(&lab);
}

#[test]
fn a_source_that_is_lost_before_the_last_pass_keeps_the_job() {
    let task = "kill_signal = \"SIGCONT\"\nkill_timeout = \"5s\"";
    let Some(mut lab) = start(&app(EVERY_SECOND, task, WRITER)) else { return };
    await_copy(&lab, 2);
    let alloc = format!("/v1/allocation/{}", lab.server().alloc_with("app", "running"));
    lab.server().ok(&DETACHED);
    lab.server().watch(&alloc, "the job stops", |it| (it["DesiredStatus"] == "stop").then_some(()));
    lose(&mut lab, 1);
    assert_eq!(ended(&lab)["Status"], "failed");
    lab.nodes[1].spawn();
    assert_eq!(node_of(&lab, "app"), 1);
    assert_no_lost_row(&lab, &only_copy(&lab, "rows", 1));
}

#[test]
fn a_failover_from_the_copy_does_not_wait_for_tasks_that_cannot_stop() {
    let script = "trap '[ -e /data/hold ] || exit' TERM; while :; do /bin/busybox sleep 0.1; done";
    let task = "kill_signal = \"SIGTERM\"\nkill_timeout = \"5m\"";
    let Some(lab) = start(&app(EVERY_SECOND, task, script)) else { return };
    fs::write(only_copy(&lab, "rows", 1).join("hold"), "").unwrap();
    await_copy(&lab, 2);
    lab.server().ok(&["job", "failover", "-yes", "-detach", "-from-copy", "app"]);
    lab.server().watch("/v1/failovers", "the job runs on the standby", |all| {
        (all[0]["Status"] == "succeeded").then_some(())
    });
}
