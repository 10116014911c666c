//! Objects that version 0.1.0 stored beyond today's limits.

use std::sync::Arc;

use stead_http::Context;
use stead_model::{JobType, job_alias};

use super::{StubAgent, send_to};
use crate::harness::{Harness, job, key};

#[tokio::test(flavor = "multi_thread")]
async fn a_job_whose_id_does_not_fit_into_a_url_is_read_stopped_and_purged_by_its_alias() {
    let harness = Harness::new().await;
    let (server, watch) = (Some(harness.server.clone()), Some(harness.server.watch().clone()));
    let cx =
        Context { server, watch, local: None, others: None, facts: Arc::new(StubAgent), acl: None };
    let id = "k".repeat(70_000);
    harness.register(job(&id, JobType::Service, 1, 10)).await;
    let path = format!("/v1/job/{}", job_alias::alias(id.as_bytes()).unwrap());
    let send = async |method, query: &str| {
        send_to(cx.clone(), method, &format!("{path}{query}"), &[], "").await
    };
    assert!(send("GET", "").await.text.contains(&id));
    assert_eq!(send("GET", "?namespace=other").await.status, 404);
    assert_eq!(send("DELETE", "").await.status, 200);
    assert!(cx.server.as_ref().unwrap().state().job(&key(&id)).unwrap().stop);
    assert_eq!(send("DELETE", "?purge=true").await.status, 200);
    assert_eq!(send("GET", "").await.status, 404);
    harness.shutdown().await;
}
