//! Tests of dynamic host volumes: their state, claims, events and the validation of plans.

use serde_json::json;
use stead_model::host_volume::{Capability, HostVolume, SINGLE_WRITER, VolumeState};
use stead_model::volume::VolumeRequest;

use super::*;
use crate::records::{RECORD_TABLE, Record as _};

fn volume() -> HostVolume {
    HostVolume {
        namespace: "default".into(),
        id: "v".into(),
        name: "data".into(),
        node_id: "n".into(),
        requested_capabilities: vec![Capability::file_system(SINGLE_WRITER)],
        ..HostVolume::default()
    }
}

fn put() -> Operation {
    let (key, row) = (HostVolume::row_key("default/v"), serde_json::to_value(volume()).unwrap());
    Operation::PutRow { table: RECORD_TABLE, key, row, check_index: None }
}

fn delete() -> Operation {
    Operation::DeleteRow { table: RECORD_TABLE, key: HostVolume::row_key("default/v") }
}

fn listing(mut node: Node) -> Operation {
    node.host_volumes.insert(volume().node_key(), volume().node_info());
    Operation::RegisterNode(Box::new(node))
}

fn state_of(harness: &Harness) -> Option<VolumeState> {
    harness.state.host_volume("default", "v").map(|volume| volume.state)
}

fn with_group(id: &str, change: impl FnOnce(&mut TaskGroup)) -> Job {
    let mut group = job(id).task_groups[0].clone();
    change(&mut group);
    Job { task_groups: vec![group].into(), ..job(id) }
}

fn sticky_writer(id: &str) -> Job {
    let request = VolumeRequest {
        source: "data".into(),
        access_mode: SINGLE_WRITER.into(),
        sticky: true,
        ..VolumeRequest::default()
    };
    with_group(id, |group| group.volumes = [("v".into(), request)].into())
}

fn rejection(applied: &Applied) -> String {
    let Reply::Plan(result) = &applied.reply else { panic!("expected a plan result") };
    result.rejected_nodes.values().cloned().collect()
}

#[test]
fn a_volume_follows_its_node_and_outlives_it() {
    let mut harness = Harness::new();
    harness.ok(Operation::RegisterNode(Box::new(node("n"))));
    let event = harness.ok(put()).events[0].to_model();
    assert_eq!((event.topic.as_str(), event.kind.as_str()), ("HostVolume", "HostVolumeRegistered"));
    assert_eq!(event.payload["Volume"]["State"], "pending");
    let down = Operation::UpdateNodeStatus {
        node: "n".into(),
        status: NodeStatus::Down,
        event: None,
        evals: Vec::new(),
    };
    for (operation, expected) in [
        (listing(node("n")), VolumeState::Ready),
        (Operation::RegisterNode(Box::new(node("n"))), VolumeState::Unavailable),
        (listing(node("n")), VolumeState::Ready),
        (down, VolumeState::Unavailable),
        (listing(node("n")), VolumeState::Ready),
        (put(), VolumeState::Ready),
        (Operation::DeregisterNodes(vec!["n".into()]), VolumeState::Unavailable),
    ] {
        harness.ok(operation);
        assert_eq!(state_of(&harness), Some(expected));
    }
    harness.ok(listing(Node { gc_volumes_on_node_gc: true, ..node("n") }));
    harness.ok(Operation::DeregisterNodes(vec!["n".into()]));
    assert_eq!(state_of(&harness), None);
}

#[test]
fn a_plan_loses_the_race_for_a_single_writer_or_against_a_deletion() {
    let mut harness = Harness::new();
    harness.ok(listing(node("n")));
    harness.ok(put());
    harness.register(sticky_writer("a"));
    harness.register(sticky_writer("b"));
    assert_eq!(rejection(&harness.place("a", "n", &["1"])), "");
    assert_eq!(
        rejection(&harness.place("b", "n", &["2"])),
        "host volume `data`: job `a` writes it"
    );
    let (job, old) = (harness.job("a"), stopped(&harness.alloc("1")));
    let update = plan(&job, "n", vec![alloc("3", &job, "n")], vec![old]);
    assert_eq!(rejection(&harness.ok(update)), "");
    let claims: Vec<_> = harness.state.task_group_claims("default").collect();
    assert_eq!((claims.len(), claims[0].alloc_id.as_str()), (1, "3"));

    assert_eq!(harness.ok(delete()).events[0].kind, "HostVolumeDeleted");
    assert_eq!(harness.state.task_group_claims("*").count(), 0);
    assert_eq!(rejection(&harness.place("b", "n", &["2"])), "host volume `data`: it was deleted");
}

#[test]
fn of_two_jobs_placed_at_once_the_first_gets_a_new_named_volume() {
    let mut harness = Harness::new();
    let config = json!({"volume_driver": "local", "volumes": ["data:/data"]});
    for (id, at) in [("a", "n"), ("b", "m")] {
        harness.ok(Operation::RegisterNode(Box::new(node(at))));
        harness.register(with_group(id, |group| {
            group.tasks[0].driver = "docker".into();
            group.tasks[0].config = config.as_object().cloned();
        }));
    }
    assert_eq!(rejection(&harness.place("a", "n", &["1"])), "");
    assert!(rejection(&harness.place("b", "m", &["2"])).ends_with("it is on another node"));
    assert_eq!(rejection(&harness.place("b", "n", &["2"])), "");
}
