//! Assignment of devices.

use std::collections::BTreeMap;

use proptest::prelude::*;
use serde_json::json;
use stead_model::resources::RequestedDevice;
use stead_model::{Allocation, JobType, Node, TaskGroup};

use super::harness::{Harness, first_alive, group, job, node, rolling};

fn gpu_node(name: &str, count: usize, shared: bool) -> Node {
    let instance = |index| {
        let id = format!("{name}-{index}");
        json!({"ID": id, "Healthy": true, "SteadShared": shared, "SteadIndex": index})
    };
    let instances: Vec<_> = (0..count).map(instance).collect();
    let devices =
        json!([{"Vendor": "nvidia", "Type": "gpu", "Name": "T4", "Instances": instances}]);
    let mut node = node(name, 4000, 8192);
    node.node_resources.devices = serde_json::from_value(devices).expect("valid devices");
    node
}

fn cluster(count: usize, shared: bool) -> Harness {
    let mut harness = Harness::new();
    harness.add_node(gpu_node("a", count, shared));
    harness
}

/// Returns a group that reserves `gpus`, or that borrows all if that is 0.
fn gpu_group(count: i64, gpus: u64) -> TaskGroup {
    let mut group = group("g", count, 10, 10);
    let task = &mut group.tasks[0];
    if gpus == 0 {
        task.config = json!({"runtime": "nvidia"}).as_object().cloned();
    } else {
        let request = RequestedDevice { name: "gpu".into(), count: gpus, ..Default::default() };
        task.resources.devices.push(request);
    }
    group
}

fn ids(alloc: &Allocation) -> Vec<String> {
    let devices = alloc.allocated_resources.tasks.values().flat_map(|task| &task.devices);
    devices.flat_map(|device| device.device_ids.clone()).collect()
}

/// Runs a service job, and returns the exhausted dimensions.
fn run(harness: &mut Harness, id: &str, group: TaskGroup) -> Vec<String> {
    harness.register(job(id, JobType::Service, vec![group]));
    let failed = harness.run(id).failed.into_values();
    failed.flat_map(|metrics| metrics.dimension_exhausted.into_keys()).collect()
}

#[test]
fn exhaustion_names_the_holder_or_the_fault() {
    let mut harness = cluster(1, false);
    assert!(run(&mut harness, "first", gpu_group(1, 1)).is_empty());
    assert_eq!(
        run(&mut harness, "second", gpu_group(1, 1)),
        ["devices: gpu (held by job `first`)"]
    );
    harness.change_node("a", |node| {
        let instance = json!({"ID": "a-0", "HealthDescription": "lost"});
        node.node_resources.devices[0].instances = vec![instance];
    });
    assert_eq!(run(&mut harness, "second", gpu_group(1, 1)), ["devices: gpu (unhealthy: lost)"]);
}

#[test]
fn tasks_spread_over_shared_gpus() {
    let mut harness = cluster(2, true);
    run(&mut harness, "first", gpu_group(3, 1));
    run(&mut harness, "second", gpu_group(1, 1));
    let mut used: Vec<String> = harness.allocs.values().flat_map(|alloc| ids(alloc)).collect();
    used.sort();
    assert_eq!(used, ["a-0", "a-0", "a-1", "a-1"]);
}

#[test]
fn an_update_keeps_or_takes_over_the_only_gpu() {
    let mut harness = cluster(1, false);
    let mut group = rolling(gpu_group(1, 1), 1, 0);
    run(&mut harness, "web", group.clone());
    harness.sync_clients();
    let before = first_alive(&harness, "web");
    group.tasks[0].leader = true;
    assert!(run(&mut harness, "web", group.clone()).is_empty());
    let kept = first_alive(&harness, "web");
    assert_eq!((&kept.id, ids(&kept), kept.version()), (&before.id, ids(&before), 1));
    group.tasks[0].env.insert("A".into(), "b".into());
    assert!(run(&mut harness, "web", group).is_empty());
    let new = first_alive(&harness, "web");
    assert!(new.id != before.id && ids(&new) == ["a-0"]);
}

#[test]
fn a_system_job_skips_nodes_without_the_device_unless_none_has_it() {
    let mut harness = Harness::with_nodes(2);
    harness.register(job("exporter", JobType::System, vec![gpu_group(1, 1)]));
    assert_eq!(harness.run("exporter").failed.len(), 1);
    harness.add_node(gpu_node("a", 1, false));
    assert!(harness.run("exporter").failed.is_empty());
    assert_eq!(harness.alive("exporter").len(), 1);
}

#[test]
fn preemption_evicts_only_the_holder_of_lowest_priority() {
    let mut harness = cluster(2, false);
    harness.config.preemption_config.service_scheduler_enabled = true;
    let plain = group("g", 1, 10, 10);
    for (id, priority, group) in [
        ("plain", 1, plain),
        ("medium", 30, gpu_group(1, 1)),
        ("low", 25, gpu_group(1, 1)),
        ("equal", 30, gpu_group(1, 1)),
        ("high", 90, gpu_group(1, 1)),
    ] {
        harness.register(stead_model::Job { priority, ..job(id, JobType::Service, vec![group]) });
        harness.run(id);
    }
    let alive = ["plain", "medium", "low", "equal", "high"].map(|id| harness.alive(id).len());
    assert_eq!(alive, [1, 1, 0, 0, 1]);
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 64,
        rng_seed: proptest::test_runner::RngSeed::Fixed(1),
        ..ProptestConfig::default()
    })]

    /// Jobs are registered, updated, scaled and preempted in any order.
    #[test]
    fn a_reserved_gpu_has_no_other_user(
        steps in prop::collection::vec((0..4_i64, 0..4_i64, 0..3_u64, any::<bool>()), 1..14),
    ) {
        let mut harness = cluster(3, false);
        harness.add_node(gpu_node("b", 1, false));
        harness.config.preemption_config.service_scheduler_enabled = true;
        for (number, count, gpus, clients_report) in steps {
            let id = format!("job-{number}");
            let new = job(&id, JobType::Service, vec![gpu_group(count, gpus)]);
            harness.register(stead_model::Job { priority: 20 + number * 10, ..new });
            harness.run(&id);
            if clients_report {
                harness.sync_clients();
            }
            let mut users: BTreeMap<String, Vec<bool>> = BTreeMap::new();
            for alloc in harness.allocs.values().filter(|alloc| !alloc.is_terminal()) {
                let task = &alloc.group().expect("the job is attached").tasks[0];
                let reserved = task.resources.devices.first().map(|request| request.count);
                let own = ids(alloc);
                prop_assert!(reserved.map_or(!own.is_empty(), |count| own.len() as u64 == count));
                for id in own {
                    users.entry(id).or_default().push(reserved.is_some());
                }
            }
            prop_assert!(users.values().all(|all| all.len() == 1 || !all.contains(&true)), "{:?}", users);
        }
    }
}
