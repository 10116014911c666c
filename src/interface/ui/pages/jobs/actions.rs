//! The actions on a whole job: stop, start, purge, restart, retry and launch.

use std::time::Duration;

use futures::StreamExt as _;
use serde_json::{Value, json};
use stead_api_client::v1;
use stead_model::container::Container;
use stead_view::Job;
use stead_view::status::JobStatus;

use super::frame::target;
use crate::context::Context;
use crate::error::{Result, UiError};
use crate::html::format;
use crate::response::Outcome;
use crate::{api, link};

/// Maximum number of allocations that one request restarts.
const MAX_RESTARTS: usize = 256;
const MAX_CONCURRENT_RESTARTS: usize = 32;
const RESTART_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns the requested job's name in quotes.
pub(crate) fn quoted(cx: &Context) -> String {
    format!("“{}”", format::truncate(target(cx).1, 80))
}

pub(super) async fn stop(cx: &Context) -> Result<Outcome> {
    cx.api.call(cx.at(v1::stop_job)).await?;
    Ok(Outcome::done(format!("Stopping {}.", quoted(cx))))
}

pub(super) async fn purge(cx: &Context) -> Result<Outcome> {
    let job = cx.api.call(cx.at(v1::job)).await?;
    if !job.stop && job.status() != JobStatus::Dead {
        let error = UiError::invalid(format!("{} has been started again.", quoted(cx)));
        return Err(error.hint("Stop it before you purge it."));
    }
    cx.api.call(cx.at(v1::stop_job).with("purge", "true")).await?;
    let next = match job.parent_id.as_str() {
        "" => "/ui/jobs".to_owned(),
        parent => link::job(&job.namespace, parent),
    };
    Ok(Outcome::done(format!("Purged {}.", quoted(cx))).then_go(next))
}

/// Whether the job is a project with a container that [`start`] would start.
pub(super) async fn has_stopped_containers(cx: &Context) -> bool {
    let listed = cx.api.call(cx.at(v1::job_containers)).await;
    listed.is_ok_and(|all| all.iter().any(Container::needs_start))
}

/// Submits the newest version that was not stopped, or the imported one, as `job start` does.
pub(super) async fn start(cx: &Context) -> Result<Outcome> {
    let history = cx.api.call(cx.at(v1::job_versions)).await?;
    let current: Option<Job> = history.versions.first().cloned().map(api::decode).transpose()?;
    let is_held = has_stopped_containers(cx).await;
    let Some(current) = current.filter(|current| current.stop || is_held) else {
        return Err(UiError::invalid(format!("{} is not stopped.", quoted(cx))));
    };
    if let Some(version) = history.version_to_resume() {
        let body =
            json!({ "JobVersion": version, "EnforcePriorVersion": current.version, "Start": true });
        cx.api.call(cx.at(v1::revert_job).body(&body)).await?;
    } else {
        let call = cx.at(v1::job_submission).with("version", &current.version.to_string());
        let submission = cx.api.optional(call.json()).await?;
        cx.api
            .call(cx.at(v1::update_job).body(&history.start_request(submission.as_ref())))
            .await?;
    }
    Ok(Outcome::done(format!("Starting {}.", quoted(cx))))
}

/// Restarts the running tasks of all allocations in place, without waiting between them.
pub(super) async fn restart(cx: &Context) -> Result<Outcome> {
    let mut allocs = cx.api.call(cx.at(v1::job_allocs).with("task_states", "false")).await?;
    allocs.retain(|alloc| alloc.is_active() && alloc.is_running());
    let total = allocs.len();
    if total == 0 {
        return Err(UiError::invalid(format!("{} has no running allocation.", quoted(cx))));
    }
    if total > MAX_RESTARTS {
        let text = format!("The job has {total} allocations, and the limit is {MAX_RESTARTS}.");
        return Err(
            UiError::invalid(text).hint("Restart them in batches with “stead job restart”.")
        );
    }
    let mut requests = Vec::new();
    for alloc in &allocs {
        requests.push(Box::pin(restart_one(cx, &alloc.id)));
    }
    let results = futures::stream::iter(requests).buffer_unordered(MAX_CONCURRENT_RESTARTS);
    let results: Vec<Result<Value>> = results.collect().await;
    let restarted = results.iter().filter(|result| result.is_ok()).count();
    match results.into_iter().find_map(Result::err) {
        None => Ok(Outcome::done(format!("Restarting {}.", format::count(total, "allocation")))),
        Some(error) if restarted == 0 => Err(error),
        Some(error) => {
            Err(error.hint(format!("{restarted} of {total} allocations were restarted.")))
        }
    }
}

async fn restart_one(cx: &Context, id: &str) -> Result<Value> {
    let body = json!({});
    let response = tokio::time::timeout(
        RESTART_TIMEOUT,
        cx.api.call(v1::restart_alloc(id).body(&body).json()),
    )
    .await;
    response.unwrap_or_else(|_| {
        let id = format::short_id(id);
        Err(UiError::internal(format!("The node of allocation {id} did not respond.")))
    })
}

/// Replaces the failed allocations now.
pub(super) async fn retry(cx: &Context) -> Result<Outcome> {
    let specification = cx.api.call(cx.at(v1::job).json()).await?;
    let job: Job = api::decode(specification.clone())?;
    if job.kind == "batch" {
        let body = json!({ "JobID": job.id, "EvalOptions": { "ForceReschedule": true } });
        cx.api.call(cx.at(v1::evaluate_job).body(&body)).await?;
    } else {
        // Only a registration also replaces a failed deployment. It creates no version.
        let index = job.job_modify_index;
        let body = json!({ "Job": specification, "EnforceIndex": true, "JobModifyIndex": index });
        cx.api.call(cx.at(v1::update_job).body(&body)).await?;
    }
    Ok(Outcome::done(format!("Trying {} again.", quoted(cx))))
}

/// Starts a run of a periodic job outside its schedule.
pub(super) async fn launch(cx: &Context) -> Result<Outcome> {
    cx.api.call(cx.at(v1::force_launch)).await?;
    Ok(Outcome::done(format!("Started a run of {}.", quoted(cx))))
}
