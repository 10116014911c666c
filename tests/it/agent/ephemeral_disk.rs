//! An ephemeral disk with `migrate` follows its allocation to another node.

use stead_testkit::lab::{Cluster, Lan, SLEEPER, client_of, eventually};

use crate::STEAD;

/// Writes a file of several chunks on the first run, and logs its checksum and mode on every run.
const SCRIPT: &str = "cd $NOMAD_ALLOC_DIR/data; [ -e blob ] || { head -c 2000000 /dev/urandom >blob; \
    chmod 640 blob; }; echo $(cksum <blob) $(stat -c %a blob) >>$NOMAD_TASK_DIR/runs; echo out;";

#[test]
fn a_drain_copies_the_disk() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let server = lan.server();
    let _other = lan.client_of(&server);
    let mut client = lan.agent("client", &client_of(&server.ip));
    client.spawn();
    let cluster = Cluster { server, client };
    let server = &cluster.server;
    server.wait_for_nodes("ready", 2);
    let disk = "ephemeral_disk {\n      migrate = true\n    }\n    task";
    server.run_job("sleeper.hcl", &SLEEPER.replacen("task", disk, 1).replace("echo out;", SCRIPT));
    let runs = |count: usize| {
        eventually(&format!("run {count} has logged"), || {
            let alloc = server.await_alloc("sleeper", "running");
            let file =
                server.cli(&["alloc", "fs", alloc["ID"].as_str()?, "main/local/runs"]).stdout;
            let lines: Vec<String> =
                String::from_utf8(file).ok()?.lines().map(Into::into).collect();
            (lines.len() == count).then_some((alloc, lines))
        })
    };
    let (first, _) = runs(1);

    server.ok(&["node", "drain", "-enable", "-yes", "-detach", first["NodeID"].as_str().unwrap()]);
    let (second, lines) = runs(2);

    assert_ne!(second["NodeID"], first["NodeID"]);
    assert_eq!(lines[0], lines[1]);
    assert!(lines[0].ends_with(" 2000000 640"), "{lines:?}");
    let status = server.ok(&["alloc", "status", second["ID"].as_str().unwrap()]);
    assert!(status.contains("Copied the data of allocation"), "{status}");
    let read_old = ["alloc", "fs", first["ID"].as_str().unwrap(), "alloc/data/blob"];
    eventually("the old copy is deleted", || {
        String::from_utf8_lossy(&server.cli(&read_old).stderr).contains("such file").then_some(())
    });
}
