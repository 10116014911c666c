//! `/v1/deployments` and `/v1/deployment/…`.

use std::sync::Arc;

use axum::body::Bytes;
use serde::Deserialize;
use serde_json::json;
use stead_model::{Deployment, DeploymentId};
use stead_server::{DeploymentChanged, SetAllocHealth};
use stead_state::{RowKey, State, Table, Topic};
use stead_sys::sort::Order as _;

use super::allocations::{check_id, check_prefix, stubs};
use super::view::{self, AllocStubOptions};
use crate::context::Context;
use crate::error::HttpError;
use crate::query::Query;
use crate::response::{self, HandlerResult};
use crate::{blocking_query, body};

/// Body of `PUT /v1/deployment/<action>/<id>`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct DeploymentRequest {
    /// Must match the path if set.
    #[serde(rename = "DeploymentID")]
    deployment_id: String,
    /// True to pause, false to resume.
    pause: bool,
    /// Promote all groups.
    all: bool,
    /// Groups to promote.
    groups: Vec<String>,
    /// Allocations to mark healthy.
    #[serde(rename = "HealthyAllocationIDs")]
    healthy: Vec<String>,
    /// Allocations to mark unhealthy.
    #[serde(rename = "UnhealthyAllocationIDs")]
    unhealthy: Vec<String>,
}

/// `GET /v1/deployments`.
pub(crate) async fn list(cx: &Context, query: &Query) -> HandlerResult {
    let prefix = query.text("prefix").to_owned();
    check_prefix("deployment", &prefix)?;
    let find = |state: &State| {
        let found =
            state.deployments_by_prefix(&prefix).filter(|d| query.includes_namespace(&d.namespace));
        let mut found: Vec<_> = found.collect();
        found.order_by(|a, b| (a.create_index, &a.id).cmp(&(b.create_index, &b.id)));
        let rows =
            found.into_iter().map(|d| (format!("{}.{}", d.create_index, d.id), Arc::clone(d)));
        (state.table_index(Table::Deployments), rows.collect())
    };
    let filter_view = |deployment: &Arc<Deployment>| view::value(deployment);
    let render = |_: &State, deployment: Arc<Deployment>| view::value(&deployment);
    blocking_query::typed_rows(
        cx,
        query,
        &[Topic::Table(Table::Deployments)],
        find,
        filter_view,
        render,
    )
    .await
}

pub(crate) async fn deployment(cx: &Context, query: &Query, id: &DeploymentId) -> HandlerResult {
    check_id("deployment", id.as_str())?;
    let topics = [Topic::Row(RowKey::Deployment(id.clone()))];
    blocking_query::object(cx, query, &topics, "deployment not found", |state| {
        match state.deployment(id) {
            Some(deployment) => (deployment.modify_index, Some(view::value(deployment))),
            None => (state.table_index(Table::Deployments), None),
        }
    })
    .await
}

pub(crate) async fn allocations(cx: &Context, query: &Query, id: &DeploymentId) -> HandlerResult {
    let options = AllocStubOptions { resources: false, task_states: true };
    stubs(cx, query, &[Topic::AllocsOfDeployment(id.clone())], options, |state| {
        let newest = state.allocs_by_deployment(id).map(|alloc| alloc.modify_index).max();
        (newest, state.allocs_by_deployment(id).cloned().collect())
    })
    .await
}

pub(crate) async fn control(
    cx: &Context,
    query: &Query,
    action: &str,
    id: &DeploymentId,
    body: &Bytes,
) -> HandlerResult {
    let request: DeploymentRequest = body::decode_or_default(body)?;
    if !request.deployment_id.is_empty() && request.deployment_id != id.as_str() {
        return Err(HttpError::bad_request("Deployment ID does not match"));
    }
    let server = cx.server()?;
    let done = match action {
        "fail" => server.fail_deployment(id).await,
        "pause" => server.pause_deployment(id, request.pause).await,
        "promote" => {
            let groups = (!request.all).then_some(request.groups);
            server.promote_deployment(id, groups).await
        }
        "allocation-health" => {
            let ids = |list: &[String]| list.iter().map(|id| id.as_str().into()).collect();
            let (healthy, unhealthy) = (ids(&request.healthy), ids(&request.unhealthy));
            server.set_deployment_health(id, SetAllocHealth { healthy, unhealthy }).await
        }
        // Only multiregion deployments are ever blocked. As in Nomad, unblocking any other is a
        // no-op.
        "unblock" => Ok(DeploymentChanged::default()),
        _ => return Err(HttpError::unknown_path()),
    }?;
    let fields = json!({
        "EvalID": done.eval_id,
        "EvalCreateIndex": done.eval_create_index,
        "DeploymentModifyIndex": done.index,
        "RevertedJobVersion": done.reverted_to,
    });
    response::written(query, done.index, fields)
}
