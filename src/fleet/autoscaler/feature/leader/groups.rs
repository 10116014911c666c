//! The target that changes the count of a task group.

use std::collections::BTreeMap;

use http::Method;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::json;
use stead_feature::calls::json_body;
use stead_feature::{Context, Store};
use stead_model::{Allocation, ClientStatus, EvalStatus, EvalTrigger, JobType, Nanos, Timestamp};
use stead_state::{RowTable, State};
use stead_sys::text::excerpt;

use crate::feature::now;
use crate::target::{GroupTarget, TargetStatus};

stead_api_client::views! { "PascalCase"
    struct History { scaling_events: BTreeMap<String, Vec<Event>> }
    struct Event { count: Option<i64>, time: i64 }
}

/// An allocation that is pending for longer no longer delays the evaluations.
const START_TIMEOUT: Nanos = Nanos::from_secs(60);

pub(crate) fn status(
    cx: &Context,
    store: &Store,
    state: &State,
    target: &GroupTarget,
) -> Result<TargetStatus, String> {
    let (key, name) = (&target.job, &target.group);
    let Some(job) = state.job(key) else {
        let (id, namespace) = (excerpt(&key.id), excerpt(&key.namespace));
        return Err(format!("the job \"{id}\" does not exist in the namespace \"{namespace}\""));
    };
    let group =
        job.group(name).ok_or_else(|| format!("the job has no group \"{}\"", excerpt(name)))?;
    if !matches!(job.kind, JobType::Service | JobType::Batch) {
        return Err("only groups of service and batch jobs have a count".to_owned());
    }
    let is_deploying = state
        .latest_deployment(key)
        .is_some_and(|it| it.job_create_index == job.create_index && it.is_active());
    let is_scheduling = state
        .evals_by_job(key)
        .any(|it| it.status == EvalStatus::Pending && it.triggered_by == EvalTrigger::JobScaling);
    let is_starting = |alloc: &Allocation| {
        alloc.task_group == *name
            && alloc.client_status == ClientStatus::Pending
            && now().since(alloc.create_time) < START_TIMEOUT
    };
    let reasons = [
        (job.stop, "the job is stopped"),
        (job.is_parent(), "the job is periodic or parameterized, so only its instances are scaled"),
        (state.is_restoring(), "a snapshot is being restored"),
        (
            store.0.scheduler_config().reject_job_registration,
            "the scheduler configuration rejects changes of jobs",
        ),
        (is_deploying, "a deployment of the job is running"),
        (
            is_scheduling || state.allocs_by_job_non_terminal(key).any(|it| is_starting(it)),
            "allocations of the group are starting",
        ),
    ];
    let activity =
        cx.features().and_then(|all| all.activity(store, key)).map_err(|error| error.text)?;
    let reason = reasons.iter().find(|(applies, _)| *applies).map(|(_, text)| *text);
    let busy = activity.or(reason).map(str::to_owned);
    Ok(TargetStatus { count: group.count, busy, changed_at: last_scaled(state, target) })
}

/// Returns the time of the latest scaling event that has a count, or zero.
fn last_scaled(state: &State, target: &GroupTarget) -> Timestamp {
    let key = format!("{}/{}", target.job.namespace, target.job.id);
    let time = state.row(RowTable::ScalingEvents, &key).and_then(|row| {
        let History { scaling_events } = stead_api::decode::from_value(row.value.clone()).ok()?;
        Some(scaling_events.get(&target.group)?.iter().find(|it| it.count.is_some())?.time)
    });
    Timestamp(time.unwrap_or(0))
}

/// Sets the count through the API, which enforces the job's limits. Fails if the job has changed
/// since `state`.
pub(super) async fn scale(
    cx: &Context,
    state: &State,
    target: &GroupTarget,
    count: i64,
    reason: &str,
) -> Result<(), String> {
    let [id, namespace] = [&target.job.id, &target.job.namespace]
        .map(|text| utf8_percent_encode(text, NON_ALPHANUMERIC).to_string());
    let body = json_body(&json!({
        "Count": count,
        "Target": { "Group": target.group },
        "Message": format!("Autoscaler: {reason}"),
        "JobModifyIndex": state.job(&target.job).map_or(0, |job| job.job_modify_index),
    }));
    let path = format!("job/{id}/scale?namespace={namespace}");
    cx.call_api(Method::PUT, &path, body).await.map(drop).map_err(|error| error.text)
}
