//! Tests of failed jobs: revival, retention, and jobs that the scheduler cannot process.

use std::sync::Arc;

use stead_model::policy::PeriodicConfig;
use stead_model::*;
use stead_server::leader::gc::{Thresholds, garbage};
use stead_server::{DeregisterJob, ForceReschedule};
use stead_state::{Operation, State};

use super::harness::{Harness, changed, job, key, node, rolling, running};

async fn cluster(nodes: &[&str]) -> Harness {
    let harness = Harness::new().await;
    for name in nodes {
        harness.join(node(name, 1000, 1000)).await;
    }
    harness
}

async fn deployment(harness: &Harness, version: u64, status: DeploymentStatus) -> Arc<State> {
    let has_status = |state: &State| {
        let latest = state.latest_deployment(&key("web"));
        latest.is_some_and(|d| d.job_version == version && d.status == status)
    };
    harness.until(&format!("version {version} is {status:?}"), has_status).await
}

/// Returns a job whose deployment fails at the first unhealthy allocation, without a revert.
fn strict(kind: JobType, count: i64, canary: i64) -> Job {
    let mut web = rolling(job("web", kind, count, 10), 1, canary);
    let update = web.task_groups[0].update.as_mut().unwrap();
    (update.progress_deadline, update.auto_revert) = (Nanos::ZERO, false);
    update.auto_promote = canary > 0;
    web
}

#[tokio::test(flavor = "multi_thread")]
async fn system_job_reverts_without_reaching_the_other_nodes() {
    let harness = cluster(&["a", "b", "c"]).await;
    let web = rolling(job("web", JobType::System, 1, 10), 1, 0);
    harness.register(web.clone()).await;
    deployment(&harness, 0, DeploymentStatus::Successful).await;
    harness.set_version_status("web", 1, ClientStatus::Failed);
    harness.register(changed(web, "2")).await;
    let state = deployment(&harness, 2, DeploymentStatus::Successful).await;
    assert_eq!((running(&state, "web"), state.allocs().count()), (3, 5));
    assert_eq!(state.allocs().filter(|alloc| alloc.version() == 1).count(), 1);
    assert!(state.job(&key("web")).unwrap().task_groups[0].tasks[0].env.is_empty());
    harness.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn same_job_retries_its_failed_first_deployment() {
    for (kind, count) in [(JobType::Service, 2), (JobType::System, 1)] {
        let harness = cluster(&["a", "b"]).await;
        let web = strict(kind, count, 0);
        harness.set_job_status("web", ClientStatus::Failed);
        harness.register(web.clone()).await;
        deployment(&harness, 0, DeploymentStatus::Failed).await;
        let is_quiet = |s: &State| s.allocs().all(|a| a.is_terminal()) && is_evaluated(s);
        harness.until("all have failed", is_quiet).await;
        let planned = harness.server.plan_job(web.clone()).unwrap().annotations.unwrap();
        assert_eq!(planned.desired_tg_updates["app"].place, 2, "{kind:?}");
        harness.set_job_status("web", ClientStatus::Running);
        assert_eq!(harness.register(web).await.version, 0);
        let state = deployment(&harness, 0, DeploymentStatus::Successful).await;
        assert_eq!(running(&state, "web"), 2, "{kind:?}");
        assert!(state.job(&key("web")).unwrap().stable);
        harness.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn same_job_retries_a_failed_update_with_and_without_canaries() {
    let service = |canary| strict(JobType::Service, 3, canary);
    for web in [service(0), service(1), strict(JobType::System, 1, 30)] {
        let harness = cluster(&["a", "b", "c"]).await;
        harness.register(web.clone()).await;
        deployment(&harness, 0, DeploymentStatus::Successful).await;
        harness.set_version_status("web", 1, ClientStatus::Failed);
        harness.register(changed(web.clone(), "2")).await;
        deployment(&harness, 1, DeploymentStatus::Failed).await;
        harness.until("all is evaluated", is_evaluated).await;
        harness.set_version_status("web", 1, ClientStatus::Running);
        harness.register(changed(web, "2")).await;
        let state = deployment(&harness, 1, DeploymentStatus::Successful).await;
        let live: Vec<u64> =
            state.allocs_by_job_non_terminal(&key("web")).map(|a| a.version()).collect();
        assert_eq!(live, [1, 1, 1]);
        harness.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn same_job_replaces_allocations_that_are_not_rescheduled() {
    let harness = cluster(&["a"]).await;
    let web = job("web", JobType::Service, 1, 10);
    harness.set_job_status("web", ClientStatus::Failed);
    harness.register(web.clone()).await;
    harness.until("it is dead", |s| s.job(&key("web")).unwrap().status == JobStatus::Dead).await;
    harness.set_job_status("web", ClientStatus::Running);
    harness.register(web).await;
    harness.until("it runs", |s| running(s, "web") == 1).await;
    harness.shutdown().await;
}

/// Whether only delayed retries remain.
fn is_evaluated(state: &State) -> bool {
    state.evals().all(|eval| eval.is_terminal() || eval.wait_until.0 > 0)
}

async fn finished(harness: &Harness, id: &EvalId) -> Evaluation {
    let state = harness.until("it is evaluated", |s| s.eval(id).unwrap().is_terminal()).await;
    Evaluation::clone(state.eval(id).unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn job_with_huge_counts_is_set_aside_until_it_is_replaced_or_stopped() {
    let harness = cluster(&["a"]).await;
    let web = rolling(job("web", JobType::Service, 1, 10), 1, 1_000_000_000);
    harness.register(web.clone()).await;
    deployment(&harness, 0, DeploymentStatus::Successful).await;
    let huge = changed(web, "2");
    assert!(harness.server.plan_job(huge.clone()).is_err());
    let eval = finished(&harness, &harness.register(huge.clone()).await.eval_id).await;
    assert!(eval.set_aside_cause().unwrap().contains("invalid canary in group \"app\""));
    let again = harness.server.evaluate_job(&key("web"), ForceReschedule::Leave).await.unwrap();
    assert!(finished(&harness, &again.eval_id).await.set_aside_cause().is_some());
    harness.server.force_collect().await.unwrap();
    let state = harness.server.state();
    assert!(state.eval(&again.eval_id).is_some(), "the cause is retained");
    assert_eq!(running(&state, "web"), 1);

    harness.register(rolling(changed(huge.clone(), "3"), 1, 0)).await;
    deployment(&harness, 2, DeploymentStatus::Successful).await;

    let many = job("web", JobType::Service, i64::MAX, 10);
    let eval = finished(&harness, &harness.register(many).await.eval_id).await;
    assert!(eval.set_aside_cause().unwrap().contains("invalid count"));
    let stop = harness.server.deregister_job(&key("web"), DeregisterJob::default()).await.unwrap();
    assert_eq!(finished(&harness, &stop.eval_id).await.status, EvalStatus::Complete);
    harness.until("it has stopped", |s| s.allocs().all(|alloc| alloc.is_client_terminal())).await;
    harness.shutdown().await;
}

fn nightly(memory: i64) -> Job {
    let periodic = PeriodicConfig {
        enabled: true,
        specs: vec!["0 3 1 1 *".into()],
        spec_type: "cron".into(),
        time_zone: "UTC".into(),
        ..PeriodicConfig::default()
    };
    Job { periodic: Some(periodic), ..job("nightly", JobType::Batch, 1, memory) }
}

/// Launches the periodic job and returns the ID of the launch.
async fn launch(harness: &Harness) -> String {
    let launched = harness.server.force_periodic_job(&key("nightly")).await.unwrap();
    finished(harness, &launched.eval_id).await.job_id
}

/// Launches the periodic job and ends the run with `status`, `hours` after its submission.
async fn run_once(harness: &Harness, status: ClientStatus, hours: i64) -> String {
    let id = launch(harness).await;
    let state = harness.until("it runs", |s| running(s, &id) == 1).await;
    let mut ended = Allocation::clone(state.allocs_by_job(&key(&id)).next().unwrap());
    ended.client_status = status;
    ended.modify_time = ended.create_time.plus(Nanos::from_secs(hours * 3600));
    harness.server.update_allocs(vec![ended]).await.unwrap();
    harness.until("it is dead", |s| s.job(&key(&id)).unwrap().status == JobStatus::Dead).await;
    id
}

#[tokio::test(flavor = "multi_thread")]
async fn purging_a_periodic_job_leaves_only_its_running_launches() {
    let harness = cluster(&["a"]).await;
    harness.register(nightly(600)).await;
    run_once(&harness, ClientStatus::Complete, 0).await;
    let placed = launch(&harness).await;
    let waiting = launch(&harness).await;
    let purge = DeregisterJob { purge: true, ..DeregisterJob::default() };
    harness.server.deregister_job(&key("nightly"), purge).await.unwrap();
    let is_cancelled = |s: &State| s.evals_by_job(&key(&waiting)).all(|eval| eval.is_terminal());
    let state = harness.until("the waiting launch is cancelled", is_cancelled).await;
    assert_eq!(state.jobs().map(|job| &job.id).collect::<Vec<_>>(), [&placed]);
    harness.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn retention_counts_from_the_end_of_a_run_and_is_longer_for_the_last_failures() {
    let harness = cluster(&["a"]).await;
    harness.register(nightly(10)).await;
    let good = run_once(&harness, ClientStatus::Complete, 10).await;
    let mut failed = Vec::new();
    for _ in 0..11 {
        failed.push(run_once(&harness, ClientStatus::Failed, 10).await);
    }
    let state = harness.server.state();
    let start = state.job(&key(&good)).unwrap().submit_time;
    let collected = |thresholds: &Thresholds, hours: i64| -> Vec<String> {
        let now = start.plus(Nanos::from_secs(hours * 3600));
        let Operation::Collect { jobs, .. } = garbage(&state, thresholds, now).intent() else {
            panic!("not a collection");
        };
        jobs.iter().map(|key| key.id.to_string()).collect()
    };
    let normal = Thresholds::default();
    assert!(collected(&normal, 13).is_empty());
    assert_eq!(collected(&normal, 15), [good.clone(), failed[0].clone()]);
    assert_eq!(collected(&normal, 81).len(), 2);
    assert_eq!(collected(&normal, 83).len(), 12);
    assert_eq!(collected(&Thresholds::FORCE, 11).len(), 12);
    harness.shutdown().await;
}
