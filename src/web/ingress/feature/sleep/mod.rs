//! Decides when [apps](stead_model::sleep) sleep, and wakes them. A request needs no leader.
//!
//! ```text
//! proxy ──▶ its agent ──▶ any server ──▶ the allocation's node ──▶ the job's other nodes
//! ```
//!
//! A proxy forwards to an app only under a lease, which is the response to a wake. The app's node
//! therefore has the last use by any proxy, and its `monitor` stops the app only after all leases
//! have expired. `policy` selects the groups that stay awake, and `calls` connects the nodes.
//! `lookup` takes leases for the tasks that resolve an app's name.

mod calls;
pub(super) mod lookup;
pub(super) mod monitor;
mod on_request;
pub(super) mod policy;
mod relay;

use std::time::Duration;

use stead_client::sleep::State;
use stead_feature::fail;
use stead_http::feature_api::FeatureRequest;
use stead_http::node_api::NodeApiResult;
use stead_model::acl::Capability::{AllocLifecycle, SubmitJob};
use stead_model::acl::Permission;
use stead_model::{JobKey, NodeId};
use stead_sys::error::ErrorKind;

pub(super) use self::calls::Purpose;
use self::calls::{NodeCall, ServerCall};
pub(super) use self::relay::{has_stopped_service, method};
use super::Ingress;

impl Ingress {
    /// Wakes the app of `alloc`, and waits until it is ready. Returns the time for which it stays
    /// awake. A failed start is a `Conflict`, and an allocation that cannot sleep is `NotFound`.
    pub(crate) async fn wake(&self, node: &NodeId, alloc: &str) -> NodeApiResult<Duration> {
        self.ask_node(node, NodeCall::Lease(alloc.to_owned())).await
    }

    /// Returns the state of `alloc` without waking it.
    pub(crate) async fn sleep_state(&self, node: &NodeId, alloc: &str) -> NodeApiResult<State> {
        self.ask_node(node, NodeCall::State(alloc.to_owned())).await
    }

    /// Wakes `job` on all its nodes, and waits until it is ready.
    pub(super) async fn wake_all(&self, job: JobKey, purpose: Purpose) -> NodeApiResult<()> {
        self.ask_server(ServerCall::Wake(job, purpose)).await
    }

    /// Serves `PUT /v1/ingress/wake`.
    pub(super) async fn serve_wake(&self, request: FeatureRequest<'_>) -> NodeApiResult<()> {
        self.wake_all(authorized_job(&request)?, Purpose::Use).await
    }
}

/// Returns the job of an operator's request.
fn authorized_job(request: &FeatureRequest<'_>) -> NodeApiResult<JobKey> {
    let namespace = Some(request.param("namespace")).filter(|name| !name.is_empty());
    let job = JobKey::new(namespace.unwrap_or("default"), request.param("job"));
    if !request.allows(Permission::In(&job.namespace, &[AllocLifecycle, SubmitJob])) {
        return Err(fail(ErrorKind::Denied, "Permission denied"));
    }
    Ok(job)
}
