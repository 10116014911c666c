//! Tests of deployments.

use stead_model::allocation::AllocDeploymentStatus;
use stead_model::deployment::DeploymentState;
use stead_model::plan::DeploymentStatusUpdate;
use stead_model::{Deployment, DeploymentStatus, JobStatus, Nanos};

use super::*;

fn deployment(job: &Job) -> Deployment {
    let group = DeploymentState {
        desired_total: 2,
        desired_canaries: 1,
        progress_deadline: Nanos::from_secs(10),
        ..DeploymentState::default()
    };
    Deployment {
        id: "d".into(),
        namespace: job.namespace.clone(),
        job_id: job.id.clone(),
        job_version: job.version,
        job_create_index: job.create_index,
        status: DeploymentStatus::Running,
        task_groups: [("web".to_owned(), group)].into(),
        ..Deployment::default()
    }
}

fn canary(id: &str, job: &Arc<Job>) -> Allocation {
    Allocation {
        deployment_id: "d".into(),
        deployment_status: Some(AllocDeploymentStatus { canary: true, ..Default::default() }),
        ..alloc(id, job, "n")
    }
}

fn harness() -> Harness {
    let mut harness = Harness::new();
    harness.ok(Operation::RegisterNode(Box::new(node("n"))));
    harness.register(job("a"));
    let job = harness.job("a");
    let mut plan = Plan { job: Some(Arc::clone(&job)), ..Plan::default() };
    plan.deployment = Some(deployment(&job));
    plan.node_allocation.insert("n".into(), vec![canary("1", &job)]);
    harness.ok(Operation::ApplyPlan {
        plan: Box::new(plan),
        preemption_evals: vec![],
        on_full: vec![],
    });
    harness
}

fn group(harness: &Harness) -> DeploymentState {
    harness.state.deployment(&"d".into()).unwrap().task_groups["web"].clone()
}

fn healthy(harness: &mut Harness, id: &str, healthy: bool) {
    let mut update = Allocation::clone(&harness.alloc(id));
    update.client_status = ClientStatus::Running;
    update.deployment_status = Some(AllocDeploymentStatus {
        healthy: Some(healthy),
        timestamp: Timestamp(50_000_000_000),
        ..Default::default()
    });
    harness.ok(Operation::UpdateAllocsFromClient { allocs: vec![update], evals: vec![] });
}

#[test]
fn placements_and_health_are_counted() {
    let mut harness = harness();
    assert_eq!(group(&harness).placed_allocs, 1);
    assert_eq!(group(&harness).placed_canaries.len(), 1);
    assert_eq!(group(&harness).require_progress_by, Timestamp(13_000_000_000));
    healthy(&mut harness, "1", true);
    assert_eq!((group(&harness).healthy_allocs, group(&harness).unhealthy_allocs), (1, 0));
    assert_eq!(group(&harness).require_progress_by, Timestamp(60_000_000_000));
    assert!(harness.alloc("1").deployment_status.as_ref().unwrap().canary, "a node cannot promote");
    healthy(&mut harness, "1", false);
    assert_eq!((group(&harness).healthy_allocs, group(&harness).unhealthy_allocs), (0, 1));
}

#[test]
fn only_healthy_canaries_are_promoted() {
    let mut harness = harness();
    let promote = Operation::PromoteDeployment { id: "d".into(), groups: None, eval: None };
    let text = "Task group \"web\" has 0/1 healthy allocations";
    assert_eq!(harness.rejected(promote.clone()), ApplyError::Conflict(text.into()));
    healthy(&mut harness, "1", true);
    harness.ok(promote);
    assert!(group(&harness).promoted);
    assert!(!harness.alloc("1").deployment_status.as_ref().unwrap().canary);
    assert_eq!(harness.alloc("1").alloc_modify_index, harness.index());
}

#[test]
fn success_makes_the_version_stable_and_is_final() {
    let mut harness = harness();
    let update = |status| Operation::UpdateDeployment {
        update: DeploymentStatusUpdate {
            deployment_id: "d".into(),
            status,
            status_description: String::new(),
        },
        revert: None,
        eval: None,
    };
    assert!(!harness.job("a").stable);
    harness.ok(update(DeploymentStatus::Successful));
    assert!(harness.job("a").stable);
    assert_eq!(harness.job("a").version, 0);
    let error = harness.rejected(update(DeploymentStatus::Failed));
    let text = "deployment \"d\" has terminal status \"successful\"";
    assert_eq!(error, ApplyError::Conflict(text.into()));
}

#[test]
fn failed_deployment_can_revert_the_job() {
    let mut harness = harness();
    let older = Job { priority: 7, ..job("a") };
    let applied = harness.ok(Operation::UpdateDeploymentAllocHealth {
        id: "d".into(),
        healthy: vec![],
        unhealthy: vec!["1".into()],
        update: Some(DeploymentStatusUpdate {
            deployment_id: "d".into(),
            status: DeploymentStatus::Failed,
            status_description: "Failed due to unhealthy allocations".into(),
        }),
        revert: Some(Box::new(older)),
        eval: Some(Box::new(eval("back", &job("a")))),
    });
    assert_eq!(harness.job("a").priority, 7);
    assert_eq!(harness.job("a").version, 1);
    let index = harness.index();
    assert_eq!(harness.state.eval(&"back".into()).unwrap().job_modify_index, index);
    assert_eq!(group(&harness).unhealthy_allocs, 1);
    assert!(matches!(applied.reply, Reply::Job { version: 1, .. }));
}

#[test]
fn health_is_rejected_for_allocs_outside_the_deployment() {
    let mut harness = harness();
    harness.place("a", "n", &["other"]);
    let set_health = |id: &str| Operation::UpdateDeploymentAllocHealth {
        id: "d".into(),
        healthy: vec!["1".into(), id.into()],
        unhealthy: vec![],
        update: None,
        revert: None,
        eval: None,
    };
    assert!(matches!(harness.rejected(set_health("none")), ApplyError::NotFound(_)));
    let text = "alloc \"other\" not part of deployment \"d\"";
    assert_eq!(harness.rejected(set_health("other")), ApplyError::Invalid(text.into()));
}

#[test]
fn an_active_deployment_keeps_its_job_running_and_unscaled() {
    let mut harness = harness();
    harness.report_status("1", ClientStatus::Complete);
    assert_eq!(harness.job("a").status, JobStatus::Running);
    let scale = Operation::ScaleJob {
        key: key("a"),
        group: "web".into(),
        count: Some(2),
        event: serde_json::json!({}),
        enforce_index: None,
        eval: None,
    };
    let text = "job scaling blocked due to active deployment";
    assert_eq!(harness.rejected(scale), ApplyError::Invalid(text.into()));
    assert_eq!(harness.state.latest_deployment(&key("a")).unwrap().id.as_str(), "d");
}

#[test]
fn stale_upsert_does_not_undo_counts() {
    let mut harness = harness();
    let read = Deployment::clone(harness.state.deployment(&"d".into()).unwrap());
    healthy(&mut harness, "1", true);
    harness.ok(Operation::UpsertDeployment(Box::new(read)));
    assert_eq!(group(&harness).healthy_allocs, 1);
}

#[test]
fn rejected_canaries_are_dropped_from_the_deployment() {
    let mut harness = Harness::new();
    harness.register(job("a"));
    let job = harness.job("a");
    let mut planned = deployment(&job);
    planned.task_groups.get_mut("web").unwrap().placed_canaries = vec!["1".into()];
    let mut plan = Plan { job: Some(Arc::clone(&job)), ..Plan::default() };
    plan.deployment = Some(planned);
    plan.node_allocation.insert("n".into(), vec![canary("1", &job)]);
    harness.ok(Operation::ApplyPlan {
        plan: Box::new(plan),
        preemption_evals: vec![],
        on_full: vec![],
    });
    assert!(group(&harness).placed_canaries.is_empty());
}
