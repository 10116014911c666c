//! Tests of in-place and destructive updates, `max_parallel`, canaries and deployments.

use stead_model::node::Eligibility;
use stead_model::*;

use super::harness::{Harness, group, job, rolling};

fn changed(mut group: TaskGroup, value: &str) -> TaskGroup {
    group.tasks[0].env.insert("VERSION".into(), value.into());
    group
}

fn versions(harness: &Harness, id: &str) -> (usize, usize) {
    let alive = harness.alive(id);
    let new = harness.job(id).version;
    (
        alive.iter().filter(|a| a.version() < new).count(),
        alive.iter().filter(|a| a.version() == new).count(),
    )
}

/// Deploys a healthy job with five allocations, then registers a second version.
fn two_versions(parallel: i64, canary: i64) -> Harness {
    let mut harness = Harness::with_nodes(4);
    let app = rolling(group("app", 5, 100, 100), parallel, canary);
    harness.register(job("web", JobType::Service, vec![app.clone()]));
    harness.run("web");
    harness.sync_clients();
    harness.mark_healthy("web");
    harness.run("web");
    harness.register(job("web", JobType::Service, vec![changed(app, "2")]));
    harness
}

#[test]
fn a_first_version_makes_a_deployment_that_ends_when_all_are_healthy() {
    let mut harness = Harness::with_nodes(2);
    let app = rolling(group("app", 2, 100, 100), 1, 0);
    harness.register(job("web", JobType::Service, vec![app]));
    let outcome = harness.run("web");
    let deployment = outcome.plan.deployment.unwrap();
    assert_eq!(deployment.task_groups["app"].desired_total, 2);
    assert_eq!(deployment.status_description, "Deployment is running");
    assert!(harness.alive("web").iter().all(|a| a.deployment_id == deployment.id));
    harness.sync_clients();
    assert!(harness.run("web").plan.is_no_op(), "no allocation is healthy yet");
    harness.mark_healthy("web");
    let outcome = harness.run("web");
    assert_eq!(outcome.plan.deployment_updates[0].status, DeploymentStatus::Successful);
}

#[test]
fn rolling_update_proceeds_in_batches_of_max_parallel() {
    let mut harness = two_versions(2, 0);
    for done in [2, 4, 5] {
        let outcome = harness.run("web");
        assert_eq!(versions(&harness, "web"), (5 - done, done));
        let replaced = outcome.plan.node_update.values().flatten().count();
        assert!(replaced <= 2, "{replaced} at once");
        harness.sync_clients();
        assert!(harness.run("web").plan.is_no_op(), "the last ones are not healthy yet");
        harness.mark_healthy("web");
    }
    let outcome = harness.run("web");
    assert_eq!(outcome.plan.deployment_updates[0].status, DeploymentStatus::Successful);
}

#[test]
fn healthy_allocations_are_replaced_last() {
    let mut harness = Harness::with_nodes(2);
    let app = rolling(group("app", 3, 100, 100), 2, 0);
    harness.register(job("web", JobType::Service, vec![app.clone()]));
    harness.run("web");
    harness.sync_clients();
    let healthy = harness.alive("web").into_iter().find(|a| a.name.ends_with("[0]")).unwrap();
    harness.change(&healthy.id, |alloc| {
        alloc.deployment_status.get_or_insert_default().healthy = Some(true);
    });
    harness.register(job("web", JobType::Service, vec![changed(app, "2")]));
    harness.run("web");
    assert_eq!(versions(&harness, "web"), (1, 2));
    assert!(harness.alive("web").iter().any(|a| a.id == healthy.id));
}

#[test]
fn unhealthy_allocation_halts_the_rollout() {
    let mut harness = two_versions(2, 0);
    harness.run("web");
    harness.sync_clients();
    let new = harness.alive("web").into_iter().find(|a| a.version() == 1).unwrap();
    harness.change(&new.id, |alloc| {
        alloc.deployment_status.get_or_insert_default().healthy = Some(false);
    });
    assert!(harness.run("web").plan.is_no_op());
}

#[test]
fn without_an_update_block_all_are_replaced_at_once() {
    let mut harness = Harness::with_nodes(2);
    harness.register(job("web", JobType::Service, vec![group("app", 4, 100, 100)]));
    harness.run("web");
    harness.register(job("web", JobType::Service, vec![changed(group("app", 4, 100, 100), "2")]));
    let outcome = harness.run("web");
    assert_eq!(versions(&harness, "web"), (0, 4));
    assert!(outcome.plan.deployment.is_none());
}

#[test]
fn canaries_come_beside_the_old_ones_and_nothing_else_changes_until_promotion() {
    let mut harness = two_versions(2, 1);
    let outcome = harness.run("web");
    let deployment = outcome.plan.deployment.unwrap();
    assert_eq!(
        deployment.status_description,
        "Deployment is running but requires manual promotion"
    );
    assert_eq!(deployment.task_groups["app"].desired_canaries, 1);
    assert_eq!(deployment.task_groups["app"].desired_total, 5);
    assert_eq!(versions(&harness, "web"), (5, 1));
    harness.sync_clients();
    harness.mark_healthy("web");
    assert!(harness.run("web").plan.is_no_op());

    let key = JobKey::new("default", "web");
    let deployment = std::sync::Arc::make_mut(harness.deployments.get_mut(&key).unwrap());
    deployment.task_groups.get_mut("app").unwrap().promoted = true;
    for _ in 0..4 {
        harness.run("web");
        harness.sync_clients();
        harness.mark_healthy("web");
        assert!(harness.alive("web").len() <= 6);
    }
    assert_eq!(versions(&harness, "web"), (0, 5));
    let mut names: Vec<_> = harness.alive("web").iter().map(|a| a.name.clone()).collect();
    names.sort();
    assert_eq!(names, (0..5).map(|i| format!("web.app[{i}]")).collect::<Vec<_>>());
}

#[test]
fn canaries_of_an_older_version_are_stopped_by_a_newer_one() {
    let mut harness = two_versions(1, 2);
    harness.run("web");
    harness.sync_clients();
    let app = rolling(group("app", 5, 100, 100), 1, 2);
    harness.register(job("web", JobType::Service, vec![changed(app, "3")]));
    let outcome = harness.run("web");
    assert_eq!(outcome.plan.deployment_updates[0].status, DeploymentStatus::Cancelled);
    let alive = harness.alive("web");
    assert_eq!(alive.iter().filter(|a| a.version() == 1).count(), 0);
    assert_eq!(alive.iter().filter(|a| a.version() == 2).count(), 2);
}

#[test]
fn a_change_that_needs_no_restart_is_made_in_place() {
    let mut harness = two_versions(1, 0);
    let before: Vec<_> = harness.alive("web").iter().map(|a| a.id.clone()).collect();
    let mut app = rolling(group("app", 5, 100, 100), 1, 0);
    app.tasks[0].kill_timeout = Nanos::from_secs(9);
    harness.register(job("web", JobType::Service, vec![app]));
    let outcome = harness.run("web");
    let after: Vec<_> = harness.alive("web").iter().map(|a| a.id.clone()).collect();
    assert_eq!(before, after);
    assert_eq!(versions(&harness, "web"), (0, 5));
    assert!(outcome.plan.node_update.is_empty());
    let deployment = outcome.plan.deployment.unwrap();
    assert!(harness.alive("web").iter().all(|a| a.deployment_id == deployment.id));
}

#[test]
fn a_paused_deployment_changes_nothing_but_replaces_what_is_lost() {
    let mut harness = two_versions(2, 0);
    harness.run("web");
    harness.sync_clients();
    let key = JobKey::new("default", "web");
    std::sync::Arc::make_mut(harness.deployments.get_mut(&key).unwrap()).status =
        DeploymentStatus::Paused;
    harness.mark_healthy("web");
    assert!(harness.run("web").plan.is_no_op());
    let down_node = harness.alive("web")[0].node_id.clone();
    harness.change_node(down_node.as_str(), |node| node.status = NodeStatus::Down);
    harness.run("web");
    assert_eq!(harness.alive("web").len(), 5);
}

#[test]
fn in_place_update_works_on_an_ineligible_node() {
    let mut harness = two_versions(1, 0);
    harness.jobs.get_mut(&JobKey::new("default", "web")).unwrap().pop();
    let before: Vec<_> = harness.alive("web").iter().map(|a| a.id.clone()).collect();
    let node = harness.alive("web")[0].node_id.clone();
    harness.change_node(node.as_str(), |node| {
        node.scheduling_eligibility = Eligibility::Ineligible;
    });
    let mut app = rolling(group("app", 5, 100, 100), 1, 0);
    app.tasks[0].kill_timeout = Nanos::from_secs(9);
    harness.register(job("web", JobType::Service, vec![app]));
    let outcome = harness.run("web");
    let after: Vec<_> = harness.alive("web").iter().map(|a| a.id.clone()).collect();
    assert_eq!(before, after);
    assert!(outcome.plan.node_update.is_empty());
}
