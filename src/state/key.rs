//! What a row is called: its table and its key, in memory, on disk and to those who wait for it.

use std::sync::Arc;

use stead_model::{AllocId, DeploymentId, EvalId, Index, JobKey, KeyId, NodeId, VariableKey};

use super::command::RowTable;

/// A table of the state. Each has its own last index, which blocking queries on lists wait for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Table {
    Nodes,
    Jobs,
    JobVersions,
    JobSubmissions,
    JobSummaries,
    Evals,
    Allocs,
    Deployments,
    Namespaces,
    NodePools,
    SchedulerConfig,
    AutopilotConfig,
    ScalingPolicies,
    ScalingEvents,
    PeriodicLaunches,
    Salts,
    RootKeys,
    Variables,
    ClusterMeta,
    AclPolicies,
    AclRoles,
    AclTokens,
    /// The catalogue. Its rows are parts of those of allocations; on disk it has none.
    Services,
    /// Parts of a snapshot that is to take the place of all the others.
    Restoration,
}

impl Table {
    /// Every table, in an order in which rows can be read back: what others refer to comes first.
    pub const ALL: [Self; 24] = [
        Self::ClusterMeta,
        Self::Namespaces,
        Self::NodePools,
        Self::SchedulerConfig,
        Self::AutopilotConfig,
        Self::Nodes,
        Self::Jobs,
        Self::JobVersions,
        Self::JobSubmissions,
        Self::JobSummaries,
        Self::ScalingPolicies,
        Self::ScalingEvents,
        Self::PeriodicLaunches,
        Self::Salts,
        Self::RootKeys,
        Self::Variables,
        Self::AclPolicies,
        Self::AclRoles,
        Self::AclTokens,
        Self::Deployments,
        Self::Evals,
        Self::Allocs,
        Self::Services,
        Self::Restoration,
    ];

    /// Its name on disk.
    pub fn name(self) -> &'static str {
        match self {
            Self::Nodes => "nodes",
            Self::Jobs => "jobs",
            Self::JobVersions => "job_versions",
            Self::JobSubmissions => "job_submissions",
            Self::JobSummaries => "job_summaries",
            Self::Evals => "evals",
            Self::Allocs => "allocs",
            Self::Deployments => "deployments",
            Self::Namespaces => "namespaces",
            Self::NodePools => "node_pools",
            Self::SchedulerConfig => "scheduler_config",
            Self::AutopilotConfig => "autopilot_config",
            Self::ScalingPolicies => "scaling_policies",
            Self::ScalingEvents => "scaling_events",
            Self::PeriodicLaunches => "periodic_launches",
            Self::Salts => "salts",
            Self::RootKeys => "root_keys",
            Self::Variables => "variables",
            Self::ClusterMeta => "cluster_meta",
            Self::AclPolicies => "acl_policies",
            Self::AclRoles => "acl_roles",
            Self::AclTokens => "acl_tokens",
            Self::Services => "services",
            Self::Restoration => "restoration",
        }
    }

    /// The table of that name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|table| table.name() == name)
    }

    /// The kind of plain rows it holds, if it holds such.
    pub fn rows(self) -> Option<RowTable> {
        match self {
            Self::Namespaces => Some(RowTable::Namespaces),
            Self::NodePools => Some(RowTable::NodePools),
            Self::SchedulerConfig => Some(RowTable::SchedulerConfig),
            Self::AutopilotConfig => Some(RowTable::AutopilotConfig),
            Self::ScalingPolicies => Some(RowTable::ScalingPolicies),
            Self::ScalingEvents => Some(RowTable::ScalingEvents),
            Self::PeriodicLaunches => Some(RowTable::PeriodicLaunches),
            Self::Salts => Some(RowTable::Salts),
            Self::Nodes
            | Self::Jobs
            | Self::JobVersions
            | Self::JobSubmissions
            | Self::JobSummaries
            | Self::Evals
            | Self::Allocs
            | Self::Deployments
            | Self::RootKeys
            | Self::Variables
            | Self::ClusterMeta
            | Self::AclPolicies
            | Self::AclRoles
            | Self::AclTokens
            | Self::Services
            | Self::Restoration => None,
        }
    }

    pub(crate) fn slot(self) -> usize {
        self as usize
    }
}

impl From<RowTable> for Table {
    fn from(table: RowTable) -> Self {
        match table {
            RowTable::Namespaces => Self::Namespaces,
            RowTable::NodePools => Self::NodePools,
            RowTable::SchedulerConfig => Self::SchedulerConfig,
            RowTable::AutopilotConfig => Self::AutopilotConfig,
            RowTable::ScalingPolicies => Self::ScalingPolicies,
            RowTable::ScalingEvents => Self::ScalingEvents,
            RowTable::PeriodicLaunches => Self::PeriodicLaunches,
            RowTable::Salts => Self::Salts,
        }
    }
}

/// A version of a job. The index of its creation tells it from an earlier job of the same ID that was purged.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct VersionKey {
    /// The job.
    pub job: JobKey,
    /// When the job was first registered.
    pub created: Index,
    /// The version.
    pub version: u64,
}

/// A row.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum RowKey {
    Node(NodeId),
    Job(JobKey),
    Version(VersionKey),
    Submission(JobKey, u64),
    Summary(JobKey),
    Eval(EvalId),
    Alloc(AllocId),
    Deployment(DeploymentId),
    Row(RowTable, Arc<str>),
    /// By the registration's id.
    Service(Arc<str>),
    RootKey(KeyId),
    Variable(VariableKey),
    ClusterId,
    AclPolicy(Arc<str>),
    AclRole(Arc<str>),
    /// By its accessor.
    AclToken(Arc<str>),
    /// When the first token of an operator was made.
    AclBootstrap,
    /// By its number.
    Part(u32),
}

impl RowKey {
    /// The table it is in.
    pub fn table(&self) -> Table {
        match self {
            Self::Node(_) => Table::Nodes,
            Self::Job(_) => Table::Jobs,
            Self::Version(_) => Table::JobVersions,
            Self::Submission(..) => Table::JobSubmissions,
            Self::Summary(_) => Table::JobSummaries,
            Self::Eval(_) => Table::Evals,
            Self::Alloc(_) => Table::Allocs,
            Self::Deployment(_) => Table::Deployments,
            Self::Row(table, _) => (*table).into(),
            Self::Service(_) => Table::Services,
            Self::RootKey(_) => Table::RootKeys,
            Self::Variable(_) => Table::Variables,
            Self::ClusterId | Self::AclBootstrap => Table::ClusterMeta,
            Self::AclPolicy(_) => Table::AclPolicies,
            Self::AclRole(_) => Table::AclRoles,
            Self::AclToken(_) => Table::AclTokens,
            Self::Part(_) => Table::Restoration,
        }
    }

    /// Its key on disk: unique in its table, readable, and only ever written; what a row is called when it
    /// is read back stands in the row itself.
    pub fn text(&self) -> String {
        match self {
            Self::Node(id) => id.as_str().to_owned(),
            Self::Job(key) | Self::Summary(key) => job_text(key),
            Self::Version(key) => format!("{}@{}.{}", job_text(&key.job), key.created, key.version),
            Self::Submission(key, version) => format!("{}@{version}", job_text(key)),
            Self::Eval(id) => id.as_str().to_owned(),
            Self::Alloc(id) => id.as_str().to_owned(),
            Self::Deployment(id) => id.as_str().to_owned(),
            Self::Row(_, key)
            | Self::Service(key)
            | Self::AclPolicy(key)
            | Self::AclRole(key)
            | Self::AclToken(key) => key.as_ref().to_owned(),
            Self::RootKey(id) => id.as_str().to_owned(),
            Self::Variable(key) => key.to_string(),
            Self::ClusterId => "id".to_owned(),
            Self::AclBootstrap => ACL_BOOTSTRAP.to_owned(),
            Self::Part(number) => number.to_string(),
        }
    }
}

/// The row of the cluster's facts that tells when the first token of an operator was made.
pub(crate) const ACL_BOOTSTRAP: &str = "acl_bootstrap";

/// `namespace/job`. A job's ID may hold slashes, so those of the namespace (which should have none) are escaped.
fn job_text(key: &JobKey) -> String {
    format!("{}/{}", key.namespace.replace('%', "%25").replace('/', "%2F"), key.id)
}

/// The key of a job's row in tables of plain rows.
pub(crate) fn job_row_key(key: &JobKey) -> String {
    format!("{}/{}", key.namespace, key.id)
}
