//! Tests of canaries that would write the data of the running version.

use std::sync::Arc;

use serde_json::{Value, json};
use stead_model::handover::OVERLAP_META;
use stead_model::{JobType, TaskGroup};

use super::harness::{Harness, first_alive, group, job, rolling};

/// Returns a group with a canary and one mount: a `volume` block, or an entry of `volumes`.
fn mounting(mount: &Value, overlap: &str) -> TaskGroup {
    let mut group = rolling(group("app", 1, 100, 100), 1, 1);
    group.meta.insert(OVERLAP_META.into(), overlap.into());
    if mount.is_string() {
        group.tasks[0].driver = "docker".into();
        group.tasks[0].config = json!({ "volumes": [mount] }).as_object().cloned();
    } else {
        group.volumes.insert("v".into(), serde_json::from_value(mount.clone()).expect("a volume"));
    }
    group
}

fn is_blocked(old: TaskGroup, mut new: TaskGroup) -> bool {
    let mut harness = Harness::with_nodes(1);
    let mut stored =
        harness.register(job("web", JobType::Service, vec![group("app", 1, 100, 100)]));
    harness.run("web");
    harness.sync_clients();
    let alloc = first_alive(&harness, "web");
    Arc::make_mut(&mut stored).task_groups = vec![old].into();
    harness.change(&alloc.id, |alloc| alloc.job = Some(stored));
    let volume = serde_json::from_value(json!({ "Path": "/srv/data" })).expect("a host volume");
    harness.change_node(alloc.node_id.as_str(), |node| {
        node.host_volumes.insert("data".into(), volume);
        node.drivers.insert("docker".into(), node.drivers["mock_driver"].clone());
    });
    new.tasks[0].env.insert("VERSION".into(), "2".into());
    harness.register(job("web", JobType::Service, vec![new]));
    let failed = harness.run("web").failed.into_values();
    assert!(!harness.allocs[&alloc.id].is_terminal());
    failed.flat_map(|it| it.dimension_exhausted.into_keys()).any(|it| it.contains("cannot write"))
}

fn volume(kind: &str, mode: &str) -> Value {
    json!({ "Type": kind, "Source": "data", "AccessMode": mode, "AttachmentMode": "file-system" })
}

#[test]
fn either_version_can_forbid_a_canary_on_common_data() {
    let same = |mount: Value, is_common: bool| (mount.clone(), mount, is_common);
    for (old, new, is_common) in [
        same(volume("host", ""), true),
        same(volume("csi", "multi-node-multi-writer"), true),
        same(json!("/srv/a:/d"), true),
        same(json!("${meta.disk}/a:/d"), true),
        (json!("/srv/a:/d"), json!("/srv/a/b:/d"), true),
        (volume("host", ""), json!("/srv/data/db:/d"), true),
        (json!("/srv/a:/d"), json!("/srv/ab:/d"), false),
        (json!("/srv/a:/d"), json!("/srv/a:/d:ro"), false),
        same(json!("/srv/${NOMAD_ALLOC_ID}:/d"), false),
        same(json!("/var/run/docker.sock:/d"), false),
    ] {
        let blocks = |before, after| is_blocked(mounting(&old, before), mounting(&new, after));
        let found = [blocks("false", "true"), blocks("true", "false"), blocks("true", "true")];
        assert_eq!(found, [is_common, is_common, false], "{old} and {new}");
    }
}

#[test]
fn a_volume_for_one_writer_never_gets_a_canary() {
    for mount in [volume("host", "single-node-single-writer"), volume("csi", "single-node-writer")]
    {
        assert!(is_blocked(mounting(&mount, "true"), mounting(&mount, "true")), "{mount}");
    }
}
