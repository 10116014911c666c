//! Tests of updates in which the old allocation runs until its successor is ready.

use std::sync::Arc;

use proptest::prelude::*;
use serde_json::json;
use stead_model::handover::{HandoverPhase, NODE_ATTRIBUTE, OVERLAP_META};
use stead_model::node::NodeNetwork;
use stead_model::*;

use super::harness::{Harness, first_alive, group, job, node, port, rescheduling, rolling};

fn one_node(memory: i64) -> Harness {
    let mut harness = Harness::new();
    harness.add_node(bridged_node(memory));
    harness
}

fn bridged_node(memory: i64) -> Node {
    let mut node = node("only", 4000, memory);
    node.attributes.insert(NODE_ATTRIBUTE.into(), "1".into());
    let bridge = NodeNetwork { mode: "bridge".into(), ..NodeNetwork::default() };
    node.node_resources.node_networks.push(bridge);
    node
}

/// Returns a bridged group with a static port.
fn web(image: &str, canary: i64) -> TaskGroup {
    let mut group =
        port(rolling(rescheduling(group("app", 1, 100, 100), 0), 1, canary), "http", 80);
    group.networks[0].mode = "bridge".into();
    group.tasks[0].config = json!({ "image": image }).as_object().cloned();
    group
}

fn on_host(mut group: TaskGroup) -> TaskGroup {
    group.networks[0].mode = "host".into();
    group
}

fn submit(harness: &mut Harness, group: TaskGroup) -> stead_scheduler::Outcome {
    harness.register(job("web", JobType::Service, vec![group]));
    harness.run("web")
}

/// Deploys `group` and returns its allocation.
fn deploy(harness: &mut Harness, group: TaskGroup) -> AllocId {
    submit(harness, group);
    harness.sync_clients();
    harness.mark_healthy("web");
    harness.run("web");
    first_alive(harness, "web").id
}

fn successor(harness: &Harness) -> Arc<Allocation> {
    let version = harness.job("web").version;
    harness
        .alive("web")
        .into_iter()
        .find(|alloc| alloc.version() == version)
        .expect("the version runs")
}

fn runs(harness: &Harness, id: &AllocId) -> bool {
    !harness.allocs[id].is_terminal()
}

fn deployment(harness: &mut Harness) -> &mut Deployment {
    Arc::make_mut(
        harness.deployments.get_mut(&JobKey::new("default", "web")).expect("a deployment"),
    )
}

fn report_pulled(harness: &mut Harness, id: &AllocId) {
    harness.change(id, |alloc| {
        alloc.handover.as_mut().expect("a handover").phase = HandoverPhase::Pulled;
    });
}

#[test]
fn a_successor_does_not_run_beside_the_writer_of_its_image_volume() {
    let container = |image| {
        let mut group = web(image, 0);
        group.tasks[0].driver = "docker".into();
        group
    };
    for has_volume in [false, true] {
        let task = &container("app:1").tasks[0].name;
        let name = image_volume::name(&job("web", JobType::Service, vec![]), "app", task, 0);
        let mut node = bridged_node(1000);
        node.drivers.insert("docker".into(), node.drivers["mock_driver"].clone());
        let key = has_volume.then(|| host_volume::named_key("default", &name));
        node.host_volumes.extend(key.map(|key| (key, node::HostVolumeInfo::default())));
        let mut harness = Harness::new();
        harness.add_node(node);
        deploy(&mut harness, container("app:1"));
        submit(&mut harness, container("app:2"));
        let overlaps = successor(&harness).handover_phase() == Some(HandoverPhase::Standby);
        assert_eq!(overlaps, !has_volume);
    }
}

#[test]
fn the_old_allocation_is_stopped_only_when_its_successor_is_healthy() {
    let mut harness = one_node(1000);
    let old = deploy(&mut harness, web("app:1", 0));
    submit(&mut harness, web("app:2", 0));
    let new = successor(&harness);
    assert_eq!(
        (new.handover_phase(), new.standby_for()),
        (Some(HandoverPhase::Standby), Some(&old))
    );
    harness.sync_clients();
    assert!(harness.run("web").plan.is_no_op() && runs(&harness, &old));
    harness.mark_healthy("web");
    assert!(harness.run("web").plan.deployment_updates.is_empty(), "the port has not moved yet");
    let new = successor(&harness);
    assert_eq!(new.handover_phase(), Some(HandoverPhase::Switching));
    assert!(new.previous_allocation == old && !runs(&harness, &old));
    report_progress(&mut harness);
    let outcome = harness.run("web");
    assert_eq!(outcome.plan.deployment_updates[0].status, DeploymentStatus::Successful);
}

#[test]
fn failed_successors_are_retried_and_a_failed_deployment_keeps_the_old_allocation() {
    let mut harness = one_node(1000);
    let old = deploy(&mut harness, web("app:1", 0));
    submit(&mut harness, web("app:2", 0));
    let first = successor(&harness).id.clone();
    harness.fail(&first);
    harness.mark_healthy("web");
    harness.run("web");
    let second = successor(&harness);
    assert_eq!((&second.previous_allocation, second.standby_for()), (&first, Some(&old)));
    deployment(&mut harness).status = DeploymentStatus::Failed;
    harness.run("web");
    assert_eq!(harness.alive("web").len(), 1);
    assert!(runs(&harness, &old) && harness.allocs[&old].next_allocation.is_empty());
    assert!(harness.run("web").plan.is_no_op());
}

#[test]
fn a_newer_version_replaces_the_waiting_successor() {
    let mut harness = one_node(200);
    let old = deploy(&mut harness, web("app:1", 0));
    submit(&mut harness, web("app:2", 0));
    submit(&mut harness, web("app:3", 0));
    assert_eq!(successor(&harness).handover_phase(), Some(HandoverPhase::Standby));
    assert!(runs(&harness, &old) && harness.alive("web").len() == 2);
}

#[test]
fn a_successor_takes_over_at_once_when_the_old_allocation_fails() {
    let mut harness = one_node(1000);
    let old = deploy(&mut harness, web("app:1", 0));
    submit(&mut harness, web("app:2", 0));
    harness.fail(&old);
    harness.run("web");
    assert_eq!(successor(&harness).handover_phase(), Some(HandoverPhase::Switching));
    assert_eq!(harness.alive("web").len(), 1);
}

#[test]
fn groups_that_must_not_overlap_pull_before_the_old_allocation_stops() {
    type Change = fn(&mut TaskGroup);
    let changes: [(i64, Change); 5] = [
        (150, |_| {}),
        (1000, |group| group.networks[0].mode = "host".into()),
        (1000, |group| drop(group.meta.insert(OVERLAP_META.into(), "false".into()))),
        (1000, |group| {
            group.tasks[0].config.as_mut().unwrap().insert("volumes".into(), json!(["/srv:/d"]));
        }),
        (1000, |group| group.networks.clear()),
    ];
    for (memory, change) in changes {
        let version = |image| {
            let mut group = web(image, 0);
            change(&mut group);
            group
        };
        let mut harness = one_node(memory);
        let old = deploy(&mut harness, version("app:1"));
        submit(&mut harness, version("app:2"));
        let new = successor(&harness);
        assert_eq!(new.handover_phase(), Some(HandoverPhase::Pulling));
        assert!(harness.run("web").plan.is_no_op() && runs(&harness, &old));
        report_pulled(&mut harness, &new.id);
        harness.run("web");
        assert!(successor(&harness).handover.is_none() && !runs(&harness, &old));
    }
}

#[test]
fn an_unchanged_image_or_an_older_node_needs_no_handover() {
    let mut harness = one_node(1000);
    let old = deploy(&mut harness, on_host(web("app:1", 0)));
    let mut changed = on_host(web("app:1", 0));
    changed.tasks[0].env.insert("V".into(), "2".into());
    submit(&mut harness, changed);
    assert!(successor(&harness).handover.is_none() && !runs(&harness, &old));

    let mut harness = one_node(1000);
    harness.change_node("only", |node| drop(node.attributes.remove(NODE_ATTRIBUTE)));
    let old = deploy(&mut harness, web("app:1", 0));
    submit(&mut harness, web("app:2", 0));
    assert!(successor(&harness).handover.is_none() && !runs(&harness, &old));
}

#[test]
fn a_canary_has_a_dynamic_port_until_its_promotion() {
    let mut harness = one_node(1000);
    let old = deploy(&mut harness, web("app:1", 1));
    assert!(submit(&mut harness, web("app:2", 1)).is_complete());
    let ports = successor(&harness).allocated_resources.shared.ports.clone();
    assert_eq!((ports[0].value, ports[1].label.as_str(), ports[1].to), (80, "http:canary", 80));
    harness.sync_clients();
    harness.mark_healthy("web");
    assert!(harness.run("web").plan.is_no_op() && runs(&harness, &old));
    deployment(&mut harness).task_groups.get_mut("app").unwrap().promoted = true;
    harness.run("web");
    assert_eq!(successor(&harness).handover_phase(), Some(HandoverPhase::Switching));
    assert!(!runs(&harness, &old));
}

#[test]
fn a_canary_that_cannot_have_its_port_says_why() {
    let mut harness = one_node(1000);
    deploy(&mut harness, on_host(web("app:1", 1)));
    let outcome = submit(&mut harness, on_host(web("app:2", 1)));
    let mut reasons = outcome.failed["app"].dimension_exhausted.keys();
    assert!(reasons.any(|text| text.contains("canary") && text.contains("host networking")));
}

#[test]
fn system_jobs_hand_over_too() {
    let submit = |harness: &mut Harness, group| {
        harness.register(job("web", JobType::System, vec![group]));
        harness.run("web");
    };
    let settle = |harness: &mut Harness| {
        harness.sync_clients();
        harness.mark_healthy("web");
        harness.run("web");
    };
    let mut harness = one_node(1000);
    submit(&mut harness, web("app:1", 0));
    settle(&mut harness);
    let old = first_alive(&harness, "web").id;
    submit(&mut harness, web("app:2", 0));
    assert!(harness.run("web").plan.is_no_op() && runs(&harness, &old));
    deployment(&mut harness).status = DeploymentStatus::Failed;
    harness.run("web");
    assert!(runs(&harness, &old) && harness.alive("web").len() == 1);

    harness.sync_clients();
    submit(&mut harness, web("app:3", 0));
    settle(&mut harness);
    assert_eq!(successor(&harness).handover_phase(), Some(HandoverPhase::Switching));
    assert!(!runs(&harness, &old));

    harness.sync_clients();
    submit(&mut harness, on_host(web("app:4", 0)));
    assert_eq!(successor(&harness).handover_phase(), Some(HandoverPhase::Pulling));
    report_progress(&mut harness);
    harness.run("web");
    assert!(successor(&harness).handover.is_none() && harness.alive("web").len() == 1);
}

/// Simulates the node's reports of finished pulls and switches.
fn report_progress(harness: &mut Harness) {
    for alloc in harness.alive("web") {
        match alloc.handover_phase() {
            Some(HandoverPhase::Pulling) => report_pulled(harness, &alloc.id),
            Some(HandoverPhase::Switching) => harness.change(&alloc.id, |alloc| {
                alloc.handover = None;
                alloc.remove_canary_ports();
            }),
            Some(_) | None => {}
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    #[test]
    fn exactly_one_allocation_owns_the_port_and_the_job_converges(
        canary in 0i64..2,
        memory in prop_oneof![Just(150), Just(1000)],
        steps in prop::collection::vec(0u8..7, 0..16),
    ) {
        let canary = if memory < 200 { 0 } else { canary };
        let mut harness = one_node(memory);
        deploy(&mut harness, web("app:0", canary));
        let promote = |harness: &mut Harness| {
            let state = deployment(harness).task_groups.get_mut("app").unwrap();
            state.promoted |= state.desired_canaries > 0 && state.healthy_allocs > 0;
        };
        for (number, step) in steps.into_iter().enumerate() {
            let waiting = harness.alive("web").into_iter().find(|a| a.standby_for().is_some());
            match (step, waiting) {
                (0, _) => drop(submit(&mut harness, web(&format!("app:1{number}"), canary))),
                (1, _) => harness.sync_clients(),
                (2, _) => harness.mark_healthy("web"),
                (3, _) => report_progress(&mut harness),
                (4, _) => promote(&mut harness),
                (5, Some(waiting)) => harness.fail(&waiting.id),
                (6, Some(_)) => deployment(&mut harness).status = DeploymentStatus::Failed,
                _ => {}
            }
            harness.run("web");
            let owners = harness.alive("web").iter().filter(|a| a.standby_for().is_none()).count();
            prop_assert_eq!(owners, 1);
        }
        submit(&mut harness, web("app:last", canary));
        for _ in 0..6 {
            harness.sync_clients();
            report_progress(&mut harness);
            harness.mark_healthy("web");
            promote(&mut harness);
            harness.run("web");
        }
        prop_assert_eq!(harness.alive("web").len(), 1);
        prop_assert!(successor(&harness).handover.is_none());
    }
}

#[test]
fn a_failed_service_of_a_project_ends_only_its_own_update() {
    let submit = |harness: &mut Harness, image: &str| {
        let service = |name: &str, number| {
            let mut group = TaskGroup { name: name.into(), ..web(image, 0) };
            group.networks[0].reserved_ports[0].value = number;
            group.reschedule_policy = Some(policy::ReschedulePolicy::default());
            group
        };
        let mut job = job("web", JobType::Service, vec![service("bad", 80), service("good", 81)]);
        job.meta.insert(project::PROJECT_META.into(), "web".into());
        harness.register(job);
        harness.run("web");
        harness.sync_clients();
        harness.mark_healthy("web");
    };
    for status in [DeploymentStatus::Running, DeploymentStatus::Failed] {
        let mut harness = one_node(1000);
        submit(&mut harness, "app:1");
        harness.run("web");
        submit(&mut harness, "app:2");
        let alive = harness.alive("web");
        let bad = alive.iter().find(|it| it.task_group == "bad" && it.version() == 1).unwrap();
        harness.change(&bad.id, |it| it.deployment_status.as_mut().unwrap().healthy = Some(false));
        deployment(&mut harness).status = status;
        let state = deployment(&mut harness).task_groups.get_mut("bad").unwrap();
        (state.healthy_allocs, state.unhealthy_allocs) = (0, 1);
        for _ in 0..2 {
            harness.run("web");
            let alive = harness.alive("web");
            let mut versions: Vec<_> =
                alive.iter().map(|it| (&*it.task_group, it.version())).collect();
            versions.sort_unstable();
            assert_eq!(versions, [("bad", 0), ("good", 1)], "{status:?}");
        }
    }
}
