//! The requests between the agents, and a node's responses.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use stead_client::ClientEndpoint;
use stead_client::sleep::{State, Usage};
use stead_feature::fail;
use stead_http::node_api::NodeApiResult;
use stead_model::sleep::{Settings, WAKE_TIMEOUT};
use stead_model::{AllocId, JobKey, NodeId};
use stead_sys::error::ErrorKind;

use crate::feature::Ingress;

/// Time that a node has for a request that waits for no task.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// The same for [`NodeCall::BeginWake`], which requests wait for.
pub(super) const BEGIN_TIMEOUT: Duration = Duration::from_secs(1);
/// The longest lease of a proxy. It bounds the effect of a shortened idle period.
pub(super) const MAX_LEASE: Duration = Duration::from_secs(10);
/// Duration of [`Purpose::Hold`].
const HOLD_TIME: Duration = Duration::from_secs(15);

/// The reason for a wake, which determines how long the app stays awake.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Purpose {
    /// A new idle period begins.
    Use,
    /// Maintenance, which renews its hold.
    Hold,
}

/// The body of `PUT /v1/client/ingress/sleep`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum NodeCall {
    /// See [`Ingress::wake`].
    Lease(String),
    /// See [`Ingress::sleep_state`].
    State(String),
    /// Returns whether a task is not ready.
    BeginWake(JobKey, Purpose),
    /// Returns once all tasks are ready.
    Wake(JobKey, Purpose),
    /// Shortens the idle period to the longest lease. Returns whether these groups sleep.
    Hurry(JobKey, BTreeSet<String>),
    /// Returns a [`Report`] on the groups that would sleep, which have these allocations.
    Report { job: JobKey, groups: BTreeSet<String>, allocs: Vec<AllocId> },
}

impl NodeCall {
    pub(super) fn timeout(&self) -> Duration {
        match self {
            Self::Lease(_) | Self::Wake(..) => WAKE_TIMEOUT + CALL_TIMEOUT,
            Self::BeginWake(..) => BEGIN_TIMEOUT,
            Self::State(_) | Self::Hurry(..) | Self::Report { .. } => CALL_TIMEOUT,
        }
    }
}

/// A request that any server can serve from its own copy of the state.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum ServerCall {
    Forward(NodeId, NodeCall),
    /// Sends [`NodeCall::BeginWake`] to the job's nodes, and returns those that are not ready.
    BeginWake(JobKey, Purpose),
    /// Sends [`NodeCall::Wake`] to the job's nodes.
    Wake(JobKey, Purpose),
    /// Returns the [`Verdict`] on a job.
    Survey(JobKey),
    /// Returns whether the operator has stopped a service of the job.
    HasStoppedService(JobKey),
    /// Returns the allocations that may sleep.
    Sleepers,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Report {
    pub usage: Usage,
    /// Whether the node's proxy has a route to one of the allocations.
    pub has_route: bool,
    /// The allocations whose address another job has from a template, each with that job's ID.
    /// `None` from a release whose lookups wake nothing.
    pub readers: Option<Vec<(AllocId, String)>>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Verdict {
    /// These groups may sleep now.
    Sleep(BTreeSet<String>),
    Busy,
    /// The app stays awake for this reason, which the operator should see.
    Blocked(String),
}

pub(super) fn record(node: &ClientEndpoint, job: &JobKey, purpose: Purpose) {
    match purpose {
        Purpose::Use => drop(node.begin_use(job)),
        Purpose::Hold => node.keep_awake_for(job, HOLD_TIME),
    }
}

impl Ingress {
    /// Serves a request to this node.
    pub(crate) fn serve_sleep(&self, call: NodeCall) -> BoxFuture<'_, NodeApiResult<Value>> {
        self.serve_node_call(call).boxed()
    }

    async fn serve_node_call(&self, call: NodeCall) -> NodeApiResult<Value> {
        let node = self.node()?;
        match call {
            NodeCall::Lease(alloc) => self.lease(node, &alloc).await.map(|time| json!(time)),
            NodeCall::State(alloc) => self.state_in_app(node, &alloc).await.map(|it| json!(it)),
            NodeCall::BeginWake(job, purpose) => {
                record(node, &job, purpose);
                Ok(Value::Bool(node.begin_wake(&job).await))
            }
            NodeCall::Wake(job, purpose) => {
                let _awake = node.keep_awake(&job);
                let result = node.wake(&job).await;
                record(node, &job, purpose);
                result.map(|()| Value::Null)
            }
            NodeCall::Hurry(job, groups) => {
                Ok(Value::Bool(node.app(&job).is_none_or(|app| app.hurry(&groups, MAX_LEASE))))
            }
            NodeCall::Report { job, groups, allocs } => {
                let usage = match node.app(&job) {
                    Some(app) => app.usage(&groups).await.map_err(|cause| {
                        fail(ErrorKind::Internal, format!("failed to list connections: {cause}"))
                    })?,
                    None => Usage::default(),
                };
                self.lookups.expect(&allocs);
                let reader = |id: &AllocId| {
                    let other = node.readers_of(id).into_iter().find(|it| *it != job)?;
                    Some((id.clone(), String::from(&*other.id)))
                };
                let readers = Some(allocs.iter().filter_map(reader).collect());
                let applied = self.applied.borrow();
                let has_route = allocs.iter().any(|alloc| applied.routes_to(alloc.as_str()));
                Ok(json!(Report { usage, has_route, readers }))
            }
        }
    }

    /// Returns the state of an allocation. Without a server, only this node's services count.
    async fn state_in_app(&self, node: &ClientEndpoint, id: &str) -> NodeApiResult<State> {
        const SERVER_TIMEOUT: Duration = Duration::from_secs(1);
        let state = node.sleep_state(id)?;
        if !matches!(state, State::Sleeping | State::Waking) {
            return Ok(state);
        }
        let job = node.alloc(id)?.job_key();
        let Some(app) = node.app(&job) else { return Ok(state) };
        let mut is_stopped = app.has_stopped_service();
        if !is_stopped && !app.is_whole() {
            let call = self.ask_server::<bool>(ServerCall::HasStoppedService(job));
            is_stopped = matches!(tokio::time::timeout(SERVER_TIMEOUT, call).await, Ok(Ok(true)));
        }
        Ok(if is_stopped { State::Stopped } else { state })
    }

    async fn lease(&self, node: &ClientEndpoint, id: &str) -> NodeApiResult<Duration> {
        node.sleep_state(id)?;
        let alloc = node.alloc(id)?;
        let job = alloc.job_key();
        let _awake = node.begin_use(&job);
        let (own, ()) = tokio::join!(node.wake_alloc(&alloc), self.wake_other_nodes(node, &job));
        // The allocation may have been stopped meanwhile.
        node.sleep_state(id)?;
        own?;
        let settings = alloc.job.as_deref().and_then(Settings::of);
        let settings = settings.ok_or_else(|| fail(ErrorKind::NotFound, "the job does not sleep"));
        Ok(settings?.after.to_std().min(MAX_LEASE))
    }

    /// Wakes the parts of `job` on other nodes. As for an app that never sleeps, a failure there
    /// does not keep this node's part from serving.
    async fn wake_other_nodes(&self, node: &ClientEndpoint, job: &JobKey) {
        let own = node.node().id.clone();
        let mut calls = Vec::new();
        for other in self.begin_wake_elsewhere(node, job, Purpose::Use).await {
            if other != own {
                let call = NodeCall::Wake(job.clone(), Purpose::Use);
                calls.push(self.ask_server::<()>(ServerCall::Forward(other, call)));
            }
        }
        // A part that only repeats a failing start no longer counts as waking.
        let only_failures = async {
            tokio::time::sleep(CALL_TIMEOUT).await;
            while !self.begin_wake_elsewhere(node, job, Purpose::Use).await.is_empty() {
                tokio::time::sleep(CALL_TIMEOUT).await;
            }
        };
        tokio::select! {
            _ = futures::future::join_all(calls) => {}
            () = Box::pin(only_failures) => {}
        }
    }

    /// Begins to wake a job that has parts on other nodes. Returns the nodes that are not ready.
    pub(super) async fn begin_wake_elsewhere(
        &self,
        node: &ClientEndpoint,
        job: &JobKey,
        purpose: Purpose,
    ) -> Vec<NodeId> {
        if node.app(job).is_none_or(|app| app.is_whole()) {
            return Vec::new();
        }
        self.ask_server(ServerCall::BeginWake(job.clone(), purpose)).await.unwrap_or_default()
    }
}
