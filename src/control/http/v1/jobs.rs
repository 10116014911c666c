//! `/v1/jobs` and `/v1/job/<id>`: job lists and reads.

use std::sync::Arc;

use axum::body::Bytes;
use serde::Deserialize;
use serde_json::{Value, json};
use stead_jobspec::{Inputs, NoFiles, Source};
use stead_model::{Index, Job, JobKey};
use stead_state::{RowKey, State, Table, Topic};
use stead_sys::error::ErrorKind;
use stead_sys::watchdog;
use tokio::sync::Semaphore;

use super::job_submission::SubmittedJob;
use super::redaction;
use super::view::{self, AllocStubOptions};
use crate::context::Context;
use crate::error::HttpError;
use crate::query::Query;
use crate::response::{self, HandlerResult};
use crate::{blocking_query, body};

/// Body of `PUT /v1/jobs/parse`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct ParseRequest {
    #[serde(rename = "JobHCL")]
    job_hcl: String,
    /// Variable values, in HCL.
    #[serde(rename = "Variables")]
    variables: String,
    /// Apply defaults to the parsed job.
    #[serde(rename = "Canonicalize")]
    canonicalize: bool,
}

/// `GET /v1/jobs`.
pub(crate) async fn list(cx: &Context, query: &Query) -> HandlerResult {
    let with_meta = query.flag("meta", false)?;
    let prefix = query.text("prefix").to_owned();
    let tables = [Table::Jobs, Table::JobSummaries];
    let find = |state: &State| {
        let rows = state
            .jobs_by_prefix(&prefix)
            .filter(|job| query.includes_namespace(&job.namespace))
            .map(|job| (format!("{}.{}", job.namespace, job.id), Arc::clone(job)));
        (state.tables_index(&tables), rows.collect())
    };
    let filter_view = |job: &Arc<Job>| view::value(&redaction::job(query, job));
    let render = |state: &State, job: Arc<Job>| {
        let summary = state.job_summary(&job.key());
        let job = if with_meta { redaction::job(query, &job) } else { job };
        view::job_stub(&job, summary.map(AsRef::as_ref), with_meta)
    };
    blocking_query::typed_rows(cx, query, &tables.map(Topic::Table), find, filter_view, render)
        .await
}

fn job_topics(table: Table, key: &JobKey) -> [Topic; 1] {
    [Topic::OfJob(table, key.clone())]
}

pub(crate) async fn job(cx: &Context, query: &Query, key: &JobKey) -> HandlerResult {
    let topics = [Topic::Row(RowKey::Job(key.clone()))];
    blocking_query::object(cx, query, &topics, "job not found", |state| match state.job(key) {
        Some(job) => (job.modify_index, Some(view::value(&redaction::job(query, job)))),
        None => (state.table_index(Table::Jobs), None),
    })
    .await
}

pub(crate) async fn allocations(cx: &Context, query: &Query, key: &JobKey) -> HandlerResult {
    let all = query.flag("all", false)?;
    let options = AllocStubOptions {
        resources: query.flag("resources", false)?,
        task_states: query.flag("task_states", true)?,
    };
    let topics = job_topics(Table::Allocs, key);
    super::allocations::stubs(cx, query, &topics, options, |state| {
        let create = state.job(key).map(|job| job.create_index);
        let allocs = state.allocs_by_job(key).filter(|alloc| {
            let own = alloc.job.as_ref().map(|job| job.create_index);
            all || create.is_none() || own == create
        });
        (state.allocs_by_job(key).map(|a| a.modify_index).max(), allocs.cloned().collect())
    })
    .await
}

/// Returns the highest row index, or the table index if there are no rows.
pub(crate) fn max_index(indexes: impl Iterator<Item = Index>, table: Index) -> Index {
    indexes.max().unwrap_or(table)
}

pub(crate) async fn evaluations(cx: &Context, query: &Query, key: &JobKey) -> HandlerResult {
    blocking_query::rows(cx, query, &job_topics(Table::Evals, key), |state| {
        let rows = state
            .evals_by_job(key)
            .map(|eval| (eval.id.to_string(), view::eval_view(eval)))
            .collect();
        (
            max_index(
                state.evals_by_job(key).map(|e| e.modify_index),
                state.table_index(Table::Evals),
            ),
            rows,
        )
    })
    .await
}

pub(crate) async fn summary(cx: &Context, query: &Query, key: &JobKey) -> HandlerResult {
    let topics = [Topic::Row(RowKey::Summary(key.clone()))];
    blocking_query::object(cx, query, &topics, "job not found", |state| {
        match state.job_summary(key) {
            Some(summary) => (summary.modify_index, Some(view::summary_view(summary))),
            None => (state.table_index(Table::JobSummaries), None),
        }
    })
    .await
}

pub(crate) async fn deployments(cx: &Context, query: &Query, key: &JobKey) -> HandlerResult {
    blocking_query::rows(cx, query, &job_topics(Table::Deployments, key), |state| {
        let found = state.deployments_by_job(key);
        let rows = found.map(|d| (d.id.to_string(), view::value(d))).collect();
        let table = state.table_index(Table::Deployments);
        (max_index(state.deployments_by_job(key).map(|d| d.modify_index), table), rows)
    })
    .await
}

pub(crate) async fn deployment(cx: &Context, query: &Query, key: &JobKey) -> HandlerResult {
    blocking_query::value(cx, query, &job_topics(Table::Deployments, key), |state| {
        match state.latest_deployment(key) {
            Some(deployment) => (deployment.modify_index, view::value(deployment)),
            None => (state.table_index(Table::Deployments), Value::Null),
        }
    })
    .await
}

pub(crate) async fn submission(cx: &Context, query: &Query, key: &JobKey) -> HandlerResult {
    let version = query.non_empty("version").and_then(|text| text.parse::<u64>().ok());
    let version = version.ok_or_else(|| {
        HttpError::bad_request("Unable to parse job submission version parameter")
    })?;
    let topics = [Topic::Row(RowKey::Job(key.clone()))];
    blocking_query::object(cx, query, &topics, "job source not found", |state| {
        let job = state.job_version(key, version).or_else(|| state.job(key));
        let is_hidden = job.is_some_and(|job| redaction::applies(query, job));
        match state.job_submission(key, version).filter(|_| !is_hidden) {
            Some(found) => (found.job_modify_index, Some(view::value(found))),
            None => (state.table_index(Table::Jobs), None),
        }
    })
    .await
}

/// `PUT /v1/jobs/parse`.
pub(crate) async fn parse(query: &Query, body: &Bytes) -> HandlerResult {
    /// Each evaluation may take seconds and hundreds of megabytes.
    static SLOTS: Semaphore = Semaphore::const_new(2);
    let request: ParseRequest = body::decode(body)?;
    if request.job_hcl.is_empty() {
        return Err(HttpError::bad_request("Job spec is empty"));
    }
    let source =
        |name: &str, text: String| Source { name: name.to_owned(), bytes: text.into_bytes() };
    let var_files = if request.variables.is_empty() {
        Vec::new()
    } else {
        vec![source("input.hcl-variables", request.variables)]
    };
    let inputs = Inputs { var_files, strict: false, ..Inputs::default() };
    let file = source("input.hcl", request.job_hcl);
    let job = watchdog::cancellable(&SLOTS, move || stead_jobspec::parse(&file, &inputs, &NoFiles))
        .await
        .map_err(|error| HttpError::from_error(ErrorKind::Internal, &error))?
        .map_err(|error| {
            let text = stead_jobspec::format_error(&error);
            HttpError::bad_request(format!("Failed to parse job: {text}"))
        })?;
    if !request.canonicalize {
        return response::plain(query, &job);
    }
    response::plain(query, &SubmittedJob::read(job)?.canonical())
}

/// Lists the actions defined by the job's tasks.
pub(crate) fn actions(cx: &Context, query: &Query, key: &JobKey) -> HandlerResult {
    let state = cx.state()?;
    let job = state.job(key).ok_or_else(|| HttpError::not_found("job not found"))?;
    let job = redaction::job(query, job);
    let tasks = job.task_groups.iter().flat_map(|g| g.tasks.iter().map(move |t| (g, t)));
    let actions = tasks.flat_map(|(group, task)| {
        task.actions.iter().map(move |action| {
            json!({
                "Name": action.name,
                "Command": action.command,
                "Args": action.args,
                "TaskName": task.name,
                "TaskGroupName": group.name,
            })
        })
    });
    let actions: Vec<Value> = actions.collect();
    response::indexed(query, job.modify_index, &actions)
}
