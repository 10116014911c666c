//! The ACL requirement of each route.
//!
//! A route that is not listed requires a management token, so a forgotten route is denied by
//! default. Handlers filter rows by the principal in their `Query`, which has no permissions until
//! the request is authorized.
//!
//! Pure: no I/O, clock or randomness.

use Capability::{
    AllocExec, AllocLifecycle, AllocNodeExec, CancelDeployment, DeleteServiceRegistration,
    DeregisterJob, DispatchJob, EvaluateJob, FailDeployment, ForcePeriodicJob, GcAllocation,
    HostVolumeRead, ListJobs, ListScalingPolicies, ParseJob, PauseAllocation, PauseDeployment,
    PlanJob, PromoteDeployment, PurgeJob, ReadFs, ReadJob, ReadJobScaling, ReadLogs,
    ReadScalingPolicy, RegisterJob, RevertJob, ScaleJob, SetAllocHealthDeployment, StableJob,
    SubmitJob, TagJobVersion, UnblockDeployment,
};
use NamespaceSource::{Alloc, Deployment, Eval, Job, Request, ScalingPolicy};
use axum::body::Bytes;
use axum::http::Method;
use serde::Deserialize;
use stead_model::acl::rules::{NodePoolCapability, OperatorCapability, VariableCapability};
use stead_model::acl::{Acl, Capability, Denied, Level, Permission};
use stead_state::{RowTable, State};

use crate::body;
use crate::query::Query;
use crate::v1::{jobs, variables};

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
}

/// The permission that a route requires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Requirement {
    /// None: the response is public.
    Open,
    /// None, but the handler returns only the data that the caller may see.
    Filtered,
    /// A management token.
    Management,
    /// Any one of these namespace capabilities.
    Any(NamespaceSource, &'static [Capability]),
    /// `alloc-exec`, and also `alloc-node-exec` for a task without isolation.
    Exec,
    /// Permission to stop a job, or to purge it with `?purge`.
    Deregister,
    /// Permission to read services.
    Services,
    /// A capability on the variable in the path.
    Variable(VariableCapability),
    /// Any capability in the namespace in the path.
    AnyInNamespace,
    /// A capability on the node pool in the path or body.
    NodePool(NodePoolCapability),
    /// A `node` policy level.
    Node(Level),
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

const READ: &[Method] = &[Method::GET];
/// As in Nomad, PUT and POST are equivalent.
const WRITE: &[Method] = &[Method::PUT, Method::POST];
const DELETE: &[Method] = &[Method::DELETE];
const ANY: &[Method] = &[Method::GET, Method::PUT, Method::POST, Method::DELETE];

type Route = (&'static [Method], &'static str, Requirement);

/// Methods, path pattern and requirement. `*` matches one path segment, or after `job/` a job ID
/// with its slashes. `**` matches the rest of the path.
pub(crate) const TABLE: &[Route] = &[
    (READ, "jobs", Requirement::Any(Request, &[ListJobs])),
    (WRITE, "jobs", Requirement::Any(Job, &[SubmitJob, RegisterJob])),
    (WRITE, "jobs/parse", Requirement::Any(Request, &[ParseJob, SubmitJob])),
    (ANY, "jobs/statuses", Requirement::Any(Request, &[ReadJob])),
    (WRITE, "validate/job", Requirement::Any(Job, &[ReadJob])),
    (READ, "job/*", Requirement::Any(Request, &[ReadJob])),
    (WRITE, "job/*", Requirement::Any(Job, &[SubmitJob, RegisterJob])),
    (DELETE, "job/*", Requirement::Deregister),
    (READ, "job/*/allocations", Requirement::Any(Request, &[ReadJob])),
    (READ, "job/*/evaluations", Requirement::Any(Request, &[ReadJob])),
    (READ, "job/*/versions", Requirement::Any(Request, &[ReadJob])),
    (ANY, "job/*/summary", Requirement::Any(Request, &[ReadJob])),
    (READ, "job/*/deployments", Requirement::Any(Request, &[ReadJob])),
    (READ, "job/*/deployment", Requirement::Any(Request, &[ReadJob])),
    (READ, "job/*/submission", Requirement::Any(Request, &[ReadJob])),
    (READ, "job/*/services", Requirement::Any(Request, &[ReadJob])),
    (READ, "job/*/actions", Requirement::Any(Request, &[ReadJob])),
    (WRITE, "job/*/plan", Requirement::Any(Job, &[SubmitJob, PlanJob])),
    (WRITE, "job/*/evaluate", Requirement::Any(Request, &[SubmitJob, EvaluateJob])),
    (WRITE, "job/*/revert", Requirement::Any(Request, &[SubmitJob, RevertJob])),
    (WRITE, "job/*/stable", Requirement::Any(Request, &[SubmitJob, StableJob])),
    (WRITE, "job/*/tag", Requirement::Any(Request, &[SubmitJob, TagJobVersion])),
    (DELETE, "job/*/tag", Requirement::Any(Request, &[SubmitJob, TagJobVersion])),
    (WRITE, "job/*/dispatch", Requirement::Any(Request, &[DispatchJob])),
    (WRITE, "job/*/payload", Requirement::Any(Request, &[DispatchJob])),
    (WRITE, "job/*/force", Requirement::Any(Request, &[DispatchJob, SubmitJob, ForcePeriodicJob])),
    (READ, "job/*/scale", Requirement::Any(Request, &[ReadJob, ReadJobScaling])),
    (WRITE, "job/*/scale", Requirement::Any(Request, &[ScaleJob, SubmitJob])),
    (READ, "allocations", Requirement::Any(Request, &[ReadJob])),
    (READ, "allocation/*", Requirement::Any(Alloc, &[ReadJob])),
    (READ, "allocation/*/services", Requirement::Any(Alloc, &[ReadJob])),
    (READ, "allocation/*/checks", Requirement::Any(Alloc, &[ReadJob])),
    (WRITE, "allocation/*/stop", Requirement::Any(Alloc, &[AllocLifecycle])),
    (READ, "evaluations", Requirement::Any(Request, &[ReadJob])),
    (READ, "evaluations/count", Requirement::Any(Request, &[ReadJob])),
    (DELETE, "evaluations", Requirement::Management),
    (READ, "evaluation/*", Requirement::Any(Eval, &[ReadJob])),
    (READ, "evaluation/*/allocations", Requirement::Any(Eval, &[ReadJob])),
    (READ, "deployments", Requirement::Any(Request, &[ReadJob])),
    (READ, "deployment/*", Requirement::Any(Deployment, &[ReadJob])),
    (READ, "deployment/allocations/*", Requirement::Any(Deployment, &[ReadJob])),
    (WRITE, "deployment/fail/*", Requirement::Any(Deployment, &[SubmitJob, FailDeployment])),
    (WRITE, "deployment/pause/*", Requirement::Any(Deployment, &[SubmitJob, PauseDeployment])),
    (WRITE, "deployment/promote/*", Requirement::Any(Deployment, &[SubmitJob, PromoteDeployment])),
    (WRITE, "deployment/unblock/*", Requirement::Any(Deployment, &[SubmitJob, UnblockDeployment])),
    (WRITE, "deployment/cancel/*", Requirement::Any(Deployment, &[SubmitJob, CancelDeployment])),
    (
        WRITE,
        "deployment/allocation-health/*",
        Requirement::Any(Deployment, &[SubmitJob, SetAllocHealthDeployment]),
    ),
    (READ, "services", Requirement::Services),
    (READ, "service/*", Requirement::Services),
    (DELETE, "service/*/*", Requirement::Any(Request, &[SubmitJob, DeleteServiceRegistration])),
    (READ, "scaling/policies", Requirement::Any(Request, &[ListScalingPolicies, ReadJob])),
    (READ, "scaling/policy/*", Requirement::Any(ScalingPolicy, &[ReadScalingPolicy, ReadJob])),
    (READ, "vars", Requirement::Filtered),
    (READ, "var/**", Requirement::Variable(VariableCapability::Read)),
    (WRITE, "var/**", Requirement::Variable(VariableCapability::Write)),
    (DELETE, "var/**", Requirement::Variable(VariableCapability::Destroy)),
    (READ, "nodes", Requirement::Node(Level::Read)),
    (READ, "node/pools", Requirement::Filtered),
    (WRITE, "node/pools", Requirement::NodePool(NodePoolCapability::Write)),
    (READ, "node/pool/*", Requirement::NodePool(NodePoolCapability::Read)),
    (WRITE, "node/pool/*", Requirement::NodePool(NodePoolCapability::Write)),
    (DELETE, "node/pool/*", Requirement::NodePool(NodePoolCapability::Delete)),
    (READ, "node/pool/*/nodes", Requirement::NodePool(NodePoolCapability::Read)),
    (READ, "node/pool/*/jobs", Requirement::NodePool(NodePoolCapability::Read)),
    (READ, "node/*", Requirement::Node(Level::Read)),
    (READ, "node/*/allocations", Requirement::Node(Level::Read)),
    (WRITE, "node/*/evaluate", Requirement::Node(Level::Write)),
    (WRITE, "node/*/eligibility", Requirement::Node(Level::Write)),
    (WRITE, "node/*/drain", Requirement::Node(Level::Write)),
    (WRITE, "node/*/purge", Requirement::Node(Level::Write)),
    (READ, "namespaces", Requirement::Filtered),
    (WRITE, "namespaces", Requirement::Management),
    (WRITE, "namespace", Requirement::Management),
    (READ, "namespace/*", Requirement::AnyInNamespace),
    (WRITE, "namespace/*", Requirement::Management),
    (DELETE, "namespace/*", Requirement::Management),
    (WRITE, "search", Requirement::Filtered),
    (READ, "event/stream", Requirement::Filtered),
    (READ, "client/allocation/*/stats", Requirement::Any(Alloc, &[ReadJob])),
    (READ, "client/allocation/*/checks", Requirement::Any(Alloc, &[ReadJob])),
    (WRITE, "client/allocation/*/restart", Requirement::Any(Alloc, &[AllocLifecycle])),
    (WRITE, "client/allocation/*/signal", Requirement::Any(Alloc, &[AllocLifecycle])),
    (ANY, "client/allocation/*/gc", Requirement::Any(Alloc, &[SubmitJob, GcAllocation])),
    (ANY, "client/allocation/*/pause", Requirement::Any(Alloc, &[SubmitJob, PauseAllocation])),
    (READ, "client/allocation/*/exec", Requirement::Exec),
    (READ, "client/fs/ls/*", Requirement::Any(Alloc, &[ReadFs])),
    (READ, "client/fs/stat/*", Requirement::Any(Alloc, &[ReadFs])),
    (READ, "client/fs/cat/*", Requirement::Any(Alloc, &[ReadFs])),
    (READ, "client/fs/readat/*", Requirement::Any(Alloc, &[ReadFs])),
    (READ, "client/fs/stream/*", Requirement::Any(Alloc, &[ReadFs])),
    (READ, "client/fs/logs/*", Requirement::Any(Alloc, &[ReadLogs, ReadFs])),
    (ANY, "client/gc", Requirement::Node(Level::Write)),
    (READ, "client/stats", Requirement::Node(Level::Read)),
    (READ, "client/metadata", Requirement::Node(Level::Read)),
    (WRITE, "client/metadata", Requirement::Node(Level::Write)),
    (READ, "client/identity", Requirement::Node(Level::Read)),
    (WRITE, "client/identity/renew", Requirement::Node(Level::Write)),
    (READ, "client/images", Requirement::Node(Level::Read)),
    (DELETE, "client/images", Requirement::Node(Level::Write)),
    (WRITE, "client/images/pull", Requirement::Node(Level::Write)),
    (WRITE, "client/images/gc", Requirement::Node(Level::Write)),
    // The request can name a file on the node, which the agent reads as root.
    (WRITE, "client/images/load", Requirement::Management),
    (READ, "regions", Requirement::Open),
    (READ, "status/leader", Requirement::Open),
    (READ, "status/peers", Requirement::Open),
    (READ, "agent/health", Requirement::Open),
    (READ, "metrics", Requirement::Open),
    (READ, "agent/self", Requirement::Agent(Level::Read)),
    (READ, "agent/members", Requirement::Node(Level::Read)),
    (READ, "agent/servers", Requirement::Agent(Level::Read)),
    (WRITE, "agent/servers", Requirement::Agent(Level::Write)),
    (WRITE, "agent/join", Requirement::Agent(Level::Write)),
    (WRITE, "agent/force-leave", Requirement::Agent(Level::Write)),
    (WRITE, "agent/reload", Requirement::Agent(Level::Write)),
    (READ, "agent/schedulers", Requirement::Agent(Level::Read)),
    (READ, "agent/schedulers/config", Requirement::Agent(Level::Read)),
    (WRITE, "agent/schedulers/config", Requirement::Agent(Level::Write)),
    (ANY, "agent/keyring/*", Requirement::Agent(Level::Write)),
    (READ, "agent/host", Requirement::Agent(Level::Read)),
    (READ, "agent/monitor", Requirement::Agent(Level::Read)),
    (READ, "agent/monitor/export", Requirement::Agent(Level::Read)),
    (READ, "agent/pprof/*", Requirement::Agent(Level::Write)),
    (READ, "operator/scheduler/configuration", Requirement::Operator(Level::Read)),
    (WRITE, "operator/scheduler/configuration", Requirement::Operator(Level::Write)),
    (READ, "operator/autopilot/configuration", Requirement::Operator(Level::Read)),
    (WRITE, "operator/autopilot/configuration", Requirement::Operator(Level::Write)),
    (READ, "operator/autopilot/health", Requirement::Operator(Level::Read)),
    (READ, "operator/license", Requirement::OperatorCapability(OperatorCapability::LicenseRead)),
    (READ, "operator/snapshot", Requirement::OperatorCapability(OperatorCapability::SnapshotSave)),
    (
        READ,
        "operator/keyring/keys",
        Requirement::OperatorCapability(OperatorCapability::KeyringRead),
    ),
    (
        WRITE,
        "operator/keyring/rotate",
        Requirement::OperatorCapability(OperatorCapability::KeyringRotate),
    ),
    (
        DELETE,
        "operator/keyring/key/*",
        Requirement::OperatorCapability(OperatorCapability::KeyringDelete),
    ),
    (READ, "volumes", Requirement::Filtered),
    (READ, "volumes/claims", Requirement::Filtered),
    (READ, "volume/**", Requirement::Any(Request, &[HostVolumeRead])),
    (READ, "plugins", Requirement::Plugin(Level::List)),
    (READ, "plugin/**", Requirement::Plugin(Level::Read)),
    (WRITE, BOOTSTRAP, Requirement::Management),
    (WRITE, "acl/rotate", Requirement::Management),
    (READ, "acl/policies", Requirement::Filtered),
    (READ, "acl/policy/*", Requirement::Filtered),
    (READ, "acl/roles", Requirement::Filtered),
    (READ, "acl/role/*", Requirement::Filtered),
    (READ, "acl/role/name/*", Requirement::Filtered),
    (READ, "acl/token/*", Requirement::Filtered),
    (READ, "acl/auth-methods", Requirement::Open),
    (WRITE, "acl/policy/*", Requirement::Management),
    (DELETE, "acl/policy/*", Requirement::Management),
    (WRITE, "acl/role", Requirement::Management),
    (WRITE, "acl/role/*", Requirement::Management),
    (DELETE, "acl/role/*", Requirement::Management),
    (READ, "acl/tokens", Requirement::Management),
    (WRITE, "acl/token", Requirement::Management),
    (WRITE, "acl/token/*", Requirement::Management),
    (DELETE, "acl/token/*", Requirement::Management),
    (READ, "operator/raft/configuration", Requirement::Management),
    (DELETE, "operator/raft/peer", Requirement::Management),
    (WRITE, "operator/raft/transfer-leadership", Requirement::Management),
    (WRITE, "operator/snapshot", Requirement::Management),
    (WRITE, "system/gc", Requirement::Management),
    (WRITE, "system/reconcile/summaries", Requirement::Management),
];

/// The parts of a request that authorization depends on.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RequestParts<'a> {
    pub(crate) method: &'a Method,
    /// The path after `/v1/`.
    pub(crate) path: &'a str,
    pub(crate) query: &'a Query,
    pub(crate) body: &'a Bytes,
}

/// The permission needed to see a row of a response, given the row's namespace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RowFilter {
    /// Any one of these capabilities.
    AnyOf(&'static [Capability]),
    /// Permission to read services.
    Services,
}

impl Default for RowFilter {
    fn default() -> Self {
        Self::AnyOf(&[ReadJob])
    }
}

impl RowFilter {
    /// Returns the permission needed to see rows in `namespace`.
    pub(crate) fn permission(self, namespace: &str) -> Permission<'_> {
        match self {
            Self::AnyOf(any) => Permission::In(namespace, any),
            Self::Services => Permission::Services(namespace),
        }
    }
}

/// Returns the requirement of a request, and the value of the first `*` in its route.
pub(crate) fn need<'a>(method: &Method, path: &'a str) -> (Requirement, &'a str) {
    let of_job = path.strip_prefix("job/").map(|rest| match jobs::split(rest) {
        (_, "", _) => "job/*".to_owned(),
        (_, capability, _) => format!("job/*/{capability}"),
    });
    let fits = |pattern: &str| match &of_job {
        Some(route) => (pattern == route).then_some(""),
        None => fits(pattern, path),
    };
    let routes = TABLE.iter().filter(|(methods, _, _)| methods.contains(method));
    let mut found = routes.filter_map(|(_, pattern, need)| Some((*need, fits(pattern)?)));
    found.next().unwrap_or((Requirement::Management, ""))
}

/// Matches `path` against `pattern` and returns the value of the first `*`.
fn fits<'a>(pattern: &str, path: &'a str) -> Option<&'a str> {
    let (mut parts, mut name) = (path.split('/'), None);
    for wanted in pattern.split('/') {
        let part = parts.next()?;
        match wanted {
            "**" => return path.split_once('/').map(|(_, rest)| rest),
            "*" if part.is_empty() => return None,
            "*" => name = name.or(Some(part)),
            wanted if wanted == part => {}
            _ => return None,
        }
    }
    parts.next().is_none().then(|| name.unwrap_or_default())
}

/// Authorizes a request and returns the filter for the rows of its response.
pub(crate) fn check(
    acl: &Acl,
    state: &State,
    request: &RequestParts<'_>,
) -> Result<RowFilter, Denied> {
    let (need, name) = need(request.method, request.path);
    let query = request.query;
    let in_request = |any| acl.check(Permission::In(query.namespace(), any));
    match need {
        Requirement::Open | Requirement::Filtered => Ok(()),
        Requirement::Management => acl.check(Permission::Management),
        Requirement::Any(of, any) => {
            let namespace = namespace(of, name, state, request);
            // Only lists accept the wildcard namespace. Their rows are filtered afterwards.
            let reads = *request.method == Method::GET || request.path == "jobs/statuses";
            let is_list = of == Request && namespace == "*" && reads;
            let permission =
                if is_list { Permission::Somewhere(any) } else { Permission::In(&namespace, any) };
            return acl.check(permission).map(|()| RowFilter::AnyOf(any));
        }
        Requirement::Exec => {
            let namespace = namespace(Alloc, name, state, request);
            acl.check(Permission::In(&namespace, &[AllocExec]))?;
            if is_isolated(state, name, query.text("task")) {
                return Ok(RowFilter::default());
            }
            acl.check(Permission::In(&namespace, &[AllocNodeExec]))
        }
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
                Method::GET | Method::DELETE => variables::key(query, name),
                _ => variables::written_key(query, name, request.body),
            };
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
        Requirement::Agent(level) => acl.check(Permission::Agent(level)),
        Requirement::Operator(level) => acl.check(Permission::Operator(level)),
        Requirement::OperatorCapability(capability) => acl.check(Permission::Servers(capability)),
        Requirement::Plugin(level) => acl.check(Permission::Plugin(level)),
    }
    .map(|()| RowFilter::default())
}

/// The `Name` field of a request body.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct NameField {
    name: String,
}

/// The namespace fields of a request body that contains a job.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct JobRequestFields {
    namespace: Option<String>,
    job: Option<JobFields>,
}

/// The namespace field of a job.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct JobFields {
    namespace: Option<String>,
}

/// Returns the namespace of the request's target. Falls back to the query parameter if the target
/// does not exist.
fn namespace(of: NamespaceSource, name: &str, state: &State, request: &RequestParts<'_>) -> String {
    let found = match of {
        Request => None,
        Job => return namespace_of_job(request),
        Alloc => state.alloc(&name.into()).map(|alloc| alloc.namespace.clone()),
        Eval => state.eval(&name.into()).map(|eval| eval.namespace.clone()),
        Deployment => state.deployment(&name.into()).map(|found| found.namespace.clone()),
        ScalingPolicy => state
            .row(RowTable::ScalingPolicies, name)
            .and_then(|policy| policy.value["Target"]["Namespace"].as_str().map(str::to_owned)),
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
    selected.all(|task| task.driver != "raw_exec")
}

#[cfg(test)]
mod tests;
