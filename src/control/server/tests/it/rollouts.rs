//! End-to-end tests of deployments.

use stead_model::*;
use stead_server::RegisterJob;

use super::harness::{Harness, changed, job, key, node, rolling, running};

fn of_version(state: &stead_state::State, id: &str, version: u64) -> usize {
    state
        .allocs_by_job(&key(id))
        .filter(|a| {
            a.version() == version
                && a.client_status == ClientStatus::Running
                && !a.is_server_terminal()
        })
        .count()
}

fn latest(state: &stead_state::State, id: &str) -> Option<DeploymentStatus> {
    state.latest_deployment(&key(id)).map(|deployment| deployment.status)
}

#[tokio::test(flavor = "multi_thread")]
async fn rolling_update_respects_max_parallel() {
    let harness = Harness::new().await;
    harness.join(node("a", 1000, 1000)).await;
    let web = rolling(job("web", JobType::Service, 6, 10), 2, 0);
    harness.register(web.clone()).await;
    harness
        .until("the first is done", |s| latest(s, "web") == Some(DeploymentStatus::Successful))
        .await;
    let mut follow = harness.server.watch().follow();
    harness.register(changed(web, "2")).await;
    let mut min_running = usize::MAX;
    loop {
        let state = follow.borrow_and_update().clone();
        min_running = min_running.min(running(&state, "web"));
        if of_version(&state, "web", 1) == 6
            && latest(&state, "web") == Some(DeploymentStatus::Successful)
        {
            break;
        }
        tokio::time::timeout(super::harness::TIMEOUT, follow.changed())
            .await
            .expect("in time")
            .unwrap();
    }
    assert!(min_running >= 4, "only {min_running} ran at a time");
    assert!(harness.server.state().job(&key("web")).unwrap().stable);
    harness.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn canaries_wait_for_their_promotion() {
    let harness = Harness::new().await;
    harness.join(node("a", 1000, 1000)).await;
    let web = rolling(job("web", JobType::Service, 3, 10), 3, 1);
    harness.register(web.clone()).await;
    harness
        .until("the first is done", |s| latest(s, "web") == Some(DeploymentStatus::Successful))
        .await;
    let job = changed(web, "2");
    let request = RegisterJob { job, eval_priority: Some(80), ..RegisterJob::default() };
    harness.server.register_job(request).await.unwrap();
    let state = harness
        .until("the canary is healthy", |s| {
            s.latest_deployment(&key("web"))
                .is_some_and(|d| d.job_version == 1 && d.task_groups["app"].healthy_allocs == 1)
        })
        .await;
    assert_eq!((of_version(&state, "web", 0), of_version(&state, "web", 1)), (3, 1));
    let id = state.latest_deployment(&key("web")).unwrap().id.clone();
    let promoted = harness.server.promote_deployment(&id, None).await.unwrap();
    let eval = harness.server.state().eval(&promoted.eval_id).cloned().unwrap();
    assert_eq!(eval.priority, 80, "inherits the priority of the initial evaluation");
    let state = harness
        .until("all are new", |s| {
            of_version(s, "web", 1) == 3 && latest(s, "web") == Some(DeploymentStatus::Successful)
        })
        .await;
    assert_eq!(of_version(&state, "web", 0), 0);
    let error = harness.server.promote_deployment(&id, None).await.unwrap_err();
    assert_eq!(error.to_string(), "can't promote terminal deployment");
    harness.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_deployment_reverts_to_the_stable_version() {
    let harness = Harness::new().await;
    harness.join(node("a", 1000, 1000)).await;
    let web = rolling(job("web", JobType::Service, 2, 10), 1, 0);
    harness.register(web.clone()).await;
    harness
        .until("the first is done", |s| latest(s, "web") == Some(DeploymentStatus::Successful))
        .await;
    harness.set_job_status("web", ClientStatus::Pending);
    harness.register(changed(web, "2")).await;
    let state = harness
        .until("it rolls", |s| s.latest_deployment(&key("web")).is_some_and(|d| d.job_version == 1))
        .await;
    let id = state.latest_deployment(&key("web")).unwrap().id.clone();
    harness.set_job_status("web", ClientStatus::Running);
    let failed = harness.server.fail_deployment(&id).await.unwrap();
    assert_eq!(failed.reverted_to, Some(0));
    let state = harness
        .until("the old specification runs again", |s| {
            of_version(s, "web", 2) == 2 && latest(s, "web") == Some(DeploymentStatus::Successful)
        })
        .await;
    let text = &state.deployment(&id).unwrap().status_description;
    assert_eq!(text, "Deployment marked as failed - rolling back to job version 0");
    harness.shutdown().await;
}
