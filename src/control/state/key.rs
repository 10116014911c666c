//! Table and row identifiers, used in memory, on disk and by blocking queries.

use std::sync::Arc;

use stead_model::{AllocId, DeploymentId, EvalId, Index, JobKey, KeyId, NodeId, VariableKey};

use super::command::RowTable;

stead_sys::text_enum! {
    /// A table of the state. Each has its own last-modified index, on which blocking list queries wait.
    #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
    pub enum Table {
        Nodes = "nodes",
        Jobs = "jobs",
        JobVersions = "job_versions",
        JobSubmissions = "job_submissions",
        JobSummaries = "job_summaries",
        Evals = "evals",
        Allocs = "allocs",
        Deployments = "deployments",
        Namespaces = "namespaces",
        NodePools = "node_pools",
        SchedulerConfig = "scheduler_config",
        AutopilotConfig = "autopilot_config",
        ScalingPolicies = "scaling_policies",
        ScalingEvents = "scaling_events",
        PeriodicLaunches = "periodic_launches",
        Salts = "salts",
        RootKeys = "root_keys",
        Variables = "variables",
        ClusterMeta = "cluster_meta",
        AclPolicies = "acl_policies",
        AclRoles = "acl_roles",
        AclTokens = "acl_tokens",
        /// The service registry. Registrations are stored inside allocations, so this table has no rows
        /// on disk.
        Services = "services",
        /// Chunks of a snapshot that is being restored.
        Restoration = "restoration",
    }
    /// Returns the table's name on disk.
    pub fn name;
}

impl Table {
    /// All tables in load order: referenced tables come first.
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

    /// Looks up a table by its name on disk.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|table| table.name() == name)
    }

    /// Returns the matching `RowTable` if this is a plain JSON table.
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

/// Identifies a job version. The create index distinguishes it from a purged job with the same ID.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct VersionKey {
    /// The job.
    pub job: JobKey,
    /// Raft index at which the job was first registered.
    pub created: Index,
    /// The version number.
    pub version: u64,
}

/// Identifies a row.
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
    /// A service, by registration ID.
    Service(Arc<str>),
    RootKey(KeyId),
    Variable(VariableKey),
    ClusterId,
    AclPolicy(Arc<str>),
    AclRole(Arc<str>),
    /// A token, by accessor ID.
    AclToken(Arc<str>),
    /// The index of the ACL bootstrap.
    AclBootstrap,
    /// A restore chunk, by number.
    Part(u32),
}

impl RowKey {
    /// Returns the row's table.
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

    /// Returns the row's key on disk: human-readable and unique within its table. Typed keys are
    /// not parsed back from it; they are rebuilt from the row's value.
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

/// Key of the ACL bootstrap index in the `cluster_meta` table.
pub(crate) const ACL_BOOTSTRAP: &str = "acl_bootstrap";

/// Formats `namespace/job`. A job ID may contain slashes, so any in the namespace are escaped.
fn job_text(key: &JobKey) -> String {
    format!("{}/{}", key.namespace.replace('%', "%25").replace('/', "%2F"), key.id)
}

/// Returns the key of a job's row in the plain JSON tables.
pub(crate) fn job_row_key(key: &JobKey) -> String {
    format!("{}/{}", key.namespace, key.id)
}
