//! Tests of placements with CSI volumes.

use serde_json::{Value, json};
use stead_model::csi::Volume;
use stead_model::handover::NODE_ATTRIBUTE;
use stead_model::volume::VolumeRequest;
use stead_model::*;

use super::harness::{Harness, first_alive, group, job, port, rolling};

const SINGLE: &str = "single-node-writer";
const SHARED: &str = "multi-node-multi-writer";

fn report(harness: &mut Harness, node: &str, healthy: bool, info: &Value) {
    let report = json!({"Healthy": healthy, "NodeInfo": info});
    harness.change_node(node, |node| drop(node.csi_node_plugins.insert("p".into(), report)));
}

fn add_volume(harness: &mut Harness, id: &str, mode: &str) {
    let capabilities = json!([{"AccessMode": mode, "AttachmentMode": "file-system"}]);
    let volume = json!({"ID": id, "PluginID": "p", "RequestedCapabilities": capabilities});
    let volume: Volume = serde_json::from_value(volume).expect("a volume");
    harness.csi_volumes.insert(id.to_owned(), volume);
}

/// Returns nodes with a healthy plugin, and the volume `data`.
fn cluster(nodes: usize, mode: &str) -> Harness {
    let mut harness = Harness::with_nodes(nodes);
    for node in harness.nodes.keys().cloned().collect::<Vec<_>>() {
        report(&mut harness, node.as_str(), true, &json!({}));
    }
    add_volume(&mut harness, "data", mode);
    harness
}

fn user(count: i64, mode: &str, change: impl FnOnce(&mut VolumeRequest)) -> TaskGroup {
    let mut request = VolumeRequest {
        kind: "csi".into(),
        source: "data".into(),
        access_mode: mode.into(),
        attachment_mode: "file-system".into(),
        ..VolumeRequest::default()
    };
    change(&mut request);
    let mut group = group("app", count, 100, 100);
    group.volumes.insert("v".into(), request);
    group
}

/// Runs a job, and returns the reasons for which nodes were filtered in a failed placement.
fn run(harness: &mut Harness, id: &str, kind: JobType, group: TaskGroup) -> Vec<String> {
    harness.register(job(id, kind, vec![group]));
    let outcome = harness.run(id);
    assert!(outcome.blocked.is_none_or(|blocked| blocked.escaped_computed_class));
    outcome
        .failed
        .into_values()
        .flat_map(|metrics| metrics.constraint_filtered.into_keys())
        .collect()
}

fn service(harness: &mut Harness, id: &str, group: TaskGroup) -> Vec<String> {
    run(harness, id, JobType::Service, group)
}

#[test]
fn each_missing_part_is_named_in_nomads_words() {
    let mut harness = Harness::with_nodes(1);
    let reasons = |harness: &mut Harness| service(harness, "db", user(1, SINGLE, |_| {})).concat();
    assert_eq!(reasons(&mut harness), "missing CSI Volume data");
    add_volume(&mut harness, "data", "single-node-reader-only");
    assert_eq!(reasons(&mut harness), "CSI plugin p is missing from client node-000");
    report(&mut harness, "node-000", false, &json!({}));
    assert_eq!(reasons(&mut harness), "CSI plugin p is unhealthy on client node-000");
    report(&mut harness, "node-000", true, &json!({}));
    assert_eq!(reasons(&mut harness), "CSI volume data is unschedulable or is read-only");
    add_volume(&mut harness, "data", SINGLE);
    let shared = service(&mut harness, "web", user(1, SHARED, |_| {})).concat();
    assert!(
        shared.contains("has no capability for access mode multi-node-multi-writer"),
        "{shared}"
    );
    harness.csi_volumes.get_mut("data").unwrap().controller_required = true;
    assert_eq!(reasons(&mut harness), "CSI volume data is unschedulable or is read-only");
    harness.csi_volumes.get_mut("data").unwrap().controller_required = false;
    assert_eq!(reasons(&mut harness), "");
}

#[test]
fn a_volume_is_used_only_within_its_topology() {
    let mut harness = cluster(3, SHARED);
    let zone = json!([{"Segments": {"zone": "b"}}]);
    harness.csi_volumes.get_mut("data").unwrap().topologies = serde_json::from_value(zone).unwrap();
    assert_eq!(
        service(&mut harness, "web", user(3, SHARED, |_| {})),
        ["did not meet topology requirement"]
    );
    let location = json!({"AccessibleTopology": {"Segments": {"zone": "b", "rack": "1"}}});
    report(&mut harness, "node-001", true, &location);
    assert!(harness.run("web").is_complete());
    assert!(harness.alive("web").iter().all(|alloc| alloc.node_id.as_str() == "node-001"));
}

#[test]
fn a_single_writer_excludes_other_jobs_until_it_stops() {
    let mut harness = cluster(2, SINGLE);
    assert!(service(&mut harness, "db", user(1, SINGLE, |_| {})).is_empty());
    assert_eq!(
        service(&mut harness, "other", user(1, SINGLE, |_| {})),
        ["CSI volume data has exhausted its available writer claims"]
    );
    assert_eq!(
        service(&mut harness, "reader", user(1, SINGLE, |request| request.read_only = true)),
        ["CSI volume data is unschedulable or has exhausted its available reader claims"]
    );
    service(&mut harness, "db", user(0, SINGLE, |_| {}));
    assert!(harness.run("other").is_complete());
}

#[test]
fn one_plan_places_only_one_sole_writer() {
    let mode = "multi-node-single-writer";
    let mut harness = cluster(3, mode);
    assert_eq!(service(&mut harness, "db", user(3, mode, |_| {})).len(), 1);
    assert_eq!(harness.alive("db").len(), 1);
    assert!(
        service(&mut harness, "web", user(3, mode, |request| request.read_only = true)).is_empty()
    );
}

#[test]
fn per_alloc_volumes_count_towards_the_limit_of_a_node() {
    let mut harness = cluster(1, SINGLE);
    report(&mut harness, "node-000", true, &json!({"MaxVolumes": 2}));
    let group = user(3, SINGLE, |request| request.per_alloc = true);
    add_volume(&mut harness, "data[0]", SINGLE);
    assert_eq!(service(&mut harness, "db", group), ["missing CSI Volume data[1]"]);
    add_volume(&mut harness, "data[1]", SINGLE);
    add_volume(&mut harness, "data[2]", SINGLE);
    let failed = harness.run("db").failed;
    let full = "CSI plugin p has the maximum number of volumes on client node-000";
    assert_eq!(failed["app"].constraint_filtered.keys().collect::<Vec<_>>(), [full]);
    assert_eq!(harness.alive("db").len(), 2);
}

#[test]
fn an_update_replaces_a_single_writer_on_its_node_without_overlap() {
    let mut harness = cluster(5, SINGLE);
    for node in harness.nodes.keys().cloned().collect::<Vec<_>>() {
        harness.change_node(node.as_str(), |node| {
            node.attributes.insert(NODE_ATTRIBUTE.into(), "1".into());
            node.node_resources
                .networks
                .push(NetworkResource { mode: "bridge".into(), ..Default::default() });
        });
    }
    let mut group = rolling(port(user(1, SINGLE, |_| {}), "db", 5432), 1, 0);
    group.networks[0].mode = "bridge".into();
    for version in 0..6 {
        let before = harness.alive("db").pop();
        group.tasks[0].env.insert("V".into(), version.to_string());
        assert!(service(&mut harness, "db", group.clone()).is_empty());
        let new = first_alive(&harness, "db");
        assert_eq!((harness.alive("db").len(), new.version(), &new.handover), (1, version, &None));
        assert!(before.is_none_or(|old| old.node_id == new.node_id));
        harness.sync_clients();
        harness.mark_healthy("db");
        harness.run("db");
    }
}

#[test]
fn an_unhealthy_plugin_neither_stops_nor_replaces_an_allocation() {
    for kind in [JobType::Service, JobType::System] {
        let mut harness = cluster(1, SHARED);
        let mut group = user(1, SHARED, |_| {});
        run(&mut harness, "web", kind, group.clone());
        harness.sync_clients();
        let old = first_alive(&harness, "web").id;
        report(&mut harness, "node-000", false, &json!({}));
        assert!(run(&mut harness, "web", kind, group.clone()).is_empty());
        assert_eq!(first_alive(&harness, "web").version(), 1, "updated in place");
        group.tasks[0].env.insert("V".into(), "2".into());
        assert_eq!(run(&mut harness, "web", kind, group).len(), 1);
        assert_eq!(first_alive(&harness, "web").id, old);
    }
}

#[test]
fn a_system_job_skips_the_nodes_without_the_plugin() {
    let mut harness = cluster(3, SHARED);
    harness.change_node("node-000", |node| node.csi_node_plugins.clear());
    assert!(run(&mut harness, "logs", JobType::System, user(1, SHARED, |_| {})).is_empty());
    assert_eq!(harness.alive("logs").len(), 2);
}
