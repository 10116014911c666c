//! The routes of [`stead_plan::api`], and those with which 0.3.0 has changed a project.

use std::sync::Arc;

use stead_compose::access::Login;
use stead_feature::{Route, decode, fail, respond, routes};
use stead_http::feature_api::{FeatureRequest, FeatureResponse, Resource};
use stead_http::node_api::NodeApiResult;
use stead_model::acl::Capability::{PlanJob, ReadJob, RegisterJob, SubmitJob};
use stead_model::acl::Permission;
use stead_plan::api::{Progress, Request, RunRequest};
use stead_project::draft::Session;
use stead_sys::error::ErrorKind;

use crate::{Changes, ahead, history, holds, journal, request};

pub(crate) const ALL: &[Route<Changes>] = routes! { |cx: Changes, r|
    Get "changes", Namespace(&[ReadJob]), Leader => respond(&list(&session(cx, r)?)?);
    Get "changes/history", Namespace(&[ReadJob]), Leader
        => respond(&Box::pin(history::list(cx, &session(cx, r)?)).await?);
    Get "changes/holds", Namespace(&[ReadJob]), Leader
        => respond(&Box::pin(holds::list(cx, &session(cx, r)?)).await?);
    Put "changes/plan", Namespace(&[SubmitJob, PlanJob]), Leader => plan(cx, r).await;
    Put "changes", Namespace(&[SubmitJob, RegisterJob]), Leader => start(cx, r).await;
    Put "changes/snapshot", Namespace(&[SubmitJob, RegisterJob]), Leader => snapshot(cx, r).await;
    Put "project/*/plan", Namespace(&[SubmitJob, PlanJob]), Leader => plan(cx, r).await;
    Put "project/*", Namespace(&[SubmitJob, RegisterJob]), Leader => start(cx, r).await;
};

fn is_released(request: FeatureRequest<'_>) -> bool {
    request.path.starts_with("project/")
}

fn session(cx: &Changes, request: FeatureRequest<'_>) -> NodeApiResult<Session> {
    let name = if is_released(request) { request.id() } else { request.param("job") };
    Session::named(&cx.projects, &request, name)
}

fn body(request: FeatureRequest<'_>) -> NodeApiResult<Request> {
    if is_released(request) {
        let login =
            (request.param("login") == "true").then_some(Login { service: None, is_on: true });
        return Ok(Request { edit: decode(request.body)?, login, ..Request::default() });
    }
    decode(request.body)
}

fn list(session: &Session) -> NodeApiResult<Vec<Progress>> {
    Ok(journal::latest(&session.store, &session.key)?.into_iter().map(|it| it.progress).collect())
}

async fn plan(cx: &Changes, request: FeatureRequest<'_>) -> NodeApiResult<FeatureResponse> {
    let session = session(cx, request)?.for_plan();
    let plan = Box::pin(request::plan(cx, &session, &body(request)?)).await?;
    if is_released(request) { respond(&request::preview(plan)) } else { respond(&plan) }
}

async fn start(cx: &Arc<Changes>, request: FeatureRequest<'_>) -> NodeApiResult<FeatureResponse> {
    let (session, body, is_released, own) =
        (session(cx, request)?, body(request)?, is_released(request), Arc::clone(cx));
    if body.undo.is_some() && !request.allows(Permission::In(&session.key.namespace, &[SubmitJob]))
    {
        return Err(fail(ErrorKind::Denied, "Permission denied"));
    }
    let work = async move {
        if is_released {
            respond(&request::save(&own, &session, &body).await?)
        } else {
            respond(&request::start(&own, &session, &body).await?)
        }
    };
    cx.projects.detach(Box::pin(work)).await
}

async fn snapshot(
    cx: &Arc<Changes>,
    request: FeatureRequest<'_>,
) -> NodeApiResult<FeatureResponse> {
    let (session, own) = (session(cx, request)?, Arc::clone(cx));
    request.require_control(&session.key.namespace, [Resource::Job(session.key.id.to_string())])?;
    let body: RunRequest = decode(request.body)?;
    cx.projects
        .detach(Box::pin(async move { respond(&ahead::start(&own, &session, &body).await?) }))
        .await
}
