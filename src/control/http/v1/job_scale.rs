//! Scaling of task groups, and scaling policies.

use std::collections::BTreeMap;

use axum::body::Bytes;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use stead_model::allocation::ClientStatus;
use stead_model::{Allocation, Index, Job, JobKey, JobType, TaskGroup};
use stead_state::{RowKey, RowTable, State, Table, Topic};
use stead_sys::error::ErrorKind;

use super::jobs::max_index;
use super::{job_submission, view};
use crate::context::Context;
use crate::error::HttpError;
use crate::query::Query;
use crate::response::{self, HandlerResult};
use crate::{blocking_query, body};

/// Body of `PUT /v1/job/<id>/scale`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct ScaleRequest {
    /// New count. `None` only records the event.
    count: Option<i64>,
    /// The key `Group` names the group.
    target: BTreeMap<String, String>,
    /// Reason, recorded in the scaling event.
    message: String,
    /// Whether the event reports an error.
    error: bool,
    /// Free-form metadata of the event.
    meta: Option<Map<String, Value>>,
    /// Required job modify index, or 0 to skip the check.
    job_modify_index: Index,
}

/// `GET /v1/job/<id>/scale`.
pub(crate) async fn status(cx: &Context, query: &Query, key: &JobKey) -> HandlerResult {
    let topics = [Topic::Row(RowKey::Job(key.clone())), Topic::OfJob(Table::Allocs, key.clone())];
    blocking_query::object(cx, query, &topics, "job not found", |state| {
        let Some(job) = state.job(key) else { return (state.table_index(Table::Jobs), None) };
        let groups: Map<String, Value> = job
            .task_groups
            .iter()
            .map(|group| (group.name.clone(), group_status(state, key, group)))
            .collect();
        let allocs = state.allocs_by_job(key).map(|alloc| alloc.modify_index);
        let index = max_index(allocs, job.modify_index).max(job.modify_index);
        let status = json!({
            "JobID": job.id,
            "Namespace": job.namespace,
            "JobCreateIndex": job.create_index,
            "JobModifyIndex": job.modify_index,
            "JobStopped": job.stop,
            "TaskGroups": groups,
        });
        (index, Some(status))
    })
    .await
}

fn group_status(state: &State, key: &JobKey, group: &TaskGroup) -> Value {
    let (mut placed, mut running, mut healthy, mut unhealthy) = (0, 0, 0, 0);
    // As in Nomad, unpromoted canaries are not counted.
    let is_canary = |alloc: &Allocation| {
        alloc.deployment_status.as_ref().is_some_and(|deployment| deployment.canary)
    };
    let allocs = state.allocs_by_job(key).filter(|alloc| alloc.task_group == group.name);
    let allocs = allocs.filter(|alloc| !is_canary(alloc));
    for alloc in allocs.filter(|alloc| !alloc.is_terminal()) {
        placed += 1;
        running += i64::from(alloc.client_status == ClientStatus::Running);
        match alloc.deployment_status.as_ref().and_then(|status| status.healthy) {
            Some(true) => healthy += 1,
            Some(false) => unhealthy += 1,
            None => {}
        }
    }
    let row = state.row(RowTable::ScalingEvents, &format!("{}/{}", key.namespace, key.id));
    let events = row.map(|row| row.value["ScalingEvents"][&group.name].clone());
    json!({
        "Desired": group.count,
        "Placed": placed,
        "Running": running,
        "Healthy": healthy,
        "Unhealthy": unhealthy,
        "Events": events.unwrap_or_default(),
    })
}

/// `PUT /v1/job/<id>/scale`.
pub(crate) async fn scale(
    cx: &Context,
    query: &Query,
    key: &JobKey,
    body: &Bytes,
) -> HandlerResult {
    let request: ScaleRequest = body::decode_small(body)?;
    let name = request.target.get("Group").map(String::as_str).unwrap_or_default();
    if name.is_empty() {
        return Err(HttpError::bad_request("missing task group name for scaling action"));
    }
    if request.error && request.count.is_some() {
        let text = "scaling action should not contain count if error is true";
        return Err(HttpError::bad_request(text));
    }
    let state = cx.state()?;
    let Some(job) = state.job(key) else {
        return Err(HttpError::not_found(format!("job \"{}\" not found", key.id)));
    };
    check_count(job, name, request.count)?;
    check_total(job, name, request.count, cx.facts.job_limits().max_count)?;
    job_submission::check_registration_enabled(cx, query)?;
    let event = json!({ "Message": request.message, "Error": request.error, "Meta": request.meta });
    let enforced = Some(request.job_modify_index).filter(|index| *index > 0);
    let done = cx.server()?.scale_job(key, name, request.count, (event, enforced)).await;
    let done = done.map_err(|error| match error.kind() {
        ErrorKind::Invalid | ErrorKind::Conflict => HttpError::bad_request(error.to_string()),
        ErrorKind::NotFound
        | ErrorKind::Denied
        | ErrorKind::Busy
        | ErrorKind::Unavailable
        | ErrorKind::Internal => HttpError::from(error),
    })?;
    response::indexed(
        query,
        done.index,
        &json!({
            "EvalID": done.eval_id,
            "EvalCreateIndex": done.eval_create_index,
            "JobModifyIndex": done.job_modify_index,
            "Warnings": "",
            "Index": done.index,
            "LastContact": 0,
            "KnownLeader": true,
            "NextToken": "",
        }),
    )
}

/// Enforces `job_max_count`, unless the total does not grow. As in Nomad, zero means no limit.
fn check_total(job: &Job, name: &str, count: Option<i64>, max: i64) -> Result<(), HttpError> {
    let counts = job.task_groups.iter().map(|group| match count {
        Some(count) if group.name == name => count,
        Some(_) | None => group.count,
    });
    let total = counts.fold(0i64, i64::saturating_add);
    let before = job.task_groups.iter().map(|group| group.count).fold(0i64, i64::saturating_add);
    if max == 0 || total <= max.max(before) {
        return Ok(());
    }
    Err(HttpError::bad_request(format!(
        "total count was greater than configured job_max_count: {total} > {max}"
    )))
}

/// Validates the count against the job type and the group's scaling policy.
fn check_count(job: &Job, name: &str, count: Option<i64>) -> Result<(), HttpError> {
    let Some(group) = job.group(name) else {
        return Err(HttpError::bad_request(format!(
            "task group \"{name}\" specified for scaling does not exist in job"
        )));
    };
    let Some(count) = count else { return Ok(()) };
    if job.kind == JobType::System && !(0..=1).contains(&count) {
        let text = "task groups of system jobs can only be scaled to 0 or 1";
        return Err(HttpError::bad_request(text));
    }
    let Some(policy) = &group.scaling else { return Ok(()) };
    if count > policy.max {
        return Err(HttpError::bad_request(format!(
            "group count was greater than scaling policy maximum: {count} > {}",
            policy.max
        )));
    }
    if count < policy.min {
        return Err(HttpError::bad_request(format!(
            "group count was less than scaling policy minimum: {count} < {}",
            policy.min
        )));
    }
    Ok(())
}

/// `GET /v1/scaling/policies`.
pub(crate) async fn policies(cx: &Context, query: &Query) -> HandlerResult {
    let (job, kind) = (query.text("job").to_owned(), query.text("type").to_owned());
    blocking_query::rows(cx, query, &[Topic::Table(Table::ScalingPolicies)], |state| {
        let rows = state.rows(RowTable::ScalingPolicies).filter_map(|(id, row)| {
            let policy = state.scaling_policy(id)?;
            let (namespace, job_id) = policy.job();
            let is_match = query.includes_namespace(namespace)
                && id.starts_with(query.text("prefix"))
                && (job.is_empty() || job_id == job)
                && (kind.is_empty() || policy.kind == kind);
            is_match.then(|| {
                let stub = json!({
                    "ID": &**id,
                    "Enabled": policy.enabled,
                    "Type": policy.kind,
                    "Target": policy.target,
                    "CreateIndex": row.create_index,
                    "ModifyIndex": row.modify_index,
                });
                (id.to_string(), stub)
            })
        });
        (state.table_index(Table::ScalingPolicies), rows.collect())
    })
    .await
}

/// `GET /v1/scaling/policy/<id>`.
pub(crate) async fn policy(cx: &Context, query: &Query, id: &str) -> HandlerResult {
    let topics = [Topic::Table(Table::ScalingPolicies)];
    blocking_query::object(cx, query, &topics, "policy not found", |state| {
        match state.row(RowTable::ScalingPolicies, id) {
            Some(row) => (row.modify_index, Some(view::value(&row.value))),
            None => (state.table_index(Table::ScalingPolicies), None),
        }
    })
    .await
}
