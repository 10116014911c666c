//! The lifecycle of jobs, from registration to garbage collection.

use futures::FutureExt as _;
use stead_model::policy::{ParameterizedJobConfig, PeriodicConfig, ReschedulePolicy};
use stead_model::*;
use stead_server::{DeregisterJob, Dispatch, ForceReschedule, RegisterJob, ServerError};

use super::harness::{Harness, changed, job, key, node, running};

#[tokio::test(flavor = "multi_thread")]
async fn a_registered_job_is_evaluated_placed_and_runs() {
    let harness = Harness::new().await;
    harness.join(node("a", 1000, 1000)).await;
    let done = harness.register(job("web", JobType::Service, 3, 10)).await;
    let state = harness.until("three run", |state| running(state, "web") == 3).await;
    let eval = state.eval(&done.eval_id).unwrap();
    assert_eq!((eval.status, eval.triggered_by), (EvalStatus::Complete, EvalTrigger::JobRegister));
    assert_eq!(eval.queued_allocations["app"], 0);
    assert_eq!(state.job(&key("web")).unwrap().status, JobStatus::Running);
    assert!(state.cluster_id().is_some());
    harness.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cancelled_registration_is_still_scheduled() {
    let harness = Harness::new().await;
    harness.join(node("a", 1000, 1000)).await;
    let names: Vec<String> = (0..10).map(|n| format!("left-{n}")).collect();
    for name in &names {
        let registered = harness.register(job(name, JobType::Service, 1, 10));
        // Cancel the request immediately. Occasionally it completes first.
        drop(registered.now_or_never());
    }
    harness.until("all run", |state| names.iter().all(|name| running(state, name) == 1)).await;
    harness.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn blocked_job_starts_when_a_node_joins() {
    let harness = Harness::new().await;
    harness.join(node("a", 1000, 100)).await;
    let done = harness.register(job("big", JobType::Service, 1, 500)).await;
    let state = harness
        .until("it is blocked", |state| {
            state.eval(&done.eval_id).is_some_and(|eval| eval.status == EvalStatus::Complete)
        })
        .await;
    let eval = state.eval(&done.eval_id).unwrap();
    assert_eq!(eval.failed_tg_allocs["app"].dimension_exhausted["memory"], 1);
    let blocked = state.eval(&eval.blocked_eval).unwrap();
    assert_eq!(blocked.status, EvalStatus::Blocked);
    harness.join(node("b", 1000, 1000)).await;
    let state = harness.until("it runs", |state| running(state, "big") == 1).await;
    let blocked = state.eval(&blocked.id).unwrap();
    assert_eq!(blocked.status, EvalStatus::Complete);
    harness.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn blocked_job_uses_capacity_freed_by_another() {
    let harness = Harness::new().await;
    harness.join(node("a", 1000, 600)).await;
    harness.register(job("first", JobType::Service, 1, 500)).await;
    harness.until("the first runs", |state| running(state, "first") == 1).await;
    harness.register(job("second", JobType::Service, 1, 500)).await;
    harness
        .until("the second is blocked", |state| {
            state.evals_by_job(&key("second")).any(|eval| eval.status == EvalStatus::Blocked)
        })
        .await;
    harness.server.deregister_job(&key("first"), DeregisterJob::default()).await.unwrap();
    harness.until("the second runs", |state| running(state, "second") == 1).await;
    harness.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_job_stops_and_a_purged_one_is_gone() {
    let harness = Harness::new().await;
    harness.join(node("a", 1000, 1000)).await;
    harness.register(job("web", JobType::Service, 2, 10)).await;
    harness.until("two run", |state| running(state, "web") == 2).await;
    harness.server.deregister_job(&key("web"), DeregisterJob::default()).await.unwrap();
    let ended = |state: &stead_state::State| {
        state.allocs_by_job(&key("web")).all(|a| a.client_status == ClientStatus::Complete)
    };
    let state = harness.until("all have ended", ended).await;
    assert!(state.job(&key("web")).unwrap().stop);
    harness.until("it is dead", |s| s.job(&key("web")).unwrap().status == JobStatus::Dead).await;
    harness
        .server
        .deregister_job(&key("web"), DeregisterJob { purge: true, ..DeregisterJob::default() })
        .await
        .unwrap();
    harness.until("it is gone", |state| state.job(&key("web")).is_none()).await;
    let none = harness.server.deregister_job(&key("nope"), DeregisterJob::default()).await.unwrap();
    assert_eq!(none.index, 0);
    harness.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn garbage_is_collected_on_demand() {
    let harness = Harness::new().await;
    harness.join(node("a", 1000, 1000)).await;
    harness.set_job_status("sum", ClientStatus::Complete);
    harness.register(job("sum", JobType::Batch, 2, 10)).await;
    harness
        .until("it is done", |state| {
            state.job(&key("sum")).is_some_and(|job| job.status == JobStatus::Dead)
        })
        .await;
    harness.server.force_collect().await.unwrap();
    let state = harness.server.state();
    assert!(state.job(&key("sum")).is_none(), "{}", super::harness::describe(&state));
    assert_eq!(state.allocs().count() + state.evals().count(), 0);
    harness.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_allocation_is_replaced() {
    let harness = Harness::new().await;
    harness.join(node("a", 1000, 1000)).await;
    let mut web = job("web", JobType::Service, 1, 10);
    web.task_groups[0].reschedule_policy = Some(ReschedulePolicy {
        delay: Nanos::from_millis(100),
        delay_function: "constant".into(),
        unlimited: true,
        ..Default::default()
    });
    harness.set_job_status("web", ClientStatus::Failed);
    harness.register(web).await;
    let state = harness
        .until("it is replaced twice", |state| state.allocs_by_job(&key("web")).count() >= 3)
        .await;
    let chained =
        state.allocs_by_job(&key("web")).filter(|a| !a.next_allocation.is_empty()).count();
    assert!(chained >= 2);
    harness.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn plan_reports_changes_without_applying_them() {
    let harness = Harness::new().await;
    harness.join(node("a", 1000, 1000)).await;
    let web = job("web", JobType::Service, 2, 10);
    let plan = harness.server.plan_job(web.clone()).unwrap();
    assert_eq!(plan.annotations.unwrap().desired_tg_updates["app"].place, 2);
    assert!(plan.before.is_none() && plan.failed.is_empty());
    assert_eq!(harness.server.state().jobs().count(), 0);
    harness.register(web.clone()).await;
    harness.until("two run", |state| running(state, "web") == 2).await;
    let same = harness.server.plan_job(web.clone()).unwrap();
    assert_eq!(same.annotations.unwrap().desired_tg_updates["app"].ignore, 2);
    let plan = harness.server.plan_job(changed(web, "2")).unwrap();
    assert_eq!(plan.annotations.unwrap().desired_tg_updates["app"].destructive_update, 2);
    let index = harness.server.state().job(&key("web")).unwrap().job_modify_index;
    assert_eq!(plan.job_modify_index, index);
    let big = harness.server.plan_job(job("big", JobType::Service, 1, 5000)).unwrap();
    assert_eq!(big.failed["app"].dimension_exhausted["memory"], 1);
    assert_eq!(big.created_evals[0].status, EvalStatus::Blocked);
    harness.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_requests_get_nomad_error_messages() {
    let harness = Harness::new().await;
    let error_of = |job: Job, enforce_index| {
        let server = harness.server.clone();
        let request = RegisterJob { job, enforce_index, ..RegisterJob::default() };
        async move { server.register_job(request).await.unwrap_err().to_string() }
    };
    let mut elsewhere = job("web", JobType::Service, 1, 10);
    elsewhere.namespace = "nope".into();
    let text = error_of(elsewhere, None).await;
    assert_eq!(text, "1 error occurred:\n\t* job \"web\" is in nonexistent namespace \"nope\"\n\n");
    let mut pool = job("web", JobType::Service, 1, 10);
    pool.node_pool = "nope".into();
    assert!(error_of(pool, None).await.contains("nonexistent node pool \"nope\""));
    let web = job("web", JobType::Service, 1, 10);
    let text = error_of(web.clone(), Some(7)).await;
    assert_eq!(text, "Enforcing job modify index 7: job does not exist");
    harness.register(web.clone()).await;
    let text = error_of(Job { kind: JobType::Batch, ..web }, None).await;
    assert_eq!(text, "cannot update job from type \"service\" to \"batch\"");
    let error =
        harness.server.evaluate_job(&key("nope"), ForceReschedule::Leave).await.unwrap_err();
    assert_eq!(error, ServerError::NotFound("job not found".into()));
    harness.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_older_version_can_be_run_again() {
    let harness = Harness::new().await;
    harness.join(node("a", 1000, 1000)).await;
    let web = job("web", JobType::Service, 1, 10);
    harness.register(web.clone()).await;
    harness.register(changed(web, "2")).await;
    let text = harness.server.revert_job(&key("web"), 1, None).await.unwrap_err().to_string();
    assert_eq!(text, "can't revert to current version");
    let text = harness.server.revert_job(&key("web"), 9, None).await.unwrap_err().to_string();
    assert_eq!(text, "job \"web\" in namespace \"default\" at version 9 not found");
    let back = harness.server.revert_job(&key("web"), 0, None).await.unwrap();
    assert_eq!(back.version, 2);
    let state = harness.server.state();
    assert!(state.job(&key("web")).unwrap().task_groups[0].tasks[0].env.is_empty());
    harness.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_allocation_gets_a_successor() {
    let harness = Harness::new().await;
    harness.join(node("a", 1000, 1000)).await;
    harness.register(job("web", JobType::Service, 1, 10)).await;
    let state = harness.until("it runs", |state| running(state, "web") == 1).await;
    let first = state.allocs_by_job(&key("web")).next().unwrap().id.clone();
    harness.server.stop_alloc(&first, false).await.unwrap();
    let state = harness
        .until("another runs", |state| {
            running(state, "web") == 1 && state.alloc(&first).unwrap().is_client_terminal()
        })
        .await;
    assert!(!state.alloc(&first).unwrap().next_allocation.is_empty());
    harness.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn periodic_job_launches_on_schedule() {
    let harness = Harness::new().await;
    harness.join(node("a", 1000, 1000)).await;
    let every_second = PeriodicConfig {
        enabled: true,
        specs: vec!["* * * * * * *".to_owned()],
        spec_type: "cron".to_owned(),
        prohibit_overlap: true,
        time_zone: "UTC".to_owned(),
        ..PeriodicConfig::default()
    };
    let parent = Job { periodic: Some(every_second), ..job("tick", JobType::Batch, 1, 10) };
    let done = harness.register(parent).await;
    assert!(done.eval_id.is_empty(), "a periodic job itself is not placed");
    let runs = |state: &stead_state::State| {
        state.children(&key("tick")).any(|child| running(state, &child.id) == 1)
    };
    let state = harness.until("a launch of it runs", runs).await;
    let launch = state.children(&key("tick")).next().unwrap();
    assert!(launch.id.starts_with("tick/periodic-"), "{}", launch.id);
    let eval = state.evals_by_job(&launch.key()).next().unwrap();
    assert_eq!(eval.triggered_by, EvalTrigger::PeriodicJob);
    assert!(!state.last_launch(&key("tick")).is_never());
    // A forced launch ignores `prohibit_overlap`.
    let forced = harness.server.force_periodic_job(&key("tick")).await.unwrap();
    assert!(!forced.eval_id.is_empty());
    harness.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn dispatch_is_idempotent_per_token() {
    let harness = Harness::new().await;
    harness.join(node("a", 1000, 1000)).await;
    let form = ParameterizedJobConfig {
        payload: "optional".to_owned(),
        ..ParameterizedJobConfig::default()
    };
    let parent = Job { parameterized_job: Some(form), ..job("mail", JobType::Batch, 1, 10) };
    harness.register(parent).await;
    let with = Dispatch { idempotency_token: "one".to_owned(), ..Dispatch::default() };
    let first = harness.server.dispatch_job(&key("mail"), &with).await.unwrap();
    let again = harness.server.dispatch_job(&key("mail"), &with).await.unwrap();
    assert_eq!(first.job_id, again.job_id);
    let other = harness.server.dispatch_job(&key("mail"), &Dispatch::default()).await.unwrap();
    assert_ne!(first.job_id, other.job_id);
    harness.until("it runs", |state| running(state, &first.job_id) == 1).await;
    harness.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrently_registered_jobs_are_all_placed() {
    const JOBS: usize = 300;
    let harness = Harness::new().await;
    harness.server.register_node(node("a", 1_000_000, 1_000_000)).await.unwrap();
    let all = (0..JOBS).map(|i| harness.register(job(&format!("job-{i}"), JobType::Service, 1, 1)));
    futures::future::join_all(all).await;
    let state = harness.until("all are placed", |state| state.allocs().count() == JOBS).await;
    assert!(state.job(&key("job-0")).is_some());
    harness.shutdown().await;
}
