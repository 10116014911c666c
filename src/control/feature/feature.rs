//! The one interface between a feature and the agent.

use std::sync::Arc;

use futures::future::{BoxFuture, ready};
use stead_http::audit::AuditLog;
use stead_http::feature_api::{JobOrigin, RevertGuard};
use stead_http::node_api::NodeApiResult;
use stead_model::gauge::Gauge;
use stead_model::{Job, JobKey, NodeId, TaskGroup};
use stead_state::State;

use crate::{NodeMethod, Route, Store};

/// A step of a shutdown that stops the tasks. A restart of the agent has none of them, so that the
/// processes of features keep running.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum StopPhase {
    /// The tasks have exited, except for CSI plugins. Their networks still exist.
    BeforeCleanup,
    /// The tasks have stopped.
    AfterTasks,
    /// The tasks are deleted too, and the node leaves the cluster. A reboot omits this step.
    Leaving,
}

/// A feature of the agent, such as backups or the ingress. Only its routes are required.
pub trait Feature: Send + Sync + 'static {
    /// Returns the HTTP routes.
    fn routes() -> &'static [Route<Self>]
    where
        Self: Sized;

    /// Returns the RPCs that nodes call, apart from the `node-call/…` routes.
    fn node_methods(self: Arc<Self>) -> Vec<NodeMethod> {
        Vec::new()
    }

    /// Returns the audit log, if this feature keeps it.
    fn audit_log(&self) -> Option<&dyn AuditLog> {
        None
    }

    /// Starts the background work through the [`Context`](crate::Context), which also stops it.
    fn start(self: Arc<Self>) {}

    /// Stops the processes that would outlive the agent.
    fn stop(&self, _phase: StopPhase) -> BoxFuture<'_, ()> {
        Box::pin(ready(()))
    }

    /// Adjusts a job before its registration. Returns warnings, or the reasons to refuse the job.
    fn admit(&self, _job: &mut Job, _origin: JobOrigin) -> Result<Vec<String>, Vec<String>> {
        Ok(Vec::new())
    }

    /// Restores the state that an earlier version of a job needs, or refuses the revert to it.
    fn prepare_revert<'a>(
        &'a self,
        _job: &'a Job,
        _author: &'a str,
    ) -> BoxFuture<'a, NodeApiResult<RevertGuard>> {
        let guard: RevertGuard = Box::new(());
        Box::pin(ready(Ok(guard)))
    }

    /// Returns the warnings about a valid job. Without `state`, they reveal nothing of the cluster.
    fn warnings(&self, _job: &Job, _state: Option<&State>) -> Vec<String> {
        Vec::new()
    }

    /// Returns the addresses that a job would have in place of its stored version.
    #[doc(hidden)]
    fn addresses(&self, _job: &Job) -> Vec<stead_view::access::Address> {
        Vec::new()
    }

    /// Returns the reason why only a management token may submit the job, if there is one.
    fn refusal(&self, _job: &Job) -> Option<String> {
        None
    }

    /// Returns whether the feature drains all services of the group before they stop.
    fn drains(&self, _group: &TaskGroup) -> bool {
        false
    }

    /// Returns the metrics of this node.
    fn gauges(&self) -> BoxFuture<'_, Vec<Gauge>> {
        Box::pin(ready(Vec::new()))
    }

    /// Describes the work in progress that a new version of the job would disturb, if there is any.
    fn activity(&self, _store: &Store, _job: &JobKey) -> NodeApiResult<Option<&'static str>> {
        Ok(None)
    }

    /// Names the data that the feature has on a node, apart from the volumes that the node reports.
    fn data_on(&self, _store: &Store, _node: &NodeId) -> NodeApiResult<Vec<String>> {
        Ok(Vec::new())
    }
}
