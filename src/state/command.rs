//! ◆ Every intention that may enter the log. What the wire or a scheduler asked for has been validated
//! before; what depends on the state (does it exist, is the index as expected, is there room) is decided
//! when it is applied, the same on every replica.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use stead_model::acl::{AclPolicy, AclRole, AclToken};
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

use super::restore::Restoration;

/// An intention, with the time at which it was proposed.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Command {
    /// When it was proposed, by the proposer's clock.
    pub time: Timestamp,
    /// What.
    pub intent: Intent,
}

impl Command {
    /// The form for the log: allocations without their jobs, plans without theirs. Applying it gives the same.
    #[must_use]
    pub fn detached(mut self) -> Self {
        match &mut self.intent {
            Intent::ApplyPlan { plan, .. } => detach_plan(plan),
            Intent::UpdateAllocsFromClient { allocs, .. } => allocs.iter_mut().for_each(detach),
            Intent::RegisterJob { first_plan: Some(first), .. } => detach_plan(&mut first.plan),
            Intent::Noop
            | Intent::RegisterJob { first_plan: None, .. }
            | Intent::DeregisterJob { .. }
            | Intent::SetJobStability { .. }
            | Intent::TagJobVersion { .. }
            | Intent::ScaleJob { .. }
            | Intent::UpsertEvals(_)
            | Intent::Collect { .. }
            | Intent::UpdateDesiredTransitions { .. }
            | Intent::DeleteService { .. }
            | Intent::RegisterNode(_)
            | Intent::DeregisterNodes(_)
            | Intent::UpdateNodeStatus { .. }
            | Intent::UpdateNodeDrain { .. }
            | Intent::UpdateNodeEligibility { .. }
            | Intent::UpdateDeployment { .. }
            | Intent::PromoteDeployment { .. }
            | Intent::UpdateDeploymentAllocHealth { .. }
            | Intent::UpsertDeployment(_)
            | Intent::ReconcileSummaries
            | Intent::PutRow { .. }
            | Intent::DeleteRow { .. }
            | Intent::SetClusterId(_)
            | Intent::RotateRootKey { .. }
            | Intent::ActivateRootKey(_)
            | Intent::RemoveRootKey(_)
            | Intent::PutVariable { .. }
            | Intent::DeleteVariable { .. }
            | Intent::LockVariable { .. }
            | Intent::SealAgain(_)
            | Intent::Acl(_)
            | Intent::Restore(_) => {}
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

/// What is intended.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Intent {
    /// A new leader's first entry; also a barrier.
    Noop,
    /// Registers a job, or a new version of it when its specification differs.
    RegisterJob {
        /// The job; indexes, version and status are set when it is applied.
        job: Box<Job>,
        /// Its source.
        submission: Option<Box<JobSubmission>>,
        /// Refuse unless the job's `job_modify_index` is this (0: unless it does not exist).
        enforce_index: Option<Index>,
        /// The evaluation that follows; its job index is set when it is applied. None for parents.
        eval: Option<Box<Evaluation>>,
        /// What a scheduler already answers to it. Has an effect only when the job is new.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        first_plan: Option<Box<FirstPlan>>,
    },
    /// Stops a job, or removes it with all its versions.
    DeregisterJob {
        /// Which.
        key: JobKey,
        /// Whether it is removed.
        purge: bool,
        /// The evaluation that follows.
        eval: Option<Box<Evaluation>>,
        /// Whether its allocations stop without their shutdown delay.
        no_shutdown_delay: bool,
    },
    /// Marks a version as one that ran well, or not.
    SetJobStability {
        /// Which job.
        key: JobKey,
        /// Which version.
        version: u64,
        /// Whether it ran well.
        stable: bool,
    },
    /// Names a version, or takes its name away.
    TagJobVersion {
        /// Which job.
        key: JobKey,
        /// The name.
        name: String,
        /// The version and a description; none to take the name away.
        tag: Option<(u64, String)>,
    },
    /// Changes a group's count.
    ScaleJob {
        /// Which job.
        key: JobKey,
        /// Which group.
        group: String,
        /// The new count; none records an event only.
        count: Option<i64>,
        /// The event, as the API shows it, without its indexes.
        event: Value,
        /// Refuse unless the job's `job_modify_index` is this.
        #[serde(default)]
        enforce_index: Option<Index>,
        /// The evaluation that follows.
        eval: Option<Box<Evaluation>>,
    },
    /// Adds or changes evaluations.
    UpsertEvals(Vec<Evaluation>),
    /// Forgets evaluations and allocations.
    Collect {
        /// Evaluations.
        evals: Vec<EvalId>,
        /// Allocations.
        allocs: Vec<AllocId>,
        /// Deployments.
        deployments: Vec<DeploymentId>,
        /// Jobs, with all their versions.
        jobs: Vec<JobKey>,
        /// Nodes.
        nodes: Vec<NodeId>,
    },
    /// Carries out a plan. Capacity is checked again, node by node. New allocations come without their job.
    ApplyPlan {
        /// The plan.
        plan: Box<Plan>,
        /// Evaluations that follow, for jobs whose allocations had to go.
        preemption_evals: Vec<Evaluation>,
        /// Evaluations that are so when nothing of the plan was refused: the one it answers, done, and one that
        /// waits for room. Saves them an entry of their own.
        #[serde(default)]
        on_full: Vec<Evaluation>,
    },
    /// What a node says of its allocations: id, client status, task states, network, health.
    UpdateAllocsFromClient {
        /// The allocations; only what a node may change is taken.
        allocs: Vec<Allocation>,
        /// Evaluations that follow.
        evals: Vec<Evaluation>,
    },
    /// What is to be done with allocations at the next look.
    UpdateDesiredTransitions {
        /// By allocation.
        transitions: BTreeMap<AllocId, DesiredTransition>,
        /// Evaluations that follow.
        evals: Vec<Evaluation>,
    },
    /// Takes a service out of the catalogue until its allocation offers it anew.
    DeleteService {
        /// The allocation that offers it.
        alloc: AllocId,
        /// The registration's id.
        id: String,
    },
    /// Registers a node, or what changed of it.
    RegisterNode(Box<Node>),
    /// Removes nodes.
    DeregisterNodes(Vec<NodeId>),
    /// A node is heard of, or not.
    UpdateNodeStatus {
        /// Which.
        node: NodeId,
        /// How it is.
        status: NodeStatus,
        /// What happened.
        event: Option<NodeEvent>,
        /// Evaluations that follow.
        evals: Vec<Evaluation>,
    },
    /// Begins or ends the drain of nodes.
    UpdateNodeDrain {
        /// By node: the strategy (none ends it), whether it becomes eligible again, and the record of it.
        nodes: BTreeMap<NodeId, NodeDrain>,
        /// What happened.
        event: Option<NodeEvent>,
        /// Evaluations that follow.
        evals: Vec<Evaluation>,
    },
    /// Makes a node eligible or not.
    UpdateNodeEligibility {
        /// Which.
        node: NodeId,
        /// Whether.
        eligibility: Eligibility,
        /// What happened.
        event: Option<NodeEvent>,
        /// Evaluations that follow.
        evals: Vec<Evaluation>,
    },
    /// Changes a deployment's status, and what follows from it.
    UpdateDeployment {
        /// The status.
        update: DeploymentStatusUpdate,
        /// The version to go back to.
        revert: Option<Box<Job>>,
        /// The evaluation that follows.
        eval: Option<Box<Evaluation>>,
    },
    /// Promotes canaries.
    PromoteDeployment {
        /// Which.
        id: DeploymentId,
        /// The groups; none for all.
        groups: Option<Vec<String>>,
        /// The evaluation that follows.
        eval: Option<Box<Evaluation>>,
    },
    /// Tells a deployment of the health of its allocations.
    UpdateDeploymentAllocHealth {
        /// Which.
        id: DeploymentId,
        /// Healthy ones.
        healthy: Vec<AllocId>,
        /// The others.
        unhealthy: Vec<AllocId>,
        /// A status that follows.
        update: Option<DeploymentStatusUpdate>,
        /// The version to go back to.
        revert: Option<Box<Job>>,
        /// The evaluation that follows.
        eval: Option<Box<Evaluation>>,
    },
    /// Adds or changes a deployment as a whole (progress deadlines).
    UpsertDeployment(Box<Deployment>),
    /// Counts allocations by state again.
    ReconcileSummaries,
    /// Writes a row of a table that is plain JSON with `CreateIndex` and `ModifyIndex`: namespaces, node pools, the
    /// scheduler's configuration, autopilot's, scaling policies.
    PutRow {
        /// The table.
        table: RowTable,
        /// The key.
        key: String,
        /// The row.
        row: Value,
        /// Refuse unless the row's `ModifyIndex` is this (0: unless it does not exist).
        check_index: Option<Index>,
    },
    /// Removes such a row.
    DeleteRow {
        /// The table.
        table: RowTable,
        /// The key.
        key: String,
    },
    /// Sets the cluster's identity once; later ones are ignored.
    SetClusterId(String),
    /// Adds a root key.
    RotateRootKey {
        /// The key; its state is set when it is applied.
        key: Box<RootKey>,
        /// How it takes over.
        rotation: Rotation,
    },
    /// Makes a prepublished root key the active one. Refused before its time.
    ActivateRootKey(KeyId),
    /// Removes a root key that nothing is sealed with.
    RemoveRootKey(KeyId),
    /// Writes a variable. Refused unless it is sealed with the active root key.
    PutVariable {
        /// Which.
        key: VariableKey,
        /// What it holds.
        sealed: Sealed,
        /// Refuse unless the variable's `modify_index` is this (0: unless it does not exist).
        check_index: Option<Index>,
        /// The lock that the writer holds; empty for none.
        lock_id: String,
    },
    /// Removes a variable; one that is not there is no error. Refused while it is locked.
    DeleteVariable {
        /// Which.
        key: VariableKey,
        /// As for [`Intent::PutVariable`].
        check_index: Option<Index>,
    },
    /// Does something with the lock of a variable.
    LockVariable {
        /// Which.
        key: VariableKey,
        /// What.
        operation: LockOperation,
    },
    /// Seals variables with the active root key instead of another. For those who read them nothing changes.
    SealAgain(Vec<SealedAgain>),
    /// Changes who may do what.
    Acl(AclChange),
    /// A step towards a state that comes from a snapshot.
    Restore(Restoration),
}

impl Intent {
    /// Whether it brings something new, for which a disk that is all but full has no room. What ends, removes or tells has.
    pub fn adds(&self) -> bool {
        if let Self::PutRow { table, .. } = self {
            // A new salt ends a token.
            return *table != RowTable::Salts;
        }
        matches!(
            self,
            Self::RegisterJob { .. }
                | Self::Restore(Restoration::Begin { .. })
                | Self::PutVariable { .. }
        )
    }
}

/// A change of who may do what.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum AclChange {
    /// Makes the first token of an operator. It can be done once, and again by whoever names the index of the last time.
    Bootstrap {
        /// The token.
        token: Box<AclToken>,
        /// The index of the last time; 0 when nobody names it.
        reset: Index,
    },
    /// Adds or changes a policy.
    PutPolicy(Box<AclPolicy>),
    /// Removes a policy; one that is not there is no error.
    DeletePolicy(String),
    /// Adds or changes a role. Refused when it names a policy that is not there.
    PutRole(Box<AclRole>),
    /// Removes a role.
    DeleteRole(String),
    /// Adds a token.
    AddToken(Box<AclToken>),
    /// Changes a token. Its secret and its end stay as they are.
    UpdateToken(Box<AclToken>),
    /// Removes tokens by their accessors: all or, when one is not there, none.
    DeleteTokens(Vec<String>),
}

/// What is done with the lock of a variable.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum LockOperation {
    /// Takes it.
    Acquire {
        /// Its id from now on, and its times.
        lock: VariableLock,
        /// What the variable holds from now on.
        sealed: Sealed,
        /// Whether it keeps what it holds, if it is there already.
        keeps_items: bool,
    },
    /// Holds on to it.
    Renew(String),
    /// Lets it go.
    Release(String),
}

/// A variable that was sealed again.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SealedAgain {
    /// Which.
    pub key: VariableKey,
    /// What it was when it was opened. Once it has changed there is nothing to do.
    pub modify_index: Index,
    /// What it holds.
    pub sealed: Sealed,
}

/// What a scheduler decided about a job before that was registered: most jobs need one entry of the log, not two.
/// It cannot know the job's indexes; they are set when it is applied.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct FirstPlan {
    /// The plan: carried out whole, or not at all.
    pub plan: Plan,
    /// Evaluations that are so when it was: the job's own, done, and one that waits for room.
    pub evals: Vec<Evaluation>,
}

/// The drain of one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeDrain {
    /// How; none ends it.
    pub strategy: Option<DrainStrategy>,
    /// Whether the node becomes eligible again when it ends.
    pub mark_eligible: bool,
    /// The record of it.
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
    /// One row per job, `namespace/id`: the last scaling events of each group. Written by `ScaleJob` only.
    ScalingEvents,
    /// One row per periodic job, `namespace/id`: when it was last launched. Written by the registration of its children.
    PeriodicLaunches,
    /// One row per secret that follows from the servers' key and was replaced: what it follows from besides.
    Salts,
}

impl RowTable {
    /// How many there are: up to the last.
    pub(crate) const COUNT: usize = Self::Salts as usize + 1;
}

/// What became of a command.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Reply {
    /// It was applied.
    Done,
    /// A job was registered, stopped or scaled.
    Job {
        /// The job's `job_modify_index` now.
        job_modify_index: Index,
        /// Its version now.
        version: u64,
        /// The evaluation that was made, if one was.
        eval_id: Option<EvalId>,
    },
    /// A plan was applied, perhaps not all of it.
    Plan(Arc<PlanResult>),
    /// A variable or its lock was written; this is how it is now.
    Variable(Box<VariableMetadata>),
    /// It changed nothing, and here is why. Equal on every replica.
    Refused(Refusal),
}

/// Why a command changed nothing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refusal {
    /// There is no such thing. The text names it, in the words of Nomad's API where clients match them.
    NotFound(String),
    /// It is in another state than was assumed.
    Conflict(String),
    /// Another holds the lock on it.
    Locked(String),
    /// It cannot be.
    Invalid(String),
}
