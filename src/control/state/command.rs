//! The commands of the Raft log, and their replies.
//!
//! Requests are validated before they are proposed. Checks that depend on the state (existence,
//! expected index, capacity) run when the command is applied, with the same result on every
//! replica.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use stead_model::acl::{AclPolicy, AclRole, AclToken, MAINTENANCE_NAMESPACE};
use stead_model::allocation::DesiredTransition;
use stead_model::job::JobSubmission;
use stead_model::node::{DrainMetadata, DrainStrategy, Eligibility, NodeEvent};
use stead_model::plan::DeploymentStatusUpdate;
use stead_model::root_key::Rotation;
use stead_model::{
    AllocId, Allocation, Deployment, DeploymentId, EvalId, Evaluation, Index, Job, JobKey, KeyId,
    Node, NodeId, NodeStatus, Plan, PlanResult, RootKey, Sealed, Timestamp, VariableKey,
    VariableLock, VariableMetadata,
};

use super::restore::RestoreStep;

/// A log entry: an operation and the time at which it was proposed.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Command {
    /// Time of the proposal, by the proposer's clock.
    pub time: Timestamp,
    /// The operation to apply.
    pub intent: Operation,
}

impl Command {
    /// Removes the embedded jobs from allocations and plans, for storage in the log. Applying the
    /// result has the same effect.
    #[must_use]
    pub fn detached(mut self) -> Self {
        match &mut self.intent {
            Operation::ApplyPlan { plan, .. } => detach_plan(plan),
            Operation::UpdateAllocsFromClient { allocs, .. } => allocs.iter_mut().for_each(detach),
            Operation::RegisterJob { first_plan: Some(first), .. } => detach_plan(&mut first.plan),
            Operation::Noop
            | Operation::RegisterJob { first_plan: None, .. }
            | Operation::DeregisterJob { .. }
            | Operation::SetJobStability { .. }
            | Operation::TagJobVersion { .. }
            | Operation::ScaleJob { .. }
            | Operation::UpsertEvals(_)
            | Operation::Collect { .. }
            | Operation::UpdateDesiredTransitions { .. }
            | Operation::DeleteService { .. }
            | Operation::RegisterNode(_)
            | Operation::DeregisterNodes(_)
            | Operation::UpdateNodeStatus { .. }
            | Operation::UpdateNodeDrain { .. }
            | Operation::UpdateNodeEligibility { .. }
            | Operation::UpdateDeployment { .. }
            | Operation::PromoteDeployment { .. }
            | Operation::UpdateDeploymentAllocHealth { .. }
            | Operation::UpsertDeployment(_)
            | Operation::ReconcileSummaries
            | Operation::PutRow { .. }
            | Operation::DeleteRow { .. }
            | Operation::SetClusterId(_)
            | Operation::RotateRootKey { .. }
            | Operation::ActivateRootKey(_)
            | Operation::RemoveRootKey(_)
            | Operation::PutVariable { .. }
            | Operation::DeleteVariable { .. }
            | Operation::LockVariable { .. }
            | Operation::SealAgain(_)
            | Operation::Acl(_)
            | Operation::Restore(_) => {}
        }
        self
    }
}

fn detach(alloc: &mut Allocation) {
    if let Some(job) = alloc.job.take() {
        alloc.job_version = Some(job.version);
        alloc.job_create_index = Some(job.create_index);
    }
}

fn detach_plan(plan: &mut Plan) {
    let job = plan.job.take();
    for alloc in plan.node_allocation.values_mut().flatten() {
        if alloc.job.is_none() && alloc.job_version.is_none() {
            alloc.job.clone_from(&job);
        }
        detach(alloc);
    }
    plan.node_update.values_mut().flatten().for_each(detach);
    plan.node_preemptions.values_mut().flatten().for_each(detach);
}

/// A change to the replicated state.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Operation {
    /// Changes nothing. Used as a new leader's first entry and as a barrier.
    Noop,
    /// Registers a job. Creates a new version if its specification has changed.
    RegisterJob {
        /// The job. Indexes, version and status are set on apply.
        job: Box<Job>,
        /// The submitted source of the job.
        submission: Option<Box<JobSubmission>>,
        /// If set, the job's `job_modify_index` must equal this. 0 means that the job must not
        /// exist.
        enforce_index: Option<Index>,
        /// The evaluation to create; its job index is set on apply. `None` for periodic and
        /// parameterized jobs.
        eval: Option<Box<Evaluation>>,
        /// A plan computed ahead of the registration. Ignored unless the job is new.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        first_plan: Option<Box<FirstPlan>>,
    },
    /// Stops or purges a job.
    DeregisterJob {
        /// The job.
        key: JobKey,
        /// Whether to delete the job and its versions.
        purge: bool,
        /// The evaluation to create.
        eval: Option<Box<Evaluation>>,
        /// Whether its allocations skip `shutdown_delay`.
        no_shutdown_delay: bool,
    },
    /// Marks a job version as stable or unstable.
    SetJobStability {
        /// The job.
        key: JobKey,
        /// The job version.
        version: u64,
        /// The new value of the stable flag.
        stable: bool,
    },
    /// Sets or removes a version tag.
    TagJobVersion {
        /// The job.
        key: JobKey,
        /// The tag name.
        name: String,
        /// The version to tag and a description, or `None` to remove the tag.
        tag: Option<(u64, String)>,
    },
    /// Changes a group's count.
    ScaleJob {
        /// The job.
        key: JobKey,
        /// The task group name.
        group: String,
        /// The new count. `None` only records the event.
        count: Option<i64>,
        /// The scaling event in API format, without indexes.
        event: Value,
        /// If set, the job's `job_modify_index` must equal this.
        #[serde(default)]
        enforce_index: Option<Index>,
        /// The evaluation to create.
        eval: Option<Box<Evaluation>>,
    },
    /// Creates or updates evaluations.
    UpsertEvals(Vec<Evaluation>),
    /// Garbage-collects objects.
    Collect {
        /// Evaluations to delete.
        evals: Vec<EvalId>,
        /// Allocations to delete.
        allocs: Vec<AllocId>,
        /// Deployments to delete.
        deployments: Vec<DeploymentId>,
        /// Jobs to delete, with all their versions.
        jobs: Vec<JobKey>,
        /// Nodes to delete.
        nodes: Vec<NodeId>,
    },
    /// Applies a plan, re-checking the capacity of each node. New allocations do not embed their
    /// job.
    ApplyPlan {
        /// The plan.
        plan: Box<Plan>,
        /// Evaluations to create for jobs whose allocations are preempted.
        preemption_evals: Vec<Evaluation>,
        /// Evaluations to upsert only if the whole plan is accepted: the plan's own, completed, and
        /// any blocked one. This saves a separate log entry.
        #[serde(default)]
        on_full: Vec<Evaluation>,
    },
    /// Records a client's allocation updates: client status, task states, network and health.
    UpdateAllocsFromClient {
        /// The allocations. Only client-owned fields are used.
        allocs: Vec<Allocation>,
        /// Evaluations to create.
        evals: Vec<Evaluation>,
    },
    /// Sets desired transitions, which the next evaluation acts on.
    UpdateDesiredTransitions {
        /// Transitions by allocation ID.
        transitions: BTreeMap<AllocId, DesiredTransition>,
        /// Evaluations to create.
        evals: Vec<Evaluation>,
    },
    /// Removes a service from the registry until its allocation registers it again.
    DeleteService {
        /// The allocation that registered the service.
        alloc: AllocId,
        /// The registration ID.
        id: String,
    },
    /// Registers or updates a node.
    RegisterNode(Box<Node>),
    /// Removes nodes.
    DeregisterNodes(Vec<NodeId>),
    /// Changes a node's status.
    UpdateNodeStatus {
        /// The node.
        node: NodeId,
        /// The new status.
        status: NodeStatus,
        /// Event to append to the node.
        event: Option<NodeEvent>,
        /// Evaluations to create.
        evals: Vec<Evaluation>,
    },
    /// Starts, updates or ends the drain of nodes.
    UpdateNodeDrain {
        /// Drain update per node.
        nodes: BTreeMap<NodeId, NodeDrain>,
        /// Event to append to each node.
        event: Option<NodeEvent>,
        /// Evaluations to create.
        evals: Vec<Evaluation>,
    },
    /// Changes a node's scheduling eligibility.
    UpdateNodeEligibility {
        /// The node.
        node: NodeId,
        /// The new eligibility.
        eligibility: Eligibility,
        /// Event to append to the node.
        event: Option<NodeEvent>,
        /// Evaluations to create.
        evals: Vec<Evaluation>,
    },
    /// Changes a deployment's status, and optionally reverts its job.
    UpdateDeployment {
        /// The new status.
        update: DeploymentStatusUpdate,
        /// The job version to revert to.
        revert: Option<Box<Job>>,
        /// The evaluation to create.
        eval: Option<Box<Evaluation>>,
    },
    /// Promotes canaries.
    PromoteDeployment {
        /// The deployment.
        id: DeploymentId,
        /// The groups to promote, or `None` for all.
        groups: Option<Vec<String>>,
        /// The evaluation to create.
        eval: Option<Box<Evaluation>>,
    },
    /// Sets the health of a deployment's allocations.
    UpdateDeploymentAllocHealth {
        /// The deployment.
        id: DeploymentId,
        /// Allocations to mark healthy.
        healthy: Vec<AllocId>,
        /// Allocations to mark unhealthy.
        unhealthy: Vec<AllocId>,
        /// Resulting change of the deployment's status.
        update: Option<DeploymentStatusUpdate>,
        /// The job version to revert to.
        revert: Option<Box<Job>>,
        /// The evaluation to create.
        eval: Option<Box<Evaluation>>,
    },
    /// Creates or replaces a deployment. Used to update progress deadlines.
    UpsertDeployment(Box<Deployment>),
    /// Recomputes all job summaries.
    ReconcileSummaries,
    /// Writes a row of a plain JSON table (see [`RowTable`]), setting its `CreateIndex` and
    /// `ModifyIndex`.
    PutRow {
        /// The table.
        table: RowTable,
        /// The row's key.
        key: String,
        /// The row, a JSON object.
        row: Value,
        /// If set, the row's `ModifyIndex` must equal this. 0 means that the row must not exist.
        check_index: Option<Index>,
    },
    /// Deletes a row of a plain JSON table.
    DeleteRow {
        /// The table.
        table: RowTable,
        /// The row's key.
        key: String,
    },
    /// Sets the cluster ID. Ignored if it is already set.
    SetClusterId(String),
    /// Adds a root key.
    RotateRootKey {
        /// The key. Its state is set on apply.
        key: Box<RootKey>,
        /// The kind of rotation.
        rotation: Rotation,
    },
    /// Activates a prepublished root key. Rejected before its publish time.
    ActivateRootKey(KeyId),
    /// Removes a root key that is no longer in use.
    RemoveRootKey(KeyId),
    /// Writes a variable. Rejected unless it is encrypted with the active root key.
    PutVariable {
        /// The variable.
        key: VariableKey,
        /// The encrypted items.
        sealed: Sealed,
        /// If set, the variable's `modify_index` must equal this. 0 means that it must not exist.
        check_index: Option<Index>,
        /// ID of the lock that the writer holds, or empty.
        lock_id: String,
    },
    /// Deletes a variable. Succeeds if it does not exist; rejected while it is locked.
    DeleteVariable {
        /// The variable.
        key: VariableKey,
        /// Check-and-set index, as for [`Self::PutVariable`].
        check_index: Option<Index>,
    },
    /// Acquires, renews or releases a variable's lock.
    LockVariable {
        /// The variable.
        key: VariableKey,
        /// The lock operation.
        operation: LockOperation,
    },
    /// Stores variables re-encrypted with the active root key. Readers see no change.
    SealAgain(Vec<RekeyedVariable>),
    /// Changes ACL policies, roles or tokens.
    Acl(AclChange),
    /// One step of a snapshot restore.
    Restore(RestoreStep),
}

impl Operation {
    /// Whether the operation adds new data, and is therefore rejected when the disk is nearly full.
    /// Stops, deletions and status updates are always allowed.
    pub fn adds(&self) -> bool {
        if let Self::PutRow { table, .. } = self {
            // A new salt revokes a token, which must remain possible.
            return *table != RowTable::Salts;
        }
        if let Self::PutVariable { key, .. } = self {
            // An operation that has filled the disk must be able to journal its undo.
            return &*key.namespace != MAINTENANCE_NAMESPACE;
        }
        matches!(self, Self::RegisterJob { .. } | Self::Restore(RestoreStep::Begin { .. }))
    }
}

/// A change to ACL policies, roles or tokens.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum AclChange {
    /// Creates the initial management token. Repeating it requires the index of the previous
    /// bootstrap.
    Bootstrap {
        /// The token.
        token: Box<AclToken>,
        /// The reset index, or 0 if none was given.
        reset: Index,
    },
    /// Creates or updates a policy.
    PutPolicy(Box<AclPolicy>),
    /// Deletes a policy. Succeeds if it does not exist.
    DeletePolicy(String),
    /// Creates or updates a role. Rejected if it references an unknown policy.
    PutRole(Box<AclRole>),
    /// Deletes a role.
    DeleteRole(String),
    /// Creates a token.
    AddToken(Box<AclToken>),
    /// Updates a token. Its secret and expiration time do not change.
    UpdateToken(Box<AclToken>),
    /// Deletes tokens by accessor ID. Deletes none if any is unknown.
    DeleteTokens(Vec<String>),
}

/// An operation on a variable's lock.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum LockOperation {
    /// Acquires the lock.
    Acquire {
        /// The new lock: ID, TTL and delay.
        lock: VariableLock,
        /// The variable's new encrypted items.
        sealed: Sealed,
        /// Whether an existing variable keeps its items instead.
        keeps_items: bool,
    },
    /// Renews the lock with this ID.
    Renew(String),
    /// Releases the lock with this ID.
    Release(String),
}

/// A variable re-encrypted with the active root key.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RekeyedVariable {
    /// The variable.
    pub key: VariableKey,
    /// The variable's modify index when it was decrypted. The entry is skipped if it has changed
    /// since.
    pub modify_index: Index,
    /// The re-encrypted items.
    pub sealed: Sealed,
}

/// A plan computed before its job is registered, so that most jobs need one log entry instead of
/// two. The job's indexes are not known yet and are filled in on apply.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct FirstPlan {
    /// The plan, applied completely or not at all.
    pub plan: Plan,
    /// Evaluations to store if the plan is applied: the job's own, completed, and any blocked one.
    pub evals: Vec<Evaluation>,
}

/// A drain update for one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeDrain {
    /// The drain strategy. `None` ends the drain.
    pub strategy: Option<DrainStrategy>,
    /// Whether the node becomes eligible again when the drain ends.
    pub mark_eligible: bool,
    /// Metadata to record as the node's last drain.
    pub metadata: Option<DrainMetadata>,
}

/// Tables whose rows are plain JSON.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub enum RowTable {
    Namespaces,
    NodePools,
    SchedulerConfig,
    AutopilotConfig,
    ScalingPolicies,
    /// The latest scaling events of each group, keyed by `namespace/id` of the job. Written only by
    /// `ScaleJob`.
    ScalingEvents,
    /// The last launch time of each periodic job, keyed by `namespace/id`. Written when a child job
    /// is registered.
    PeriodicLaunches,
    /// Salts for secrets derived from the servers' key. A secret has a row once it has been
    /// rotated. Also holds the encrypted RSA signing keys, under `rsa_key/<root key ID>`.
    Salts,
}

impl RowTable {
    /// Number of variants. `Salts` must be the last one.
    pub(crate) const COUNT: usize = Self::Salts as usize + 1;
}

/// Result of applying a command.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Reply {
    /// The command was applied.
    Done,
    /// A job was registered, stopped or scaled.
    Job {
        /// The job's resulting `job_modify_index`.
        job_modify_index: Index,
        /// The job's resulting version.
        version: u64,
        /// The evaluation that was created, if any.
        eval_id: Option<EvalId>,
    },
    /// A plan was applied, possibly in part.
    Plan(Arc<PlanResult>),
    /// A variable or its lock was written. Contains the resulting metadata.
    Variable(Box<VariableMetadata>),
    /// The command was rejected and changed nothing. The error is the same on every replica.
    Refused(ApplyError),
}

/// Reason a command was rejected.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ApplyError {
    /// The object does not exist. The message is Nomad's where clients match on it.
    NotFound(String),
    /// The object is not in the expected state.
    Conflict(String),
    /// Another client holds the object's lock.
    Locked(String),
    /// The command is invalid.
    Invalid(String),
}
