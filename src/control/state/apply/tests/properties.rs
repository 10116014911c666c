//! Invariants that hold after any sequence of commands.

use std::collections::BTreeMap;

use proptest::prelude::*;
use stead_model::allocation::AllocDeploymentStatus;
use stead_model::deployment::DeploymentState;
use stead_model::job::{ChildrenSummary, GroupSummary};
use stead_model::node::{DrainStrategy, Eligibility};
use stead_model::plan::DeploymentStatusUpdate;
use stead_model::{Deployment, DeploymentStatus, JobStatus, Registration, ServiceKey};

use super::*;
use crate::Table;
use crate::command::NodeDrain;

type Step = (u8, u8, u8, u8);

const JOBS: [&str; 4] = ["a", "b", "a/periodic-1", "a/periodic-2"];
const NODES: [&str; 2] = ["n", "m"];
const SERVICES: [&str; 2] = ["api", "web"];

/// Derives an operation from four bytes and the state. Purges and garbage collection are generated
/// only if `collects` is set.
#[expect(clippy::too_many_lines, reason = "one short arm for each kind of command")]
fn operation(state: &State, (op, a, b, c): Step, collects: bool, serial: usize) -> Operation {
    let id = JOBS[usize::from(a) % JOBS.len()];
    let node_id = NODES[usize::from(b) % NODES.len()];
    let parent = if id.contains('/') { "a" } else { "" };
    let spec = Job { priority: i64::from(c % 3), parent_id: parent.into(), ..job(id) };
    let new_eval = |job: &Job| Some(Box::new(eval(&format!("e{serial}"), job)));
    let pick = |n: usize| (usize::from(a) * 7 + usize::from(b)) % n.max(1);
    let allocs: Vec<_> = state.allocs().cloned().collect();
    let some_alloc = allocs.get(pick(allocs.len()));
    match op % if collects { 16 } else { 14 } {
        0 | 1 => {
            let eval = new_eval(&spec);
            Operation::RegisterJob {
                first_plan: (op == 1).then(|| first_plan(state, &spec, eval.as_deref(), (b, c))),
                eval,
                job: Box::new(spec),
                submission: Some(Box::default()),
                enforce_index: (c % 5 == 4).then_some(u64::from(b)),
            }
        }
        2 => Operation::DeregisterJob {
            key: key(id),
            purge: collects && c % 2 == 0,
            eval: new_eval(&spec),
            no_shutdown_delay: b % 2 == 0,
        },
        3 | 4 => state.job(&key(id)).map_or(Operation::Noop, |job| placement(state, job, (b, c))),
        5 => some_alloc.map_or(Operation::Noop, |alloc| {
            let job = alloc.job.clone().unwrap();
            let mut stop = stopped(alloc);
            if c % 2 == 0 {
                stop.client_status = ClientStatus::Lost;
            }
            plan(&job, alloc.node_id.as_str(), vec![], vec![stop])
        }),
        6 | 7 => some_alloc.map_or(Operation::Noop, |alloc| {
            let mut update = Allocation::clone(alloc);
            update.client_status = match c % 5 {
                0 => ClientStatus::Pending,
                1 => ClientStatus::Running,
                2 => ClientStatus::Complete,
                3 => ClientStatus::Failed,
                _ => ClientStatus::Unknown,
            };
            update.services = (0..c % 3)
                .map(|n| Registration {
                    id: format!("{}-{n}", alloc.id),
                    name: SERVICES[(usize::from(n) + usize::from(b)) % SERVICES.len()].into(),
                    port: u16::from(b),
                    ..Registration::default()
                })
                .collect();
            let healthy = [None, Some(true), Some(false)][usize::from(b) % 3];
            update.deployment_status =
                Some(AllocDeploymentStatus { healthy, ..Default::default() });
            Operation::UpdateAllocsFromClient { allocs: vec![update], evals: vec![] }
        }),
        8 if c % 4 == 0 => some_alloc.map_or(Operation::Noop, |alloc| Operation::DeleteService {
            alloc: alloc.id.clone(),
            id: format!("{}-0", alloc.id),
        }),
        8 => {
            let evals: Vec<_> = state.evals().cloned().collect();
            evals.get(pick(evals.len())).map_or(Operation::Noop, |eval| {
                let status = [EvalStatus::Complete, EvalStatus::Blocked][usize::from(c) % 2];
                Operation::UpsertEvals(vec![Evaluation { status, ..Evaluation::clone(eval) }])
            })
        }
        9 => Operation::RegisterNode(Box::new(node(node_id))),
        10 => Operation::UpdateNodeDrain {
            nodes: [(
                node_id.into(),
                NodeDrain {
                    strategy: (c % 2 == 0).then(DrainStrategy::default),
                    mark_eligible: true,
                    metadata: None,
                },
            )]
            .into(),
            event: None,
            evals: vec![],
        },
        11 => Operation::UpdateNodeEligibility {
            node: node_id.into(),
            eligibility: Eligibility::Eligible,
            event: None,
            evals: vec![],
        },
        12 => {
            let all: Vec<_> = state.deployments().cloned().collect();
            all.get(pick(all.len())).map_or(Operation::Noop, |deployment| {
                Operation::UpdateDeployment {
                    update: DeploymentStatusUpdate {
                        deployment_id: deployment.id.clone(),
                        status: DeploymentStatus::Successful,
                        status_description: String::new(),
                    },
                    revert: None,
                    eval: None,
                }
            })
        }
        13 => Operation::ScaleJob {
            key: key(id),
            group: "web".into(),
            count: Some(i64::from(c % 4)),
            event: serde_json::json!({}),
            enforce_index: None,
            eval: new_eval(&spec),
        },
        14 => Operation::DeregisterNodes(vec![node_id.into()]),
        _ => Operation::Collect {
            evals: state.evals().filter(|e| e.is_terminal()).map(|e| e.id.clone()).collect(),
            allocs: allocs.iter().take(usize::from(b)).map(|a| a.id.clone()).collect(),
            deployments: state.deployments().map(|d| d.id.clone()).collect(),
            jobs: state.jobs().map(|j| j.key()).collect(),
            nodes: vec![node_id.into()],
        },
    }
}

fn placement(state: &State, job: &Arc<Job>, (b, c): (u8, u8)) -> Operation {
    let name = format!("alloc{}", u16::from(b) * 4 + u16::from(c % 4));
    let mut placed = alloc(&name, job, NODES[usize::from(b) % NODES.len()]);
    let deployment = format!("d-{}-{}", job.job_modify_index, job.id);
    placed.deployment_id = deployment.as_str().into();
    placed.deployment_status =
        Some(AllocDeploymentStatus { canary: c % 2 == 0, ..Default::default() });
    if c % 3 == 0 {
        placed = with_port(placed, 80);
    }
    if let Some(known) = state.alloc(&placed.id) {
        placed = Allocation::clone(known);
    }
    let mut plan = Plan { job: Some(Arc::clone(job)), ..Plan::default() };
    plan.node_allocation.insert(placed.node_id.clone(), vec![placed]);
    plan.deployment = Some(Deployment {
        id: deployment.into(),
        namespace: "default".into(),
        job_id: job.id.clone(),
        job_version: job.version,
        status: DeploymentStatus::Running,
        task_groups: [("web".to_owned(), DeploymentState::default())].into(),
        ..Deployment::default()
    });
    Operation::ApplyPlan { plan: Box::new(plan), preemption_evals: vec![], on_full: vec![] }
}

fn first_plan(
    state: &State,
    job: &Job,
    eval: Option<&Evaluation>,
    chance: (u8, u8),
) -> Box<FirstPlan> {
    let Operation::ApplyPlan { plan, .. } = placement(state, &Arc::new(job.clone()), chance) else {
        panic!("a placement is a plan")
    };
    let done = |eval: &Evaluation| Evaluation { status: EvalStatus::Complete, ..eval.clone() };
    let evals = eval.map(done).into_iter().collect();
    Box::new(FirstPlan { plan: Plan { all_at_once: true, ..*plan }, evals })
}

fn run(steps: &[Step], collects: bool) -> Harness {
    let mut harness = Harness::new();
    for (serial, step) in steps.iter().enumerate() {
        let operation = operation(&harness.state, *step, collects, serial);
        harness.apply(operation);
    }
    harness
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    proptest::collection::vec(any::<Step>(), 1..80)
}

pub(super) fn restored(state: &State) -> State {
    let mut again = State::new();
    for (table, key, text) in dump(state) {
        again.restore_row(Table::named(table).unwrap(), &key, &text).unwrap();
    }
    let tables = Table::ALL.map(|table| (table.name(), state.table_index(table)));
    again.restore_indexes(state.index(), tables);
    again
}

fn check_indexes(state: &State) {
    let allocs = |pred: &dyn Fn(&Allocation) -> bool| -> Vec<String> {
        state.allocs().filter(|a| pred(a)).map(|a| a.id.to_string()).collect()
    };
    let ids = |found: &mut dyn Iterator<Item = &Arc<Allocation>>| -> Vec<String> {
        found.map(|a| a.id.to_string()).collect()
    };
    for node in NODES {
        let id = node.into();
        assert_eq!(ids(&mut state.allocs_by_node(&id)), allocs(&|a| a.node_id == id));
        assert_eq!(
            ids(&mut state.allocs_by_node_non_terminal(&id)),
            allocs(&|a| a.node_id == id && !a.is_terminal())
        );
    }
    for job in JOBS {
        let key = key(job);
        assert_eq!(ids(&mut state.allocs_by_job(&key)), allocs(&|a| a.job_id == job));
        let evals: Vec<_> = state.evals_by_job(&key).map(|e| e.id.clone()).collect();
        let expected: Vec<_> =
            state.evals().filter(|e| e.job_id == job).map(|e| e.id.clone()).collect();
        assert_eq!(evals, expected);
        let deployments = state.deployments_by_job(&key).count();
        assert_eq!(deployments, state.deployments().filter(|d| d.job_id == job).count());
        if let Some(current) = state.job(&key) {
            let versions = state.job_versions(&key);
            assert!(Arc::ptr_eq(versions[0], current));
        }
    }
    for name in SERVICES {
        let offers = |alloc: &Allocation| {
            !alloc.is_terminal() && alloc.service_registrations().any(|s| s.service_name == name)
        };
        let key = ServiceKey::new("default", name);
        assert_eq!(ids(&mut state.allocs_by_service(&key)), allocs(&offers));
    }
    for deployment in state.deployments() {
        let id = &deployment.id;
        assert_eq!(ids(&mut state.allocs_by_deployment(id)), allocs(&|a| a.deployment_id == *id));
    }
    assert_eq!(state.allocs_of_eval.pairs().count(), state.allocs().count());
    assert!(state.allocs().all(|alloc| alloc.job.is_some()), "an allocation lost its job");
}

fn check_counts(state: &State) {
    for job in state.jobs() {
        let mut groups: BTreeMap<String, GroupSummary> = BTreeMap::new();
        for alloc in state.allocs_by_job(&job.key()) {
            let group = groups.entry(alloc.task_group.clone()).or_default();
            match alloc.client_status {
                ClientStatus::Pending => group.starting += 1,
                ClientStatus::Running => group.running += 1,
                ClientStatus::Complete => group.complete += 1,
                ClientStatus::Failed => group.failed += 1,
                ClientStatus::Lost => group.lost += 1,
                ClientStatus::Unknown => group.unknown += 1,
            }
        }
        let summary = state.job_summary(&job.key()).unwrap();
        for (name, counted) in &summary.summary {
            let recount = groups.remove(name).unwrap_or_default();
            assert_eq!(GroupSummary { queued: 0, ..*counted }, recount, "{}", job.id);
        }
        let mut children = ChildrenSummary::default();
        for child in state.children(&job.key()) {
            match child.status {
                JobStatus::Pending => children.pending += 1,
                JobStatus::Running => children.running += 1,
                JobStatus::Dead => children.dead += 1,
            }
        }
        if !job.id.contains('/')
            && state.children(&job.key()).all(|c| c.create_index > job.create_index)
        {
            assert_eq!(summary.children.as_ref(), Some(&children), "{}", job.id);
        }
    }
    for deployment in state.deployments() {
        let group = &deployment.task_groups["web"];
        let of = |healthy| {
            let count = state
                .allocs_by_deployment(&deployment.id)
                .filter(|a| a.deployment_status.as_ref().and_then(|s| s.healthy) == healthy)
                .count();
            i64::try_from(count).unwrap()
        };
        assert_eq!(group.healthy_allocs, of(Some(true)));
        assert_eq!(group.unhealthy_allocs, of(Some(false)));
        assert_eq!(group.placed_allocs, of(Some(true)) + of(Some(false)) + of(None));
    }
}

/// Returns a fixed pseudo-random sequence of steps.
fn fixed_steps(count: u32) -> Vec<Step> {
    let bytes = |n: u32| n.wrapping_mul(2_654_435_761).to_le_bytes();
    (0..count).map(bytes).map(|[a, b, c, d]| (d, a ^ c, b, c)).collect()
}

/// Returns a deterministic log with many kinds of commands.
pub(crate) fn random_log(count: u32) -> Vec<Command> {
    let mut harness = Harness::new();
    for (serial, step) in fixed_steps(count).iter().enumerate() {
        let operation = operation(&harness.state, *step, serial % 200 > 180, serial);
        harness.apply(operation);
    }
    harness.log
}

#[test]
fn random_steps_cover_the_interesting_states() {
    let steps = fixed_steps(2100);
    let harness = run(&steps, false);
    let state = &harness.state;
    assert!(state.allocs().count() > 20, "{}", state.allocs().count());
    assert!(state.allocs().any(|a| !a.is_terminal()) && state.allocs().any(|a| a.is_terminal()));
    assert!(state.deployments().count() > 5 && state.jobs().count() == JOBS.len());
    assert!(state.jobs().any(|job| job.version > 6));
    check_indexes(state);
    check_counts(state);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn the_same_log_gives_the_same_state(steps in steps()) {
        let harness = run(&steps, true);
        let mut again = State::new();
        for (at, command) in harness.log.iter().enumerate() {
            apply(&mut again, command, at as Index + 1);
        }
        prop_assert_eq!(&again, &harness.state);
    }

    #[test]
    fn reloaded_state_is_equal_and_behaves_the_same(steps in steps(), more in steps()) {
        let mut harness = run(&steps, true);
        let again = restored(&harness.state);
        prop_assert_eq!(dump(&again), dump(&harness.state));
        let mut other = Harness { state: again, log: harness.log.clone() };
        for (serial, step) in more.iter().enumerate() {
            let operation = operation(&harness.state, *step, true, 1000 + serial);
            let (one, two) = (harness.apply(operation.clone()), other.apply(operation));
            prop_assert_eq!(one.reply, two.reply);
            prop_assert_eq!(one.changes.len(), two.changes.len());
        }
        prop_assert_eq!(dump(&other.state), dump(&harness.state));
        prop_assert_eq!(other.state.table_indexes, harness.state.table_indexes);
    }

    #[test]
    fn secondary_indexes_match_the_tables(steps in steps()) {
        let harness = run(&steps, true);
        check_indexes(&harness.state);
    }

    #[test]
    fn counters_equal_a_recount(steps in steps()) {
        let mut harness = run(&steps, false);
        check_counts(&harness.state);
        let before: Vec<_> = harness.state.summaries.values().cloned().collect();
        harness.ok(Operation::ReconcileSummaries);
        for (old, new) in before.iter().zip(harness.state.summaries.values()) {
            prop_assert_eq!(&old.summary, &new.summary);
        }
    }

    #[test]
    fn changes_name_every_row_that_changed(steps in steps()) {
        let mut harness = Harness::new();
        for (serial, step) in steps.iter().enumerate() {
            let before: BTreeMap<_, _> = dump(&harness.state).into_iter().map(|(t, k, v)| ((t, k), v)).collect();
            let operation = operation(&harness.state, *step, true, serial);
            let applied = harness.apply(operation);
            let after: BTreeMap<_, _> = dump(&harness.state).into_iter().map(|(t, k, v)| ((t, k), v)).collect();
            let named: Vec<_> = applied.changes.iter().map(|c| (c.row.table().name(), c.row.text())).collect();
            for key in before.keys().chain(after.keys()) {
                if before.get(key) != after.get(key) {
                    prop_assert!(named.contains(key), "{:?} changed but is not in the changes of {:?}", key, harness.log.last());
                }
            }
        }
    }
}
