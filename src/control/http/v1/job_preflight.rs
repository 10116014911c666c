//! Warns at submission about jobs that cannot work, and keeps such a job from replacing a version
//! that does.
//!
//! A warning must not reveal more than its caller could learn anyway. Checks against the nodes
//! therefore need the permission to plan the job, and checks of their hosts the permission to run
//! it. A node also reports only on paths that its configuration lets jobs mount.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::http::Request;
use stead_api::admission::{self, Warnings};
use stead_model::acl::{Capability, Permission};
use stead_model::{ClientStatus, Job, Node, NodeId, NodeStatus, TaskGroup, docker_socket, project};
use stead_sys::sort::CollectMap as _;
use stead_sys::tasks::blocking;
use tokio::sync::Semaphore;

use crate::context::Context;
use crate::error::HttpError;
use crate::forwarder::Destination;
use crate::preflight::{HostCheck, HostResource};
use crate::query::Query;
use crate::response::{self, HandlerResult};

/// Maximum number of host checks per job.
const MAX_HOST_CHECKS: usize = 64;
/// Maximum number of nodes queried per job.
const MAX_QUERIED_NODES: usize = 16;
/// Time that a node has to respond. Without a response, its resources are assumed to exist.
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);

/// Limits the threads that an unresponsive network file system can block.
static HOST_LOOKUPS: Semaphore = Semaphore::const_new(2);

/// Adds the warnings for an admitted job. `may_mount` is whether the caller may mount its volumes.
pub(crate) async fn add_warnings(
    cx: &Context,
    query: &Query,
    job: &Job,
    may_mount: bool,
    warnings: &mut Warnings,
) {
    let allows =
        |any: &[Capability]| may_mount && query.allows(Permission::In(&job.namespace, any));
    let may_run = allows(&[Capability::SubmitJob, Capability::RegisterJob]);
    let state = cx.state().ok().filter(|_| may_run || allows(&[Capability::PlanJob]));
    let mut found = cx.facts.preflight(job, state.as_deref());
    drop(state);
    found.host_checks.truncate(if may_run { MAX_HOST_CHECKS } else { 0 });
    for warning in found.warnings.into_iter().chain(host_warnings(cx, job, found.host_checks).await)
    {
        warnings.ours.push(warning);
    }
}

/// Queries the nodes, and returns the warnings of the checks that fail on all their nodes. A
/// project also gets one if a node has a real socket of Docker at a path that it mounts.
async fn host_warnings(cx: &Context, job: &Job, checks: Vec<HostCheck>) -> Vec<String> {
    let mut queries: BTreeMap<&NodeId, (&Arc<Node>, Vec<HostResource>)> = BTreeMap::new();
    for check in &checks {
        for node in &check.nodes {
            queries
                .entry(&node.id)
                .or_insert_with(|| (node, Vec::new()))
                .1
                .push(check.resource.clone());
        }
    }
    let mut responses = Vec::new();
    for (node, resources) in queries.into_values().take(MAX_QUERIED_NODES) {
        let node = Arc::clone(node);
        responses.push(async move {
            let lacking = tokio::time::timeout(QUERY_TIMEOUT, query_node(cx, &node, resources));
            Some((node.id.clone(), lacking.await.ok()??))
        });
    }
    let lacking: BTreeMap<NodeId, Vec<HostResource>> =
        futures::future::join_all(responses).await.into_iter().flatten().collect_map();
    let mut warnings = Vec::new();
    for HostCheck { nodes, resource, warning } in checks {
        let lacks = |node: &Node| lacking.get(&node.id).map(|all| all.contains(&resource));
        let warning = match (nodes.iter().find(|node| lacks(node) != Some(true)), &resource) {
            (None, _) if !nodes.is_empty() => warning,
            (Some(node), HostResource::File(path))
                if docker_socket::is_socket_path(path) && project::is_project(job) =>
            {
                let has = if lacks(node).is_some() { "has" } else { "may have" };
                format!(
                    "node {:?} {has} a real socket at {path:?}: a service that is allowed to mount \
                     it controls the host, even with `:ro`; hint: to show it stead's containers \
                     instead, set `x-stead-docker-socket: read-only` in the service",
                    node.name
                )
            }
            _ => continue,
        };
        if !warnings.contains(&warning) {
            warnings.push(warning);
        }
    }
    warnings
}

/// Returns those of `resources` that the node lacks, or `None` if that is unknown.
async fn query_node(
    cx: &Context,
    node: &Arc<Node>,
    resources: Vec<HostResource>,
) -> Option<Vec<HostResource>> {
    if cx.local.as_ref().is_some_and(|own| own.is(&node.id)) {
        return lacking_here(cx, resources).await;
    }
    if node.status != NodeStatus::Ready {
        return None;
    }
    let body = serde_json::to_vec(&resources).ok()?;
    let limit = 2 * body.len();
    let request = Request::put("/v1/client/preflight").body(Body::from(body)).ok()?;
    let response = cx.forward(Destination::Node(Arc::clone(node)), request).await.ok()?;
    let body = axum::body::to_bytes(response.into_body(), limit).await.ok()?;
    stead_sys::json::from_slice(&body).ok()
}

async fn lacking_here(cx: &Context, mut resources: Vec<HostResource>) -> Option<Vec<HostResource>> {
    let (permit, facts) = (HOST_LOOKUPS.acquire().await.ok()?, Arc::clone(&cx.facts));
    let looked_up = blocking(move || {
        resources.truncate(MAX_HOST_CHECKS);
        resources.retain(|resource| facts.lacks(resource));
        drop(permit);
        Ok(resources)
    });
    looked_up.await.ok()
}

/// `PUT /v1/client/preflight`: returns those of the listed resources that this node lacks.
pub(crate) async fn lacking(cx: &Context, query: &Query, body: &Bytes) -> HandlerResult {
    super::client::check_node(cx, query)?;
    cx.local()?;
    let resources = stead_sys::json::from_slice(body)
        .map_err(|error| HttpError::bad_request(format!("invalid list of resources: {error}")))?;
    let lacking = tokio::time::timeout(QUERY_TIMEOUT, lacking_here(cx, resources)).await;
    response::plain(query, &lacking.ok().flatten().unwrap_or_default())
}

/// Fails if registering `job` would stop a working group in favour of one that no node can start,
/// or whose checks cannot run. A job that replaces nothing is accepted with a warning.
pub(crate) fn protect_running_version(cx: &Context, job: &Job) -> Result<(), HttpError> {
    let (state, key) = (cx.state()?, job.key());
    let Some(old) = state.job(&key).filter(|old| !old.stop && !job.stop) else { return Ok(()) };
    let works = |group: &&TaskGroup| {
        let mut allocs = state.allocs_by_job_non_terminal(&key);
        let is_running = allocs.any(|alloc| {
            alloc.task_group == group.name && alloc.client_status == ClientStatus::Running
        });
        is_running || (old.is_parent() && start_errors(cx, group).is_empty())
    };
    for group in job.task_groups.iter().filter(|group| group.count > 0) {
        // A group that the new version lacks may have been renamed to this one.
        let is_replaced =
            |old: &&TaskGroup| old.name == group.name || job.group(&old.name).is_none();
        let errors = start_errors(cx, group);
        let mut replaced = old.task_groups.iter().filter(is_replaced).filter(works);
        if let Some(error) = replaced.find_map(|old| regression(cx, old, group, &errors)) {
            return Err(HttpError::bad_request(format!(
                "version {} of the job was not replaced, because {error}; hint: correct the job, \
                 or stop it first to submit it anyway",
                old.version
            )));
        }
    }
    Ok(())
}

/// Returns the reasons why tasks of `group` start on no node.
fn start_errors(cx: &Context, group: &TaskGroup) -> Vec<String> {
    let mut found = Vec::new();
    // Admission generates the Connect tasks.
    for task in group.tasks.iter().filter(|task| !task.kind.starts_with("connect-")) {
        let errors = cx.facts.start_errors(task).into_iter();
        let errors = errors.chain(admission::start_errors(group, task));
        found.extend(errors.map(|error| format!("task {:?} cannot start: {error}", task.name)));
    }
    found
}

/// Returns a fault that `new`, whose start errors are `errors`, has and `old` lacks. A fault that
/// the working version has too, such as one in a `poststop` task, does not prevent an update.
fn regression(cx: &Context, old: &TaskGroup, new: &TaskGroup, errors: &[String]) -> Option<String> {
    let known = if errors.is_empty() { Vec::new() } else { start_errors(cx, old) };
    if let Some(error) = errors.iter().find(|error| !known.contains(error)) {
        return Some(error.clone());
    }
    let service = admission::service_with_lost_checks(old, new)?;
    Some(format!(
        "port {:?} of service {:?} is not in the group's `network`, so its checks would not run \
         and a deployment could not detect a broken version",
        service.port_label, service.name
    ))
}
