//! Kills during a failover leave the job on exactly one node.

use std::fs;
use std::time::{Duration, Instant};

use stead_testkit::lab::{Nodes, WAIT_TIMEOUT};

use super::{EVERY_SECOND, app, await_copy, current, ended, lose, start, trashed};
use crate::moves::{WRITER, assert_no_lost_row, node_of, only_copy};
use crate::operations::await_phase;

/// Starts a failover, and kills the agent of `victim` when the leader logs `phase`.
fn kill_at(lab: &mut Nodes, phase: &str, victim: usize) {
    let known = lab.server().log().len();
    lab.server().ok(&["job", "failover", "-yes", "-detach", "app"]);
    let (line, started) = (format!("phase={phase}"), Instant::now());
    // Most phases last only milliseconds.
    while !lab.server().log()[known..].contains(&line) {
        assert!(started.elapsed() < WAIT_TIMEOUT, "no {line}");
        std::thread::park_timeout(Duration::from_micros(500));
    }
    lab.nodes[victim].kill();
}

#[test]
fn a_new_leader_completes_each_phase_without_a_loss() {
    let Some(mut lab) = start(&app(EVERY_SECOND, "", WRITER)) else { return };
    for phase in ["Drain", "Promote", "Switch", "Observe", "Retire", "Done"] {
        let to = 3 - node_of(&lab, "app");
        await_copy(&lab, to);
        kill_at(&mut lab, phase, 0);
        lab.nodes[0].spawn();
        let last = ended(&lab);
        assert_eq!(last["Status"], "succeeded", "{phase}: {last}");
        assert_no_lost_row(&lab, &only_copy(&lab, "rows", to));
    }
}

#[test]
fn a_new_leader_completes_each_phase_without_the_source() {
    let Some(mut lab) = start(&app(EVERY_SECOND, "", WRITER)) else { return };
    for phase in ["Fence", "Promote", "Switch", "Observe"] {
        let from = node_of(&lab, "app");
        fs::write(only_copy(&lab, "rows", from).join("file"), phase).unwrap();
        await_copy(&lab, 3 - from);
        lose(&mut lab, from);
        kill_at(&mut lab, phase, 0);
        lab.nodes[0].spawn();
        lab.server().wait_for_leader();
        assert_eq!((node_of(&lab, "app"), current(&lab, "file").as_str()), (3 - from, phase));
        lab.nodes[from].spawn();
        assert_eq!(trashed(&lab, "file"), phase);
        assert_eq!(ended(&lab)["Status"], "succeeded", "{phase}");
    }
}

#[test]
fn the_job_returns_to_its_source_when_the_standby_is_lost() {
    let Some(mut lab) = start(&app(EVERY_SECOND, "", WRITER)) else { return };
    await_copy(&lab, 2);
    kill_at(&mut lab, "Promote", 2);
    let id = await_phase(lab.server(), "failover", "activating the standby copy");
    lab.server().ok(&["operation", "cancel", &id]);
    assert_eq!(node_of(&lab, "app"), 1);
    lab.nodes[2].spawn();
    assert_eq!(ended(&lab)["Status"], "failed");
    assert_no_lost_row(&lab, &only_copy(&lab, "rows", 1));
    await_copy(&lab, 2);
}
