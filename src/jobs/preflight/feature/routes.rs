//! The routes of the leader and of the nodes.

use stead_client::dry_run::{Report, Request};
use stead_feature::{Context, Route, decode, fail, respond, routes};
use stead_http::node_api::NodeApiResult;
use stead_sys::error::ErrorKind;
use stead_sys::tasks::blocking;
use tokio::sync::Semaphore;

use super::StartCheck;
use super::leader::{admit, check};

/// Limits the threads and the memory of the dry runs on this node.
static DRY_RUNS: Semaphore = Semaphore::const_new(2);

pub(super) const ROUTES: &[Route<StartCheck>] = routes! { |it: StartCheck, r|
    Put "validate/start", Management, Leader => {
        let job = admit(it, decode(r.body)?)?;
        respond(&Box::pin(check(&it.0, job)).await?)
    };
    Put "client/start-check", Management, Node => respond(&run_here(&it.0, r.body).await?);
};

async fn run_here(cx: &Context, body: &[u8]) -> NodeApiResult<Report> {
    let permit = DRY_RUNS.acquire().await;
    let (node, request) = (cx.node()?.clone(), decode::<Request>(body)?);
    let report = blocking(move || {
        let report = node.dry_run(&request);
        drop(permit);
        Ok(report)
    });
    report.await.map_err(|cause| fail(ErrorKind::Internal, cause.to_string()))
}
