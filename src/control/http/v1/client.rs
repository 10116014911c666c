//! `/v1/client/…`: statistics, metadata and allocation control on a node. Files and logs are in
//! `client_fs`.

use axum::body::{Body, Bytes};
use axum::http::Method;
use axum::response::IntoResponse as _;
use serde::Deserialize;
use serde_json::{Value, json};
use stead_model::node::MetaChange;
use stead_model::{AllocId, NodeId};
use stead_sys::error::ErrorKind;

use super::allocations::check_id;
use crate::body;
use crate::context::Context;
use crate::error::HttpError;
use crate::node_api::{AllocRequest, NodeApiError, NodeRequest};
use crate::query::Query;
use crate::request::MetadataRequest;
use crate::response::{self, HandlerResult};

/// Body of `PUT /v1/client/allocation/<id>/restart`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct RestartRequest {
    /// Empty for all running tasks.
    task_name: String,
    /// Also restart tasks that have exited.
    all_tasks: bool,
}

/// Body of `PUT /v1/client/allocation/<id>/signal`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct SignalRequest {
    /// Empty for all tasks.
    task: String,
    signal: String,
}

pub(crate) fn node_error(error: NodeApiError) -> HttpError {
    HttpError::nomad(error.kind, error.text)
}

pub(crate) async fn node_stats(cx: &Context, query: &Query) -> HandlerResult {
    check_node(cx, query).map_err(HttpError::into_not_found)?;
    response::plain(query, &call_node(cx, NodeRequest::Stats).await?)
}

/// Garbage-collects the node's terminal allocations. As in Nomad, GET does this too.
pub(crate) async fn node_gc(cx: &Context, method: &Method, query: &Query) -> HandlerResult {
    if *method == Method::DELETE {
        return Err(HttpError::invalid_method());
    }
    check_node(cx, query)?;
    call_node(cx, NodeRequest::Collect).await?;
    Ok(Body::empty().into_response())
}

pub(crate) async fn metadata(cx: &Context, query: &Query) -> HandlerResult {
    check_node(cx, query)?;
    response::plain(query, &call_node(cx, NodeRequest::Metadata(MetaChange::new())).await?)
}

pub(crate) async fn set_metadata(cx: &Context, query: &Query, body: &Bytes) -> HandlerResult {
    let request: MetadataRequest = body::decode(body)?;
    check_node_id(cx, &request.node_id)?;
    let set = request.meta.iter().filter_map(|(key, value)| Some((key.clone(), value.clone()?)));
    stead_model::meta::check(&set.collect()).map_err(HttpError::bad_request)?;
    check_keys(&request.meta)?;
    response::plain(query, &call_node(cx, NodeRequest::Metadata(request.meta)).await?)
}

async fn call_node(cx: &Context, request: NodeRequest) -> Result<Value, HttpError> {
    cx.local()?.node(request).await.map_err(node_error)
}

pub(crate) async fn call_alloc(
    cx: &Context,
    alloc: &AllocId,
    request: AllocRequest,
) -> Result<Value, HttpError> {
    cx.local()?.alloc(alloc.clone(), request).await.map_err(node_error)
}

fn check_keys(change: &MetaChange) -> Result<(), HttpError> {
    if change.is_empty() {
        return Err(HttpError::bad_request("missing required Meta object"));
    }
    let is_name = |part: &str| {
        part.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
            && part.chars().all(|c| c.is_ascii_alphanumeric() || "_-".contains(c))
    };
    match change.keys().find(|key| !key.split('.').all(is_name)) {
        None => Ok(()),
        Some(key) => Err(HttpError::bad_request(format!(
            "\"{key}\" is invalid; metadata keys must be valid dotted hcl identifiers"
        ))),
    }
}

/// Fails if `?node_id=` names another node. Requests for other known nodes have already been
/// forwarded.
pub(crate) fn check_node(cx: &Context, query: &Query) -> Result<(), HttpError> {
    check_node_id(cx, query.text("node_id"))
}

fn check_node_id(cx: &Context, id: &str) -> Result<(), HttpError> {
    if id.is_empty() {
        return Ok(());
    }
    check_id("node", id)?;
    if cx.local.as_ref().is_some_and(|own| own.is(&NodeId::from(id))) {
        return Ok(());
    }
    Err(HttpError::nomad(ErrorKind::Internal, format!("Unknown node {id}")))
}

/// Validates an allocation ID. As in Nomad, a partial ID is rejected before the lookup.
pub(crate) fn alloc_id(cx: &Context, id: &str) -> Result<AllocId, HttpError> {
    if id.is_empty() {
        return Err(HttpError::bad_request("must provide a valid alloc id"));
    }
    check_id("alloc", id)?;
    let known = AllocId::from(id);
    match &cx.watch {
        Some(watch) if watch.state().alloc(&known).is_none() => {
            Err(HttpError::not_found(format!("Unknown allocation \"{id}\"")))
        }
        Some(_) | None => Ok(known),
    }
}

/// Returns the latest check results of an allocation. As in Nomad, the response is null if there
/// are none.
pub(crate) async fn checks(cx: &Context, query: &Query, id: &AllocId) -> HandlerResult {
    let checks = call_alloc(cx, id, AllocRequest::Checks).await?;
    let found = checks.as_object().is_some_and(|checks| !checks.is_empty());
    response::plain(query, &if found { checks } else { Value::Null })
}

pub(crate) async fn alloc_stats(cx: &Context, query: &Query, id: &str) -> HandlerResult {
    let id = alloc_id(cx, id)?;
    let task = query.non_empty("task").map(str::to_owned);
    response::plain(query, &call_alloc(cx, &id, AllocRequest::Stats { task }).await?)
}

pub(crate) async fn task_usage(cx: &Context, query: &Query, id: &str) -> HandlerResult {
    let usage = cx.local()?.task_usage(alloc_id(cx, id)?, query.text("task").to_owned()).await;
    response::plain(query, &usage.map_err(node_error)?)
}

pub(crate) async fn restart(cx: &Context, query: &Query, id: &str, body: &Bytes) -> HandlerResult {
    let id = alloc_id(cx, id)?;
    let request: RestartRequest = body::decode_or_default(body)?;
    let task = Some(request.task_name).filter(|task| !task.is_empty());
    let request = match (task, request.all_tasks) {
        (Some(_), true) => {
            let text = "task name cannot be set when restarting all tasks";
            return Err(HttpError::nomad(ErrorKind::Internal, text));
        }
        (None, true) => AllocRequest::RestartAll,
        (task, false) => AllocRequest::Restart { task },
    };
    call_alloc(cx, &id, request).await.map_err(HttpError::into_internal)?;
    response::plain(query, &json!({ "Index": 0 }))
}

pub(crate) async fn signal(cx: &Context, query: &Query, id: &str, body: &Bytes) -> HandlerResult {
    let id = alloc_id(cx, id)?;
    let SignalRequest { task, signal } = body::decode(body)?;
    let task = Some(task).filter(|task| !task.is_empty());
    let request = AllocRequest::Signal { task, signal };
    call_alloc(cx, &id, request).await.map_err(HttpError::into_internal)?;
    response::plain(query, &json!({ "Index": 0 }))
}

pub(crate) async fn alloc_gc(cx: &Context, id: &str) -> HandlerResult {
    let id = alloc_id(cx, id)?;
    call_alloc(cx, &id, AllocRequest::Collect).await.map_err(HttpError::into_internal)?;
    Ok(Body::empty().into_response())
}

/// Responds like Nomad's community edition, which cannot pause tasks.
pub(crate) fn pause(cx: &Context, id: &str) -> HandlerResult {
    alloc_id(cx, id)?;
    Err(HttpError::nomad(ErrorKind::Internal, "Enterprise only"))
}
