//! `/v1/nodes` and `/v1/node/<id>`.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::body::Bytes;
use serde::Deserialize;
use serde_json::{Value, json};
use stead_model::node::{DrainStrategy, Eligibility};
use stead_model::{Allocation, Nanos, Node, NodeId};
use stead_server::NodeChanged;
use stead_state::{RowKey, State, Table, Topic};

use super::allocations::{check_id, check_prefix, filter_view};
use super::view;
use crate::context::Context;
use crate::error::HttpError;
use crate::query::Query;
use crate::response::{self, HandlerResult};
use crate::{blocking_query, body};

/// Body of `PUT /v1/node/<id>/eligibility`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct EligibilityRequest {
    /// `eligible` or `ineligible`.
    eligibility: String,
}

/// Body of `PUT /v1/node/<id>/drain`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct DrainRequest {
    /// `None` cancels the drain.
    drain_spec: Option<DrainSpec>,
    /// Make the node eligible again.
    mark_eligible: bool,
    /// Metadata recorded with the drain.
    meta: Option<BTreeMap<String, String>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct DrainSpec {
    /// Time after which the remaining allocations are stopped.
    deadline: Nanos,
    /// Leave system jobs running.
    ignore_system_jobs: bool,
}

/// `GET /v1/nodes`.
pub(crate) async fn list(cx: &Context, query: &Query) -> HandlerResult {
    let prefix = query.text("prefix").to_owned();
    check_prefix("node", &prefix)?;
    let (resources, os) = (query.flag("resources", false)?, query.flag("os", false)?);
    let options = view::NodeStubOptions { resources, os };
    let find = |state: &State| {
        let nodes = state.nodes_by_prefix(&prefix);
        let rows = nodes.map(|node| (node.id.to_string(), Arc::clone(node))).collect();
        (state.table_index(Table::Nodes), rows)
    };
    let filter_view = |node: &Arc<Node>| view::node_view(node);
    let render = |_: &State, node: Arc<Node>| view::NodeStub { node, options };
    blocking_query::typed_rows(cx, query, &[Topic::Table(Table::Nodes)], find, filter_view, render)
        .await
}

pub(crate) async fn node(cx: &Context, query: &Query, id: &NodeId) -> HandlerResult {
    check_id("node", id.as_str())?;
    let topics = [Topic::Row(RowKey::Node(id.clone()))];
    blocking_query::object(cx, query, &topics, "node not found", |state| match state.node(id) {
        Some(node) => (node.modify_index, Some(view::node_view(node))),
        None => (state.table_index(Table::Nodes), None),
    })
    .await
}

pub(crate) async fn allocations(cx: &Context, query: &Query, id: &NodeId) -> HandlerResult {
    let (has_own_group, caller) = (query.flag("own_group", false)?, query.clone());
    let render = move |alloc: &Arc<Allocation>| -> Value {
        let narrowed = has_own_group.then(|| alloc.with_own_group());
        view::alloc_view(&super::redaction::alloc(&caller, narrowed.as_ref().unwrap_or(alloc)))
    };
    let read = |state: &State| {
        let visible = state.allocs_by_node(id).filter(|alloc| query.can_see(&alloc.namespace));
        let rows = visible.map(|alloc| (alloc.id.to_string(), Arc::clone(alloc))).collect();
        let newest = state.allocs_by_node(id).map(|alloc| alloc.modify_index).max();
        (newest.unwrap_or_else(|| state.table_index(Table::Allocs)), rows)
    };
    query.validate()?;
    let ((after, wait), topics) = (query.wait()?, [Topic::AllocsOfNode(id.clone())]);
    let (_, index, rows) = cx.watch()?.block(&topics, after, wait, |state| read(state)).await;
    let page = crate::list::page(query, rows, |alloc| filter_view(query, alloc))?;
    let rows = page.rows.into_iter().map(move |alloc| render(&alloc));
    response::with_next_token(response::streamed(query, index.max(1), rows), page.next.as_deref())
}

pub(crate) async fn evaluate(cx: &Context, query: &Query, id: &NodeId) -> HandlerResult {
    let done = cx.server()?.evaluate_node(id).await?;
    let fields = json!({
        "HeartbeatTTL": 0,
        "EvalIDs": done.eval_ids,
        "EvalCreateIndex": done.eval_create_index,
        "NodeModifyIndex": done.index,
        "LeaderRPCAddr": cx.facts.leader(),
        "NumNodes": cx.state()?.nodes().count(),
        "Servers": [],
    });
    response::written(query, done.index, fields)
}

pub(crate) async fn eligibility(
    cx: &Context,
    query: &Query,
    id: &NodeId,
    body: &Bytes,
) -> HandlerResult {
    let request: EligibilityRequest = body::decode_or_default(body)?;
    let eligibility = match request.eligibility.as_str() {
        "eligible" => Eligibility::Eligible,
        "ineligible" => Eligibility::Ineligible,
        other => {
            return Err(HttpError::nomad(
                stead_sys::error::ErrorKind::Internal,
                format!("invalid scheduling eligibility \"{other}\""),
            ));
        }
    };
    let done = cx.server()?.update_node_eligibility(id, eligibility).await?;
    update_response(query, &done)
}

/// Builds the response to a drain or eligibility update.
fn update_response(query: &Query, done: &NodeChanged) -> HandlerResult {
    let fields = json!({
        "NodeModifyIndex": done.index,
        "EvalIDs": done.eval_ids,
        "EvalCreateIndex": done.eval_create_index,
    });
    response::written(query, done.index, fields)
}

pub(crate) async fn drain(cx: &Context, query: &Query, id: &NodeId, body: &Bytes) -> HandlerResult {
    let request: DrainRequest = body::decode_small(body)?;
    let spec = request.drain_spec.map(|spec| DrainStrategy {
        deadline: spec.deadline,
        ignore_system_jobs: spec.ignore_system_jobs,
        ..DrainStrategy::default()
    });
    let meta = request.meta.unwrap_or_default();
    let server = cx.server()?;
    let done = server.update_node_drain(id, spec, request.mark_eligible, meta).await?;
    update_response(query, &done)
}

pub(crate) async fn purge(cx: &Context, query: &Query, id: &NodeId) -> HandlerResult {
    let server = cx.server()?;
    let data = server.node_data().into_iter().find(|data| data.node_id == *id);
    let done = server.purge_node(id).await?;
    let mut body = json!({
        "NodeModifyIndex": done.index,
        "EvalIDs": done.eval_ids,
        "EvalCreateIndex": done.eval_create_index,
        "HeartbeatTTL": 0,
        "Index": done.index,
    });
    // A purged node registers again with its volumes, so they are not out of reach.
    if let Some(data) = data {
        body["Warnings"] = data.warning().into();
    }
    response::indexed(query, done.index, &body)
}
