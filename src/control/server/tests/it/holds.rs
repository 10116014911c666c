//! Groups that a lease holds, and records that cannot be decoded.

use serde_json::json;
use stead_model::{ClientStatus, DeploymentStatus, Job, JobType, Nanos, TaskGroup};
use stead_server::lease::Lease;
use stead_server::lease::hold::{Held, Hold};
use stead_server::{ForceReschedule, RegisterJob};
use stead_state::Operation;
use stead_state::records::RECORD_TABLE;

use crate::harness::{Harness, changed, job, key, node, rolling, running};

async fn start(job: Job) -> Harness {
    let harness = Harness::new().await;
    harness.join(node("a", 1000, 1000)).await;
    harness.register(job).await;
    harness
}

async fn hold(harness: &Harness, held: Held, ends_with_version: bool) {
    let (server, mut lease) = (&harness.server, Lease::new("change", "id"));
    lease.jobs.insert(key("web"));
    let since = server.state().index();
    lease.holds.push(Hold { job: key("web"), held, since, ends_with_version });
    server.put_record("id", &lease, None).await.unwrap();
    server.evaluate_job(&key("web"), ForceReschedule::Leave).await.unwrap();
}

async fn runs(harness: &Harness, count: usize) {
    harness.until(&format!("{count} run"), |state| running(state, "web") == count).await;
}

#[tokio::test]
async fn a_hold_stops_each_type_of_job_without_a_new_version() {
    for kind in [JobType::Service, JobType::System, JobType::Batch, JobType::Sysbatch] {
        let mut web = job("web", kind, 1, 10);
        let second = TaskGroup { name: "db".into(), ..web.task_groups[0].clone() };
        web.task_groups = vec![web.task_groups[0].clone(), second].into();
        let harness = start(web).await;
        runs(&harness, 2).await;
        for (held, count) in [(Held::Groups(["db".into()].into()), 1), (Held::Job, 0)] {
            hold(&harness, held, false).await;
            runs(&harness, count).await;
        }
        hold(&harness, Held::NOTHING, false).await;
        runs(&harness, 2).await;
        assert_eq!(harness.server.state().job(&key("web")).unwrap().version, 0, "{kind:?}");
        harness.shutdown().await;
    }
}

#[tokio::test]
async fn a_new_version_ends_only_the_hold_that_awaits_it() {
    let web = rolling(job("web", JobType::Service, 1, 10), 1, 0);
    let harness = start(web.clone()).await;
    runs(&harness, 1).await;
    for (value, ends_with_version) in [("1", false), ("2", true)] {
        hold(&harness, Held::Job, ends_with_version).await;
        runs(&harness, 0).await;
        let request = RegisterJob { job: changed(web.clone(), value), ..RegisterJob::default() };
        let id = harness.server.for_holder("id").register_job(request).await.unwrap().eval_id;
        let state =
            harness.until("it is scheduled", |it| it.eval(&id).unwrap().is_terminal()).await;
        let placed = state.allocs_by_job_non_terminal(&key("web")).count();
        assert_eq!(placed, usize::from(ends_with_version));
    }
    harness.shutdown().await;
}

#[tokio::test]
async fn a_job_whose_deployment_has_failed_starts_after_a_hold_and_never_reverts() {
    let harness = Harness::new().await;
    harness.join(node("a", 1000, 1000)).await;
    harness.set_job_status("web", ClientStatus::Pending);
    let mut web = rolling(job("web", JobType::Service, 1, 10), 1, 0);
    web.task_groups[0].update.as_mut().unwrap().progress_deadline = Nanos::ZERO;
    harness.register(web).await;
    let has = |status| {
        harness.until("the deployment ends", move |state| {
            state.latest_deployment(&key("web")).is_some_and(|it| it.status == status)
        })
    };
    has(DeploymentStatus::Failed).await;
    hold(&harness, Held::Job, false).await;
    harness.until("it stops", |it| it.allocs().all(|alloc| alloc.is_client_terminal())).await;
    harness.set_job_status("web", ClientStatus::Running);
    hold(&harness, Held::NOTHING, false).await;
    let state = has(DeploymentStatus::Successful).await;
    assert!(!state.latest_deployment(&key("web")).unwrap().task_groups["app"].auto_revert);
    harness.shutdown().await;
}

#[tokio::test]
async fn a_record_that_cannot_be_decoded_is_not_an_absent_one() {
    let harness = Harness::new().await;
    harness.join(node("a", 1000, 1000)).await;
    let put = |key: String, row| {
        let (table, check_index) = (RECORD_TABLE, None);
        harness.server.propose(Operation::PutRow { table, key, row, check_index })
    };
    let claims = stead_state::volume_claims::volume_claims_key(&key("web"));
    put(claims.clone(), json!({"Claims": 1, "claims": 1})).await.unwrap();
    let id = harness.register(job("web", JobType::Service, 1, 10)).await.eval_id;
    let state = harness.until("it is scheduled", |it| it.eval(&id).unwrap().is_terminal()).await;
    assert!(state.eval(&id).unwrap().status_description.contains(&claims));
    assert_eq!(state.allocs().count(), 0);

    put("leases/id".into(), json!({"Jobs": 1})).await.unwrap();
    let request = RegisterJob { job: job("db", JobType::Service, 1, 10), ..RegisterJob::default() };
    let error = harness.server.register_job(request).await.unwrap_err();
    assert!(error.to_string().contains("invalid record `leases/id`"), "{error}");
    harness.shutdown().await;
}
