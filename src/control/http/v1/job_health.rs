//! `GET /v1/jobs/health`, which Nomad lacks: the evidence for each job's health in one response.
//!
//! The route reports facts and leaves the verdict to the caller. Every part of a row is bounded, so
//! the response grows only with the number of jobs.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::{Map, Value, json};
use stead_model::allocation::{ClientStatus, TaskPhase, TaskState};
use stead_model::deployment::DeploymentStatus;
use stead_model::evaluation::{EvalStatus, SET_ASIDE_PREFIX};
use stead_model::job::JobStatus;
use stead_model::reason::EventReason;
use stead_model::service::CheckStatus;
use stead_model::{Allocation, Evaluation, Job, JobType, Nanos, Timestamp, container, job_alias};
use stead_state::{State, Table, Topic};
use stead_sys::clock;
use stead_sys::sort::{CollectMap as _, Order as _};

use super::view;
use crate::blocking_query;
use crate::context::Context;
use crate::query::Query;
use crate::response::HandlerResult;

/// Maximum number of suspect allocations per job.
const MAX_SUSPECTS: usize = 4;
/// Time for which a restart makes a running allocation a suspect.
const RESTART_WINDOW: Nanos = Nanos::from_secs(3_600);
/// Maximum number of the newest runs of a periodic or parameterized job.
const MAX_RUNS: usize = 10;
/// Maximum number of a job's nodes, sample allocations, links and groups with placement failures.
const MAX_ITEMS: usize = 8;
const MAX_TAGS: usize = 32;
const MAX_TEXT_CHARS: usize = 1_024;

/// Lists the jobs without a parent, the job `id`, or the children of the job `parent`.
pub(crate) async fn list(cx: &Context, query: &Query) -> HandlerResult {
    let is_named = |id: &str, name: &str| {
        id == name || job_alias::alias(id.as_bytes()).is_some_and(|alias| alias == name)
    };
    let is_match = |job: &&Arc<Job>| {
        let is_requested = match query.non_empty("id") {
            Some(id) => is_named(&job.id, id),
            None => is_named(&job.parent_id, query.text("parent")),
        };
        is_requested && query.includes_namespace(&job.namespace)
    };
    let tables = [Table::Jobs, Table::Allocs, Table::Deployments, Table::Evals];
    let find = |state: &State| {
        let key = |job: &Job| format!("{}.{}", job.namespace, job.id);
        let rows = state.jobs().filter(is_match).map(|job| (key(job), Arc::clone(job)));
        (state.tables_index(&tables), rows.collect())
    };
    let filter_view = |job: &Arc<Job>| view::value(&super::redaction::job(query, job));
    let render = |state: &State, job: Arc<Job>| row(state, &job, Timestamp(clock::unix_nanos()));
    blocking_query::typed_rows(cx, query, &tables.map(Topic::Table), find, filter_view, render)
        .await
}

fn row(state: &State, job: &Job, now: Timestamp) -> Value {
    let mut row = run(state, job, now);
    row["Image"] = json!(image(job).map(shorten));
    if let Some(ui) = &job.ui {
        let links = ui.links.iter().filter(|link| link.url.len() <= MAX_TEXT_CHARS);
        let links = links.map(|link| json!({ "Label": shorten(&link.label), "Url": link.url }));
        row["Links"] = links.take(MAX_ITEMS).collect();
        row["Description"] = json!(shorten(&ui.description));
    }
    if job.is_parent() {
        let key = job.key();
        let mut runs: Vec<_> = state.children(&key).collect();
        runs.order_by_key(|run| Reverse(run.create_index));
        row["Runs"] = runs.iter().take(MAX_RUNS).map(|child| run(state, child, now)).collect();
        row["ActiveRuns"] = json!(runs.iter().filter(|run| run.status != JobStatus::Dead).count());
        row["LastLaunch"] = json!(state.last_launch(&key).0.max(0));
        row["Periodic"] = view::value(&job.periodic);
        row["Parameterized"] = json!(job.is_parameterized());
    }
    row
}

/// Returns the part of a row that a parent's runs have too.
fn run(state: &State, job: &Job, now: Timestamp) -> Value {
    let key = job.key();
    // Others belong to a purged job with the same ID.
    let is_own = |alloc: &&Allocation| {
        alloc.job.as_ref().is_some_and(|own| own.create_index == job.create_index)
    };
    let allocs: Vec<&Allocation> =
        state.allocs_by_job(&key).map(Arc::as_ref).filter(is_own).collect();
    let current: Vec<&Allocation> =
        allocs.iter().copied().filter(|alloc| is_current(alloc, job)).collect();
    let mut counts = BTreeMap::<&str, usize>::new();
    for alloc in &current {
        *counts.entry(status(alloc)).or_default() += 1;
        if status(alloc) == "running" && stead_model::sleep::is_sleeping(alloc) {
            *counts.entry(stead_model::sleep::SLEEPING).or_default() += 1;
        }
    }
    let nodes: BTreeSet<_> = current.iter().map(|alloc| &alloc.node_id).collect();
    let running = current.iter().filter(|alloc| alloc.client_status == ClientStatus::Running);
    let samples: BTreeMap<_, _> = running.map(|alloc| (&alloc.task_group, *alloc)).collect_map();
    let samples: Vec<&Allocation> = samples.into_values().take(MAX_ITEMS).collect();
    let mut row = json!({
        "ID": job.id,
        "Namespace": job.namespace,
        "ParentID": job.parent_id,
        "Type": job.kind,
        "Status": job.status,
        "Stop": job.stop,
        "Version": job.version,
        "SubmitTime": job.submit_time,
        "CreateIndex": job.create_index,
        "ChangeTime": allocs.iter().map(|alloc| alloc.modify_time.0).max(),
        "Desired": job.task_groups.iter().map(|group| group.count).fold(0, i64::saturating_add),
        "Counts": counts,
        "Outdated": current.iter().filter(|alloc| alloc.version() != job.version).count(),
        "NodeIDs": nodes.into_iter().take(MAX_ITEMS).collect::<Vec<_>>(),
        "SampleAllocIDs": samples.iter().map(|alloc| &alloc.id).collect::<Vec<_>>(),
        "RouterTags": router_tags(job, &samples),
    });
    if !job.stop {
        row["Suspects"] = suspects(state, job, &allocs, now);
        row["Deployment"] = deployment(state, job);
        add_scheduling(&mut row, state, job);
    }
    row
}

/// Returns the client status, or the state of containers that do not run in a live allocation.
fn status(alloc: &Allocation) -> &'static str {
    let is_kept =
        alloc.client_status == ClientStatus::Running && container::keeps_containers(alloc);
    match container::summary(&alloc.task_states).filter(|_| is_kept) {
        None => alloc.client_status.as_str(),
        Some("exited") => "complete",
        Some("failed") => "failed",
        Some(_) => "stopped",
    }
}

/// Whether the allocation fills one of the job's places, or was the last to do so.
fn is_current(alloc: &Allocation, job: &Job) -> bool {
    let is_lost_run = alloc.client_status == ClientStatus::Lost
        && matches!(job.kind, JobType::Batch | JobType::Sysbatch);
    alloc.next_allocation.is_empty()
        && (is_lost_run || !alloc.is_server_terminal())
        && (!alloc.is_client_terminal() || alloc.version() == job.version)
}

/// Returns the image of the leader or first main task, or its command if it has no image.
fn image(job: &Job) -> Option<&str> {
    let tasks = job.task_groups.iter().flat_map(|group| &group.tasks);
    let task = tasks.min_by_key(|task| (!task.leader, !task.is_main(), task.name != job.name))?;
    let config = task.config.as_ref()?;
    stead_model::task::program_keys().find_map(|key| config.get(key))?.as_str()
}

/// Returns Traefik's router tags: interpolated if the services are registered, else as submitted.
fn router_tags<'a>(job: &'a Job, samples: &[&'a Allocation]) -> Vec<&'a String> {
    let select = |tags: &mut dyn Iterator<Item = &'a String>| -> Vec<&'a String> {
        let is_router = |tag: &&String| tag.starts_with("traefik.http.routers.");
        tags.filter(is_router).filter(|tag| tag.len() <= MAX_TEXT_CHARS).take(MAX_TAGS).collect()
    };
    let services = samples.iter().copied().flat_map(|alloc| &alloc.services);
    let registered = select(&mut services.flat_map(|service| &service.tags));
    if !registered.is_empty() {
        return registered;
    }
    let services = job.task_groups.iter().flat_map(|group| {
        group.services.iter().chain(group.tasks.iter().flat_map(|task| &task.services))
    });
    select(&mut services.flat_map(|service| &service.tags))
}

/// Returns the allocations that may explain a problem: current ones, then the last failed one.
fn suspects(state: &State, job: &Job, allocs: &[&Allocation], now: Timestamp) -> Value {
    let is_failing = |alloc: &Allocation| {
        alloc.services.iter().any(|service| service.status == CheckStatus::Failure)
    };
    let has_failed = |alloc: &Allocation| {
        status(alloc) == "failed"
            || alloc.deployment_status.as_ref().is_some_and(|status| status.healthy == Some(false))
    };
    let is_unsettled = |task: &TaskState| {
        let reason = task.events.last().and_then(|event| EventReason::of(&event.display_message));
        (task.restarts > 0 || matches!(reason, Some(EventReason::Missing(_))))
            && task.paused.is_empty()
            && (task.state == TaskPhase::Pending || task.last_restart.plus(RESTART_WINDOW) > now)
    };
    let is_suspect = |alloc: &Allocation| match alloc.client_status {
        ClientStatus::Complete => false,
        ClientStatus::Running if container::has_failed(alloc) => true,
        ClientStatus::Running => is_failing(alloc) || alloc.task_states.values().any(is_unsettled),
        ClientStatus::Pending
        | ClientStatus::Failed
        | ClientStatus::Lost
        | ClientStatus::Unknown => true,
    };
    let (mut current, replaced): (Vec<&Allocation>, Vec<&Allocation>) =
        allocs.iter().copied().partition(|alloc| is_current(alloc, job));
    current.retain(|alloc| is_suspect(alloc));
    current
        .order_by_key(|alloc| Reverse((has_failed(alloc), is_failing(alloc), alloc.modify_index)));
    current.truncate(MAX_SUSPECTS - 1);
    let last_failed =
        replaced.into_iter().filter(|alloc| has_failed(alloc)).max_by_key(|it| it.create_index);
    current.into_iter().chain(last_failed).map(|alloc| suspect(state, job, alloc)).collect()
}

fn suspect(state: &State, job: &Job, alloc: &Allocation) -> Value {
    let failing = alloc.services.iter().filter(|service| service.status == CheckStatus::Failure);
    let key = job.key();
    let is_retry =
        |it: &&Arc<Evaluation>| job.kind == JobType::System && it.status == EvalStatus::Pending;
    let followup =
        state.eval(&alloc.followup_eval_id).or_else(|| state.evals_by_job(&key).find(is_retry));
    let tasks = alloc.task_states.iter().map(|(name, task)| (name.clone(), task_view(task)));
    json!({
        "Current": is_current(alloc, job),
        "FailingServices": failing.map(|service| &service.name).take(MAX_ITEMS).collect::<Vec<_>>(),
        "RescheduleTime": followup.map(|eval| eval.wait_until.0.max(0)),
        "Alloc": {
            "ID": alloc.id,
            "NodeID": alloc.node_id,
            "NodeName": alloc.node_name,
            "TaskGroup": alloc.task_group,
            "JobVersion": alloc.version(),
            "ClientStatus": if container::has_failed(alloc) { ClientStatus::Failed } else { alloc.client_status },
            "DeploymentStatus": alloc.deployment_status,
            "ModifyTime": alloc.modify_time,
            "TaskStates": tasks.collect::<Map<_, _>>(),
        },
    })
}

fn task_view(task: &TaskState) -> Value {
    let events = task.events.iter().map(|event| {
        json!({
            "Type": event.kind,
            "Time": event.time,
            "DisplayMessage": shorten(&event.display_message),
            "ExitCode": event.details.get("exit_code").and_then(|code| code.parse::<i64>().ok()),
            "Details": {
                "oom_killed": event.details.get("oom_killed"),
                "signal": event.details.get("signal"),
                "restart_reason": event.details.get("restart_reason").map(|it| shorten(it)),
            },
        })
    });
    json!({ "State": task.state, "Restarts": task.restarts, "Events": events.collect::<Value>() })
}

/// Returns the deployment that failed for this version or was rolled back to it, or the active one.
fn deployment(state: &State, job: &Job) -> Value {
    let key = job.key();
    let own = state.deployments_by_job(&key).filter(|it| it.job_create_index == job.create_index);
    let mut own: Vec<_> = own.collect();
    own.order_by_key(|deployment| Reverse(deployment.create_index));
    let latest = own.first().filter(|latest| {
        latest.is_active()
            || (latest.status == DeploymentStatus::Failed && latest.job_version == job.version)
    });
    let rolled_back = own.iter().find(|deployment| {
        deployment.job_version + 1 == job.version && deployment.reason().reverted_to().is_some()
    });
    view::value(&latest.or(rolled_back))
}

/// Adds the reason why the job is set aside, or why its allocations wait for a node.
fn add_scheduling(row: &mut Value, state: &State, job: &Job) {
    let (latest, failure) = state.scheduling_evals(job);
    if let Some(eval) = latest.filter(|eval| eval.job_modify_index == job.job_modify_index)
        && let Some(cause) = eval.status_description.strip_prefix(SET_ASIDE_PREFIX)
    {
        row["SetAside"] = json!(shorten(cause));
    }
    if let Some(eval) = failure {
        let groups: BTreeMap<_, _> = eval.failed_tg_allocs.iter().take(MAX_ITEMS).collect_map();
        row["FailedTGAllocs"] = view::value(&groups);
    }
}

fn shorten(text: &str) -> &str {
    text.char_indices().nth(MAX_TEXT_CHARS).map_or(text, |(end, _)| &text[..end])
}
