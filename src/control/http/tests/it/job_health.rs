//! `/v1/jobs/health`, over an in-memory server with a simulated node.

use std::sync::Arc;

use stead_http::Context;
use stead_model::policy::ParameterizedJobConfig;
use stead_model::{ClientStatus, EvalStatus, Job, JobType};
use stead_server::Dispatch;
use stead_view::JobReport;

use super::{StubAgent, send_to};
use crate::harness::{Harness, job, key, node, running};

async fn reports(harness: &Harness, query: &str) -> Vec<JobReport> {
    let (server, watch) = (Some(harness.server.clone()), Some(harness.server.watch().clone()));
    let facts = Arc::new(StubAgent);
    let cx = Context { server, watch, local: None, others: None, facts, acl: None };
    let reply = send_to(cx, "GET", &format!("/v1/jobs/health{query}"), &[], "").await;
    assert_eq!(reply.status, 200, "{}", reply.text);
    stead_api::decode::from_slice(reply.text.as_bytes()).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_report_has_counts_bounded_suspects_and_placement_failures() {
    let harness = Harness::new().await;
    harness.join(node("one", 1_000, 1_000)).await;
    harness.set_job_status("broken", ClientStatus::Failed);
    harness.register(job("broken", JobType::Batch, 6, 10)).await;
    harness.register(job("large", JobType::Service, 1, 5_000)).await;
    harness.register(job("web", JobType::Service, 2, 10)).await;
    let is_settled = |state: &stead_state::State| {
        let broken = key("broken");
        let failed = state.allocs_by_job(&broken).filter(|alloc| alloc.is_client_terminal());
        failed.count() == 6
            && running(state, "web") == 2
            && state.evals_by_job(&key("large")).any(|eval| eval.status == EvalStatus::Blocked)
    };
    harness.until("the jobs have settled", is_settled).await;

    let [broken, large, web] = &reports(&harness, "").await[..] else { panic!("expected 3 jobs") };
    assert_eq!((broken.count("failed"), broken.suspects.len()), (6, 3));
    assert!(broken.suspects.iter().all(|it| it.current && it.alloc.client_status == "failed"));
    assert_eq!(large.failed_tg_allocs["app"].dimension_exhausted["memory"], 1);
    assert_eq!((web.desired, web.count("running"), web.sample_alloc_ids.len()), (2, 2, 1));
    assert!(web.suspects.is_empty() && web.failed_tg_allocs.is_empty());
    let [only] = &reports(&harness, "?id=web").await[..] else { panic!("expected 1 job") };
    assert_eq!(only.node_ids, ["one"]);
    harness.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn runs_are_reported_with_their_parent() {
    let harness = Harness::new().await;
    let parameterized_job = Some(ParameterizedJobConfig::default());
    harness.register(Job { parameterized_job, ..job("task", JobType::Batch, 1, 10) }).await;
    let mut last = String::new();
    for _ in 0..11 {
        last =
            harness.server.dispatch_job(&key("task"), &Dispatch::default()).await.unwrap().job_id;
    }
    let [parent] = &reports(&harness, "").await[..] else { panic!("expected only the parent") };
    assert_eq!((parent.parameterized, parent.active_runs, parent.runs.len()), (true, 11, 10));
    assert_eq!(parent.runs[0].id, last);
    assert_eq!(reports(&harness, "?parent=task").await.len(), 11);
    harness.shutdown().await;
}
