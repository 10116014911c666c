//! Tests of system and sysbatch jobs.

use stead_model::allocation::TaskPhase;
use stead_model::node::Eligibility;
use stead_model::*;

use super::harness::{World, group, job, node, rolling};

fn kernel_is(name: &str) -> Constraint {
    Constraint { left: "${attr.kernel.name}".into(), right: name.into(), operator: "=".into() }
}

#[test]
fn a_system_job_is_once_on_every_node_also_on_later_ones() {
    let mut world = World::with_nodes(3);
    world.register(job("logs", JobType::System, vec![group("app", 1, 100, 100)]));
    world.run("logs");
    assert_eq!(world.alive("logs").len(), 3);
    world.add_node(node("late", 4000, 8192));
    world.obey();
    world.run("logs");
    let mut nodes: Vec<_> = world.alive("logs").iter().map(|a| a.node_id.clone()).collect();
    nodes.sort();
    nodes.dedup();
    assert_eq!(nodes.len(), 4);
    assert!(world.run("logs").plan.is_no_op());
}

#[test]
fn nodes_that_may_not_run_it_are_no_failure_and_full_ones_are() {
    let mut world = World::with_nodes(1);
    let mut other = node("windows", 4000, 4000);
    other.attributes.insert("kernel.name".into(), "windows".into());
    world.add_node(other);
    let mut logs = job("logs", JobType::System, vec![group("app", 1, 100, 100)]);
    logs.constraints.push(kernel_is("linux"));
    world.register(logs.clone());
    let outcome = world.run("logs");
    assert!(outcome.is_complete() && outcome.blocked.is_none());
    assert_eq!(world.alive("logs").len(), 1);
    world.add_node(node("small", 50, 50));
    let outcome = world.run("logs");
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
    let mut world = World::with_nodes(2);
    world.register(for_windows("setup", JobType::Sysbatch));
    assert!(world.run("setup").blocked.is_none());
}

#[test]
fn a_system_job_that_no_node_may_run_says_why_and_starts_on_the_first_that_may() {
    let mut world = World::with_nodes(2);
    world.register(job("logs", JobType::System, vec![group("app", 1, 100, 100)]));
    world.run("logs");
    world.register(for_windows("logs", JobType::System));
    let outcome = world.run("logs");
    assert_eq!(outcome.failed["app"].constraint_filtered["${attr.kernel.name} = windows"], 2);
    world.obey();
    assert!(world.alive("logs").is_empty());
    assert!(world.run_eval(&outcome.blocked.unwrap()).failed.contains_key("app"), "the evaluation is still blocked");
    let mut other = node("windows", 4000, 4000);
    other.attributes.insert("kernel.name".into(), "windows".into());
    world.add_node(other);
    for _ in 0..2 {
        assert!(world.run("logs").is_complete());
        assert_eq!(world.alive("logs").len(), 1);
    }
}

#[test]
fn an_ineligible_node_keeps_what_it_has_and_a_down_one_does_not() {
    let mut world = World::with_nodes(3);
    world.register(job("logs", JobType::System, vec![group("app", 1, 100, 100)]));
    world.run("logs");
    world.obey();
    world.change_node("node-000", |node| {
        node.scheduling_eligibility = Eligibility::Ineligible;
    });
    assert!(world.run("logs").plan.is_no_op());
    world.change_node("node-001", |node| node.status = NodeStatus::Down);
    world.run("logs");
    assert_eq!(world.alive("logs").len(), 2);
}

#[test]
fn a_system_update_rolls_through_the_nodes() {
    let mut world = World::with_nodes(4);
    let app = rolling(group("app", 1, 100, 100), 2, 0);
    world.register(job("logs", JobType::System, vec![app.clone()]));
    world.run("logs");
    world.obey();
    let mut changed = app;
    changed.tasks[0].user = "nobody".into();
    world.register(job("logs", JobType::System, vec![changed]));
    world.run("logs");
    assert_eq!(world.alive("logs").iter().filter(|a| a.version() == 1).count(), 2);
    assert!(world.run("logs").plan.is_no_op(), "they have not started yet");
    world.obey();
    world.run("logs");
    assert_eq!(world.alive("logs").iter().filter(|a| a.version() == 1).count(), 4);
}

#[test]
fn a_system_update_goes_round_full_nodes_and_leaves_those_that_may_not_run_it() {
    let mut world = World::with_nodes(3);
    world.add_node(node("node-0-small", 200, 200));
    let app = rolling(group("app", 1, 100, 100), 1, 0);
    world.register(job("logs", JobType::System, vec![app.clone()]));
    world.run("logs");
    world.obey();
    let mut larger = app;
    larger.tasks[0].resources.memory_mb = 500;
    let mut next = job("logs", JobType::System, vec![larger]);
    next.constraints.push(Constraint {
        left: "${node.unique.name}".into(),
        right: "node-002".into(),
        operator: "!=".into(),
    });
    world.register(next);
    for _ in 0..4 {
        world.run("logs");
        world.obey();
    }
    let alive = world.alive("logs");
    let mut found: Vec<_> = alive.iter().map(|a| (a.node_id.as_str(), a.version())).collect();
    found.sort_unstable();
    assert_eq!(found, [("node-0-small", 0), ("node-000", 1), ("node-001", 1)]);
}

#[test]
fn a_system_version_that_fails_on_one_node_is_not_brought_to_the_next() {
    let mut world = World::with_nodes(3);
    let app = rolling(group("app", 1, 100, 100), 1, 0);
    world.register(job("logs", JobType::System, vec![app.clone()]));
    world.run("logs");
    world.obey();
    let mut broken = app;
    broken.tasks[0].user = "nobody".into();
    world.register(job("logs", JobType::System, vec![broken]));
    for _ in 0..5 {
        world.run("logs");
        for alloc in world.alive("logs").into_iter().filter(|alloc| alloc.version() == 1) {
            world.change(&alloc.id, |alloc| alloc.client_status = ClientStatus::Failed);
        }
    }
    let old = world.alive("logs").into_iter().filter(|alloc| alloc.version() == 0);
    assert_eq!(old.count(), 2);
}

#[test]
fn a_sysbatch_job_runs_once_per_node_and_version() {
    let mut world = World::with_nodes(2);
    world.register(job("setup", JobType::Sysbatch, vec![group("app", 1, 100, 100)]));
    world.run("setup");
    for alloc in world.alive("setup") {
        world.change(&alloc.id, |a| a.client_status = ClientStatus::Complete);
    }
    assert!(world.run("setup").plan.is_no_op());
    for alloc in world.of_job("setup") {
        // A sidecar is killed once the main tasks have finished.
        let events = ["Started", "Main Tasks Dead", "Killing", "Terminated", "Killed"];
        let event = |kind: &str| TaskEvent { kind: kind.to_owned(), ..TaskEvent::default() };
        let events = events.map(event).to_vec();
        let sidecar = TaskState { state: TaskPhase::Dead, events, ..TaskState::default() };
        world.change(&alloc.id, |a| drop(a.task_states.insert("sidecar".to_owned(), sidecar)));
    }
    assert!(world.run("setup").plan.is_no_op());
    let mut changed = group("app", 1, 100, 100);
    changed.tasks[0].user = "nobody".into();
    world.register(job("setup", JobType::Sysbatch, vec![changed]));
    world.run("setup");
    assert_eq!(world.alive("setup").len(), 2);
    for alloc in world.alive("setup") {
        world.change(&alloc.id, |a| a.client_status = ClientStatus::Complete);
    }
    world.register(job("setup", JobType::Sysbatch, vec![group("app", 1, 100, 100)]));
    world.run("setup");
    assert_eq!(world.alive("setup").len(), 2, "reverting to an earlier specification is also a change");
}

#[test]
fn a_system_job_makes_less_important_ones_go_and_no_more_than_it_needs() {
    let mut world = World::new();
    world.add_node(node("a", 1000, 1000));
    let mut low = job("low", JobType::Service, vec![group("app", 3, 300, 300)]);
    low.priority = 20;
    world.register(low);
    world.run("low");
    let mut logs = job("logs", JobType::System, vec![group("app", 1, 350, 350)]);
    logs.priority = 80;
    world.register(logs);
    let outcome = world.run("logs");
    assert!(outcome.is_complete(), "{:?}", outcome.failed);
    assert_eq!(world.alive("logs")[0].preempted_allocations.len(), 1);
    let annotations = outcome.plan.annotations.unwrap();
    assert_eq!(annotations.desired_tg_updates["app"].preemptions, 1);
    assert_eq!(world.alive("low").len(), 2);
    // A stopping allocation will free its resources soon, so nothing is preempted.
    let old = world.alive("logs")[0].id.clone();
    world.change(&old, |alloc| alloc.desired_status = DesiredStatus::Stop);
    let outcome = world.run("logs");
    assert!(!outcome.is_complete() && outcome.plan.node_preemptions.is_empty());
    assert_eq!(world.alive("low").len(), 2);
}
