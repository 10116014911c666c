//! A snapshot of the cluster's state is restored after a job has moved.

use stead_testkit::lab::Nodes;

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
