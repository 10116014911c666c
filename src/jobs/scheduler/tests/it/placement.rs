//! Tests of placing, stopping and rescheduling service and batch jobs.

use stead_model::allocation::TaskPhase;
use stead_model::node::Eligibility;
use stead_model::policy::DisconnectStrategy;
use stead_model::*;

use super::harness::{Harness, first_alive, group, job, node, port, rescheduling};

fn names(harness: &Harness, id: &str) -> Vec<String> {
    let mut names: Vec<String> = harness.alive(id).iter().map(|a| a.name.clone()).collect();
    names.sort();
    names
}

#[test]
fn service_gets_its_count() {
    let mut harness = Harness::with_nodes(5);
    harness.register(job("web", JobType::Service, vec![group("app", 3, 100, 100)]));
    let outcome = harness.run("web");
    assert_eq!(names(&harness, "web"), ["web.app[0]", "web.app[1]", "web.app[2]"]);
    assert!(outcome.is_complete() && outcome.blocked.is_none());
    assert_eq!(outcome.queued["app"], 0);
    let annotations = outcome.plan.annotations.unwrap();
    assert_eq!(annotations.desired_tg_updates["app"].place, 3);
}

#[test]
fn nothing_is_done_twice() {
    let mut harness = Harness::with_nodes(2);
    harness.register(job("web", JobType::Service, vec![group("app", 3, 100, 100)]));
    harness.run("web");
    harness.sync_clients();
    assert!(harness.run("web").plan.is_no_op());
}

#[test]
fn a_stopped_job_stops_all_and_places_nothing() {
    let mut harness = Harness::with_nodes(2);
    let mut web = job("web", JobType::Service, vec![group("app", 3, 100, 100)]);
    harness.register(web.clone());
    harness.run("web");
    web.stop = true;
    harness.register(web);
    let outcome = harness.run("web");
    assert_eq!(outcome.plan.node_update.values().flatten().count(), 3);
    assert!(harness.alive("web").is_empty());
}

#[test]
fn a_purged_job_stops_all() {
    let mut harness = Harness::with_nodes(1);
    let web = harness.register(job("web", JobType::Service, vec![group("app", 2, 100, 100)]));
    harness.run("web");
    let eval = harness.evaluation(&web);
    let versions = harness.jobs.remove(&web.key()).unwrap();
    let outcome = harness.decide(&eval);
    harness.jobs.insert(web.key(), versions);
    harness.apply(&outcome);
    assert!(harness.alive("web").is_empty());
}

#[test]
fn scaling_down_stops_the_highest_names() {
    let mut harness = Harness::with_nodes(3);
    harness.register(job("web", JobType::Service, vec![group("app", 5, 100, 100)]));
    harness.run("web");
    harness.sync_clients();
    harness.register(job("web", JobType::Service, vec![group("app", 2, 100, 100)]));
    harness.run("web");
    assert_eq!(names(&harness, "web"), ["web.app[0]", "web.app[1]"]);
}

#[test]
fn a_removed_group_is_stopped() {
    let mut harness = Harness::with_nodes(1);
    let groups = vec![group("a", 1, 100, 100), group("b", 1, 100, 100)];
    harness.register(job("web", JobType::Service, groups));
    harness.run("web");
    harness.register(job("web", JobType::Service, vec![group("a", 1, 100, 100)]));
    harness.run("web");
    assert_eq!(names(&harness, "web"), ["web.a[0]"]);
}

#[test]
fn exhausted_placement_blocks_and_names_the_dimension() {
    let mut harness = Harness::new();
    harness.add_node(node("a", 1000, 1000));
    harness.register(job("web", JobType::Service, vec![group("app", 3, 400, 100)]));
    let outcome = harness.run("web");
    assert_eq!(names(&harness, "web").len(), 2);
    assert_eq!(outcome.queued["app"], 1);
    let metrics = &outcome.failed["app"];
    assert_eq!(metrics.dimension_exhausted["cpu"], 1);
    assert_eq!(metrics.resources_exhausted["main"].cpu, 400);
    assert_eq!(
        (metrics.nodes_evaluated, metrics.nodes_exhausted, metrics.nodes_in_pool),
        (1, 1, 1)
    );
    let blocked = outcome.blocked.unwrap();
    assert_eq!(blocked.status, EvalStatus::Blocked);
    assert!(!blocked.escaped_computed_class);
    assert_eq!(blocked.class_eligibility.values().collect::<Vec<_>>(), [&true]);

    // After capacity is added, the blocked evaluation places the rest.
    harness.add_node(node("b", 1000, 1000));
    let outcome = harness.run_eval(&blocked);
    assert!(outcome.is_complete() && outcome.blocked.is_none());
    assert_eq!(names(&harness, "web").len(), 3);
}

#[test]
fn blocked_evaluation_is_reused_while_capacity_is_exhausted() {
    let mut harness = Harness::new();
    harness.add_node(node("a", 100, 100));
    harness.register(job("web", JobType::Service, vec![group("app", 1, 400, 100)]));
    let first = harness.run("web").blocked.unwrap();
    let second = harness.run_eval(&first).blocked.unwrap();
    assert_eq!(first.id, second.id);
}

#[test]
fn a_static_port_is_refused_with_the_job_that_holds_it() {
    let mut harness = Harness::with_nodes(1);
    harness.register(job("first", JobType::Service, vec![port(group("app", 1, 1, 1), "http", 80)]));
    harness.run("first");
    harness.register(job("second", JobType::Service, vec![port(group("app", 1, 1, 1), "web", 80)]));
    let outcome = harness.run("second");
    let metrics: Vec<_> = outcome.failed["app"].dimension_exhausted.keys().cloned().collect();
    assert_eq!(metrics, ["network: reserved port collision web=80 (held by job `first`)"]);
}

#[test]
fn a_port_is_free_only_when_its_holder_has_ended() {
    let mut harness = Harness::with_nodes(1);
    let mut first = job("first", JobType::Service, vec![port(group("app", 1, 1, 1), "http", 80)]);
    harness.register(first.clone());
    harness.run("first");
    harness.sync_clients();
    first.stop = true;
    harness.register(first);
    harness.run("first");
    harness.register(job("second", JobType::Service, vec![port(group("app", 1, 1, 1), "web", 80)]));
    let blocked = harness.run("second").blocked.unwrap();
    harness.sync_clients();
    assert!(harness.run_eval(&blocked).is_complete());
}

#[test]
fn a_new_version_with_the_same_static_port_replaces_the_old_one_on_a_full_node() {
    let mut harness = Harness::new();
    harness.add_node(node("a", 500, 500));
    let app = port(group("app", 1, 400, 400), "http", 80);
    harness.register(job("web", JobType::Service, vec![app.clone()]));
    harness.run("web");
    harness.sync_clients();
    let mut changed = app;
    changed.tasks[0].env.insert("A".into(), "b".into());
    harness.register(job("web", JobType::Service, vec![changed]));
    let outcome = harness.run("web");
    assert!(outcome.is_complete(), "{:?}", outcome.failed);
    assert_eq!(outcome.plan.node_update.len(), 1);
    assert_eq!(harness.alive("web")[0].version(), 1);
}

#[test]
fn dynamic_ports_are_distinct_and_in_range() {
    let mut harness = Harness::with_nodes(1);
    let app = port(port(group("app", 20, 1, 1), "a", 0), "b", 0);
    harness.register(job("web", JobType::Service, vec![app]));
    harness.run("web");
    let mut ports: Vec<u16> = harness
        .alive("web")
        .iter()
        .flat_map(|a| a.allocated_resources.shared.ports.clone())
        .map(|p| p.value)
        .collect();
    assert!(ports.iter().all(|p| (20_000..=32_000).contains(p)));
    ports.sort_unstable();
    ports.dedup();
    assert_eq!(ports.len(), 40);
}

#[test]
fn cores_are_given_once() {
    let mut harness = Harness::with_nodes(1);
    let mut app = group("app", 3, 0, 10);
    app.tasks[0].resources.cores = 2;
    harness.register(job("web", JobType::Service, vec![app]));
    let outcome = harness.run("web");
    let mut cores: Vec<u16> = harness
        .alive("web")
        .iter()
        .flat_map(|a| a.allocated_resources.tasks["main"].cpu.reserved_cores.clone())
        .collect();
    cores.sort_unstable();
    assert_eq!(cores, [0, 1, 2, 3]);
    assert_eq!(outcome.failed["app"].dimension_exhausted["cores"], 1);
}

#[test]
fn a_failed_allocation_is_replaced_after_its_delay_and_elsewhere() {
    let mut harness = Harness::with_nodes(2);
    let app = rescheduling(group("app", 1, 100, 100), 30);
    harness.register(job("web", JobType::Service, vec![app]));
    harness.run("web");
    harness.sync_clients();
    let failed = first_alive(&harness, "web");
    harness.fail(&failed.id);

    let outcome = harness.run("web");
    assert_eq!(outcome.follow_ups.len(), 1);
    let later = outcome.follow_ups[0].clone();
    assert_eq!(later.wait_until, harness.now.plus(Nanos::from_secs(30)));
    assert!(harness.alive("web").is_empty());
    assert_eq!(harness.allocs_of_job("web").len(), 1, "nothing is placed before the delay");
    assert!(harness.run("web").plan.is_no_op(), "only one follow-up is created");

    harness.wait(30);
    harness.run_eval(&later);
    let replacement = first_alive(&harness, "web");
    assert_eq!(replacement.previous_allocation, failed.id);
    assert_ne!(replacement.node_id, failed.node_id);
    assert_eq!(replacement.reschedule_tracker.as_ref().unwrap().events.len(), 1);
    assert_eq!(replacement.name, failed.name);
}

#[test]
fn a_group_without_reschedule_stays_failed() {
    let mut harness = Harness::with_nodes(2);
    harness.register(job("web", JobType::Service, vec![group("app", 1, 100, 100)]));
    harness.run("web");
    let failed = first_alive(&harness, "web");
    harness.fail(&failed.id);
    assert!(harness.run("web").plan.is_no_op());
}

#[test]
fn a_batch_allocation_that_is_done_is_not_run_again_until_the_job_changes() {
    let mut harness = Harness::with_nodes(2);
    let work = group("work", 2, 100, 100);
    harness.register(job("sum", JobType::Batch, vec![work.clone()]));
    harness.run("sum");
    for alloc in harness.alive("sum") {
        harness.change(&alloc.id, |a| a.client_status = ClientStatus::Complete);
    }
    assert!(harness.run("sum").plan.is_no_op());
    let mut changed = work;
    changed.tasks[0].env.insert("A".into(), "b".into());
    harness.register(job("sum", JobType::Batch, vec![changed]));
    harness.run("sum");
    assert_eq!(harness.alive("sum").len(), 2);
}

#[test]
fn allocations_of_a_node_that_is_down_are_lost_and_replaced() {
    let mut harness = Harness::with_nodes(2);
    harness.register(job("web", JobType::Service, vec![group("app", 2, 100, 100)]));
    harness.run("web");
    harness.sync_clients();
    let down_node = harness.alive("web")[0].node_id.clone();
    harness.change_node(down_node.as_str(), |node| node.status = NodeStatus::Down);
    harness.run("web");
    let alive = harness.alive("web");
    assert_eq!(alive.len(), 2);
    assert!(alive.iter().all(|alloc| alloc.node_id != down_node));
    let lost: Vec<_> = harness
        .allocs_of_job("web")
        .into_iter()
        .filter(|a| a.client_status == ClientStatus::Lost)
        .collect();
    assert!(!lost.is_empty() && lost.iter().all(|a| !a.next_allocation.is_empty()));
}

#[test]
fn migrating_allocation_moves_to_another_node() {
    let mut harness = Harness::with_nodes(2);
    harness.register(job("web", JobType::Service, vec![group("app", 1, 100, 100)]));
    harness.run("web");
    harness.sync_clients();
    let old = first_alive(&harness, "web");
    harness.change_node(old.node_id.as_str(), |node| {
        node.scheduling_eligibility = Eligibility::Ineligible;
    });
    harness.change(&old.id, |alloc| alloc.desired_transition.migrate = Some(true));
    harness.run("web");
    let new = first_alive(&harness, "web");
    assert_ne!(new.node_id, old.node_id);
    assert_eq!(new.previous_allocation, old.id);
}

#[test]
fn batch_allocation_stopped_with_reschedule_follows_its_policy() {
    let mut harness = Harness::with_nodes(2);
    let mut work = rescheduling(group("app", 1, 100, 100), 30);
    let policy = work.reschedule_policy.as_mut().unwrap();
    (policy.unlimited, policy.attempts, policy.interval) = (false, 1, Nanos::from_secs(3600));
    harness.register(job("work", JobType::Batch, vec![work]));
    harness.run("work");
    let stop = |harness: &mut Harness| {
        let id = first_alive(harness, "work").id;
        harness.change(&id, |alloc| {
            alloc.client_status = ClientStatus::Running;
            alloc.desired_transition.migrate = Some(true);
            alloc.desired_transition.reschedule = Some(true);
        });
        let follow_ups = harness.run("work").follow_ups;
        harness.wait(10);
        assert!(harness.run("work").follow_ups.is_empty());
        assert!(harness.alive("work").is_empty(), "the replacement waits");
        (id, follow_ups)
    };

    let (first, follow_ups) = stop(&mut harness);
    assert_eq!(follow_ups.len(), 1);
    harness.wait(20);
    harness.run_eval(&follow_ups[0]);
    harness.run("work");
    assert_eq!(harness.alive("work").len(), 1);
    assert_eq!(first_alive(&harness, "work").previous_allocation, first);

    assert!(stop(&mut harness).1.is_empty(), "no attempt is left");
    harness.wait(60);
    harness.run("work");
    assert!(harness.alive("work").is_empty());
}

#[test]
fn nodes_of_other_pools_data_centres_and_drivers_are_not_used() {
    let mut harness = Harness::new();
    harness.add_node(Node { node_pool: "gpu".into(), ..node("pool", 1000, 1000) });
    harness.add_node(Node { datacenter: "eu".into(), ..node("dc", 1000, 1000) });
    let mut driverless = node("driver", 1000, 1000);
    driverless.drivers.clear();
    harness.add_node(driverless);
    let mut web = job("web", JobType::Service, vec![group("app", 1, 100, 100)]);
    web.datacenters = vec!["dc*".into()];
    harness.register(web);
    let outcome = harness.run("web");
    let metrics = &outcome.failed["app"];
    assert_eq!(metrics.constraint_filtered["missing drivers: mock_driver"], 1);
    assert_eq!((metrics.nodes_evaluated, metrics.nodes_in_pool), (1, 2));
    assert_eq!(metrics.nodes_available["dc1"], 1);
}

#[test]
fn distinct_hosts_and_properties_are_respected() {
    let mut harness = Harness::new();
    for (name, rack) in [("a", "1"), ("b", "1"), ("c", "2")] {
        let mut node = node(name, 1000, 1000);
        node.meta.insert("rack".into(), rack.into());
        harness.add_node(node);
    }
    let distinct = |operator: &str, left: &str, right: &str| Constraint {
        left: left.into(),
        right: right.into(),
        operator: operator.into(),
    };
    let mut hosts = group("app", 4, 10, 10);
    hosts.constraints.push(distinct("distinct_hosts", "", "true"));
    harness.register(job("hosts", JobType::Service, vec![hosts]));
    let outcome = harness.run("hosts");
    assert_eq!(harness.alive("hosts").len(), 3);
    assert_eq!(outcome.failed["app"].constraint_filtered["distinct_hosts"], 3);

    let mut racks = group("app", 4, 10, 10);
    racks.constraints.push(distinct("distinct_property", "${meta.rack}", "1"));
    harness.register(job("racks", JobType::Service, vec![racks]));
    harness.run("racks");
    assert_eq!(harness.alive("racks").len(), 2);
}

/// Creates a cluster with one running allocation that has the given `disconnect` block.
fn one_placed(nodes: usize, app: TaskGroup, strategy: DisconnectStrategy) -> (Harness, Allocation) {
    let mut harness = Harness::with_nodes(nodes);
    let app = TaskGroup { disconnect: Some(strategy), ..app };
    harness.register(job("web", JobType::Service, vec![app]));
    harness.run("web");
    harness.sync_clients();
    let first = first_alive(&harness, "web");
    (harness, first)
}

#[test]
fn allocations_of_a_disconnected_node_wait_for_it_beside_their_replacements() {
    let strategy = DisconnectStrategy { lost_after: Nanos::from_secs(600), ..Default::default() };
    let (mut harness, first) = one_placed(2, group("app", 1, 100, 100), strategy);
    harness.change_node(first.node_id.as_str(), |node| node.status = NodeStatus::Disconnected);
    let outcome = harness.run("web");
    assert_eq!(outcome.follow_ups[0].wait_until, harness.now.plus(Nanos::from_secs(600)));
    assert_eq!(harness.allocs[&first.id].client_status, ClientStatus::Unknown);
    assert_eq!(harness.alive("web").len(), 2, "the unknown one and its replacement");
    assert!(harness.run("web").plan.is_no_op());

    // On reconnect, the original is kept and the replacement is stopped.
    harness.change_node(first.node_id.as_str(), |node| node.status = NodeStatus::Ready);
    harness.change(&first.id, |alloc| alloc.client_status = ClientStatus::Running);
    harness.run("web");
    let alive = harness.alive("web");
    assert_eq!(alive.iter().map(|a| a.id.clone()).collect::<Vec<_>>(), vec![first.id.clone()]);
}

#[test]
fn reconnected_node_reports_before_its_allocation_is_replaced() {
    let strategy = DisconnectStrategy { lost_after: Nanos::from_secs(600), ..Default::default() };
    let (mut harness, first) = one_placed(1, group("app", 1, 100, 100), strategy);
    harness.change_node(first.node_id.as_str(), |node| node.status = NodeStatus::Disconnected);
    let outcome = harness.run("web");
    assert!(outcome.failed.contains_key("app"), "there is no other node");
    // The node's heartbeat arrives before its allocation updates.
    harness.change_node(first.node_id.as_str(), |node| node.status = NodeStatus::Ready);
    assert!(harness.run("web").plan.is_no_op());
    harness.change(&first.id, |alloc| alloc.client_status = ClientStatus::Running);
    harness.run("web");
    assert_eq!(harness.alive("web").len(), 1);
    assert_eq!(first_alive(&harness, "web").id, first.id);
    // An allocation that the node never reports again is eventually lost.
    harness.change(&first.id, |alloc| alloc.client_status = ClientStatus::Unknown);
    harness.wait(601);
    harness.run("web");
    assert_ne!(first_alive(&harness, "web").id, first.id);
}

#[test]
fn disconnect_timeout_is_repeated_after_the_clock_is_set_back() {
    let strategy = DisconnectStrategy { lost_after: Nanos::from_secs(60), ..Default::default() };
    let (mut harness, first) = one_placed(2, group("app", 1, 100, 100), strategy);
    harness.change_node(first.node_id.as_str(), |node| node.status = NodeStatus::Disconnected);
    let timeout = harness.run("web").follow_ups.remove(0);
    harness.wait(58);
    let repeated = harness.run_eval(&timeout).follow_ups.remove(0);
    assert_eq!(repeated.wait_until, timeout.wait_until);
    harness.wait(2);
    assert!(harness.run_eval(&repeated).follow_ups.is_empty());
    assert_eq!(harness.allocs[&first.id].client_status, ClientStatus::Lost);
}

#[test]
fn unknown_allocation_is_lost_after_lost_after() {
    let strategy = DisconnectStrategy {
        lost_after: Nanos::from_secs(60),
        replace: Some(false),
        ..Default::default()
    };
    let (mut harness, first) = one_placed(2, group("app", 1, 100, 100), strategy);
    harness.change_node(first.node_id.as_str(), |node| node.status = NodeStatus::Disconnected);
    harness.run("web");
    assert_eq!(harness.alive("web").len(), 1, "no replacement while disconnected");
    harness.wait(61);
    harness.run("web");
    assert_eq!(harness.allocs[&first.id].client_status, ClientStatus::Lost);
    assert_eq!(harness.alive("web").len(), 1);
    assert_ne!(harness.alive("web")[0].node_id, first.node_id);
}

#[test]
fn allocation_that_may_still_run_is_not_replaced() {
    let after = Some(Nanos::from_secs(60));
    let strategy = DisconnectStrategy { stop_on_client_after: after, ..Default::default() };
    let (mut harness, first) = one_placed(2, group("app", 1, 100, 100), strategy);
    let down = harness.now;
    harness.change_node(first.node_id.as_str(), |node| {
        node.status = NodeStatus::Down;
        node.status_updated_at = down.0 / 1_000_000_000;
    });
    let outcome = harness.run("web");
    assert_eq!(harness.alive("web").len(), 1, "the allocation may still be running");
    assert_eq!(harness.allocs[&first.id].client_status, ClientStatus::Unknown);
    assert!(harness.run("web").follow_ups.is_empty(), "only one follow-up is created");
    let again = outcome.follow_ups[0].wait_until;
    assert!(again <= down.plus(Nanos::from_secs(60)) && again > down.plus(Nanos::from_secs(58)));

    harness.wait(61);
    harness.run("web");
    assert_eq!(harness.allocs[&first.id].client_status, ClientStatus::Lost);
    let alive = harness.alive("web");
    assert_eq!(alive.len(), 1);
    assert_ne!(alive[0].node_id, first.node_id);
}

#[test]
fn reconnected_allocation_is_rescheduled_normally() {
    let strategy = DisconnectStrategy {
        lost_after: Nanos::from_secs(600),
        replace: Some(false),
        ..Default::default()
    };
    let (mut harness, first) = one_placed(2, rescheduling(group("app", 1, 100, 100), 30), strategy);
    harness.change_node(first.node_id.as_str(), |node| node.status = NodeStatus::Disconnected);
    harness.run("web");
    harness.change_node(first.node_id.as_str(), |node| node.status = NodeStatus::Ready);
    harness.change(&first.id, |alloc| alloc.client_status = ClientStatus::Running);
    harness.run("web");
    assert!(harness.run("web").plan.is_no_op(), "the reconnect is already recorded");
    harness.change(&first.id, |alloc| alloc.client_status = ClientStatus::Failed);
    harness.wait(3600);
    harness.run("web");
    let alive = harness.alive("web");
    assert!(alive.len() == 1 && alive[0].id != first.id, "{alive:?}");
}

#[test]
fn stopping_allocation_on_a_down_node_is_lost() {
    let mut harness = Harness::with_nodes(1);
    let mut web = job("web", JobType::Service, vec![group("app", 1, 100, 100)]);
    harness.register(web.clone());
    harness.run("web");
    harness.sync_clients();
    let first = first_alive(&harness, "web");
    web.stop = true;
    harness.register(web);
    harness.run("web");
    assert_eq!(harness.allocs[&first.id].client_status, ClientStatus::Running);
    harness.change_node(first.node_id.as_str(), |node| node.status = NodeStatus::Down);
    harness.run("web");
    assert_eq!(harness.allocs[&first.id].client_status, ClientStatus::Lost);
    assert!(harness.run("web").plan.is_no_op());
}

#[test]
fn drained_batch_allocation_runs_again() {
    let mut harness = Harness::with_nodes(1);
    harness.register(job("sum", JobType::Batch, vec![group("app", 1, 100, 100)]));
    harness.run("sum");
    harness.sync_clients();
    let first = first_alive(&harness, "sum");
    let state = |ended: &str| {
        let event = |kind: &str| TaskEvent { kind: kind.to_owned(), ..TaskEvent::default() };
        let events = vec![event("Started"), event(ended), event("Terminated")];
        let state = TaskState { state: TaskPhase::Dead, events, ..TaskState::default() };
        [("main".to_owned(), state)].into()
    };
    // The allocation was stopped, and its task exited with status 0 on the signal.
    harness.change(&first.id, |alloc| {
        alloc.desired_status = DesiredStatus::Stop;
        alloc.client_status = ClientStatus::Complete;
        alloc.task_states = state("Killing");
    });
    harness.run("sum");
    let second = first_alive(&harness, "sum");
    assert_ne!(second.id, first.id);
    harness.change(&second.id, |alloc| {
        alloc.client_status = ClientStatus::Complete;
        alloc.task_states = state("Signaling");
    });
    assert!(harness.run("sum").plan.is_no_op(), "the work is complete");
}
