//! Tests that instances stay with their host volume data.

use std::collections::BTreeMap;

use stead_model::node::HostVolumeInfo;
use stead_model::volume::VolumeRequest;
use stead_model::volume_claim::VolumeLocality;
use stead_model::*;
use stead_scheduler::volume_claims::CLAIMED_VOLUME;

use super::harness::{Harness, first_alive, group, job, port};

fn cluster(locality: Option<VolumeLocality>) -> Harness {
    let mut harness = Harness::with_nodes(3);
    for id in harness.nodes.keys().cloned().collect::<Vec<_>>() {
        harness.change_node(id.as_str(), |node| {
            node.host_volumes.insert("data".into(), HostVolumeInfo::default());
            let value = locality.map(|locality| locality.as_str().to_owned());
            node.attributes.extend(value.map(|value| (VolumeLocality::attribute("data"), value)));
        });
    }
    harness
}

/// Returns a group with a static port, so that each instance needs its own node.
fn database(name: &str, count: i64, read_only: bool) -> TaskGroup {
    let mut group = port(group(name, count, 100, 100), "db", 5432);
    let volume = VolumeRequest { source: "data".into(), read_only, ..VolumeRequest::default() };
    group.volumes.insert("data".into(), volume);
    group
}

fn start(harness: &mut Harness, group: TaskGroup) {
    harness.register(job("db", JobType::Service, vec![group]));
    assert!(harness.run("db").is_complete());
    harness.sync_clients();
}

/// Stores the claims as the state machine does, then removes all allocations.
fn collect_garbage(harness: &mut Harness) {
    for alloc in std::mem::take(&mut harness.allocs).into_values() {
        harness.claims.record(&alloc, &harness.nodes[&alloc.node_id]);
    }
}

fn lose_node(harness: &mut Harness) -> stead_scheduler::Outcome {
    let node = first_alive(harness, "db").node_id;
    harness.change_node(node.as_str(), |node| node.status = NodeStatus::Down);
    harness.run("db")
}

#[test]
fn a_lost_instance_waits_for_its_node() {
    let mut harness = cluster(Some(VolumeLocality::Local));
    start(&mut harness, database("db", 1, false));
    let outcome = lose_node(&mut harness);
    let (reason, nodes) = outcome.failed["db"].constraint_filtered.first_key_value().unwrap();
    assert!(reason.starts_with(CLAIMED_VOLUME) && *nodes == 2, "{reason}");
}

#[test]
fn an_instance_that_writes_a_local_bind_mount_waits_for_its_node() {
    for (mount, shares, waits) in
        [("/srv/a:/a", ":", true), ("/srv/a:/a:ro", ":", false), ("/srv/a:/a", ":/srv/a:", false)]
    {
        let (mut harness, mut group) = (cluster(None), group("db", 1, 100, 100));
        group.tasks[0].driver = "docker".into();
        group.tasks[0].config = serde_json::json!({ "volumes": [mount] }).as_object().cloned();
        for id in harness.nodes.keys().cloned().collect::<Vec<_>>() {
            harness.change_node(id.as_str(), |node| {
                node.attributes.insert(bind_mount::SHARED_PATHS_ATTRIBUTE.into(), shares.into());
                node.attributes.insert("driver.docker".into(), "1".into());
            });
        }
        start(&mut harness, group);
        let old = first_alive(&harness, "db");
        let state = TaskState { started_at: Timestamp(1), ..Default::default() };
        harness.change(&old.id, |it| it.task_states = [("main".to_owned(), state)].into());
        assert_eq!(lose_node(&mut harness).is_complete(), !waits, "{mount} {shares}");
        assert_eq!(harness.run("db").is_complete(), !waits);
        harness.change_node(old.node_id.as_str(), |node| node.status = NodeStatus::Ready);
        assert!(harness.run("db").is_complete());
        assert_eq!(first_alive(&harness, "db").node_id == old.node_id, waits);
    }
}

#[test]
fn claims_outlive_allocations_and_a_renamed_group_until_they_are_released() {
    let mut harness = cluster(Some(VolumeLocality::Local));
    start(&mut harness, database("db", 1, false));
    let node = first_alive(&harness, "db").node_id;
    collect_garbage(&mut harness);
    harness.nodes.remove(&node);
    assert!(!harness.run("db").is_complete());
    harness.register(job("db", JobType::Service, vec![database("renamed", 1, false)]));
    assert!(!harness.run("db").is_complete());
    harness.claims.claims[0].released = true;
    assert!(harness.run("db").is_complete());
}

#[test]
fn each_instance_returns_to_its_own_node_and_a_new_one_is_free() {
    let mut harness = cluster(Some(VolumeLocality::Local));
    start(&mut harness, database("db", 2, false));
    start(&mut harness, database("db", 3, false));
    let nodes = |harness: &Harness| -> BTreeMap<String, NodeId> {
        harness.alive("db").iter().map(|a| (a.name.clone(), a.node_id.clone())).collect()
    };
    let before = nodes(&harness);
    for _ in 0..10 {
        collect_garbage(&mut harness);
        start(&mut harness, database("db", 3, false));
        assert_eq!(nodes(&harness), before);
    }
}

#[test]
fn shared_read_only_and_unreported_volumes_move() {
    let (local, shared) = (Some(VolumeLocality::Local), Some(VolumeLocality::Shared));
    for (locality, read_only) in [(shared, false), (local, true), (None, false)] {
        let mut harness = cluster(locality);
        start(&mut harness, database("db", 1, read_only));
        assert!(lose_node(&mut harness).is_complete(), "{locality:?}");
    }
}

#[test]
fn a_shared_volume_moves_only_after_its_writer_has_stopped() {
    let mut harness = cluster(Some(VolumeLocality::Shared));
    start(&mut harness, database("db", 1, false));
    let old = first_alive(&harness, "db");
    harness.change(&old.id, |alloc| alloc.desired_transition.migrate = Some(true));
    harness.nodes.values_mut().filter(|node| node.id == old.node_id).for_each(|node| {
        std::sync::Arc::make_mut(node).scheduling_eligibility = node::Eligibility::Ineligible;
    });
    let outcome = harness.run("db");
    assert!(outcome.blocked.unwrap().escaped_computed_class && harness.alive("db").is_empty());
    harness.sync_clients();
    assert!(harness.run("db").is_complete());
    assert_ne!(first_alive(&harness, "db").node_id, old.node_id);
}
