//! `/v1/node/pools` and `/v1/node/pool/<name>`.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::body::Bytes;
use serde::Deserialize;
use serde_json::{Value, json};
use stead_model::acl::{Level, Permission};
use stead_model::job::JobStatus;
use stead_state::command::RowTable;
use stead_state::{State, Table, Topic};
use stead_sys::error::ErrorKind;

use super::{crud, view};
use crate::context::Context;
use crate::error::HttpError;
use crate::query::Query;
use crate::response::HandlerResult;
use crate::{blocking_query, body};

const ROWS: RowTable = RowTable::NodePools;

/// The built-in pool that contains every node.
const ALL: &str = "all";

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct NodePool {
    name: String,
    description: String,
    meta: Option<BTreeMap<String, String>>,
    scheduler_configuration: Option<Value>,
    /// A duration string or nanoseconds. It is only stored, because nodes have no identity tokens.
    #[serde(rename = "NodeIdentityTTL")]
    node_identity_ttl: Value,
}

impl NodePool {
    /// Returns the node identity TTL in nanoseconds, or 0 for the default.
    fn ttl_ns(&self) -> Result<i64, HttpError> {
        let nanos = match &self.node_identity_ttl {
            Value::Null => Some(0),
            Value::String(text) if text.is_empty() => Some(0),
            Value::String(text) => stead_api::duration::parse(text).ok().map(|ttl| ttl.0),
            other => other.as_i64(),
        };
        nanos.filter(|nanos| *nanos >= 0).ok_or_else(|| {
            HttpError::bad_request("invalid NodeIdentityTTL: expected a duration such as \"24h\"")
        })
    }
}

pub(crate) async fn list(cx: &Context, query: &Query) -> HandlerResult {
    crud::list(cx, query, ROWS, Table::NodePools).await
}

pub(crate) async fn read(cx: &Context, query: &Query, name: &str) -> HandlerResult {
    crud::get(cx, query, ROWS, Table::NodePools, name, "node pool not found").await
}

pub(crate) async fn put(cx: &Context, path: Option<&str>, body: &Bytes) -> HandlerResult {
    let pool: NodePool = body::decode_small(body)?;
    let name = pool.name.as_str();
    if path.is_some_and(|path| path != name) {
        return Err(HttpError::bad_request("Node pool name does not match request path"));
    }
    if matches!(name, ALL | "default") {
        let text = format!("modifying node pool \"{name}\" is not allowed");
        return Err(HttpError::bad_request(text));
    }
    let rule = ", must match regex ^[a-zA-Z0-9-_]{1,128}$";
    if let Some(errors) = crud::validation_errors(name, "-_", rule, &pool.description) {
        return Err(HttpError::bad_request(format!("invalid node pool \"{name}\": {errors}")));
    }
    if pool.scheduler_configuration.is_some() {
        let text = "Feature \"Node Pools Governance\" is unlicensed";
        return Err(HttpError::nomad(ErrorKind::Internal, text));
    }
    let ttl_ns = pool.ttl_ns()?;
    let mut row = json!({
        "Name": name,
        "Description": pool.description,
        "Meta": pool.meta.filter(|meta| !meta.is_empty()),
        "SchedulerConfiguration": null,
    });
    if ttl_ns > 0 {
        row["NodeIdentityTTL"] = ttl_ns.into();
    }
    crud::put(cx, ROWS, name, row).await
}

pub(crate) async fn delete(cx: &Context, name: &str) -> HandlerResult {
    let state = cx.state()?;
    let fail = |text: String| Err(HttpError::nomad(ErrorKind::Internal, text));
    if state.row(ROWS, name).is_none() {
        return fail(format!("node pool {name} not found"));
    }
    let blockers = blockers(&state, name, &cx.facts.region());
    if blockers.is_empty() && matches!(name, ALL | "default") {
        return fail(format!("deleting node pool \"{name}\" is not allowed"));
    }
    crud::delete(cx, ROWS, name, &blockers).await
}

fn blockers(state: &State, name: &str, region: &str) -> Vec<String> {
    let message = |kind: &str| format!("node pool \"{name}\" has {kind} in regions: [{region}]");
    let mut jobs = state.jobs();
    let jobs = jobs.find(|job| job.node_pool == name && job.status != JobStatus::Dead);
    let nodes = state.nodes().find(|node| node.node_pool == name);
    let jobs = jobs.map(|_| message("non-terminal jobs"));
    nodes.map(|_| message("nodes")).into_iter().chain(jobs).collect()
}

pub(crate) async fn nodes(cx: &Context, query: &Query, name: &str) -> HandlerResult {
    query.require(Permission::Node(Level::Read))?;
    let (resources, os) = (query.flag("resources", false)?, query.flag("os", false)?);
    let options = view::NodeStubOptions { resources, os };
    blocking_query::rows(cx, query, &[Topic::Table(Table::Nodes)], |state| {
        let nodes = state.nodes().filter(|node| name == ALL || node.node_pool == name);
        let rows = nodes.map(|node| {
            let stub = view::NodeStub { node: Arc::clone(node), options };
            (node.id.to_string(), view::value(&stub))
        });
        (state.table_index(Table::Nodes), rows.collect())
    })
    .await
}

pub(crate) async fn jobs(cx: &Context, query: &Query, name: &str) -> HandlerResult {
    if query.non_empty("prefix").is_some() {
        return Err(HttpError::bad_request("prefix argument not allowed"));
    }
    let with_meta = query.flag("meta", false)?;
    let tables = [Table::Jobs, Table::JobSummaries];
    blocking_query::rows(cx, query, &tables.map(Topic::Table), |state| {
        let jobs = state.jobs().filter(|job| name == ALL || job.node_pool == name);
        let jobs = jobs.filter(|job| query.includes_namespace(&job.namespace));
        let rows = jobs.map(|job| {
            let summary = state.job_summary(&job.key()).map(AsRef::as_ref);
            let job = super::redaction::job(query, job);
            (format!("{}.{}", job.namespace, job.id), view::job_stub(&job, summary, with_meta))
        });
        (state.tables_index(&tables), rows.collect())
    })
    .await
}
