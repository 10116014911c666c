//! `/v1/jobs/statuses`: jobs with their allocations and latest deployment, for the job list of a
//! UI.

use std::collections::HashSet;

use axum::body::Bytes;
use axum::http::Method;
use serde::Deserialize;
use serde_json::{Value, json};
use stead_model::{Allocation, Job, JobKey};
use stead_state::{State, Table, Topic};
use stead_sys::sort::Order as _;

use crate::context::Context;
use crate::error::HttpError;
use crate::query::Query;
use crate::response::HandlerResult;
use crate::{blocking_query, body};

/// Body of `POST /v1/jobs/statuses`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct StatusesRequest {
    /// Jobs to return. Empty for all.
    jobs: Vec<JobRef>,
    /// Include dispatched and periodic child jobs.
    include_children: bool,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct JobRef {
    #[serde(rename = "ID")]
    id: String,
    /// Defaults to the request's namespace.
    namespace: String,
}

/// `GET` and `POST /v1/jobs/statuses`.
pub(crate) async fn statuses(
    cx: &Context,
    method: &Method,
    query: &Query,
    body: &Bytes,
) -> HandlerResult {
    let request: StatusesRequest = match *method {
        Method::GET => StatusesRequest::default(),
        Method::POST | Method::PUT => body::decode_or_default(body)?,
        _ => return Err(HttpError::invalid_method()),
    };
    let children = request.include_children || query.flag("include_children", false)?;
    let requested: HashSet<JobKey> = request
        .jobs
        .iter()
        .map(|job| {
            let namespace = Some(job.namespace.as_str()).filter(|name| !name.is_empty());
            JobKey::new(namespace.unwrap_or_else(|| query.namespace()), job.id.as_str())
        })
        .collect();
    let prefix = query.text("prefix").to_owned();
    let tables = [Table::Jobs, Table::Allocs, Table::Deployments];
    let topics = tables.map(Topic::Table);
    blocking_query::rows(cx, query, &topics, |state| {
        let is_match = |job: &Job| {
            if requested.is_empty() {
                query.includes_namespace(&job.namespace)
                    && job.id.starts_with(&prefix)
                    && (children || job.parent_id.is_empty())
            } else {
                requested.contains(&job.key()) && query.can_see(&job.namespace)
            }
        };
        let mut jobs: Vec<_> = state.jobs().filter(|job| is_match(job)).collect();
        jobs.order_by(|a, b| (a.modify_index, &a.id).cmp(&(b.modify_index, &b.id)));
        let rows = jobs
            .into_iter()
            .map(|job| (format!("{}.{}", job.modify_index, job.id), row(state, job)));
        (state.tables_index(&tables), rows.collect())
    })
    .await
}

fn row(state: &State, job: &Job) -> Value {
    let key = job.key();
    let current = |alloc: &&std::sync::Arc<Allocation>| {
        let job_index = alloc.job.as_ref().map(|job| job.create_index);
        job_index == Some(job.create_index)
            && (!alloc.is_terminal() || alloc.version() == job.version)
    };
    let allocs: Vec<Value> =
        state.allocs_by_job(&key).filter(current).map(|alloc| alloc_row(alloc)).collect();
    let is_parent = job.periodic.is_some() || job.parameterized_job.is_some();
    let children: Option<Vec<Value>> =
        is_parent.then(|| state.children(&key).map(|child| json!(child.status)).collect());
    let children = children.filter(|children| !children.is_empty());
    json!({
        "ID": job.id,
        "Namespace": job.namespace,
        "Name": job.name,
        "Type": job.kind,
        "NodePool": job.node_pool,
        "Datacenters": job.datacenters,
        "Priority": job.priority,
        "Version": job.version,
        "SubmitTime": job.submit_time,
        "ModifyIndex": job.modify_index,
        "Allocs": allocs,
        "GroupCountSum": job.task_groups.iter().map(|group| group.count).sum::<i64>(),
        "ChildStatuses": children,
        "ParentID": job.parent_id,
        "LatestDeployment": deployment(state, &key),
        "Status": job.status,
        "Stop": job.stop,
        "IsPack": job.meta.contains_key("pack.name"),
    })
}

fn alloc_row(alloc: &Allocation) -> Value {
    let paused = |state: &stead_model::allocation::TaskState| !state.paused.is_empty();
    json!({
        "ID": alloc.id,
        "Group": alloc.task_group,
        "ClientStatus": alloc.client_status,
        "NodeID": alloc.node_id,
        "DeploymentStatus": alloc.deployment_status.as_ref().map(|status| {
            json!({ "Canary": status.canary, "Healthy": status.healthy })
        }),
        "JobVersion": alloc.version(),
        "FollowupEvalID": alloc.followup_eval_id,
        "HasPausedTask": alloc.task_states.values().any(paused),
    })
}

fn deployment(state: &State, key: &JobKey) -> Value {
    let Some(latest) = state.latest_deployment(key) else { return Value::Null };
    json!({
        "ID": latest.id,
        "IsActive": latest.is_active(),
        "JobVersion": latest.job_version,
        "Status": latest.status,
        "StatusDescription": latest.status_description,
        "AllAutoPromote": !latest.task_groups.is_empty()
            && latest.task_groups.values().all(|group| group.auto_promote),
        "RequiresPromotion": latest.requires_promotion(),
    })
}
