//! Job writes: register, deregister, plan, evaluate and validate.

use axum::body::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::json;
use stead_model::acl::user::OPERATOR_POLICY;
use stead_model::job::JobSubmission;
use stead_model::plan::PlanAnnotations;
use stead_model::{EvalId, Index, Job, JobKey, Timestamp};
use stead_server::{DeregisterJob, ForceReschedule, JobChanged, Preserve, RegisterJob};

use super::{job_preflight, job_submission};
use crate::body;
use crate::context::Context;
use crate::control::{self, Remains};
use crate::error::HttpError;
use crate::query::Query;
use crate::response::{self, HandlerResult};

/// Body of `PUT /v1/jobs` and `PUT /v1/validate/job`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
#[expect(clippy::struct_excessive_bools, reason = "mirrors Nomad's fields")]
struct RegisterRequest {
    job: Option<Box<stead_api::job::Job>>,
    /// The job's source file and variables.
    submission: Option<JobSubmission>,
    /// Fail unless the job is at `job_modify_index`.
    enforce_index: bool,
    job_modify_index: u64,
    /// Priority of the evaluation, or 0 for the job's priority.
    eval_priority: i64,
    /// Keep the counts of existing groups.
    preserve_counts: bool,
    /// Keep the resources of existing tasks.
    preserve_resources: bool,
    /// Overrides the job's namespace. The query parameter overrides both.
    namespace: String,
}

/// Body of `PUT /v1/job/<id>/plan`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
#[expect(clippy::struct_excessive_bools, reason = "independent options")]
struct PlanRequest {
    job: Option<Box<stead_api::job::Job>>,
    /// Include the job diff in the response.
    diff: bool,
    /// Keep the counts of existing groups.
    preserve_counts: bool,
    /// Keep the resources of existing tasks.
    preserve_resources: bool,
}

/// Body of `PUT /v1/job/<id>/evaluate`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct EvaluateRequest {
    eval_options: EvalOptions,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct EvalOptions {
    /// Reschedule failed allocations regardless of their reschedule policy.
    force_reschedule: bool,
}

/// `PUT /v1/jobs` and `PUT /v1/job/<id>`. The job's ID must equal `path_id` if that is set.
pub(crate) async fn register(
    cx: &Context,
    query: &Query,
    body: &Bytes,
    path_id: Option<&str>,
) -> HandlerResult {
    let (request, job) = job_submission::read_request::<RegisterRequest>(body, |r| r.job.take())?;
    let job = job.ok_or_else(|| HttpError::bad_request("Job must be specified"))?;
    if job.id().is_empty() {
        return Err(HttpError::bad_request("Job ID hasn't been provided"));
    }
    if path_id.is_some_and(|id| id != job.id()) {
        return Err(HttpError::bad_request("Job ID does not match name"));
    }
    if !matches!(request.eval_priority, 0..=100) {
        return Err(HttpError::bad_request("Eval priority must be between 1 and 100 inclusively"));
    }
    let namespace = query.non_empty("namespace").unwrap_or(&request.namespace);
    let (job, warnings) = job_submission::admit(cx, query, job.in_namespace(namespace)).await?;
    job_submission::check_registration_enabled(cx, query)?;
    job_preflight::protect_running_version(cx, &job)?;
    if query.flag("admit_only", false)? {
        return response::plain(query, &json!({ "Job": job, "Warnings": warnings }));
    }
    let registration = RegisterJob {
        job,
        submission: request.submission.filter(|s| !s.source.is_empty()),
        enforce_index: request.enforce_index.then_some(request.job_modify_index),
        eval_priority: (request.eval_priority > 0).then_some(request.eval_priority),
        kept: Preserve { counts: request.preserve_counts, resources: request.preserve_resources },
    };
    let done = cx.server()?.register_job(registration).await?;
    write_response(query, &done, &warnings)
}

/// Builds the response that most job writes share.
pub(crate) fn write_response(query: &Query, done: &JobChanged, warnings: &str) -> HandlerResult {
    let fields = WriteResponse {
        eval_id: &done.eval_id,
        eval_create_index: done.eval_create_index,
        job_modify_index: done.job_modify_index,
        warnings,
        index: done.index,
        last_contact: 0,
        known_leader: false,
        next_token: "",
    };
    response::indexed(query, done.index, &fields)
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct WriteResponse<'a> {
    #[serde(rename = "EvalID")]
    eval_id: &'a EvalId,
    eval_create_index: Index,
    job_modify_index: Index,
    warnings: &'a str,
    index: Index,
    last_contact: u64,
    known_leader: bool,
    next_token: &'a str,
}

/// `DELETE /v1/job/<id>`.
pub(crate) async fn deregister(cx: &Context, query: &Query, key: &JobKey) -> HandlerResult {
    // Nomad responds 500 to an invalid flag here.
    let flag = |name: &str| query.flag(name, false).map_err(HttpError::into_internal);
    let options = DeregisterJob {
        purge: flag("purge")?,
        no_shutdown_delay: flag("no_shutdown_delay")?,
        eval_priority: query.number("eval_priority")?.filter(|p| *p > 0),
    };
    match record_remains(cx, query, key).await {
        Err(error) if options.purge && cx.state()?.acl_policy(OPERATOR_POLICY).is_some() => {
            return Err(error);
        }
        // A full disk must not prevent the stop that frees space.
        Err(error) => {
            tracing::warn!(error = error.text(), "failed to reserve a job's data for Admins");
        }
        Ok(()) => {}
    }
    let done = cx.server()?.deregister_job(key, options).await?;
    response::indexed(
        query,
        done.index,
        &json!({
            "EvalID": done.eval_id,
            "EvalCreateIndex": done.eval_create_index,
            "JobModifyIndex": done.job_modify_index,
            "VolumeEvalID": "",
            "VolumeEvalIndex": 0,
            "Index": done.index,
            "LastContact": 0,
            "KnownLeader": false,
            "NextToken": "",
        }),
    )
}

/// Keeps the data of an Admin's job from Operators once the job is purged or garbage-collected.
async fn record_remains(cx: &Context, query: &Query, key: &JobKey) -> Result<(), HttpError> {
    let (server, state, row) = (cx.server()?, cx.state()?, format!("{}/{}", key.namespace, key.id));
    let Some(job) = state.job(key) else { return Ok(()) };
    let remains =
        Remains::of(&state, job).filter(|_| !control::is_operator(&query.principal().acl));
    let written = match remains {
        _ if remains == state.record(&row).map(|stored| stored.value) => return Ok(()),
        Some(remains) => server.put_record(&row, &remains, None).await,
        None => server.delete_record::<Remains>(&row).await,
    };
    Ok(written.map(drop)?)
}

/// `PUT /v1/job/<id>/evaluate`.
pub(crate) async fn evaluate(
    cx: &Context,
    query: &Query,
    key: &JobKey,
    body: &Bytes,
) -> HandlerResult {
    let request: EvaluateRequest = body::decode_or_default(body)?;
    let failed = if request.eval_options.force_reschedule {
        ForceReschedule::Replace
    } else {
        ForceReschedule::Leave
    };
    let done = cx.server()?.evaluate_job(key, failed).await?;
    write_response(query, &done, "")
}

/// `PUT /v1/job/<id>/plan`.
pub(crate) async fn plan(cx: &Context, query: &Query, key: &JobKey, body: &Bytes) -> HandlerResult {
    let (request, job) = job_submission::read_request::<PlanRequest>(body, |r| r.job.take())?;
    let job = job.ok_or_else(|| HttpError::bad_request("Job must be specified"))?;
    if job.id().is_empty() {
        return Err(HttpError::bad_request("Job must have a valid ID"));
    }
    // Admission reports an overlong ID, for which the path has an alias.
    if job.id() != &*key.id && job.id().len() <= stead_model::job_alias::MAX_PLAIN_ID_BYTES {
        return Err(HttpError::bad_request("Job ID does not match"));
    }
    let (mut job, warnings) =
        job_submission::admit(cx, query, job.in_namespace(query.text("namespace"))).await?;
    if query.flag("admit_only", false)? {
        return response::plain(query, &json!({ "Job": job, "Warnings": warnings }));
    }
    if let Some(existing) = cx.state()?.job(&job.key()) {
        let kept =
            Preserve { counts: request.preserve_counts, resources: request.preserve_resources };
        kept.apply(&mut job, existing);
    }
    let outcome = cx.server()?.plan_job(job)?;
    let diff = request
        .diff
        .then(|| diff(outcome.before.as_deref(), &outcome.after, outcome.annotations.as_ref()));
    let failed = (!outcome.failed.is_empty()).then_some(&outcome.failed);
    let created = (!outcome.created_evals.is_empty()).then_some(&outcome.created_evals);
    let fields = json!({
        "Annotations": outcome.annotations,
        "FailedTGAllocs": failed,
        "JobModifyIndex": outcome.job_modify_index,
        "CreatedEvals": created,
        "Diff": diff,
        "NextPeriodicLaunch": outcome.next_launch.map(Timestamp::rfc3339),
        "Warnings": warnings,
    });
    response::written(query, outcome.job_modify_index, fields)
}

/// `PUT /v1/validate/job`.
pub(crate) async fn validate(cx: &Context, query: &Query, body: &Bytes) -> HandlerResult {
    let (request, job) = job_submission::read_request::<RegisterRequest>(body, |r| r.job.take())?;
    let job = job.ok_or_else(|| HttpError::bad_request("Job must be specified"))?;
    let namespace = query.non_empty("namespace").unwrap_or(&request.namespace);
    let result = job_submission::check(cx, query, job.in_namespace(namespace)).await?;
    response::plain(
        query,
        &json!({
            "DriverConfigValidated": true,
            "ValidationErrors": (!result.errors.is_empty()).then_some(result.errors),
            "Error": result.text,
            "Warnings": result.warnings,
        }),
    )
}

/// Returns the annotated diff of registering `new` over `old`.
fn diff(
    old: Option<&Job>,
    new: &Job,
    annotations: Option<&PlanAnnotations>,
) -> stead_api::diff::JobDiff {
    let mut diff = stead_api::diff::between(old, Some(new));
    stead_api::diff::annotate(&mut diff, annotations);
    diff
}
