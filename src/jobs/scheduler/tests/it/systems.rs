//! Tests of system and sysbatch jobs.

use stead_model::allocation::TaskPhase;
use stead_model::node::Eligibility;
use stead_model::*;

use super::harness::{Harness, group, job, node, rolling};

fn kernel_is(name: &str) -> Constraint {
    Constraint { left: "${attr.kernel.name}".into(), right: name.into(), operator: "=".into() }
}

#[test]
fn a_system_job_is_once_on_every_node_also_on_later_ones() {
    let mut harness = Harness::with_nodes(3);
    harness.register(job("logs", JobType::System, vec![group("app", 1, 100, 100)]));
    harness.run("logs");
    assert_eq!(harness.alive("logs").len(), 3);
    harness.add_node(node("late", 4000, 8192));
    harness.sync_clients();
    harness.run("logs");
    let mut nodes: Vec<_> = harness.alive("logs").iter().map(|a| a.node_id.clone()).collect();
    nodes.sort();
    nodes.dedup();
    assert_eq!(nodes.len(), 4);
    assert!(harness.run("logs").plan.is_no_op());
}

#[test]
fn infeasible_nodes_are_skipped_and_exhausted_ones_fail() {
    let mut harness = Harness::with_nodes(1);
    let mut other = node("windows", 4000, 4000);
    other.attributes.insert("kernel.name".into(), "windows".into());
    harness.add_node(other);
    let mut logs = job("logs", JobType::System, vec![group("app", 1, 100, 100)]);
    logs.constraints.push(kernel_is("linux"));
    harness.register(logs.clone());
    let outcome = harness.run("logs");
    assert!(outcome.is_complete() && outcome.blocked.is_none());
    assert_eq!(harness.alive("logs").len(), 1);
    harness.add_node(node("small", 50, 50));
    let outcome = harness.run("logs");
    assert_eq!(outcome.failed["app"].dimension_exhausted["cpu"], 1);
    assert!(outcome.blocked.is_some());
}

fn for_windows(id: &str, kind: JobType) -> Job {
    let mut job = job(id, kind, vec![group("app", 1, 100, 100)]);
    job.constraints.push(kernel_is("windows"));
    job
}

#[test]
fn a_sysbatch_job_does_not_wait_for_a_node_that_may_run_it() {
    let mut harness = Harness::with_nodes(2);
    harness.register(for_windows("setup", JobType::Sysbatch));
    assert!(harness.run("setup").blocked.is_none());
}

#[test]
fn system_job_without_a_feasible_node_blocks_until_one_joins() {
    let mut harness = Harness::with_nodes(2);
    harness.register(job("logs", JobType::System, vec![group("app", 1, 100, 100)]));
    harness.run("logs");
    harness.register(for_windows("logs", JobType::System));
    let outcome = harness.run("logs");
    assert_eq!(outcome.failed["app"].constraint_filtered["${attr.kernel.name} = windows"], 2);
    harness.sync_clients();
    assert!(harness.alive("logs").is_empty());
    assert!(
        harness.run_eval(&outcome.blocked.unwrap()).failed.contains_key("app"),
        "the evaluation is still blocked"
    );
    let mut other = node("windows", 4000, 4000);
    other.attributes.insert("kernel.name".into(), "windows".into());
    harness.add_node(other);
    for _ in 0..2 {
        assert!(harness.run("logs").is_complete());
        assert_eq!(harness.alive("logs").len(), 1);
    }
}

#[test]
fn ineligible_node_keeps_its_allocation_and_down_node_loses_it() {
    let mut harness = Harness::with_nodes(3);
    harness.register(job("logs", JobType::System, vec![group("app", 1, 100, 100)]));
    harness.run("logs");
    harness.sync_clients();
    harness.change_node("node-000", |node| {
        node.scheduling_eligibility = Eligibility::Ineligible;
    });
    assert!(harness.run("logs").plan.is_no_op());
    harness.change_node("node-001", |node| node.status = NodeStatus::Down);
    harness.run("logs");
    assert_eq!(harness.alive("logs").len(), 2);
}

#[test]
fn a_system_update_rolls_through_the_nodes() {
    let mut harness = Harness::with_nodes(4);
    let app = rolling(group("app", 1, 100, 100), 2, 0);
    harness.register(job("logs", JobType::System, vec![app.clone()]));
    harness.run("logs");
    harness.sync_clients();
    let mut changed = app;
    changed.tasks[0].user = "nobody".into();
    harness.register(job("logs", JobType::System, vec![changed]));
    harness.run("logs");
    assert_eq!(harness.alive("logs").iter().filter(|a| a.version() == 1).count(), 2);
    assert!(harness.run("logs").plan.is_no_op(), "they have not started yet");
    harness.sync_clients();
    assert!(harness.run("logs").plan.is_no_op(), "they are not healthy yet");
    harness.mark_healthy("logs");
    harness.run("logs");
    assert_eq!(harness.alive("logs").iter().filter(|a| a.version() == 1).count(), 4);
}

#[test]
fn system_update_skips_full_nodes_and_stops_on_infeasible_ones() {
    let mut harness = Harness::with_nodes(3);
    harness.add_node(node("node-0-small", 200, 200));
    let app = rolling(group("app", 1, 100, 100), 1, 0);
    harness.register(job("logs", JobType::System, vec![app.clone()]));
    harness.run("logs");
    harness.sync_clients();
    let mut larger = app;
    larger.tasks[0].resources.memory_mb = 500;
    let mut next = job("logs", JobType::System, vec![larger]);
    next.constraints.push(Constraint {
        left: "${node.unique.name}".into(),
        right: "node-002".into(),
        operator: "!=".into(),
    });
    harness.register(next);
    for _ in 0..4 {
        harness.run("logs");
        harness.sync_clients();
        harness.mark_healthy("logs");
    }
    let alive = harness.alive("logs");
    let mut found: Vec<_> = alive.iter().map(|a| (a.node_id.as_str(), a.version())).collect();
    found.sort_unstable();
    assert_eq!(found, [("node-0-small", 0), ("node-000", 1), ("node-001", 1)]);
}

#[test]
fn a_system_version_that_fails_on_one_node_is_not_brought_to_the_next() {
    let mut harness = Harness::with_nodes(3);
    let app = rolling(group("app", 1, 100, 100), 1, 0);
    harness.register(job("logs", JobType::System, vec![app.clone()]));
    harness.run("logs");
    harness.sync_clients();
    let mut broken = app;
    broken.tasks[0].user = "nobody".into();
    harness.register(job("logs", JobType::System, vec![broken]));
    for _ in 0..5 {
        harness.run("logs");
        for alloc in harness.alive("logs").into_iter().filter(|alloc| alloc.version() == 1) {
            harness.change(&alloc.id, |alloc| alloc.client_status = ClientStatus::Failed);
        }
    }
    let old = harness.alive("logs").into_iter().filter(|alloc| alloc.version() == 0);
    assert_eq!(old.count(), 2);
}

#[test]
fn a_sysbatch_job_runs_once_per_node_and_version() {
    let mut harness = Harness::with_nodes(2);
    harness.register(job("setup", JobType::Sysbatch, vec![group("app", 1, 100, 100)]));
    harness.run("setup");
    for alloc in harness.alive("setup") {
        harness.change(&alloc.id, |a| a.client_status = ClientStatus::Complete);
    }
    assert!(harness.run("setup").plan.is_no_op());
    for alloc in harness.allocs_of_job("setup") {
        // A sidecar is killed once the main tasks have finished.
        let events = ["Started", "Main Tasks Dead", "Killing", "Terminated", "Killed"];
        let event = |kind: &str| TaskEvent { kind: kind.to_owned(), ..TaskEvent::default() };
        let events = events.map(event).to_vec();
        let sidecar = TaskState { state: TaskPhase::Dead, events, ..TaskState::default() };
        harness.change(&alloc.id, |a| drop(a.task_states.insert("sidecar".to_owned(), sidecar)));
    }
    assert!(harness.run("setup").plan.is_no_op());
    let mut changed = group("app", 1, 100, 100);
    changed.tasks[0].user = "nobody".into();
    harness.register(job("setup", JobType::Sysbatch, vec![changed]));
    harness.run("setup");
    assert_eq!(harness.alive("setup").len(), 2);
    for alloc in harness.alive("setup") {
        harness.change(&alloc.id, |a| a.client_status = ClientStatus::Complete);
    }
    harness.register(job("setup", JobType::Sysbatch, vec![group("app", 1, 100, 100)]));
    harness.run("setup");
    assert_eq!(
        harness.alive("setup").len(),
        2,
        "reverting to an earlier specification is also a change"
    );
}

#[test]
fn system_job_preempts_only_as_much_as_needed() {
    let mut harness = Harness::new();
    harness.add_node(node("a", 1000, 1000));
    let mut low = job("low", JobType::Service, vec![group("app", 3, 300, 300)]);
    low.priority = 20;
    harness.register(low);
    harness.run("low");
    let mut logs = job("logs", JobType::System, vec![group("app", 1, 350, 350)]);
    logs.priority = 80;
    harness.register(logs);
    let outcome = harness.run("logs");
    assert!(outcome.is_complete(), "{:?}", outcome.failed);
    assert_eq!(harness.alive("logs")[0].preempted_allocations.len(), 1);
    let annotations = outcome.plan.annotations.unwrap();
    assert_eq!(annotations.desired_tg_updates["app"].preemptions, 1);
    assert_eq!(harness.alive("low").len(), 2);
    // A stopping allocation will free its resources soon, so nothing is preempted.
    let old = harness.alive("logs")[0].id.clone();
    harness.change(&old, |alloc| alloc.desired_status = DesiredStatus::Stop);
    let outcome = harness.run("logs");
    assert!(!outcome.is_complete() && outcome.plan.node_preemptions.is_empty());
    assert_eq!(harness.alive("low").len(), 2);
}
