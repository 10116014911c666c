//! Runs the queries of a policy's checks.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use http::Method;
use stead_feature::Context;
use stead_feature::calls::read_json;
use stead_http::Body;
use stead_model::{Allocation, ClientStatus, Node, Timestamp};
use stead_state::State;
use stead_view::AllocStats;

use crate::decision::Reading;
use crate::feature::Autoscaler;
use crate::metrics;
use crate::policy::{Check, Policy, Query, Resource, UsageQuery};
use crate::target::Pool;

const QUERY_TIMEOUT: Duration = Duration::from_secs(15);
/// Maximum number of concurrent requests to nodes, per query.
const MAX_REQUESTS: usize = 16;

/// Returns one reading per check. Checks with the same query get the same values.
pub(crate) async fn read(
    autoscaler: &Autoscaler,
    state: &State,
    policy: &Policy,
    now: Timestamp,
) -> Vec<Reading> {
    let (mut queries, mut requests) = (Vec::new(), Vec::new());
    for check in &policy.checks {
        if let Some(query) = &check.query
            && check.is_scheduled(now)
            && !queries.contains(&query)
        {
            queries.push(query);
            requests.push(tokio::time::timeout(QUERY_TIMEOUT, run(autoscaler, state, query, now)));
        }
    }
    let results = join_all(requests).await;
    let reading = |check: &Check| {
        let index = queries.iter().position(|query| Some(*query) == check.query.as_ref());
        match index.map(|index| &results[index]) {
            _ if !check.is_scheduled(now) => Reading::Skipped,
            _ if check.query.as_ref().is_some_and(|it| sleeps(state, it)) => Reading::Skipped,
            None => Reading::Values(Vec::new()),
            Some(Ok(Ok(values))) => Reading::Values(values.clone()),
            Some(Ok(Err(error))) => Reading::Failed(error.clone()),
            Some(Err(_)) => Reading::Failed("the query timed out".to_owned()),
        }
    };
    policy.checks.iter().map(reading).collect()
}

/// Whether the query measures a sleeping group. A count of 0 would leave nothing to wake.
fn sleeps(state: &State, query: &Query) -> bool {
    let Query::Usage(query) = query else { return false };
    let mut allocs = state.allocs_by_job_non_terminal(&query.of.job);
    allocs.any(|it| it.task_group == query.of.group && stead_model::sleep::is_sleeping(it))
}

async fn run(
    autoscaler: &Autoscaler,
    state: &State,
    query: &Query,
    now: Timestamp,
) -> Result<Vec<f64>, String> {
    match query {
        Query::Usage(query) => Ok(vec![usage(&autoscaler.cx, state, query).await?]),
        Query::Allocated(pool, resource) => Ok(vec![allocated(state, pool, *resource)?]),
        Query::Prometheus(query) => match autoscaler.prometheus.get(&query.source) {
            Some(prometheus) => prometheus.query(query, now).await,
            None => Err("the source is not configured".to_owned()),
        },
    }
}

/// Fails if any allocation cannot be measured, because a partial sum would lower the count.
async fn usage(cx: &Context, state: &State, query: &UsageQuery) -> Result<f64, String> {
    let mut requests = Vec::new();
    for alloc in state.allocs_by_job_non_terminal(&query.of.job) {
        if alloc.task_group == query.of.group && alloc.client_status == ClientStatus::Running {
            requests.push(measure(cx, state, query, alloc));
        }
    }
    let values: Vec<Option<f64>> =
        stream::iter(requests).buffer_unordered(MAX_REQUESTS).try_collect().await?;
    let values: Vec<f64> = values.into_iter().flatten().collect();
    let value = metrics::aggregate(query.aggregate, &values);
    value.ok_or_else(|| "the group has no running allocation to measure".to_owned())
}

async fn measure(
    cx: &Context,
    state: &State,
    query: &UsageQuery,
    alloc: &Allocation,
) -> Result<Option<f64>, String> {
    let failed = |cause: &str| format!("failed to read the usage of {}: {cause}", alloc.name);
    let node = state.node(&alloc.node_id).ok_or_else(|| failed("its node does not exist"))?;
    let path = format!("client/allocation/{}/stats", alloc.id.as_str());
    let body = cx.call_node(node, Method::GET, &path, Body::empty()).await;
    let json = read_json(body.map_err(|error| failed(&error.text))?).await;
    let stats: AllocStats = stead_api::decode::from_value(json.map_err(|it| failed(&it.text))?)
        .map_err(|error| failed(&error.to_string()))?;
    Ok(metrics::of_allocation(query, alloc, &stats))
}

/// Counts the nodes that accept allocations.
fn allocated(state: &State, pool: &Pool, resource: Resource) -> Result<f64, String> {
    let nodes: Vec<&Node> =
        state.nodes().map(Arc::as_ref).filter(|it| it.is_ready() && pool.contains(it)).collect();
    let allocs = nodes.iter().flat_map(|node| state.allocs_by_node_non_terminal(&node.id));
    metrics::allocated(resource, nodes.iter().copied(), allocs.map(Arc::as_ref)).ok_or_else(|| {
        "no ready node has the `node_class`, `node_pool` and `datacenter` of the query; hint: set \
         `min` to 1 or more"
            .to_owned()
    })
}
