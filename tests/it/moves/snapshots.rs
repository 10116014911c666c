//! A snapshot of the cluster's state is restored after a job has moved.

use std::fs;

use stead_testkit::lab::{Nodes, eventually};

use super::{NO_MESH, WRITER, assert_no_lost_row, fails, job, node_of, only_copy, run_on, settled};
use crate::STEAD;

#[test]
fn a_snapshot_does_not_separate_a_job_from_its_data() {
    let Some(mut lab) = Nodes::new(STEAD) else { return };
    for _ in 0..2 {
        lab.add(NO_MESH).spawn();
    }
    lab.await_nodes();
    let server = lab.server();
    let move_to = |node| {
        server.ok(&["job", "move", "db", &lab.name(node)]);
        settled(&lab);
    };
    let assert_runs_on = |node| {
        assert_eq!(node_of(&lab, "db"), node);
        assert_no_lost_row(&lab, &only_copy(&lab, "rows", node));
    };
    run_on(&lab, 0, &job("db", "", "volumes = [\"rows:/data\"]", "", WRITER));
    server.ok(&["operator", "snapshot", "save", "before.snap"]);
    let restore = ["operator", "snapshot", "restore", "before.snap"];

    move_to(1);
    let error = fails(&lab, 1, &restore);
    assert!(error.contains(&format!("default/db (now on {})", lab.name(1))), "{error}");
    assert_runs_on(1);

    move_to(0);
    server.ok(&restore);
    assert_runs_on(0);

    move_to(1);
    server.ok(&["job", "release-volumes", "db"]);
    server.ok(&restore);
}

#[test]
fn a_removed_node_prevents_a_restore_only_for_jobs_that_require_it() {
    let Some(mut lab) = Nodes::start(STEAD, 2, NO_MESH) else { return };
    let project = "name: site\nvolumes: {data: {}}\nservices:\n  app:\n    image: web:1\n    \
        network_mode: none\n    stop_signal: SIGKILL\n    volumes: [data:/data]\n    \
        command: [/bin/busybox, sleep, '999']\n";
    let restore = |file| ["operator", "snapshot", "restore", file];
    let former = lab.nodes[1].ok(&["node", "status", "-self", "-t", "{{.ID}}"]);
    let server = lab.server();
    fs::write(server.dir().join("compose.yaml"), project).unwrap();
    run_on(&lab, 1, &job("db", "", "volumes = [\"rows:/data\"]", "", WRITER));
    server.ok(&["operator", "snapshot", "save", "job.snap"]);
    server.ok(&["compose", "up", "-detach", "-node", &lab.name(1)]);
    server.ok(&["compose", "stop"]);
    server.ok(&["operator", "snapshot", "save", "both.snap"]);
    for name in ["db", "site"] {
        server.ok(&["job", "move", name, &lab.name(0)]);
        settled(&lab);
    }
    server.fails(&restore("job.snap"), "default/db (now on");
    lab.nodes[1].kill();
    let server = lab.server();
    server.ok(&["node", "remove", "-yes", former.trim()]);

    // Only the project has a constraint for the removed node.
    let error = fails(&lab, 1, &restore("both.snap"));
    assert!(error.contains("default/site (now on") && !error.contains("default/db"), "{error}");
    server.ok(&restore("job.snap"));
    eventually("the job follows its data", || (node_of(&lab, "db") == 0).then_some(()));
    assert_no_lost_row(&lab, &only_copy(&lab, "rows", 0));
}
