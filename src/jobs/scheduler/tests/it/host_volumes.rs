//! Tests of dynamic host volumes and Docker named volumes.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use serde_json::{Value, json};
use stead_model::host_volume::{
    ACCESS_MODES, Capability, HostVolume, MULTI_WRITER, NAMED_PLUGIN, SINGLE_WRITER,
    TaskGroupClaim, VolumeState, WRITER,
};
use stead_model::node::HostVolumeInfo;
use stead_model::volume::VolumeRequest;
use stead_model::*;
use stead_scheduler::Outcome;
use stead_scheduler::volume_claims::{CLAIMED_VOLUME, NAMED_VOLUME, STICKY_VOLUME};

use super::harness::{Harness, first_alive, group, job, port, rolling};

const NODES: [&str; 3] = ["node-000", "node-001", "node-002"];

/// Returns a cluster that spreads allocations, so that only a volume keeps them together.
fn cluster() -> Harness {
    let mut harness = Harness::with_nodes(NODES.len());
    harness.config.scheduler_algorithm = stead_scheduler::Algorithm::Spread;
    for id in NODES {
        harness.change_node(id, |node| {
            node.attributes.insert("driver.docker".into(), "1".into());
        });
    }
    harness
}

fn volume(node: &str, name: &str, plugin: &str) -> HostVolume {
    HostVolume {
        namespace: "default".into(),
        id: format!("{name}@{node}"),
        name: name.into(),
        plugin_id: plugin.into(),
        node_id: node.into(),
        state: VolumeState::Ready,
        requested_capabilities: ACCESS_MODES.map(Capability::file_system).into(),
        ..HostVolume::default()
    }
}

fn add(harness: &mut Harness, volume: HostVolume) {
    harness.change_node(volume.node_id.as_str(), |node| {
        node.host_volumes.insert(volume.node_key(), volume.node_info());
    });
    harness.host_volumes.push(volume);
}

fn requesting(count: i64, change: impl FnOnce(&mut VolumeRequest)) -> TaskGroup {
    let mut request = VolumeRequest { source: "data".into(), ..VolumeRequest::default() };
    change(&mut request);
    TaskGroup { volumes: [("v".into(), request)].into(), ..group("g", count, 100, 100) }
}

fn mounting(count: i64, source: &str, options: &Value) -> TaskGroup {
    let mut group = group("g", count, 100, 100);
    let options = json!({"driver_config": {"options": options}});
    let config = json!({"mount": {"source": source, "target": "/v", "volume_options": options}});
    group.tasks[0].driver = "docker".into();
    group.tasks[0].config = config.as_object().cloned();
    group
}

fn run(harness: &mut Harness, id: &str, group: TaskGroup) -> Outcome {
    harness.register(job(id, JobType::Service, vec![group]));
    let outcome = harness.run(id);
    harness.sync_clients();
    outcome
}

fn nodes(harness: &Harness, id: &str) -> BTreeSet<String> {
    harness.alive(id).iter().map(|alloc| alloc.node_id.to_string()).collect()
}

#[track_caller]
fn assert_blocked(outcome: &Outcome, expected: &str) {
    let reasons: Vec<_> = outcome.failed["g"].constraint_filtered.keys().collect();
    assert!(reasons.iter().any(|reason| reason.contains(expected)), "{reasons:?}");
}

fn take_down(harness: &mut Harness, node: &str) {
    harness.change_node(node, |node| node.status = NodeStatus::Down);
}

#[test]
fn a_dynamic_volume_must_be_in_the_namespace_ready_and_capable() {
    let base = volume(NODES[0], "data", "mkdir");
    let only_multi = vec![Capability::file_system(MULTI_WRITER)];
    for (volume, expected) in [
        (HostVolume { namespace: "other".into(), ..base.clone() }, "not in the job's namespace"),
        (HostVolume { state: VolumeState::Pending, ..base.clone() }, "(pending)"),
        (HostVolume { requested_capabilities: only_multi, ..base }, "no capability"),
    ] {
        let mut harness = cluster();
        add(&mut harness, volume);
        assert_blocked(&run(&mut harness, "a", requesting(1, |_| {})), expected);
    }
}

#[test]
fn a_single_writer_is_replaced_by_its_update_and_joined_only_by_readers() {
    let mut harness = cluster();
    add(&mut harness, volume(NODES[0], "data", "mkdir"));
    let single = |read_only| {
        requesting(1, |request| {
            (request.access_mode, request.read_only) = (SINGLE_WRITER.into(), read_only);
        })
    };
    assert!(run(&mut harness, "a", single(false)).is_complete());
    assert_blocked(&run(&mut harness, "b", single(false)), "one writer, which is job `a`");
    assert!(run(&mut harness, "reader", single(true)).is_complete());
    let mut updated = single(false);
    updated.tasks[0].env.insert("VERSION".into(), "2".into());
    assert!(run(&mut harness, "a", updated).is_complete());
    assert_eq!(first_alive(&harness, "a").version(), 1);
}

#[test]
fn per_alloc_selects_static_and_dynamic_volumes_by_index() {
    let mut harness = cluster();
    add(&mut harness, volume(NODES[2], "data[0]", "mkdir"));
    harness.change_node(NODES[1], |node| {
        node.host_volumes.insert("data[1]".into(), HostVolumeInfo::default());
    });
    let outcome = run(&mut harness, "a", requesting(3, |request| request.per_alloc = true));
    assert_blocked(&outcome, "missing compatible host volumes: data[2]");
    let placed: BTreeMap<_, _> =
        harness.alive("a").iter().map(|one| (one.name.clone(), one.node_id.to_string())).collect();
    assert_eq!((placed["a.g[0]"].as_str(), placed["a.g[1]"].as_str()), (NODES[2], NODES[1]));
}

#[test]
fn a_sticky_group_takes_its_claimed_volumes_before_any_other() {
    let mut harness = cluster();
    for node in NODES {
        add(&mut harness, volume(node, "data", "mkdir"));
    }
    harness.group_claims.push(TaskGroupClaim {
        job_id: "a".into(),
        task_group_name: "g".into(),
        volume_id: format!("data@{}", NODES[1]),
        volume_name: "data".into(),
        ..TaskGroupClaim::default()
    });
    let sticky = |count| requesting(count, |request| request.sticky = true);
    assert!(run(&mut harness, "a", sticky(1)).is_complete());
    assert_eq!(nodes(&harness, "a"), [NODES[1].to_owned()].into());
    assert!(run(&mut harness, "a", sticky(2)).is_complete());
    assert_eq!(nodes(&harness, "a").len(), 2);
    take_down(&mut harness, NODES[1]);
    assert_blocked(&harness.run("a"), STICKY_VOLUME);
    harness.group_claims.clear();
    assert!(harness.run("a").is_complete());
}

#[test]
fn a_job_stays_with_a_dynamic_volume_until_that_is_deleted() {
    let mut harness = cluster();
    for node in NODES {
        add(&mut harness, volume(node, "data", "mkdir"));
    }
    run(&mut harness, "a", requesting(1, |_| {}));
    let node = first_alive(&harness, "a").node_id;
    harness.change(&first_alive(&harness, "a").id, |alloc| {
        alloc.task_states.entry("main".into()).or_default().started_at = Timestamp(1);
    });
    take_down(&mut harness, node.as_str());
    assert_blocked(&harness.run("a"), CLAIMED_VOLUME);
    harness.host_volumes.retain(|volume| volume.node_id != node);
    assert!(harness.run("a").is_complete());
}

#[test]
fn a_named_volume_pins_every_job_unless_it_is_on_a_server() {
    let mut harness = cluster();
    add(&mut harness, volume(NODES[1], "db-0", NAMED_PLUGIN));
    assert!(run(&mut harness, "a", mounting(3, "db-0", &json!({}))).is_complete());
    assert_eq!(nodes(&harness, "a"), [NODES[1].to_owned()].into());
    take_down(&mut harness, NODES[1]);
    let expanded = mounting(1, "${NOMAD_JOB_ID}-${NOMAD_ALLOC_INDEX}", &json!({}));
    assert_blocked(&run(&mut harness, "db", expanded), NAMED_VOLUME);
    assert!(run(&mut harness, "c", mounting(1, "db-0", &json!({"type": "nfs"}))).is_complete());
}

#[test]
fn a_name_that_only_the_node_expands_pins_its_instance() {
    let mut harness = cluster();
    let group = mounting(1, "db-${node.datacenter}", &json!({}));
    run(&mut harness, "a", group.clone());
    let first = first_alive(&harness, "a");
    add(&mut harness, volume(first.node_id.as_str(), "db-dc1", NAMED_PLUGIN));
    harness.claims.record(&first, &harness.nodes[&first.node_id]);
    harness.allocs.clear();
    take_down(&mut harness, first.node_id.as_str());
    assert_blocked(&run(&mut harness, "a", group), CLAIMED_VOLUME);
}

#[test]
fn instances_that_cannot_share_a_node_get_their_own_copies() {
    let mut harness = cluster();
    add(&mut harness, volume(NODES[1], "data", NAMED_PLUGIN));
    assert!(run(&mut harness, "a", port(mounting(2, "data", &json!({})), "p", 80)).is_complete());
    assert!(nodes(&harness, "a").len() == 2 && nodes(&harness, "a").contains(NODES[1]));
    harness.register(job("agent", JobType::System, vec![mounting(1, "data", &json!({}))]));
    harness.run("agent");
    assert_eq!(nodes(&harness, "agent").len(), 3);
}

#[test]
fn the_two_kinds_of_volume_do_not_stand_in_for_each_other() {
    let mut harness = cluster();
    add(&mut harness, volume(NODES[0], "data", "mkdir"));
    assert_blocked(&run(&mut harness, "a", mounting(1, "data", &json!({}))), "`volume` block");
    harness.change_node(NODES[1], |node| {
        node.host_volumes.insert("static".into(), HostVolumeInfo::default());
    });
    let sticky =
        requesting(1, |request| (request.source, request.sticky) = ("static".into(), true));
    assert_blocked(&run(&mut harness, "b", sticky), "`sticky` needs a dynamic host volume");
}

#[test]
fn an_update_never_runs_beside_the_writer_of_a_named_volume() {
    let mut harness = cluster();
    for id in NODES {
        harness.change_node(id, |node| {
            node.attributes.insert(handover::NODE_ATTRIBUTE.into(), "1".into());
        });
    }
    let mut group = rolling(port(mounting(1, "data", &json!({})), "p", 80), 1, 1);
    run(&mut harness, "a", group.clone());
    harness.mark_healthy("a");
    group.tasks[0].env.insert("VERSION".into(), "2".into());
    let outcome = run(&mut harness, "a", group);
    let reasons = format!("{:?}", outcome.failed["g"].dimension_exhausted);
    assert!(reasons.contains("the group writes to volume `data`"), "{reasons}");
}

proptest! {
    #[test]
    fn users_of_a_new_named_volume_share_one_node(
        jobs in prop::collection::vec((1..4i64, 0..2usize), 1..6),
        seed in 0..1000u64,
    ) {
        let mut harness = cluster();
        harness.seed = seed;
        let mut homes = [BTreeSet::new(), BTreeSet::new()];
        for (number, (count, volume)) in jobs.into_iter().enumerate() {
            let (id, group) = (format!("j{number}"), mounting(count, ["x", "y"][volume], &json!({})));
            prop_assert!(run(&mut harness, &id, group).is_complete());
            homes[volume].extend(nodes(&harness, &id));
        }
        prop_assert!(homes.iter().all(|home| home.len() <= 1), "{:?}", homes);
    }

    #[test]
    fn a_single_writer_is_the_only_writer_of_its_volume(
        jobs in prop::collection::vec((1..4i64, 0..3usize), 1..6),
    ) {
        let mut harness = cluster();
        for node in &NODES[..2] {
            add(&mut harness, volume(node, "data", "mkdir"));
        }
        let mut writers: BTreeMap<NodeId, Vec<&str>> = BTreeMap::new();
        for (number, (count, mode)) in jobs.into_iter().enumerate() {
            let (id, mode) = (format!("j{number}"), [SINGLE_WRITER, WRITER, MULTI_WRITER][mode]);
            run(&mut harness, &id, requesting(count, |request| request.access_mode = mode.into()));
            for alloc in harness.alive(&id) {
                writers.entry(alloc.node_id.clone()).or_default().push(mode);
            }
        }
        prop_assert!(!writers.is_empty());
        for modes in writers.values() {
            prop_assert!(modes.len() == 1 || !modes.contains(&SINGLE_WRITER), "{:?}", modes);
        }
    }
}

#[test]
fn only_a_changed_volume_of_an_image_ties_its_job() {
    for (first, second, expected) in [
        ("unchanged", "/www", 1),
        ("", "empty", 0),
        ("empty", "empty", 2),
        ("unchanged", "unchanged", 2),
    ] {
        let (mut harness, mut group) = (cluster(), group("g", 1, 100, 100));
        group.tasks[0].driver = "docker".into();
        let name =
            image_volume::name(&job("web", JobType::Service, vec![]), "g", &group.tasks[0].name, 0);
        for (id, content) in NODES.into_iter().zip([first, second]) {
            let volume = volume(id, &name, NAMED_PLUGIN);
            let attribute = format!("{}{}", image_volume::ATTRIBUTE_PREFIX, volume.node_key());
            harness.change_node(id, |node| {
                node.attributes.insert(attribute, content.into());
                if first == second {
                    node.attributes.remove("driver.docker");
                }
            });
            add(&mut harness, volume);
        }
        run(&mut harness, "web", group);
        assert_eq!(nodes(&harness, "web"), [NODES[expected].to_owned()].into());
    }
}
