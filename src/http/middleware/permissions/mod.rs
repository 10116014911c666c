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
use Of::{Alloc, Deployment, Eval, Job, Request, ScalingPolicy};
use axum::body::Bytes;
use axum::http::Method;
use serde::Deserialize;
use stead_model::acl::rules::{NodePoolCapability, OperatorCapability, VariableCapability};
use stead_model::acl::{Access, Capability, Denied, Level, Right};
use stead_state::{RowTable, State};

use crate::body;
use crate::query::Query;
use crate::v1::{jobs, variables};

/// The source of the namespace that a capability is checked in.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Of {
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
pub(crate) enum Need {
    /// None: the response is public.
    Open,
    /// None, but the handler returns only the data that the caller may see.
    Filtered,
    /// A management token.
    Management,
    /// Any one of these namespace capabilities.
    Any(Of, &'static [Capability]),
    /// `alloc-exec`, and also `alloc-node-exec` for a task without isolation.
    Exec,
    /// Permission to stop a job, or to purge it with `?purge`.
    Deregister,
    /// Permission to read services.
    Services,
    /// A capability on the variable in the path.
    Variable(VariableCapability),
    /// Any capability in the namespace in the path.
    Anything,
    /// A capability on the node pool in the path or body.
    NodePool(NodePoolCapability),
    /// A `node` policy level.
    Node(Level),
    /// An `agent` policy level.
    Agent(Level),
    /// An `operator` policy level.
    Operator(Level),
    /// An `operator` capability.
    Servers(OperatorCapability),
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

type Route = (&'static [Method], &'static str, Need);

/// Methods, path pattern and requirement. `*` matches one path segment, or after `job/` a job ID
/// with its slashes. `**` matches the rest of the path.
pub(crate) const TABLE: &[Route] = &[
    (READ, "jobs", Need::Any(Request, &[ListJobs])),
    (WRITE, "jobs", Need::Any(Job, &[SubmitJob, RegisterJob])),
    (WRITE, "jobs/parse", Need::Any(Request, &[ParseJob, SubmitJob])),
    (ANY, "jobs/statuses", Need::Any(Request, &[ReadJob])),
    (WRITE, "validate/job", Need::Any(Job, &[ReadJob])),
    (READ, "job/*", Need::Any(Request, &[ReadJob])),
    (WRITE, "job/*", Need::Any(Job, &[SubmitJob, RegisterJob])),
    (DELETE, "job/*", Need::Deregister),
    (READ, "job/*/allocations", Need::Any(Request, &[ReadJob])),
    (READ, "job/*/evaluations", Need::Any(Request, &[ReadJob])),
    (READ, "job/*/versions", Need::Any(Request, &[ReadJob])),
    (ANY, "job/*/summary", Need::Any(Request, &[ReadJob])),
    (READ, "job/*/deployments", Need::Any(Request, &[ReadJob])),
    (READ, "job/*/deployment", Need::Any(Request, &[ReadJob])),
    (READ, "job/*/submission", Need::Any(Request, &[ReadJob])),
    (READ, "job/*/services", Need::Any(Request, &[ReadJob])),
    (READ, "job/*/actions", Need::Any(Request, &[ReadJob])),
    (WRITE, "job/*/plan", Need::Any(Job, &[SubmitJob, PlanJob])),
    (WRITE, "job/*/evaluate", Need::Any(Request, &[SubmitJob, EvaluateJob])),
    (WRITE, "job/*/revert", Need::Any(Request, &[SubmitJob, RevertJob])),
    (WRITE, "job/*/stable", Need::Any(Request, &[SubmitJob, StableJob])),
    (WRITE, "job/*/tag", Need::Any(Request, &[SubmitJob, TagJobVersion])),
    (DELETE, "job/*/tag", Need::Any(Request, &[SubmitJob, TagJobVersion])),
    (WRITE, "job/*/dispatch", Need::Any(Request, &[DispatchJob])),
    (WRITE, "job/*/payload", Need::Any(Request, &[DispatchJob])),
    (WRITE, "job/*/force", Need::Any(Request, &[DispatchJob, SubmitJob, ForcePeriodicJob])),
    (READ, "job/*/scale", Need::Any(Request, &[ReadJob, ReadJobScaling])),
    (WRITE, "job/*/scale", Need::Any(Request, &[ScaleJob, SubmitJob])),
    (READ, "allocations", Need::Any(Request, &[ReadJob])),
    (READ, "allocation/*", Need::Any(Alloc, &[ReadJob])),
    (READ, "allocation/*/services", Need::Any(Alloc, &[ReadJob])),
    (READ, "allocation/*/checks", Need::Any(Alloc, &[ReadJob])),
    (WRITE, "allocation/*/stop", Need::Any(Alloc, &[AllocLifecycle])),
    (READ, "evaluations", Need::Any(Request, &[ReadJob])),
    (READ, "evaluations/count", Need::Any(Request, &[ReadJob])),
    (DELETE, "evaluations", Need::Management),
    (READ, "evaluation/*", Need::Any(Eval, &[ReadJob])),
    (READ, "evaluation/*/allocations", Need::Any(Eval, &[ReadJob])),
    (READ, "deployments", Need::Any(Request, &[ReadJob])),
    (READ, "deployment/*", Need::Any(Deployment, &[ReadJob])),
    (READ, "deployment/allocations/*", Need::Any(Deployment, &[ReadJob])),
    (WRITE, "deployment/fail/*", Need::Any(Deployment, &[SubmitJob, FailDeployment])),
    (WRITE, "deployment/pause/*", Need::Any(Deployment, &[SubmitJob, PauseDeployment])),
    (WRITE, "deployment/promote/*", Need::Any(Deployment, &[SubmitJob, PromoteDeployment])),
    (WRITE, "deployment/unblock/*", Need::Any(Deployment, &[SubmitJob, UnblockDeployment])),
    (WRITE, "deployment/cancel/*", Need::Any(Deployment, &[SubmitJob, CancelDeployment])),
    (
        WRITE,
        "deployment/allocation-health/*",
        Need::Any(Deployment, &[SubmitJob, SetAllocHealthDeployment]),
    ),
    (READ, "services", Need::Services),
    (READ, "service/*", Need::Services),
    (DELETE, "service/*/*", Need::Any(Request, &[SubmitJob, DeleteServiceRegistration])),
    (READ, "scaling/policies", Need::Any(Request, &[ListScalingPolicies, ReadJob])),
    (READ, "scaling/policy/*", Need::Any(ScalingPolicy, &[ReadScalingPolicy, ReadJob])),
    (READ, "vars", Need::Filtered),
    (READ, "var/**", Need::Variable(VariableCapability::Read)),
    (WRITE, "var/**", Need::Variable(VariableCapability::Write)),
    (DELETE, "var/**", Need::Variable(VariableCapability::Destroy)),
    (READ, "nodes", Need::Node(Level::Read)),
    (READ, "node/pools", Need::Filtered),
    (WRITE, "node/pools", Need::NodePool(NodePoolCapability::Write)),
    (READ, "node/pool/*", Need::NodePool(NodePoolCapability::Read)),
    (WRITE, "node/pool/*", Need::NodePool(NodePoolCapability::Write)),
    (DELETE, "node/pool/*", Need::NodePool(NodePoolCapability::Delete)),
    (READ, "node/pool/*/nodes", Need::NodePool(NodePoolCapability::Read)),
    (READ, "node/pool/*/jobs", Need::NodePool(NodePoolCapability::Read)),
    (READ, "node/*", Need::Node(Level::Read)),
    (READ, "node/*/allocations", Need::Node(Level::Read)),
    (WRITE, "node/*/evaluate", Need::Node(Level::Write)),
    (WRITE, "node/*/eligibility", Need::Node(Level::Write)),
    (WRITE, "node/*/drain", Need::Node(Level::Write)),
    (WRITE, "node/*/purge", Need::Node(Level::Write)),
    (READ, "namespaces", Need::Filtered),
    (WRITE, "namespaces", Need::Management),
    (WRITE, "namespace", Need::Management),
    (READ, "namespace/*", Need::Anything),
    (WRITE, "namespace/*", Need::Management),
    (DELETE, "namespace/*", Need::Management),
    (WRITE, "search", Need::Filtered),
    (READ, "event/stream", Need::Filtered),
    (READ, "client/allocation/*/stats", Need::Any(Alloc, &[ReadJob])),
    (READ, "client/allocation/*/checks", Need::Any(Alloc, &[ReadJob])),
    (WRITE, "client/allocation/*/restart", Need::Any(Alloc, &[AllocLifecycle])),
    (WRITE, "client/allocation/*/signal", Need::Any(Alloc, &[AllocLifecycle])),
    (ANY, "client/allocation/*/gc", Need::Any(Alloc, &[SubmitJob, GcAllocation])),
    (ANY, "client/allocation/*/pause", Need::Any(Alloc, &[SubmitJob, PauseAllocation])),
    (READ, "client/allocation/*/exec", Need::Exec),
    (READ, "client/fs/ls/*", Need::Any(Alloc, &[ReadFs])),
    (READ, "client/fs/stat/*", Need::Any(Alloc, &[ReadFs])),
    (READ, "client/fs/cat/*", Need::Any(Alloc, &[ReadFs])),
    (READ, "client/fs/readat/*", Need::Any(Alloc, &[ReadFs])),
    (READ, "client/fs/stream/*", Need::Any(Alloc, &[ReadFs])),
    (READ, "client/fs/logs/*", Need::Any(Alloc, &[ReadLogs, ReadFs])),
    (ANY, "client/gc", Need::Node(Level::Write)),
    (READ, "client/stats", Need::Node(Level::Read)),
    (READ, "client/metadata", Need::Node(Level::Read)),
    (WRITE, "client/metadata", Need::Node(Level::Write)),
    (READ, "client/identity", Need::Node(Level::Read)),
    (WRITE, "client/identity/renew", Need::Node(Level::Write)),
    (READ, "client/images", Need::Node(Level::Read)),
    (DELETE, "client/images", Need::Node(Level::Write)),
    (WRITE, "client/images/pull", Need::Node(Level::Write)),
    (WRITE, "client/images/gc", Need::Node(Level::Write)),
    // The request can name a file on the node, which the agent reads as root.
    (WRITE, "client/images/load", Need::Management),
    (READ, "regions", Need::Open),
    (READ, "status/leader", Need::Open),
    (READ, "status/peers", Need::Open),
    (READ, "agent/health", Need::Open),
    (READ, "metrics", Need::Open),
    (READ, "agent/self", Need::Agent(Level::Read)),
    (READ, "agent/members", Need::Node(Level::Read)),
    (READ, "agent/servers", Need::Agent(Level::Read)),
    (WRITE, "agent/servers", Need::Agent(Level::Write)),
    (WRITE, "agent/join", Need::Agent(Level::Write)),
    (WRITE, "agent/force-leave", Need::Agent(Level::Write)),
    (WRITE, "agent/reload", Need::Agent(Level::Write)),
    (READ, "agent/schedulers", Need::Agent(Level::Read)),
    (READ, "agent/schedulers/config", Need::Agent(Level::Read)),
    (WRITE, "agent/schedulers/config", Need::Agent(Level::Write)),
    (ANY, "agent/keyring/*", Need::Agent(Level::Write)),
    (READ, "agent/host", Need::Agent(Level::Read)),
    (READ, "agent/monitor", Need::Agent(Level::Read)),
    (READ, "agent/monitor/export", Need::Agent(Level::Read)),
    (READ, "agent/pprof/*", Need::Agent(Level::Write)),
    (READ, "operator/scheduler/configuration", Need::Operator(Level::Read)),
    (WRITE, "operator/scheduler/configuration", Need::Operator(Level::Write)),
    (READ, "operator/autopilot/configuration", Need::Operator(Level::Read)),
    (WRITE, "operator/autopilot/configuration", Need::Operator(Level::Write)),
    (READ, "operator/autopilot/health", Need::Operator(Level::Read)),
    (READ, "operator/license", Need::Servers(OperatorCapability::LicenseRead)),
    (READ, "operator/snapshot", Need::Servers(OperatorCapability::SnapshotSave)),
    (READ, "operator/keyring/keys", Need::Servers(OperatorCapability::KeyringRead)),
    (WRITE, "operator/keyring/rotate", Need::Servers(OperatorCapability::KeyringRotate)),
    (DELETE, "operator/keyring/key/*", Need::Servers(OperatorCapability::KeyringDelete)),
    (READ, "volumes", Need::Filtered),
    (READ, "volumes/claims", Need::Filtered),
    (READ, "volume/**", Need::Any(Request, &[HostVolumeRead])),
    (READ, "plugins", Need::Plugin(Level::List)),
    (READ, "plugin/**", Need::Plugin(Level::Read)),
    (WRITE, BOOTSTRAP, Need::Management),
    (WRITE, "acl/rotate", Need::Management),
    (READ, "acl/policies", Need::Filtered),
    (READ, "acl/policy/*", Need::Filtered),
    (READ, "acl/roles", Need::Filtered),
    (READ, "acl/role/*", Need::Filtered),
    (READ, "acl/role/name/*", Need::Filtered),
    (READ, "acl/token/*", Need::Filtered),
    (READ, "acl/auth-methods", Need::Open),
    (WRITE, "acl/policy/*", Need::Management),
    (DELETE, "acl/policy/*", Need::Management),
    (WRITE, "acl/role", Need::Management),
    (WRITE, "acl/role/*", Need::Management),
    (DELETE, "acl/role/*", Need::Management),
    (READ, "acl/tokens", Need::Management),
    (WRITE, "acl/token", Need::Management),
    (WRITE, "acl/token/*", Need::Management),
    (DELETE, "acl/token/*", Need::Management),
    (READ, "operator/raft/configuration", Need::Management),
    (DELETE, "operator/raft/peer", Need::Management),
    (WRITE, "operator/raft/transfer-leadership", Need::Management),
    (WRITE, "operator/snapshot", Need::Management),
    (WRITE, "system/gc", Need::Management),
    (WRITE, "system/reconcile/summaries", Need::Management),
];

/// The parts of a request that authorization depends on.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Asked<'a> {
    pub(crate) method: &'a Method,
    /// The path after `/v1/`.
    pub(crate) path: &'a str,
    pub(crate) query: &'a Query,
    pub(crate) sent: &'a Bytes,
}

/// The permission needed to see a row of a response, given the row's namespace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Seen {
    /// Any one of these capabilities.
    With(&'static [Capability]),
    /// Permission to read services.
    Services,
}

impl Default for Seen {
    fn default() -> Self {
        Self::With(&[ReadJob])
    }
}

impl Seen {
    /// Returns the permission needed to see rows in `namespace`.
    pub(crate) fn right(self, namespace: &str) -> Right<'_> {
        match self {
            Self::With(any) => Right::In(namespace, any),
            Self::Services => Right::Services(namespace),
        }
    }
}

/// Returns the requirement of a request, and the value of the first `*` in its route.
pub(crate) fn need<'a>(method: &Method, path: &'a str) -> (Need, &'a str) {
    let of_job = path.strip_prefix("job/").map(|rest| match jobs::split(rest) {
        (_, "", _) => "job/*".to_owned(),
        (_, what, _) => format!("job/*/{what}"),
    });
    let fits = |pattern: &str| match &of_job {
        Some(route) => (pattern == route).then_some(""),
        None => fits(pattern, path),
    };
    let routes = TABLE.iter().filter(|(methods, _, _)| methods.contains(method));
    let mut found = routes.filter_map(|(_, pattern, need)| Some((*need, fits(pattern)?)));
    found.next().unwrap_or((Need::Management, ""))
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
pub(crate) fn check(access: &Access, state: &State, asked: &Asked<'_>) -> Result<Seen, Denied> {
    let (need, name) = need(asked.method, asked.path);
    let query = asked.query;
    let in_request = |any| access.check(Right::In(query.namespace(), any));
    match need {
        Need::Open | Need::Filtered => Ok(()),
        Need::Management => access.check(Right::Management),
        Need::Any(of, any) => {
            let namespace = namespace(of, name, state, asked);
            // Only lists accept the wildcard namespace. Their rows are filtered afterwards.
            let reads = *asked.method == Method::GET || asked.path == "jobs/statuses";
            let is_list = of == Request && namespace == "*" && reads;
            let right = if is_list { Right::Somewhere(any) } else { Right::In(&namespace, any) };
            return access.check(right).map(|()| Seen::With(any));
        }
        Need::Exec => {
            let namespace = namespace(Alloc, name, state, asked);
            access.check(Right::In(&namespace, &[AllocExec]))?;
            if is_isolated(state, name, query.text("task")) {
                return Ok(Seen::default());
            }
            access.check(Right::In(&namespace, &[AllocNodeExec]))
        }
        Need::Deregister if query.flag("purge", false).unwrap_or(true) => {
            in_request(&[SubmitJob, PurgeJob])
        }
        Need::Deregister => in_request(&[SubmitJob, PurgeJob, DeregisterJob]),
        Need::Services => {
            let namespace = query.namespace();
            let everywhere = Right::Somewhere(&[ReadJob]);
            let right = if namespace == "*" { everywhere } else { Right::Services(namespace) };
            return access.check(right).map(|()| Seen::Services);
        }
        Need::Variable(what) => {
            let key = match *asked.method {
                Method::GET | Method::DELETE => variables::key(query, name),
                _ => variables::written_key(query, name, asked.sent),
            };
            access.check(Right::Variable(&key, what))
        }
        Need::Anything => access.check(Right::Anything(name)),
        Need::NodePool(what) => {
            let sent = body::decode_or_default::<Named>(asked.sent).unwrap_or_default();
            let name = if name.is_empty() { &sent.name } else { name };
            return access.check(Right::NodePool(name, what)).map(|()| Seen::With(&[ListJobs]));
        }
        Need::Node(level) => access.check(Right::Node(level)),
        Need::Agent(level) => access.check(Right::Agent(level)),
        Need::Operator(level) => access.check(Right::Operator(level)),
        Need::Servers(what) => access.check(Right::Servers(what)),
        Need::Plugin(level) => access.check(Right::Plugin(level)),
    }
    .map(|()| Seen::default())
}

/// The `Name` field of a request body.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Named {
    name: String,
}

/// The namespace fields of a request body that contains a job.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct WithJob {
    namespace: Option<String>,
    job: Option<OfNamespace>,
}

/// The namespace field of a job.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct OfNamespace {
    namespace: Option<String>,
}

/// Returns the namespace of the request's target. Falls back to the query parameter if the target
/// does not exist.
fn namespace(of: Of, name: &str, state: &State, asked: &Asked<'_>) -> String {
    let found = match of {
        Request => None,
        Job => return namespace_of_job(asked),
        Alloc => state.alloc(&name.into()).map(|alloc| alloc.namespace.clone()),
        Eval => state.eval(&name.into()).map(|eval| eval.namespace.clone()),
        Deployment => state.deployment(&name.into()).map(|found| found.namespace.clone()),
        ScalingPolicy => state
            .row(RowTable::ScalingPolicies, name)
            .and_then(|policy| policy.value["Target"]["Namespace"].as_str().map(str::to_owned)),
    };
    found.unwrap_or_else(|| asked.query.namespace().to_owned())
}

/// Uses Nomad's precedence: the query parameter, then the request body, then the job.
fn namespace_of_job(asked: &Asked<'_>) -> String {
    let WithJob { namespace, job } = body::decode_or_default(asked.sent).unwrap_or_default();
    let given = asked.query.given("namespace").map(str::to_owned);
    // A plan request has no namespace field of its own.
    let of_body = namespace.filter(|_| !asked.path.ends_with("/plan"));
    let job = job.and_then(|job| job.namespace);
    let mut said = [given, of_body, job].into_iter().flatten();
    said.find(|name| !name.is_empty()).unwrap_or_else(|| "default".to_owned())
}

/// Returns whether the selected tasks are isolated from the node, so that a command run in them is
/// too.
fn is_isolated(state: &State, alloc: &str, task: &str) -> bool {
    let alloc = state.alloc(&alloc.into());
    let Some(group) = alloc.and_then(|alloc| alloc.group()) else { return true };
    let mut meant = group.tasks.iter().filter(|one| task.is_empty() || one.name == task);
    meant.all(|task| task.driver != "raw_exec")
}

#[cfg(test)]
mod tests;
