//! Plans a job, and answers the lookups of its dry runs.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use http::Method;
use stead_api::admission::{self, AdmissionContext};
use stead_client::dry_run::{Arrival, Found, Lookup, Report, Request};
use stead_client::upstream::{TaskIdentity, WatchQuery};
use stead_cluster::rpc::{consul_endpoint, watch_endpoint};
use stead_feature::calls::{json_body, read_json};
use stead_feature::{Context, fail};
use stead_http::node_api::NodeApiResult;
use stead_model::{AllocMetric, Allocation, Job};
use stead_server::Server;
use stead_sys::error::{self, ErrorKind};
use stead_sys::sort::CollectMap as _;

use super::StartCheck;

/// Time for the dry runs of one job.
const TIMEOUT: Duration = Duration::from_secs(25);
/// Maximum depth of lookups that depend on the results of others.
const MAX_ROUNDS: usize = 16;
/// Maximum number of lookups of a task, as for a running one.
const MAX_LOOKUPS: usize = 1000;
/// Maximum size of their results, which must fit into a request.
const MAX_FOUND_BYTES: usize = 8 << 20;

/// The plan checks that the namespace and the node pool exist.
pub(super) fn admit(
    StartCheck(cx, limits): &StartCheck,
    json: serde_json::Value,
) -> NodeApiResult<Job> {
    let (job, dropped) = stead_api::job::Job::decode(json)
        .map_err(|cause| fail(ErrorKind::Invalid, cause.to_string()))?;
    let (limits, region) = (*limits, cx.config.region.clone());
    let mut context = AdmissionContext { limits, region, ..AdmissionContext::default() };
    context.namespaces.extend(job.namespace.clone());
    context.node_pools.extend(job.node_pool.clone());
    let admitted = admission::admit(job, &dropped, &context);
    admitted.map(|(job, _)| job).map_err(|cause| fail(ErrorKind::Invalid, cause.to_string()))
}

pub(super) async fn check(cx: &Context, job: Job) -> NodeApiResult<Report> {
    let mut report = Report::default();

    let parameters = job.parameterized_job.as_ref();
    let has_parameters = parameters.is_some_and(|it| !it.meta_required.is_empty());
    let allocs = place(cx.server()?, job, &mut report);
    let mut run = dry_run(cx, &allocs, None, has_parameters).await?;
    run.problems.extend(report.problems);
    run.unverified.extend(report.unverified);
    Ok(run)
}

/// Examines each task of `allocs` on its node. `has_parameters` is true if the tasks lack the
/// metadata of a dispatch. With an `arrival`, a node that does not respond is an error.
#[doc(hidden)]
pub async fn dry_run(
    cx: &Context,
    allocs: &[Arc<Allocation>],
    arrival: Option<&Arrival>,
    has_parameters: bool,
) -> NodeApiResult<Report> {
    let mut report = Report::default();
    let deadline = tokio::time::Instant::now() + TIMEOUT;
    for alloc in allocs {
        let Some(group) = alloc.group() else { continue };
        for task in &group.tasks {
            if task.is_built_in() {
                continue;
            }
            let run = tokio::time::timeout_at(
                deadline,
                Box::pin(run_task(cx, alloc, &task.name, arrival)),
            )
            .await;
            let run = run.map_err(|_| fail(ErrorKind::Unavailable, "the dry run timed out"))?;
            if arrival.is_some() && run.as_ref().is_err_and(|it| it.kind == ErrorKind::Unavailable)
            {
                return run;
            }
            let named =
                |text: String| format!("group {:?}, task {:?}: {text}", group.name, task.name);
            let mut run = run.unwrap_or_else(|cause| {
                let mut failed = Report::default();
                failed.unverified.insert(format!("its dry run failed: {}", cause.text));
                failed
            });
            if has_parameters {
                let problems = std::mem::take(&mut run.problems).into_iter();
                run.unverified
                    .extend(problems.map(|it| format!("without a dispatch's metadata, {it}")));
            }
            report.problems.extend(run.problems.into_iter().map(named));
            report.warnings.extend(run.warnings.into_iter().map(named));
            report.unverified.extend(run.unverified.into_iter().map(named));
        }
    }
    Ok(report)
}

/// Returns the allocations that `job` would have once it is launched and fully deployed.
fn place(server: &Server, mut job: Job, report: &mut Report) -> Vec<Arc<Allocation>> {
    if job.is_parent() {
        // A launch has its own ID, and the permissions of its parent.
        job.parent_id.clone_from(&job.id);
        job.id.push_str("/dispatch-check");
    }
    (job.stop, job.periodic, job.parameterized_job) = (false, None, None);
    job.update.max_parallel = 0;
    for group in &mut job.task_groups {
        group.update = None;
    }
    let (plan, placed) = match server.plan_with_allocs(job) {
        Ok(planned) => planned,
        Err(cause) => {
            report.problems.insert(error::chain(&cause));
            return Vec::new();
        }
    };
    let (state, key, mut all) = (server.state(), plan.after.key(), Vec::new());
    for group in &plan.after.task_groups {
        let name = &group.name;
        if let Some(metric) = plan.failed.get(name) {
            report.problems.insert(format!("group {name:?} cannot be placed: {}", reasons(metric)));
        }
        let is_wanted = |it: &&Allocation| it.task_group == *name && !it.is_server_terminal();
        let mut allocs: Vec<&Allocation> = placed.iter().filter(is_wanted).collect();
        if allocs.is_empty() && group.count > 0 && !plan.failed.contains_key(name) {
            // The job is registered as it is.
            let existing = state.allocs_by_job(&key).map(|it| &**it).filter(is_wanted);
            let distinct: BTreeMap<_, _> =
                existing.map(|it| ((&it.name, &it.node_id), it)).collect_map();
            allocs.extend(distinct.into_values());
        }
        if allocs.is_empty() && !plan.failed.contains_key(name) {
            report.unverified.insert(format!("group {name:?} would get no allocation"));
        }
        let with_job =
            |it: &Allocation| Allocation { job: Some(Arc::clone(&plan.after)), ..it.clone() };
        all.extend(allocs.into_iter().map(with_job).map(Arc::new));
    }
    all
}

fn reasons(metric: &AllocMetric) -> String {
    let exhausted = metric.dimension_exhausted.keys().map(|it| format!("exhausted: {it}"));
    let all: Vec<_> = metric.constraint_filtered.keys().cloned().chain(exhausted).collect();
    if all.is_empty() { "no node is ready and eligible".to_owned() } else { all.join(", ") }
}

/// Repeats the dry run of a task until its node needs no more data.
async fn run_task(
    cx: &Context,
    alloc: &Arc<Allocation>,
    task: &str,
    arrival: Option<&Arrival>,
) -> NodeApiResult<Report> {
    let server = cx.server()?;
    let node = server.state().node(&alloc.node_id).cloned();
    let node = node.ok_or_else(|| fail(ErrorKind::NotFound, "node not found"))?;
    let (mut request, mut bytes) = (Request::default(), 0);
    (request.alloc, request.task) = (Arc::clone(alloc), task.to_owned());
    request.arrival = arrival.cloned();
    'rounds: for _ in 0..MAX_ROUNDS {
        let body =
            cx.call_node(&node, Method::PUT, "client/start-check", json_body(&request)).await?;
        let report: Report = read_json(body).await?;
        if arrival.is_some() && !report.has_arrival {
            return Err(fail(ErrorKind::Invalid, "the node's agent is too old"));
        }
        if report.lookups.is_empty() {
            return Ok(report);
        }
        for lookup in report.lookups {
            let found = look_up(server, alloc, task, &lookup).await;
            bytes += serde_json::to_vec(&found).map_or(0, |json| json.len());
            if request.found.len() == MAX_LOOKUPS || bytes > MAX_FOUND_BYTES {
                break 'rounds;
            }
            request.found.push((lookup, found));
        }
    }
    Err(fail(ErrorKind::Invalid, "its templates read too much data for a check"))
}

/// Runs a query with the permissions of the task, whichever task the node names.
async fn look_up(server: &Server, alloc: &Arc<Allocation>, task: &str, lookup: &Lookup) -> Found {
    let result = match lookup {
        Lookup::Native(query) if !matches!(query, WatchQuery::Identity { .. }) => {
            let caller =
                |by: &TaskIdentity| Ok(server.planned_workload(alloc, task, by.is_from_job));
            let result = watch_endpoint::watch_as(server, &alloc.node_id, query, 0, caller).await;
            result.map(|(_, found)| Found::Native(Box::new(found)))
        }
        Lookup::Consul(request) => {
            let result = consul_endpoint::read(server, &alloc.node_id, request, 0).await;
            result.map(|(_, found)| Found::Consul(Box::new(found)))
        }
        Lookup::Vault(query, is_from_job) => {
            server.planned_vault_read(alloc, task, query, *is_from_job).map(Found::Vault)
        }
        Lookup::Native(_) => Ok(Found::Refused("a dry run cannot make this query".to_owned())),
    };
    result.unwrap_or_else(|cause| Found::Refused(error::chain(&cause)))
}
