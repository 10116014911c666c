//! Restores and snapshots of the data in an image's `VOLUME`.

use std::fs;
use std::path::PathBuf;

use serde_json::json;
use stead_testkit::lab::{id, with_agent};

use super::coverage::{Disk, back_up, call, load, plain_job, up, with_project, write};
use crate::STEAD;

#[test]
fn the_volume_of_an_image_is_restored_also_after_its_deletion() {
    with_project(&json!({"/db": {}}), |agent, _| {
        let exec =
            |script: &str| agent.exec(&id(&agent.await_alloc("p", "running")), "app", script);
        let restore = || {
            agent.ok(&["backup", "restore", "-yes", "-job", "p"]);
            assert_eq!(exec("cat /db/file"), "saved");
        };
        up(agent, "\n  app: {<<: *base}");
        exec("echo saved >/db/file");
        back_up(agent, 0, &[("p_app.image-", "saved")]);
        exec("echo spoiled >/db/file");
        restore();
        agent.ok(&["compose", "down", "-file", "p/compose.yaml", "-volumes"]);
        restore();
    });
}

#[test]
fn a_snapshot_has_the_data_that_had_yet_to_enter_the_volume() {
    with_agent(STEAD, "safe_defaults = false", |node| {
        let disk = Disk::tmpfs(node.agent.dir().join("data/host_volumes"));
        load(&node.agent, "app:1", &json!({"/db": {}}), &[]);
        let job = node.agent.job("plain.hcl", &plain_job("", ""));
        node.agent.ok(&["job", "run", "-detach", &job]);
        let alloc = id(&node.agent.await_alloc("plain", "running"));
        node.agent.exec(&alloc, "t", "echo old >/db/file; head -c 4000000 /dev/urandom >/db/bulk");
        node.reconfigure("safe_defaults = false", "safe_defaults = true");
        let agent = &node.agent;
        let volume: PathBuf = agent.watch("/v1/volumes?type=host", "the volume exists", |all| {
            (all[0]["State"] == "ready").then(|| disk.0.join(id(&all[0])))
        });

        // The transfer fails while the disk is full.
        write(disk.0.join("filler"), vec![1; 62 << 20]);
        agent.ok(&["job", "stop", "-detach", "plain"]);
        agent.await_alloc("plain", "complete");
        let snapshot = json!({"id": "update", "paths": [volume], "uses": []});
        let body = json!({"snapshot": snapshot}).to_string();
        let said = agent.ok(&["operator", "api", "-X", "PUT", "/v1/client/backup/snapshot", &body]);
        assert!(said.contains("failed to move the data of an allocation"), "{said}");

        fs::remove_file(disk.0.join("filler")).unwrap();
        call(agent, "snapshot", &snapshot);
        fs::write(volume.join("+db/file"), "migrated").unwrap();
        for step in ["swap", "commit"] {
            call(agent, step, &json!({"id": "update"}));
        }
        agent.ok(&["job", "run", "-detach", &job]);
        let alloc = id(&agent.await_alloc("plain", "running"));
        assert_eq!(agent.exec(&alloc, "t", "cat /db/file"), "old");
    });
}
