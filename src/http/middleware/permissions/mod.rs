//! ◆ (table) What each route asks of whoever uses it.
//!
//! This is the one place that says so. A route that does not stand here is for management tokens only, so a new one that
//! is forgotten is refused to everybody else. A handler sees of the state what its [`Query`] lets it see, and that of a
//! request which was not checked sees nothing.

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

/// Whose namespace it is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Of {
    /// The one that the request names.
    Request,
    /// That of the job in its body.
    Job,
    /// That of the allocation in its path.
    Alloc,
    /// That of the evaluation in its path.
    Eval,
    /// That of the deployment in its path.
    Deployment,
    /// That of the job of the policy in its path.
    ScalingPolicy,
}

/// What a route asks of whoever uses it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Need {
    /// Nothing: it tells no secret.
    Open,
    /// Nothing, but everybody gets only what is theirs to see.
    Filtered,
    /// A management token.
    Management,
    /// Any one of these capabilities.
    Any(Of, &'static [Capability]),
    /// To run a command in a task.
    Exec,
    /// To stop a job or to remove it.
    Deregister,
    /// To see services.
    Services,
    /// Something with the variable in its path.
    Variable(VariableCapability),
    /// Anything at all in the namespace in its path.
    Anything,
    /// Something with the node pool that it names.
    NodePool(NodePoolCapability),
    /// Something with nodes.
    Node(Level),
    /// Something with agents.
    Agent(Level),
    /// Something with the servers' settings.
    Operator(Level),
    /// Something with the servers.
    Servers(OperatorCapability),
    /// Something with CSI plugins.
    Plugin(Level),
}

/// Makes the first token, for which nobody can have one: of root nothing is asked.
pub(crate) const BOOTSTRAP: &str = "acl/bootstrap";

/// GET.
const READ: &[Method] = &[Method::GET];
/// Nomad: PUT and POST are the same.
const WRITE: &[Method] = &[Method::PUT, Method::POST];
const DELETE: &[Method] = &[Method::DELETE];
const ANY: &[Method] = &[Method::GET, Method::PUT, Method::POST, Method::DELETE];

type Route = (&'static [Method], &'static str, Need);

/// Methods, path and need. A `*` stands for one part of a path; behind `job/` for an ID with all its slashes, and what is
/// asked of it has the name that `jobs` gives it. `**` stands for all that follows.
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
    // It may name a file of the node, which the agent reads as root.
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

/// A request, as far as rights depend on it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Asked<'a> {
    /// Its method.
    pub(crate) method: &'a Method,
    /// What follows `/v1/`.
    pub(crate) path: &'a str,
    /// Its parameters.
    pub(crate) query: &'a Query,
    /// Its body.
    pub(crate) sent: &'a Bytes,
}

/// What lets somebody see a row of an answer, by its namespace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Seen {
    /// Any one of these.
    With(&'static [Capability]),
    /// What lets one see services.
    Services,
}

impl Default for Seen {
    fn default() -> Self {
        Self::With(&[ReadJob])
    }
}

impl Seen {
    /// The right to see what is in `namespace`.
    pub(crate) fn right(self, namespace: &str) -> Right<'_> {
        match self {
            Self::With(any) => Right::In(namespace, any),
            Self::Services => Right::Services(namespace),
        }
    }
}

/// What a request needs, and what stands for the first `*` of its route.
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

/// What stands for the first `*`, if the path is of that pattern.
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

/// Whether a request may be made, and what of its answer may be seen.
pub(crate) fn check(access: &Access, state: &State, asked: &Asked<'_>) -> Result<Seen, Denied> {
    let (need, name) = need(asked.method, asked.path);
    let query = asked.query;
    let in_request = |any| access.check(Right::In(query.namespace(), any));
    match need {
        Need::Open | Need::Filtered => Ok(()),
        Need::Management => access.check(Right::Management),
        Need::Any(of, any) => {
            let namespace = namespace(of, name, state, asked);
            // Only lists are ever asked of all namespaces; what somebody may not see is left out.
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

/// The name of what is sent.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Named {
    name: String,
}

/// A request with a job, as far as its namespace depends on it.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct WithJob {
    namespace: Option<String>,
    job: Option<OfNamespace>,
}

/// A job, as far as its namespace depends on it.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct OfNamespace {
    namespace: Option<String>,
}

/// The namespace that a request is about. What is not there is looked for in the one that the request names.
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

/// Nomad: the request's parameter wins, then what its body says, then the job itself.
fn namespace_of_job(asked: &Asked<'_>) -> String {
    let WithJob { namespace, job } = body::decode_or_default(asked.sent).unwrap_or_default();
    let given = asked.query.given("namespace").map(str::to_owned);
    // Only a registration reads the namespace of its body.
    let of_body = namespace.filter(|_| !asked.path.ends_with("/plan"));
    let job = job.and_then(|job| job.namespace);
    let mut said = [given, of_body, job].into_iter().flatten();
    said.find(|name| !name.is_empty()).unwrap_or_else(|| "default".to_owned())
}

/// Whether what runs in a task cannot reach the node: then a command in it cannot either.
fn is_isolated(state: &State, alloc: &str, task: &str) -> bool {
    let alloc = state.alloc(&alloc.into());
    let Some(group) = alloc.and_then(|alloc| alloc.group()) else { return true };
    let mut meant = group.tasks.iter().filter(|one| task.is_empty() || one.name == task);
    meant.all(|task| task.driver != "raw_exec")
}

#[cfg(test)]
mod tests;
