//! The interface to stead's own features, such as the ingress and backups. `stead_feature`
//! implements it, so that this crate does not depend on them.

use axum::http::Method;
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use serde_json::Value;
use stead_model::acl::{Capability, Level, Permission};
use stead_model::gauge::Gauge;
use stead_model::{Job, TaskGroup};
use stead_sys::error::ErrorKind;

use crate::context::Context;
pub use crate::control::Resource;
use crate::node_api::{NodeApiError, NodeApiResult};
use crate::query::Query;
pub use crate::routes::matrix::route_matrix;
use crate::v1::job_submission;

/// The method of a feature's route.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Verb {
    Get,
    /// PUT and POST.
    Put,
    Delete,
}

/// The permission that a feature's route requires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Access {
    /// A management token.
    Management,
    /// Permission to read services.
    Services,
    /// Any one of these capabilities in the request's namespace.
    Namespace(&'static [Capability]),
    /// An `agent` policy level.
    Agent(Level),
    /// A `node` policy level.
    Node(Level),
    /// An `operator` policy level.
    Operator(Level),
    /// None. The handler authenticates the request itself, as by a signature.
    Public,
    /// Any valid token, whatever its policies. The anonymous policy is not enough.
    AnyToken,
}

/// The agent that serves a feature's route.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Target {
    /// The receiving agent.
    Agent,
    /// The node in `?node_id=`, or else the receiving agent.
    Node,
    /// The leader, even with `?stale`.
    Leader,
    /// The leader, or any server for a GET with `?stale`.
    State,
}

/// A row that a feature adds to the route table.
#[derive(Debug, Clone, Copy)]
pub struct FeatureRoute {
    pub(crate) verb: Verb,
    pub(crate) path: &'static str,
    pub(crate) access: Access,
    pub(crate) target: Target,
}

impl FeatureRoute {
    /// `path` is the pattern after `/v1/`, in which `*` matches one segment.
    pub const fn new(verb: Verb, path: &'static str, access: Access, target: Target) -> Self {
        Self { verb, path, access, target }
    }
}

/// A request that meets its route's requirement, on the agent that the route table selects.
#[derive(Clone, Copy)]
pub struct FeatureRequest<'a> {
    /// The method. POST is given as PUT.
    pub method: &'a Method,
    /// The path after `/v1/`, not percent-decoded.
    pub path: &'a str,
    /// The complete body.
    pub body: &'a Bytes,
    pub(crate) route: usize,
    pub(crate) id: &'a str,
    pub(crate) query: &'a Query,
    pub(crate) cx: &'a Context,
}

stead_sys::redacted_debug!(FeatureRequest<'_>, path);

impl<'a> FeatureRequest<'a> {
    /// Returns the index of the matched route in [`FeatureApi::routes`].
    pub fn route(&self) -> usize {
        self.route
    }

    /// Returns the value of the route's first wildcard, not percent-decoded.
    pub fn id(&self) -> &'a str {
        self.id
    }

    /// Returns a query parameter, or an empty string if it is absent.
    pub fn param(&self, key: &str) -> &'a str {
        self.query.text(key)
    }

    /// Returns whether the caller has a permission.
    pub fn allows(&self, permission: Permission<'_>) -> bool {
        self.query.allows(permission)
    }

    /// Returns the caller's token. Empty if there is none, or if it was not checked on this agent.
    pub fn caller_token(&self) -> &'a stead_model::acl::Secret {
        &self.query.principal().token
    }

    /// Returns the stored ACL token of the caller. Servers only.
    pub fn caller_acl_token(&self) -> Option<std::sync::Arc<stead_model::acl::AclToken>> {
        self.cx.server.as_ref()?.state().acl_token_of(self.caller_token().reveal()).cloned()
    }

    /// Returns whether the caller is root on a server or the agent itself, or ACLs are disabled.
    pub fn is_from_root(&self) -> bool {
        let token = self.caller_token().reveal();
        if !token.is_empty() {
            return self.cx.server.as_ref().is_some_and(|it| it.management_token().is(token));
        }
        // A node grants all permissions to any request that a server has authorized.
        let route = self.cx.facts.features().and_then(|all| all.routes().get(self.route));
        self.allows(Permission::Management) && route.is_some_and(|it| it.target != Target::Node)
    }

    /// Returns the reason why the caller may not register a new version of the stored `job`, if
    /// there is one. The checks are those of a revert.
    pub fn refusal(&self, job: &Job) -> Option<String> {
        let checked = job_submission::check_registration_enabled(self.cx, self.query)
            .and_then(|()| job_submission::readmit(self.cx, self.query, &mut job.clone()));
        checked.err().map(|error| error.text().to_owned())
    }

    /// Fails unless the caller may control these jobs and volumes. Servers only. The router has
    /// checked a job in the path or in `?job=`, unless the route is open to Viewers.
    pub fn require_control(
        &self,
        namespace: &str,
        resources: impl IntoIterator<Item = Resource>,
    ) -> NodeApiResult<()> {
        let check = |it| self.query.require_control(&*self.cx.state()?, namespace, &it);
        let checked = resources.into_iter().try_for_each(check);
        checked.map_err(|it| NodeApiError { kind: ErrorKind::Denied, text: it.text().to_owned() })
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

/// Starts each warning of a feature that is a risk. A submission with `?risks=false` gets none.
pub const RISK_PREFIX: &str = "risk: ";

/// The body of a successful response.
pub enum FeatureResponse {
    /// A JSON document.
    Json(Value),
    /// A streamed body with its content type.
    Stream(&'static str, BoxStream<'static, NodeApiResult<Bytes>>),
}

stead_sys::redacted_debug!(FeatureResponse);

/// The effects of the ingress on job submissions and metrics.
pub trait IngressApi: Send + Sync {
    /// Unused: the routes of the ingress are among [`FeatureApi::routes`].
    fn call<'a>(
        &'a self,
        request: FeatureRequest<'a>,
    ) -> BoxFuture<'a, NodeApiResult<FeatureResponse>> {
        let text = format!("unknown route `{}`", request.path);
        Box::pin(std::future::ready(Err(NodeApiError { kind: ErrorKind::NotFound, text })))
    }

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

/// A value that is dropped once a revert has succeeded or failed.
pub type RevertGuard = Box<dyn Send + Sync>;

/// The features of an agent.
pub trait FeatureApi: Send + Sync {
    /// Returns the routes that [`Self::call`] serves. The rows of one pattern must be adjacent.
    fn routes(&self) -> &[FeatureRoute] {
        &[]
    }

    /// Returns the audit log, if the agent has one.
    fn audit_log(&self) -> Option<&dyn crate::audit::AuditLog> {
        None
    }

    /// Gives `job` the image digests that updates have recorded. Returns warnings, or the reasons
    /// to refuse the job.
    fn pin_images(&self, job: &mut Job, origin: JobOrigin) -> Result<Vec<String>, Vec<String>>;

    /// Restores the state that an earlier version of a job needs, or refuses the revert to it.
    fn prepare_revert<'a>(
        &'a self,
        _job: &'a Job,
        _author: &'a str,
    ) -> BoxFuture<'a, NodeApiResult<RevertGuard>> {
        let guard: RevertGuard = Box::new(());
        Box::pin(std::future::ready(Ok(guard)))
    }

    /// Serves a request. The kind of an error selects the conventional status.
    fn call<'a>(
        &'a self,
        request: FeatureRequest<'a>,
    ) -> BoxFuture<'a, NodeApiResult<FeatureResponse>>;
}
