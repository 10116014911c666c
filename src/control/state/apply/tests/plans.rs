//! Tests of plan validation and application.

use stead_model::allocation::AllocStateChange;
use stead_model::node::Eligibility;
use stead_model::{Deployment, JobStatus, PlanResult};

use super::*;

fn result(applied: &Applied) -> Arc<PlanResult> {
    match &applied.reply {
        Reply::Plan(result) => Arc::clone(result),
        Reply::Done | Reply::Job { .. } | Reply::Variable(_) | Reply::Refused(_) => {
            panic!("expected a plan result")
        }
    }
}

fn harness() -> Harness {
    let mut harness = Harness::new();
    harness.ok(Operation::RegisterNode(Box::new(node("n"))));
    harness.ok(Operation::RegisterNode(Box::new(node("m"))));
    harness.register(job("a"));
    harness
}

#[test]
fn a_placement_is_counted_and_shares_its_job() {
    let mut harness = harness();
    let applied = harness.place("a", "n", &["1", "2"]);
    assert!(result(&applied).is_full());
    let (one, two) = (harness.alloc("1"), harness.alloc("2"));
    assert!(Arc::ptr_eq(one.job.as_ref().unwrap(), two.job.as_ref().unwrap()));
    assert_eq!((one.create_index, one.alloc_modify_index, one.job_version), (4, 4, None));
    assert_eq!(harness.state.job_summary(&key("a")).unwrap().summary["web"].starting, 2);
    assert_eq!(harness.state.allocs_by_node_non_terminal(&"n".into()).count(), 2);
    harness.report_status("1", ClientStatus::Running);
    let summary = harness.state.job_summary(&key("a")).unwrap().summary["web"];
    assert_eq!((summary.starting, summary.running), (1, 1));
    assert_eq!(
        harness.alloc("1").alloc_modify_index,
        4,
        "a client update must not bump alloc_modify_index"
    );
    assert_eq!(harness.state.node(&"n".into()).unwrap().last_alloc_update_index, 5);
}

#[test]
fn plan_is_rejected_per_node_when_capacity_is_exhausted() {
    let mut harness = harness();
    let job = harness.job("a");
    let big = |id: &str, node: &str| {
        let mut alloc = alloc(id, &job, node);
        alloc.allocated_resources.tasks.get_mut("main").unwrap().memory.memory_mb = 600;
        alloc
    };
    let mut plan = Plan { job: Some(Arc::clone(&job)), ..Plan::default() };
    plan.node_allocation.insert("n".into(), vec![big("1", "n"), big("2", "n")]);
    plan.node_allocation.insert("m".into(), vec![big("3", "m")]);
    let intent = Operation::ApplyPlan {
        plan: Box::new(plan.clone()),
        preemption_evals: vec![],
        on_full: vec![],
    };
    let part = result(&harness.ok(intent));
    assert_eq!(
        part.rejected_nodes.keys().map(stead_model::NodeId::as_str).collect::<Vec<_>>(),
        ["n"]
    );
    assert!(part.rejected_nodes["n"].contains("memory"));
    assert_eq!(part.refresh_index, harness.index());
    assert!(harness.state.alloc(&"1".into()).is_none());
    assert!(harness.state.alloc(&"3".into()).is_some());
    plan.all_at_once = true;
    plan.node_allocation.insert("m".into(), vec![alloc("4", &job, "m")]);
    let intent =
        Operation::ApplyPlan { plan: Box::new(plan), preemption_evals: vec![], on_full: vec![] };
    assert!(result(&harness.ok(intent)).node_allocation.is_empty());
    assert!(harness.state.alloc(&"4".into()).is_none());
}

#[test]
fn a_port_is_given_once_and_passes_from_the_stopped_to_the_new() {
    let mut harness = harness();
    let job = harness.job("a");
    let first = with_port(alloc("1", &job, "n"), 80);
    harness.ok(plan(&job, "n", vec![first], vec![]));
    let second = with_port(alloc("2", &job, "n"), 80);
    let refused = result(&harness.ok(plan(&job, "n", vec![second.clone()], vec![])));
    let reason = &refused.rejected_nodes["n"];
    assert!(reason.contains("reserved port collision http=80 (held by job `a`)"), "{reason}");
    let old = stopped(&harness.alloc("1"));
    assert!(result(&harness.ok(plan(&job, "n", vec![second], vec![old]))).is_full());
    assert_eq!(harness.alloc("1").desired_status, DesiredStatus::Stop);
    assert_eq!(harness.state.allocs_by_node_non_terminal(&"n".into()).count(), 1);
    assert_eq!(harness.state.allocs_by_node(&"n".into()).count(), 2);
}

#[test]
fn port_handover_does_not_block_other_placements() {
    let mut harness = harness();
    let job = harness.job("a");
    harness.ok(plan(&job, "n", vec![with_port(alloc("1", &job, "n"), 80)], vec![]));
    let old = stopped(&harness.alloc("1"));
    let new = with_port(alloc("2", &job, "n"), 80);
    assert!(result(&harness.ok(plan(&job, "n", vec![new], vec![old]))).is_full());
    // Both hold the port until the node has stopped the first.
    assert!(result(&harness.ok(plan(&job, "n", vec![alloc("3", &job, "n")], vec![]))).is_full());
    let another = with_port(alloc("4", &job, "n"), 80);
    assert!(!result(&harness.ok(plan(&job, "n", vec![another], vec![]))).is_full());
}

#[test]
fn only_ready_nodes_take_allocations() {
    let mut harness = harness();
    let job = harness.job("a");
    harness.place("a", "n", &["1"]);
    harness.ok(Operation::UpdateNodeEligibility {
        node: "n".into(),
        eligibility: Eligibility::Ineligible,
        event: None,
        evals: vec![],
    });
    let reject = |harness: &mut Harness, id: &str, node: &str| {
        let intent = plan(&job, node, vec![alloc(id, &job, node)], vec![]);
        result(&harness.ok(intent)).rejected_nodes.get(node).cloned()
    };
    assert_eq!(reject(&mut harness, "2", "n"), Some("node is not eligible".into()));
    assert_eq!(
        reject(&mut harness, "1", "n"),
        None,
        "in-place updates are allowed on ineligible nodes"
    );
    assert_eq!(reject(&mut harness, "3", "x"), Some("node does not exist".into()));
    harness.ok(Operation::UpdateNodeStatus {
        node: "m".into(),
        status: NodeStatus::Down,
        event: None,
        evals: vec![],
    });
    assert_eq!(reject(&mut harness, "4", "m"), Some("node is not ready for placements".into()));
}

#[test]
fn plan_keeps_client_owned_fields() {
    let mut harness = harness();
    let job = harness.job("a");
    harness.place("a", "n", &["1"]);
    let snapshot = harness.alloc("1");
    harness.report_status("1", ClientStatus::Running);
    // A plan from a snapshot in which the allocation was still pending.
    harness.ok(plan(&job, "n", vec![Allocation::clone(&snapshot)], vec![]));
    assert_eq!(harness.alloc("1").client_status, ClientStatus::Running);
    let lost = Allocation {
        client_status: ClientStatus::Lost,
        client_description: "alloc is lost since its node is down".into(),
        ..stopped(&snapshot)
    };
    harness.ok(plan(&job, "n", vec![], vec![lost]));
    assert_eq!(harness.alloc("1").client_status, ClientStatus::Lost);
    let summary = harness.state.job_summary(&key("a")).unwrap().summary["web"];
    assert_eq!((summary.running, summary.lost), (0, 1));
}

#[test]
fn a_replacement_is_linked_both_ways() {
    let mut harness = harness();
    let job = harness.job("a");
    harness.place("a", "n", &["1"]);
    let next = Allocation { previous_allocation: "1".into(), ..alloc("2", &job, "m") };
    harness.ok(plan(&job, "m", vec![next], vec![]));
    assert_eq!(harness.alloc("1").next_allocation.as_str(), "2");
    assert_eq!(harness.alloc("1").alloc_modify_index, 4);
}

#[test]
fn a_plan_for_a_purged_job_places_nothing() {
    let mut harness = harness();
    let job = harness.job("a");
    harness.ok(Operation::DeregisterJob {
        key: key("a"),
        purge: true,
        eval: None,
        no_shutdown_delay: false,
    });
    let applied = harness.ok(plan(&job, "n", vec![alloc("1", &job, "n")], vec![]));
    assert_eq!(result(&applied).rejected_nodes["n"], "job `a` was purged");
}

#[test]
fn evicted_allocation_names_its_preemptor() {
    let mut harness = harness();
    let job = harness.job("a");
    harness.place("a", "n", &["1"]);
    let preempted = Allocation {
        preempted_by_allocation: "2".into(),
        ..Allocation::clone(&harness.alloc("1"))
    };
    let mut plan = Plan { job: Some(Arc::clone(&job)), ..Plan::default() };
    plan.node_allocation.insert("n".into(), vec![alloc("2", &job, "n")]);
    plan.node_preemptions.insert("n".into(), vec![preempted]);
    harness.ok(Operation::ApplyPlan {
        plan: Box::new(plan),
        preemption_evals: vec![],
        on_full: vec![],
    });
    let one = harness.alloc("1");
    assert_eq!(one.desired_status, DesiredStatus::Evict);
    assert_eq!(one.desired_description, "Preempted by alloc ID 2");
    assert_eq!(harness.job("a").status, JobStatus::Running);
}

#[test]
fn first_plan_applies_only_to_a_new_job_that_fits() {
    let mut harness = harness();
    let mut register = |id: &str, on: &str| {
        let spec = job(id);
        let pending = eval(&format!("eval-{id}"), &spec);
        let placed = alloc(&format!("alloc-{id}"), &Arc::new(spec.clone()), on);
        let deployment = Deployment {
            id: format!("rollout-{id}").into(),
            namespace: "default".into(),
            job_id: id.into(),
            ..Deployment::default()
        };
        let plan = Plan {
            all_at_once: true,
            node_allocation: [(on.into(), vec![placed])].into(),
            deployment: Some(deployment),
            ..Plan::default()
        };
        let done = Evaluation { status: EvalStatus::Complete, ..pending.clone() };
        harness.ok(Operation::RegisterJob {
            job: Box::new(spec),
            submission: None,
            enforce_index: None,
            eval: Some(Box::new(pending)),
            first_plan: Some(Box::new(FirstPlan { plan, evals: vec![done] })),
        });
        let state = &harness.state;
        let eval = state.eval(&format!("eval-{id}").into()).unwrap();
        assert_eq!(eval.job_modify_index, state.job(&key(id)).unwrap().job_modify_index);
        (eval.status, state.job(&key(id)).unwrap().status, state.allocs_by_job(&key(id)).count())
    };
    assert_eq!(register("new", "n"), (EvalStatus::Complete, JobStatus::Running, 1));
    assert_eq!(register("lost", "gone"), (EvalStatus::Pending, JobStatus::Pending, 0));
    assert_eq!(
        register("a", "n"),
        (EvalStatus::Pending, JobStatus::Pending, 0),
        "the job already existed"
    );
    let job = harness.job("new");
    let run = harness.alloc("alloc-new").job.clone().unwrap();
    assert_eq!((run.create_index, run.version), (job.create_index, 0));
    let rollout = harness.state.deployment(&"rollout-new".into()).unwrap();
    assert_eq!(rollout.job_create_index, job.create_index);
    assert!(harness.state.deployment(&"rollout-lost".into()).is_none());
}

#[test]
fn disconnect_and_reconnect_are_recorded() {
    let mut harness = harness();
    harness.place("a", "n", &["1"]);
    let job = harness.job("a");
    let mut note = |status: ClientStatus| {
        let mut planned = Allocation::clone(&harness.alloc("1"));
        planned.client_status = status;
        planned.alloc_states.push(AllocStateChange {
            field: "ClientStatus".to_owned(),
            value: status.as_str().to_owned(),
            ..AllocStateChange::default()
        });
        harness.ok(plan(&job, "n", vec![planned], vec![]));
        harness.alloc("1").alloc_states.iter().map(|state| state.value.clone()).collect::<Vec<_>>()
    };
    assert_eq!(note(ClientStatus::Unknown), ["unknown"]);
    assert_eq!(note(ClientStatus::Running), ["unknown", "running"]);
}

#[test]
fn a_plan_is_rejected_if_its_device_was_taken_or_has_failed() {
    let mut harness = harness();
    let job = harness.job("a");
    let mut rejection = |id: &str, instance: serde_json::Value| {
        let mut node = node("n");
        let instances = vec![instance];
        node.node_resources.devices =
            vec![stead_model::node::NodeDevice { instances, ..Default::default() }];
        harness.ok(Operation::RegisterNode(Box::new(node)));
        let mut alloc = alloc(id, &job, "n");
        let device_ids = vec!["gpu".to_owned()];
        alloc.allocated_resources.tasks.get_mut("main").unwrap().devices =
            vec![stead_model::resources::AllocatedDevice { device_ids, ..Default::default() }];
        let mut plan = Plan { job: Some(Arc::clone(&job)), ..Plan::default() };
        plan.node_allocation.insert("n".into(), vec![alloc]);
        let intent = Operation::ApplyPlan {
            plan: Box::new(plan),
            preemption_evals: vec![],
            on_full: vec![],
        };
        result(&harness.ok(intent)).rejected_nodes.values().cloned().collect::<String>()
    };
    let gpu = |healthy: bool, shared: bool| serde_json::json!({"ID": "gpu", "Healthy": healthy, "SteadShared": shared});
    assert_eq!(rejection("1", gpu(false, false)), "devices: gpu is missing or unhealthy");
    assert_eq!(rejection("1", gpu(true, false)), "");
    assert_eq!(rejection("2", gpu(true, false)), "devices: gpu (held by job `a`)");
    assert_eq!(rejection("2", gpu(true, true)), "");
}
