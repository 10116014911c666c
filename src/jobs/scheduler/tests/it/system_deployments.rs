//! Tests of the deployments of system jobs.

use std::sync::Arc;

use proptest::prelude::*;
use stead_model::*;

use super::harness::{Harness, group, job, node, rolling};

fn key() -> JobKey {
    JobKey::new("default", "logs")
}

fn logs(parallel: i64, canary: i64, value: &str) -> Job {
    let mut app = rolling(group("app", 1, 100, 100), parallel, canary);
    app.tasks[0].env.insert("V".into(), value.into());
    job("logs", JobType::System, vec![app])
}

fn deployment(harness: &Harness) -> Arc<Deployment> {
    Arc::clone(&harness.deployments[&key()])
}

fn of_version(harness: &Harness, version: u64) -> usize {
    harness.alive("logs").iter().filter(|alloc| alloc.version() == version).count()
}

/// Schedules the job until nothing changes, while every allocation becomes healthy.
fn settle(harness: &mut Harness) {
    for _ in 0..50 {
        harness.sync_clients();
        harness.mark_healthy("logs");
        if harness.run("logs").plan.is_no_op() {
            return;
        }
    }
    panic!("the job did not converge");
}

fn change_deployment(harness: &mut Harness, change: impl FnOnce(&mut Deployment)) {
    change(Arc::make_mut(harness.deployments.get_mut(&key()).expect("a deployment")));
}

fn promote(harness: &mut Harness) {
    change_deployment(harness, |d| d.task_groups.values_mut().for_each(|g| g.promoted = true));
}

/// Returns a cluster on which version 0 is deployed and stable.
fn deployed(nodes: usize, parallel: i64, canary: i64) -> Harness {
    let mut harness = Harness::with_nodes(nodes);
    harness.register(logs(parallel, canary, "0"));
    settle(&mut harness);
    assert_eq!(deployment(&harness).status, DeploymentStatus::Successful);
    Arc::make_mut(&mut harness.jobs.get_mut(&key()).expect("the job")[0]).stable = true;
    harness
}

#[test]
fn first_version_is_placed_everywhere_without_canaries() {
    let mut harness = Harness::with_nodes(3);
    harness.register(logs(1, 50, "0"));
    let outcome = harness.run("logs");
    let created = deployment(&harness);
    assert_eq!(outcome.deployment_id, created.id);
    let state = &created.task_groups["app"];
    assert_eq!((state.desired_total, state.desired_canaries), (3, 0));
    assert!(harness.alive("logs").iter().all(|alloc| alloc.deployment_id == created.id));
}

#[test]
fn later_node_starts_no_deployment() {
    let mut harness = deployed(2, 1, 0);
    harness.add_node(node("late", 4000, 8192));
    assert!(harness.run("logs").plan.deployment.is_none());
    assert_eq!(of_version(&harness, 0), 3);
}

#[test]
fn node_that_joins_before_promotion_gets_the_stable_version() {
    let mut harness = deployed(3, 1, 25);
    harness.register(logs(1, 25, "1"));
    settle(&mut harness);
    assert!(deployment(&harness).status_description.contains("manual promotion"));
    harness.add_node(node("late", 4000, 8192));
    settle(&mut harness);
    assert_eq!((of_version(&harness, 0), of_version(&harness, 1)), (3, 1));
    promote(&mut harness);
    settle(&mut harness);
    assert_eq!(of_version(&harness, 1), 4);
    assert_eq!(deployment(&harness).status, DeploymentStatus::Successful);
}

#[test]
fn deployment_completes_without_a_node_that_went_down() {
    let mut harness = deployed(3, 1, 0);
    harness.register(logs(1, 0, "1"));
    harness.run("logs");
    let waiting = harness.alive("logs").into_iter().find(|alloc| alloc.version() == 0).unwrap();
    harness.change_node(waiting.node_id.as_str(), |node| node.status = NodeStatus::Down);
    settle(&mut harness);
    let done = deployment(&harness);
    assert_eq!(done.status, DeploymentStatus::Successful);
    assert_eq!(done.task_groups["app"].desired_total, 2);
}

#[test]
fn paused_and_failed_deployments_replace_nothing() {
    for status in [DeploymentStatus::Paused, DeploymentStatus::Failed] {
        let mut harness = deployed(3, 1, 0);
        harness.register(logs(1, 0, "1"));
        harness.run("logs");
        change_deployment(&mut harness, |deployment| deployment.status = status);
        settle(&mut harness);
        assert_eq!((of_version(&harness, 0), of_version(&harness, 1)), (2, 1), "{status:?}");
    }
}

#[test]
fn failed_alloc_is_replaced_only_after_its_deployment() {
    let mut harness = Harness::with_nodes(1);
    let job = harness.register(logs(1, 0, "0"));
    harness.run("logs");
    harness.fail(&harness.alive("logs")[0].id.clone());
    assert!(harness.run("logs").plan.is_no_op());
    change_deployment(&mut harness, |deployment| deployment.status = DeploymentStatus::Failed);
    let triggered_by = EvalTrigger::DeploymentWatcher;
    let eval = Evaluation { triggered_by, ..harness.evaluation(&job) };
    assert!(harness.run_eval(&eval).plan.is_no_op());
    harness.run("logs");
    assert_eq!(harness.alive("logs").len(), 1);
}

#[test]
fn in_place_update_needs_no_canaries() {
    let mut harness = deployed(3, 1, 50);
    let mut changed = logs(1, 50, "0");
    changed.task_groups[0].tasks[0].kill_timeout = Nanos::from_secs(9);
    harness.register(changed);
    settle(&mut harness);
    let done = deployment(&harness);
    assert_eq!((done.job_version, done.status), (1, DeploymentStatus::Successful));
    assert_eq!(harness.allocs_of_job("logs").len(), 3);
}

#[test]
fn stopping_the_job_cancels_its_deployment() {
    let mut harness = Harness::with_nodes(1);
    harness.register(logs(1, 0, "0"));
    harness.run("logs");
    harness.register(Job { stop: true, ..logs(1, 0, "0") });
    harness.run("logs");
    assert_eq!(deployment(&harness).status, DeploymentStatus::Cancelled);
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: proptest::test_runner::RngSeed::Fixed(1),
        ..ProptestConfig::with_cases(60)
    })]

    #[test]
    fn canaries_are_a_percentage_and_respect_max_parallel(
        nodes in 1usize..8,
        parallel in 1u8..4,
        canary in 1u8..150,
    ) {
        let mut harness = deployed(nodes, parallel.into(), canary.into());
        harness.register(logs(parallel.into(), canary.into(), "1"));
        let canaries = (nodes * usize::from(canary.min(100))).div_ceil(100);
        harness.run("logs");
        prop_assert_eq!(of_version(&harness, 1), canaries.min(usize::from(parallel)));
        settle(&mut harness);
        prop_assert_eq!(of_version(&harness, 1), canaries);
        prop_assert_eq!(of_version(&harness, 0), nodes - canaries);
        prop_assert!(deployment(&harness).requires_promotion());
        promote(&mut harness);
        settle(&mut harness);
        prop_assert_eq!(of_version(&harness, 1), nodes);
        prop_assert_eq!(deployment(&harness).status, DeploymentStatus::Successful);
    }
}
