//! Carries requests to other nodes through any server, and combines the nodes' responses.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::join_all;
use http::Method;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use stead_feature::calls::{json_body, read_json};
use stead_feature::{NodeMethod, ServedBy, fail};
use stead_http::node_api::{NodeApiError, NodeApiResult};
use stead_model::sleep::{self, WAKE_TIMEOUT};
use stead_model::{Job, JobKey, Node, NodeId, NodeStatus, job_meta};
use stead_state::State;
use stead_sys::error::ErrorKind;
use tokio::time::timeout;

use super::calls::{BEGIN_TIMEOUT, CALL_TIMEOUT, NodeCall, Purpose, Report, ServerCall, Verdict};
use super::policy;
use crate::feature::Ingress;

const METHOD: &str = "ingress-sleep";

/// The response to [`METHOD`]. An error of the RPC itself would make the node drop its connection.
#[derive(Serialize, Deserialize)]
enum Reply {
    Done(Value),
    Failed(String),
    NotFound(String),
    Unavailable(String),
}

pub(crate) fn method(ingress: &Arc<Ingress>) -> NodeMethod {
    let ingress = Arc::clone(ingress);
    NodeMethod::new(METHOD, ServedBy::AnyServer, move |_, _, call: ServerCall| {
        let ingress = Arc::clone(&ingress);
        async move {
            Ok(match ingress.serve_server_call(call).await {
                Ok(value) => Reply::Done(value),
                Err(NodeApiError { kind: ErrorKind::Conflict, text }) => Reply::Failed(text),
                Err(NodeApiError { kind: ErrorKind::NotFound, text }) => Reply::NotFound(text),
                Err(error) => Reply::Unavailable(error.text),
            })
        }
    })
}

fn decode<T: DeserializeOwned>(value: Value) -> NodeApiResult<T> {
    stead_sys::json::from_value(value)
        .map_err(|error| fail(ErrorKind::Internal, format!("invalid response: {error}")))
}

/// A forwarded call has the server's rights, so a node may only wake an app or read its state.
fn may_forward(call: &NodeCall, exists: impl Fn(&JobKey) -> bool) -> bool {
    match call {
        NodeCall::Lease(_) | NodeCall::State(_) => true,
        NodeCall::Wake(job, _) => exists(job),
        NodeCall::BeginWake(..) | NodeCall::Hurry(..) | NodeCall::Report { .. } => false,
    }
}

/// Returns the live nodes on which `job` may sleep.
pub(super) fn hosts(state: &State, job: &JobKey) -> Vec<Arc<Node>> {
    let allocs = state.allocs_by_job_non_terminal(job);
    let may_sleep = |job: &Job| job_meta::sleep_after(job).is_set();
    let allocs =
        allocs.filter(|it| sleep::is_sleeping(it) || it.job.as_deref().is_some_and(may_sleep));
    let ids: BTreeSet<&NodeId> = allocs.map(|alloc| &alloc.node_id).collect();
    let nodes = ids.into_iter().filter_map(|id| state.node(id));
    nodes.filter(|node| node.status != NodeStatus::Down).cloned().collect()
}

/// Returns a group of `job` that has an instance without a live node.
fn stranded_group(state: &State, job: &JobKey) -> Option<String> {
    let is_down = |id: &NodeId| state.node(id).is_none_or(|node| node.status == NodeStatus::Down);
    if let Some(alloc) = state.allocs_by_job_non_terminal(job).find(|it| is_down(&it.node_id)) {
        return Some(alloc.task_group.clone());
    }
    let mut groups = state.job_summary(job)?.summary.iter();
    groups.find(|(_, counts)| counts.queued > 0).map(|(name, _)| name.clone())
}

pub(crate) fn has_stopped_service(state: &State, job: &JobKey) -> bool {
    state.allocs_by_job_non_terminal(job).any(|alloc| {
        let mut tasks = alloc.task_states.iter();
        tasks.any(|(name, task)| stead_client::sleep::is_stopped(alloc, name, task))
    })
}

impl Ingress {
    pub(super) async fn ask_node<T: DeserializeOwned>(
        &self,
        node: &NodeId,
        call: NodeCall,
    ) -> NodeApiResult<T> {
        if self.node.as_ref().is_some_and(|own| own.node().id == *node) {
            return decode(self.serve_sleep(call).await?);
        }
        self.ask_server(ServerCall::Forward(node.clone(), call)).await
    }

    pub(super) async fn ask_server<T: DeserializeOwned>(
        &self,
        call: ServerCall,
    ) -> NodeApiResult<T> {
        if self.server.is_some() {
            return decode(Box::pin(self.serve_server_call(call)).await?);
        }
        let limit = match &call {
            ServerCall::Forward(_, call) => call.timeout(),
            ServerCall::BeginWake(..) => BEGIN_TIMEOUT,
            ServerCall::Wake(..) => WAKE_TIMEOUT + CALL_TIMEOUT,
            ServerCall::Survey(_) | ServerCall::Sleepers | ServerCall::HasStoppedService(_) => {
                CALL_TIMEOUT
            }
        } + BEGIN_TIMEOUT;
        // This limit passes before the RPC's, so that the connection is not taken for broken.
        let sent = timeout(limit, self.call_rpc::<Reply>(METHOD, &call, 2 * limit)).await;
        match sent {
            Ok(Ok(Reply::Done(value))) => decode(value),
            Ok(Ok(Reply::Failed(text))) => Err(fail(ErrorKind::Conflict, text)),
            Ok(Ok(Reply::NotFound(text))) => Err(fail(ErrorKind::NotFound, text)),
            Ok(Ok(Reply::Unavailable(text)) | Err(NodeApiError { text, .. })) => {
                Err(fail(ErrorKind::Unavailable, text))
            }
            Err(_) => Err(fail(ErrorKind::Unavailable, "no server responded")),
        }
    }

    async fn send_sleep_call(&self, node: &Arc<Node>, call: &NodeCall) -> NodeApiResult<Value> {
        let sent = async {
            let sent = self.call_node(node, Method::PUT, "client/ingress/sleep", json_body(call));
            read_json::<Value>(sent.await?).await
        };
        let late = |_| fail(ErrorKind::Unavailable, format!("node {} did not respond", node.name));
        timeout(call.timeout(), sent).await.map_err(late)?
    }

    pub(super) async fn send_to_all(
        &self,
        nodes: &[Arc<Node>],
        call: NodeCall,
    ) -> Vec<NodeApiResult<Value>> {
        let calls: Vec<_> = nodes.iter().map(|node| self.send_sleep_call(node, &call)).collect();
        join_all(calls).await
    }

    async fn serve_server_call(&self, call: ServerCall) -> NodeApiResult<Value> {
        let server = self.server()?;
        match call {
            ServerCall::Forward(node, call) => {
                if !may_forward(&call, |job| server.state().job(job).is_some()) {
                    return Err(fail(ErrorKind::Denied, "Permission denied"));
                }
                let node = server.state().node(&node).cloned();
                let node = node.ok_or_else(|| fail(ErrorKind::Unavailable, "node not found"))?;
                self.send_sleep_call(&node, &call).await
            }
            ServerCall::BeginWake(job, purpose) => {
                let nodes = hosts(&server.state(), &job);
                let results = self.send_to_all(&nodes, NodeCall::BeginWake(job, purpose)).await;
                let all = nodes.iter().zip(results);
                let waking = all.filter(|(_, result)| matches!(result, Ok(Value::Bool(true))));
                Ok(waking.map(|(node, _)| json!(node.id)).collect())
            }
            ServerCall::Wake(job, purpose) => {
                let is_stopped = server.state().job(&job).is_none_or(|it| it.is_stopped());
                if is_stopped && purpose == Purpose::Use {
                    return Err(fail(ErrorKind::NotFound, "job not found, or stopped"));
                }
                let runs = server.state().allocs_by_job_non_terminal(&job).next().is_some();
                if !runs && purpose == Purpose::Use {
                    let text = "the job runs on no node; hint: run `stead job status`";
                    return Err(fail(ErrorKind::Conflict, text));
                }
                let nodes = hosts(&server.state(), &job);
                let results = self.send_to_all(&nodes, NodeCall::Wake(job.clone(), purpose)).await;
                if purpose == Purpose::Use
                    && let Some(group) = stranded_group(&server.state(), &job)
                {
                    let text =
                        format!("group {group:?} waits for a node; hint: run `stead job status`");
                    return Err(fail(ErrorKind::Conflict, text));
                }
                // A node of an older release lacks the route, and its tasks never sleep.
                let mut errors = results.into_iter().filter_map(Result::err);
                errors.find(|it| it.kind != ErrorKind::NotFound).map_or(Ok(Value::Null), Err)
            }
            ServerCall::HasStoppedService(job) => {
                Ok(Value::Bool(has_stopped_service(&server.state(), &job)))
            }
            ServerCall::Sleepers => Ok(json!(super::lookup::sleepers(&server.state()))),
            ServerCall::Survey(job) => {
                let state = server.state();
                self.survey(&state, job).await.map(|verdict| json!(verdict))
            }
        }
    }

    /// Queries all live nodes, because the proxy of a node that does not respond could not wake
    /// the app.
    pub(super) async fn survey(&self, state: &State, key: JobKey) -> NodeApiResult<Verdict> {
        let is_deploying = state.latest_deployment(&key).is_some_and(|it| it.is_active());
        let Some(job) = state.job(&key).filter(|_| !is_deploying) else { return Ok(Verdict::Busy) };
        let others: Vec<&Job> = state.jobs().map(|other| &**other).collect();
        let plan = policy::plan(job, &others, self.settings().traefik.is_some());
        let groups = plan.sleeping;
        if groups.is_empty() {
            return Ok(plan.reasons.into_iter().next().map_or(Verdict::Busy, Verdict::Blocked));
        }
        let allocs = (state.allocs_by_job_non_terminal(&key))
            .filter(|alloc| groups.contains(&alloc.task_group))
            .map(|alloc| alloc.id.clone())
            .collect();
        let nodes: Vec<_> =
            state.nodes().filter(|node| node.status != NodeStatus::Down).cloned().collect();
        let call = NodeCall::Report { job: key, groups: groups.clone(), allocs };
        let (results, mut reports) = (self.send_to_all(&nodes, call).await, Vec::<Report>::new());
        for (node, result) in nodes.iter().zip(results) {
            let cause = match result.and_then(decode::<Report>) {
                Ok(report) if report.readers.is_some() => {
                    reports.push(report);
                    continue;
                }
                Err(error) if error.kind != ErrorKind::NotFound => error.text,
                Ok(_) | Err(_) => "it runs an older release".into(),
            };
            return Ok(Verdict::Blocked(format!("failed to query node {}: {cause}", node.name)));
        }
        let mut readers = reports.iter().flat_map(|it| it.readers.iter().flatten());
        let read = readers.find_map(|(id, by)| policy::read_by(job, state.alloc(id)?.group()?, by));
        let is_internal = |port: &u16| reports.iter().any(|it| it.usage.outbound.contains(port));
        Ok(if reports.iter().any(|it| it.usage.is_busy) {
            Verdict::Busy
        } else if !reports.iter().any(|it| it.has_route) {
            Verdict::Blocked(policy::NO_ROUTE.to_owned())
        } else if let Some(reason) = read {
            Verdict::Blocked(reason)
        } else if reports.iter().flat_map(|it| &it.usage.inbound).all(is_internal) {
            Verdict::Sleep(groups)
        } else {
            Verdict::Blocked("a connection to the app is open".to_owned())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_can_wake_the_apps_of_others_but_not_stop_them() {
        let job = JobKey::new("default", "app");
        let wake = NodeCall::Wake(job.clone(), Purpose::Use);
        assert!(may_forward(&wake, |_| true) && !may_forward(&wake, |_| false));
        assert!(!may_forward(&NodeCall::Hurry(job, BTreeSet::new()), |_| true));
    }
}
