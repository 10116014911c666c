//! The interfaces behind the routes of the ingress and of stead's other own features. `agent`
//! implements them, so that this crate does not depend on those features.

use std::fmt;

use axum::http::Method;
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use serde_json::Value;
use stead_model::acl::Permission;
use stead_model::gauge::Gauge;
use stead_model::{Job, TaskGroup};

use crate::context::Context;
use crate::node_api::NodeApiResult;
use crate::query::Query;
use crate::v1::job_submission;

/// A request that meets its route's requirement, on the agent that the route table selects.
#[derive(Clone, Copy)]
pub struct FeatureRequest<'a> {
    /// The method. POST is given as PUT.
    pub method: &'a Method,
    /// The path after `/v1/`, not percent-decoded.
    pub path: &'a str,
    /// The complete body.
    pub body: &'a Bytes,
    pub(crate) query: &'a Query,
    pub(crate) cx: &'a Context,
}

impl fmt::Debug for FeatureRequest<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FeatureRequest").field("path", &self.path).finish_non_exhaustive()
    }
}

impl<'a> FeatureRequest<'a> {
    /// Returns a query parameter, or an empty string if it is absent.
    pub fn param(&self, key: &str) -> &'a str {
        self.query.text(key)
    }

    /// Returns whether the caller has a permission.
    pub fn allows(&self, permission: Permission<'_>) -> bool {
        self.query.allows(permission)
    }

    /// Returns the reason why the caller may not register a new version of the stored `job`, if
    /// there is one. The checks are those of a revert.
    pub fn refusal(&self, job: &Job) -> Option<String> {
        let checked = job_submission::check_registration_enabled(self.cx, self.query)
            .and_then(|()| job_submission::readmit(self.cx, self.query, job));
        checked.err().map(|error| error.text().to_owned())
    }

    /// Returns whether the caller may see rows in `namespace`.
    pub fn can_see(&self, namespace: &str) -> bool {
        self.query.can_see(namespace)
    }

    /// Returns whether the request selects `namespace` and the caller may see its rows.
    pub fn includes_namespace(&self, namespace: &str) -> bool {
        self.query.includes_namespace(namespace)
    }
}

/// The body of a successful response.
pub enum FeatureResponse {
    /// A JSON document.
    Json(Value),
    /// A streamed body with its content type.
    Stream(&'static str, BoxStream<'static, NodeApiResult<Bytes>>),
}

impl fmt::Debug for FeatureResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FeatureResponse").finish_non_exhaustive()
    }
}

/// The ingress of an agent.
pub trait IngressApi: Send + Sync {
    /// Serves a request. The kind of an error selects the conventional status.
    fn call<'a>(
        &'a self,
        request: FeatureRequest<'a>,
    ) -> BoxFuture<'a, NodeApiResult<FeatureResponse>>;

    /// Returns the reason why only a management token may submit `job`, if there is one.
    fn refusal(&self, job: &Job) -> Option<String>;

    /// Returns whether all services of `group` have a route, so that the ingress drains them.
    fn drains(&self, group: &TaskGroup) -> bool;

    /// Returns the metrics of this node's proxy.
    fn gauges(&self) -> BoxFuture<'_, Vec<Gauge>>;
}

/// The source of a job that is about to be registered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum JobOrigin {
    /// The body of a request.
    Submitted,
    /// A stored version.
    Reverted,
}

/// The other features of an agent, such as backups, the mesh and the autoscaler.
pub trait FeatureApi: Send + Sync {
    /// Gives `job` the image digests that updates have recorded. Returns warnings, or the reasons
    /// to refuse the job.
    fn pin_images(&self, job: &mut Job, origin: JobOrigin) -> Result<Vec<String>, Vec<String>>;

    /// Serves a request. The kind of an error selects the conventional status.
    fn call<'a>(
        &'a self,
        request: FeatureRequest<'a>,
    ) -> BoxFuture<'a, NodeApiResult<FeatureResponse>>;
}
