//! Property tests: a job converges to its count, at most `max_parallel` allocations change at a
//! time, and every plan satisfies the invariants (which the harness checks).

use proptest::prelude::*;
use stead_model::*;

use super::harness::{Harness, group, job, rescheduling, rolling};

#[derive(Debug, Clone)]
enum Step {
    Scale(i64),
    Change(u8),
    NodeDown(usize),
    NodeUp(usize),
    Fail(usize),
    SyncClients,
    MarkHealthy,
    Wait(i64),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        (0i64..8).prop_map(Step::Scale),
        (0u8..4).prop_map(Step::Change),
        (0usize..4).prop_map(Step::NodeDown),
        (0usize..4).prop_map(Step::NodeUp),
        (0usize..8).prop_map(Step::Fail),
        Just(Step::SyncClients),
        Just(Step::MarkHealthy),
        (1i64..40).prop_map(Step::Wait),
    ]
}

fn run_until_stable(harness: &mut Harness, id: &str) {
    for _ in 0..60 {
        harness.sync_clients();
        harness.mark_healthy(id);
        harness.wait(60);
        let before = harness.now;
        let outcome = harness.run(id);
        if outcome.plan.is_no_op() && harness.now == before {
            return;
        }
    }
    panic!("did not converge within 60 rounds");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(150))]

    #[test]
    fn job_converges_to_its_count(
        parallel in 0i64..3,
        canary in 0i64..2,
        kind in prop_oneof![Just(JobType::Service), Just(JobType::Batch)],
        steps in prop::collection::vec(step(), 0..12),
    ) {
        let mut harness = Harness::with_nodes(4);
        let app = |count: i64, value: u8| {
            let mut app = rescheduling(group("app", count, 100, 100), 5);
            app.tasks[0].env.insert("V".into(), value.to_string());
            if kind == JobType::Service { rolling(app, parallel, canary) } else { app }
        };
        let (mut count, mut value) = (3, 0);
        harness.register(job("web", kind, vec![app(count, value)]));
        harness.run("web");
        for event in steps {
            match event {
                Step::Scale(to) => count = to,
                Step::Change(to) => value = to,
                Step::NodeDown(at) => {
                    harness.change_node(&format!("node-{at:03}"), |n| n.status = NodeStatus::Down);
                }
                Step::NodeUp(at) => {
                    harness.change_node(&format!("node-{at:03}"), |n| n.status = NodeStatus::Ready);
                }
                Step::Fail(at) => {
                    let alive = harness.alive("web");
                    if let Some(alloc) = alive.get(at) {
                        harness.fail(&alloc.id.clone());
                    }
                }
                Step::SyncClients => harness.sync_clients(),
                Step::MarkHealthy => harness.mark_healthy("web"),
                Step::Wait(seconds) => harness.wait(seconds),
            }
            if matches!(event, Step::Scale(_) | Step::Change(_)) {
                harness.register(job("web", kind, vec![app(count, value)]));
            }
            let rolling = harness.deployments.contains_key(&JobKey::new("default", "web"));
            let outcome = harness.run("web");
            let updates = outcome.plan.annotations.as_ref().unwrap().desired_tg_updates["app"];
            if rolling && parallel > 0 && kind == JobType::Service {
                prop_assert!(updates.destructive_update <= u64::try_from(parallel).unwrap());
            }
        }
        for at in 0..4 {
            harness.change_node(&format!("node-{at:03}"), |n| n.status = NodeStatus::Ready);
        }
        // Promote any canaries, as an operator would.
        for _ in 0..3 {
            run_until_stable(&mut harness, "web");
            if let Some(deployment) = harness.deployments.get_mut(&JobKey::new("default", "web")) {
                let deployment = std::sync::Arc::make_mut(deployment);
                for state in deployment.task_groups.values_mut() {
                    state.promoted = true;
                }
            }
        }
        run_until_stable(&mut harness, "web");
        prop_assert_eq!(harness.alive("web").len(), usize::try_from(count).unwrap());
    }
}
