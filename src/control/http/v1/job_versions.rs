//! Job versions: history, revert, tags and stability.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::body::Bytes;
use serde::Deserialize;
use serde_json::json;
use stead_api::diff::{self, JobDiff};
use stead_model::startup::START_META;
use stead_model::{Job, JobKey};
use stead_server::RegisterJob;
use stead_state::{RowKey, State, Table, Topic};
use stead_sys::error::ErrorKind;
use stead_sys::sort::{CollectMap as _, Order as _};

use super::jobs::max_index;
use super::{job_submission, job_write, redaction};
use crate::context::Context;
use crate::error::HttpError;
use crate::feature_api::{JobOrigin, RevertGuard};
use crate::query::{Query, unescape};
use crate::response::{self, HandlerResult};
use crate::{blocking_query, body};

/// Body of `PUT /v1/job/<id>/revert`. With `Start` it also starts a project's stopped containers, for
/// which the version may be the current one.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct RevertRequest {
    /// Must match the path if set.
    #[serde(rename = "JobID")]
    job_id: String,
    /// Version to revert to.
    job_version: u64,
    /// Fail unless this is the current version.
    enforce_prior_version: Option<u64>,
    start: bool,
}

/// Body of `PUT /v1/job/<id>/stable`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct StabilityRequest {
    /// Must match the path if set.
    #[serde(rename = "JobID")]
    job_id: String,
    job_version: u64,
    stable: bool,
}

/// Body of `PUT /v1/job/<id>/versions/<tag>/tag`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct TagRequest {
    version: u64,
    /// Tag the current version instead of `version`.
    latest: bool,
    description: String,
}

/// `GET /v1/job/<id>/versions`.
pub(crate) async fn versions(cx: &Context, query: &Query, key: &JobKey) -> HandlerResult {
    let with_diffs = query.flag("diffs", false)?;
    let topics =
        [Topic::Row(RowKey::Job(key.clone())), Topic::OfJob(Table::JobVersions, key.clone())];
    blocking_query::object(cx, query, &topics, "job versions not found", |state| {
        let found: Vec<_> =
            state.job_versions(key).iter().map(|job| redaction::job(query, job)).collect();
        let index = max_index(
            found.iter().map(|job| job.modify_index),
            state.table_index(Table::JobVersions),
        );
        let history = (!found.is_empty()).then(|| {
            let diffs = with_diffs.then(|| diffs(&found, query)).filter(|d| !d.is_empty());
            json!({
                "Versions": found,
                "Diffs": diffs,
                "Index": index,
                "KnownLeader": true,
                "LastContact": 0,
                "NextToken": "",
            })
        });
        (index, history)
    })
    .await
}

/// Diffs each version against its predecessor, or against the version named by `diff_tag` or
/// `diff_version`.
fn diffs(found: &[Arc<Job>], query: &Query) -> Vec<JobDiff> {
    let tag = query.text("diff_tag");
    let version = query.text("diff_version").parse::<u64>().ok();
    let is_base = |job: &Job| {
        let named = job.version_tag.as_ref().is_some_and(|t| t.name == tag);
        (!tag.is_empty() && named) || version == Some(job.version)
    };
    if let Some(base) = found.iter().find(|job| is_base(job)) {
        found.iter().map(|job| diff::between_versions(base, job)).collect()
    } else {
        let pairs = found.iter().zip(found.iter().skip(1));
        pairs.map(|(job, before)| diff::between_versions(before, job)).collect()
    }
}

/// `PUT /v1/job/<id>/revert`.
pub(crate) async fn revert(
    cx: &Context,
    query: &Query,
    key: &JobKey,
    body: &Bytes,
) -> HandlerResult {
    let request: RevertRequest = body::decode(body)?;
    check_job_id(&request.job_id, key)?;
    job_submission::check_registration_enabled(cx, query)?;
    let mut old = cx.state()?.job_version(key, request.job_version).map(|old| Job::clone(old));
    let (current, mut warning) = (cx.state()?.job(key).cloned(), String::new());
    if let Some((old, current)) = old.as_mut().zip(current.as_ref()) {
        let carried = stead_model::isolation::carry_over(current, old);
        job_submission::readmit(cx, query, old)?;
        let risks = job_submission::pin_images(cx, query, old, JobOrigin::Reverted)
            .map_err(|reasons| HttpError::standard(ErrorKind::Conflict, reasons.join("; ")))?;
        warning = risks.into_iter().chain(carried).collect::<Vec<_>>().join("\n");
    }
    let _guard = prepare_revert(cx, query, old.as_ref()).await?;
    let (version, enforce, state) =
        (request.job_version, request.enforce_prior_version, cx.state()?);
    let starts = old.as_mut().filter(|_| request.start).is_some_and(|job| {
        stead_model::startup::request_all(job, state.allocs_by_job(key).map(|alloc| &**alloc))
    });
    if query.flag("resume", false)?
        && let Some(job) = &mut old
    {
        resume(job, &state);
    }
    let starts = starts && enforce.is_none_or(|prior| prior == version);
    let done = match (old, current.filter(|it| starts && it.version == version)) {
        (Some(job), Some(current)) => {
            let request = RegisterJob {
                job: Job {
                    stable: false,
                    version_tag: None,
                    submit_time: stead_model::Timestamp::NEVER,
                    ..job
                },
                submission: state.job_submission(key, version).map(|it| (**it).clone()),
                enforce_index: Some(current.job_modify_index),
                ..RegisterJob::default()
            };
            Box::pin(cx.server()?.register_job(request)).await
        }
        (old, _) => cx.server()?.revert_job_as(key, version, enforce, old).await,
    };
    job_write::write_response(query, &done?, &warning)
}

/// Adds the allocations that the job's stop has ended to the start requests of their tasks. Their
/// replacements then keep their images, even if a tag has moved.
fn resume(job: &mut Job, state: &State) {
    let key = job.key();
    let mut allocs: Vec<_> = state.allocs_by_job(&key).collect();
    allocs.order_by_key(|alloc| alloc.create_index);
    let last: BTreeMap<_, _> = allocs.into_iter().map(|alloc| (&alloc.name, alloc)).collect_map();
    for group in &mut job.task_groups {
        let own = last.values().filter(|alloc| alloc.task_group == group.name);
        let ids: Vec<&str> = own.map(|alloc| alloc.id.as_str()).collect();
        for task in group.tasks.iter_mut().filter(|_| !ids.is_empty()) {
            let list = task.meta.entry(START_META.to_owned()).or_default();
            let runs = list.split(',').filter(|entry| entry.contains(':'));
            *list = runs.chain(ids.iter().copied()).collect::<Vec<_>>().join(",");
        }
    }
}

async fn prepare_revert(
    cx: &Context,
    query: &Query,
    job: Option<&Job>,
) -> Result<Option<RevertGuard>, HttpError> {
    let Some((features, job)) = cx.facts.features().zip(job) else { return Ok(None) };
    let token = cx.state()?.acl_token_of(query.principal().token.reveal()).cloned();
    let is_root = query.allows(stead_model::acl::Permission::Management);
    let author = token.as_ref().map_or(if is_root { "root" } else { "" }, |it| it.name.as_str());
    let prepared = features.prepare_revert(job, author).await;
    Ok(prepared.map(Some)?)
}

/// `PUT /v1/job/<id>/stable`.
pub(crate) async fn stable(
    cx: &Context,
    query: &Query,
    key: &JobKey,
    body: &Bytes,
) -> HandlerResult {
    let request: StabilityRequest = body::decode(body)?;
    check_job_id(&request.job_id, key)?;
    let index = cx.server()?.set_job_stability(key, request.job_version, request.stable).await?;
    response::indexed(query, index, &json!({ "Index": index }))
}

fn check_job_id(named: &str, key: &JobKey) -> Result<(), HttpError> {
    if named.is_empty() || named == &*key.id {
        return Ok(());
    }
    Err(HttpError::bad_request("Job ID does not match"))
}

/// `PUT /v1/job/<id>/versions/<name>/tag`.
pub(crate) async fn tag(
    cx: &Context,
    query: &Query,
    key: &JobKey,
    name: &str,
    body: &Bytes,
) -> HandlerResult {
    let state = cx.state()?;
    let request: TagRequest = body::decode_small(body)?;
    body::check_name("tag name", &unescape(name))?;
    let latest = || state.job(key).map(|job| job.version).unwrap_or_default();
    let version = if request.latest { latest() } else { request.version };
    set_tag(cx, query, key, name, Some(NewTag { version, description: request.description })).await
}

/// `DELETE /v1/job/<id>/versions/<name>/tag`.
pub(crate) async fn untag(cx: &Context, query: &Query, key: &JobKey, name: &str) -> HandlerResult {
    set_tag(cx, query, key, name, None).await
}

struct NewTag {
    version: u64,
    description: String,
}

/// Sets or removes the tag with the percent-encoded `name`.
async fn set_tag(
    cx: &Context,
    query: &Query,
    key: &JobKey,
    name: &str,
    new: Option<NewTag>,
) -> HandlerResult {
    let (server, name) = (cx.server()?, &unescape(name));
    let given = new.map(|tag| (tag.version, tag.description));
    let version = given.as_ref().map(|(version, _)| *version);
    let index = server.tag_job_version(key, name, given).await?;
    let state = cx.state()?;
    let tagged = version.and_then(|version| state.job_version(key, version)?.version_tag.clone());
    let tag = tagged.unwrap_or_default();
    response::plain(
        query,
        &json!({
            "Name": tag.name,
            "Description": tag.description,
            "TaggedTime": tag.tagged_time,
            "Index": index,
            "LastContact": 0,
            "KnownLeader": false,
            "NextToken": "",
        }),
    )
}
