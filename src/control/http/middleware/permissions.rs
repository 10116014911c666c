//! Checks an ACL against the requirement of a route.
//!
//! The route table assigns the requirements, and `auth` resolves the token. Handlers filter rows by
//! the principal in their `Query`, which has no permissions until the request is authorized.
//!
//! Pure: no I/O, clock or randomness.

use Capability::{AllocExec, AllocNodeExec, DeregisterJob, ListJobs, PurgeJob, ReadJob, SubmitJob};
use NamespaceSource::{Alloc, Deployment, Eval, Job, Request, ScalingPolicy, Volume};
use axum::body::Bytes;
use axum::http::Method;
use stead_model::acl::rules::{NodePoolCapability, OperatorCapability, VariableCapability};
use stead_model::acl::{Acl, Capability, Denied, Level, Permission};
use stead_model::consul;
use stead_state::State;

use crate::body;
use crate::principal::RowFilter;
use crate::query::{Query, unescape};
use crate::request::{variable_key, written_variable_key};

/// The source of the namespace that a capability is checked in.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NamespaceSource {
    /// The `namespace` query parameter.
    Request,
    /// The job in the request body.
    Job,
    /// The allocation in the path.
    Alloc,
    /// The evaluation in the path.
    Eval,
    /// The deployment in the path.
    Deployment,
    /// The job of the scaling policy in the path.
    ScalingPolicy,
    /// The host volume in the request body, or else the query parameter.
    Volume,
}

/// The permission that a route requires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Requirement {
    /// None: the response is public.
    Open,
    /// None, but the handler returns only the data that the caller may see.
    Filtered,
    /// Any valid token. `auth` rejects a request without one.
    Token,
    /// A management token.
    Management,
    /// Any one of these namespace capabilities.
    Any(NamespaceSource, &'static [Capability]),
    /// `alloc-exec`, and also `alloc-node-exec` for a task without isolation.
    Exec,
    /// Like `Exec`, for the allocation in `?allocID=`.
    Action,
    /// Permission to stop a job, or to purge it with `?purge`.
    Deregister,
    /// Permission to read services.
    Services,
    /// A capability on the variable in the path.
    Variable(VariableCapability),
    /// A capability on the variable of the Consul key in the path.
    ConsulKey(VariableCapability),
    /// Any capability in the namespace in the path.
    AnyInNamespace,
    /// A capability on the node pool in the path or body.
    NodePool(NodePoolCapability),
    /// A `node` policy level.
    Node(Level),
    /// `node` write. `auth` also requires a management token for an image at a host path.
    PullImage,
    /// An `agent` policy level.
    Agent(Level),
    /// An `operator` policy level.
    Operator(Level),
    /// An `operator` capability.
    OperatorCapability(OperatorCapability),
    /// A `plugin` policy level.
    Plugin(Level),
}

/// Path that creates the first token. No token exists yet, so local root is exempt.
pub(crate) const BOOTSTRAP: &str = "acl/bootstrap";

/// The requirement of the route that a request matched.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RouteAuth {
    pub(crate) requirement: Requirement,
    /// ID or name of the object in the path, not percent-decoded. Empty if there is none.
    pub(crate) id: String,
}

impl RouteAuth {
    /// Applies to every request that matches no route.
    pub(crate) fn management() -> Self {
        Self { requirement: Requirement::Management, id: String::new() }
    }
}

/// The parts of a request that authorization depends on.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RequestParts<'a> {
    pub(crate) route: &'a RouteAuth,
    pub(crate) method: &'a Method,
    /// The path after `/v1/`.
    pub(crate) path: &'a str,
    pub(crate) query: &'a Query,
    pub(crate) body: &'a Bytes,
}

/// Authorizes a request and returns the filter for the rows of its response.
pub(crate) fn check(
    acl: &Acl,
    state: &State,
    request: &RequestParts<'_>,
) -> Result<RowFilter, Denied> {
    let name = request.route.id.as_str();
    let query = request.query;
    let in_request = |any| acl.check(Permission::In(query.namespace(), any));
    match request.route.requirement {
        Requirement::Open | Requirement::Filtered | Requirement::Token => Ok(()),
        Requirement::Management => acl.check(Permission::Management),
        Requirement::Any(source, any) => {
            let namespace = namespace(source, name, state, request);
            // Only lists accept the wildcard namespace. Their rows are filtered afterwards.
            let reads = *request.method == Method::GET || request.path == "jobs/statuses";
            let is_list = source == Request && namespace == "*" && reads;
            let permission =
                if is_list { Permission::Somewhere(any) } else { Permission::In(&namespace, any) };
            return acl.check(permission).map(|()| RowFilter::AnyOf(any));
        }
        Requirement::Exec => check_exec(acl, state, name, request),
        Requirement::Action => check_exec(acl, state, query.text("allocID"), request),
        Requirement::Deregister if query.flag("purge", false).unwrap_or(true) => {
            in_request(&[SubmitJob, PurgeJob])
        }
        Requirement::Deregister => in_request(&[SubmitJob, PurgeJob, DeregisterJob]),
        Requirement::Services => {
            let namespace = query.namespace();
            let everywhere = Permission::Somewhere(&[ReadJob]);
            let permission =
                if namespace == "*" { everywhere } else { Permission::Services(namespace) };
            return acl.check(permission).map(|()| RowFilter::Services);
        }
        Requirement::Variable(capability) => {
            let key = match *request.method {
                Method::GET | Method::DELETE => variable_key(query, name),
                _ => written_variable_key(query, name, request.body),
            };
            acl.check(Permission::Variable(&key, capability))
        }
        Requirement::ConsulKey(capability) => {
            let key = consul::variable_key(&unescape(name));
            acl.check(Permission::Variable(&key, capability))
        }
        Requirement::AnyInNamespace => acl.check(Permission::Anything(name)),
        Requirement::NodePool(capability) => {
            let body = body::decode_or_default::<NameField>(request.body).unwrap_or_default();
            let name = if name.is_empty() { &body.name } else { name };
            return acl
                .check(Permission::NodePool(name, capability))
                .map(|()| RowFilter::AnyOf(&[ListJobs]));
        }
        Requirement::Node(level) => acl.check(Permission::Node(level)),
        Requirement::PullImage => acl.check(Permission::Node(Level::Write)),
        Requirement::Agent(level) => acl.check(Permission::Agent(level)),
        Requirement::Operator(level) => acl.check(Permission::Operator(level)),
        Requirement::OperatorCapability(capability) => acl.check(Permission::Servers(capability)),
        Requirement::Plugin(level) => acl.check(Permission::Plugin(level)),
    }
    .map(|()| RowFilter::default())
}

/// Authorizes running a command in the task `?task=` of an allocation.
fn check_exec(
    acl: &Acl,
    state: &State,
    alloc: &str,
    request: &RequestParts<'_>,
) -> Result<(), Denied> {
    let namespace = namespace(Alloc, alloc, state, request);
    acl.check(Permission::In(&namespace, &[AllocExec]))?;
    // A command with all capabilities can leave its container.
    let is_privileged = request.query.non_empty("privileged").is_some();
    if !is_privileged && is_isolated(state, alloc, request.query.text("task")) {
        return Ok(());
    }
    acl.check(Permission::In(&namespace, &[AllocNodeExec]))
}

stead_api_client::views! { "PascalCase"
    /// The `Name` field of a request body.
    struct NameField { name: String }
    /// The namespace fields of a request body that contains a job.
    struct JobRequestFields { namespace: Option<String>, job: Option<NamespaceField> }
    /// A request body that contains a host volume.
    struct VolumeRequestFields { volume: Option<NamespaceField> }
    /// The namespace field of a job or volume.
    struct NamespaceField { namespace: Option<String> }
}

/// Returns the namespace of the request's target. Falls back to the query parameter if the target
/// does not exist.
fn namespace(
    source: NamespaceSource,
    name: &str,
    state: &State,
    request: &RequestParts<'_>,
) -> String {
    let found = match source {
        Request => None,
        Job => return namespace_of_job(request),
        Volume => {
            let VolumeRequestFields { volume } =
                body::decode_or_default(request.body).unwrap_or_default();
            volume.and_then(|volume| volume.namespace).filter(|name| !name.is_empty())
        }
        Alloc => state.alloc(&name.into()).map(|alloc| alloc.namespace.clone()),
        Eval => state.eval(&name.into()).map(|eval| eval.namespace.clone()),
        Deployment => state.deployment(&name.into()).map(|found| found.namespace.clone()),
        ScalingPolicy => state.scaling_policy(name).map(|policy| policy.job().0.to_owned()),
    };
    found.unwrap_or_else(|| request.query.namespace().to_owned())
}

/// Uses Nomad's precedence: the query parameter, then the request body, then the job.
fn namespace_of_job(request: &RequestParts<'_>) -> String {
    let JobRequestFields { namespace, job } =
        body::decode_or_default(request.body).unwrap_or_default();
    let given = request.query.non_empty("namespace").map(str::to_owned);
    // A plan request has no namespace field of its own.
    let of_body = namespace.filter(|_| !request.path.ends_with("/plan"));
    let job = job.and_then(|job| job.namespace);
    let mut candidates = [given, of_body, job].into_iter().flatten();
    candidates.find(|name| !name.is_empty()).unwrap_or_else(|| "default".to_owned())
}

/// Returns whether the selected tasks are isolated from the node, so that a command run in them is
/// too.
fn is_isolated(state: &State, alloc: &str, task: &str) -> bool {
    let alloc = state.alloc(&alloc.into());
    let Some(group) = alloc.and_then(|alloc| alloc.group()) else { return true };
    let mut selected = group.tasks.iter().filter(|one| task.is_empty() || one.name == task);
    selected.all(|task| !task.is_unconfined())
}
