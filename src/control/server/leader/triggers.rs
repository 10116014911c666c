//! Determines which leader loops a command must wake. The triggers are extracted before the
//! operation is proposed ([`pending_triggers`]) and finalized after it is applied
//! ([`PendingTriggers::settle`]). Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use stead_model::acl::login::OneTimeToken;
use stead_model::host_volume::{HostVolume, TaskGroupClaim};
use stead_model::{
    AllocId, ClientStatus, DeploymentId, EvalId, Evaluation, JobKey, NodeId, PlanResult,
};
use stead_state::records::Record as _;
use stead_state::{AclChange, Operation, Reply, RowTable, State};
use stead_sys::sort::CollectMap as _;

/// The notifications that an applied command causes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "each flag wakes a different loop")]
pub struct Triggers {
    /// New or changed evaluations.
    pub evals: Vec<EvalId>,
    /// Deployments that may need an action.
    pub deployments: Vec<DeploymentId>,
    /// Nodes that may have gained capacity.
    pub gained: Vec<NodeId>,
    /// Nodes that were registered, changed status or were deleted.
    pub nodes: Vec<NodeId>,
    /// A purged job.
    pub purged: Option<JobKey>,
    /// A job that is or was periodic.
    pub periodic: Option<JobKey>,
    /// Whether drains may be able to advance.
    pub drains: bool,
    /// Whether a drain may have started.
    pub begins_drain: bool,
    /// Whether the scheduler configuration changed.
    pub settings: bool,
    /// Whether an object may have become terminal.
    pub garbage: bool,
    /// Whether a root key was added.
    pub root_keys: bool,
}

/// The triggers of a command that has not been applied yet.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PendingTriggers {
    triggers: Triggers,
    on_full: Vec<EvalId>,
    allocs: Vec<(AllocId, ClientStatus)>,
    /// Whether a host volume or a claim changed, which can make any node feasible.
    volumes: bool,
}

impl PendingTriggers {
    /// Returns the final triggers, given the reply and the resulting state.
    pub fn settle(self, reply: &Reply, state: &State) -> Triggers {
        let Self { mut triggers, on_full, allocs, volumes } = self;
        match reply {
            Reply::Refused(_) => return Triggers::default(),
            Reply::Plan(result) => {
                triggers.plan(result, state);
                if result.is_full() {
                    triggers.evals.extend(on_full);
                }
            }
            Reply::Done | Reply::Job { .. } | Reply::Variable(_) => {}
        }
        if volumes {
            let ready = state.nodes().filter(|node| node.is_ready());
            let classes: BTreeMap<_, _> =
                ready.map(|one| (&one.computed_class, &one.id)).collect_map();
            triggers.gained.extend(classes.into_values().cloned());
        }
        for (id, status) in allocs {
            triggers.alloc(&id, status, state);
        }
        triggers
    }
}

/// Extracts the triggers of an operation.
#[expect(clippy::too_many_lines, reason = "one match arm per operation")]
pub fn pending_triggers(intent: &Operation) -> PendingTriggers {
    let mut pending = PendingTriggers::default();
    let triggers = &mut pending.triggers;
    match intent {
        Operation::RegisterJob { job, eval, first_plan, .. } => {
            triggers.eval(eval.as_deref());
            triggers.periodic = job.periodic.is_some().then(|| job.key());
            if let Some(first) = first_plan {
                // These include the job's own evaluation.
                let others = first.evals.iter().map(|eval| eval.id.clone());
                triggers.evals = others.collect();
                triggers.deployments.extend(first.plan.deployment.as_ref().map(|d| d.id.clone()));
                triggers.garbage = true;
            }
        }
        Operation::ScaleJob { eval, .. } => triggers.eval(eval.as_deref()),
        Operation::DeregisterJob { key, purge, eval, .. } => {
            triggers.eval(eval.as_deref());
            triggers.purged = purge.then(|| key.clone());
            triggers.periodic = eval.is_none().then(|| key.clone());
            triggers.garbage = true;
        }
        Operation::UpsertEvals(evals) => {
            triggers.evals(evals);
            triggers.garbage = true;
        }
        Operation::ApplyPlan { preemption_evals, on_full, .. } => {
            triggers.evals(preemption_evals);
            triggers.drains = true;
            triggers.garbage = true;
            pending.on_full = on_full.iter().map(|eval| eval.id.clone()).collect();
        }
        Operation::UpdateAllocsFromClient { allocs, evals } => {
            triggers.evals(evals);
            triggers.drains = true;
            pending.allocs =
                allocs.iter().map(|alloc| (alloc.id.clone(), alloc.client_status)).collect();
        }
        Operation::UpdateDesiredTransitions { evals, .. } => triggers.evals(evals),
        Operation::RegisterNode(node) => {
            triggers.gained.push(node.id.clone());
            triggers.nodes.push(node.id.clone());
        }
        Operation::DeregisterNodes(ids) => {
            triggers.nodes.clone_from(ids);
            triggers.drains = true;
        }
        Operation::UpdateNodeStatus { node, evals, .. }
        | Operation::UpdateNodeEligibility { node, evals, .. } => {
            triggers.evals(evals);
            triggers.gained.push(node.clone());
            triggers.nodes.push(node.clone());
            triggers.drains = true;
            triggers.garbage = true;
        }
        Operation::UpdateNodeDrain { nodes, evals, .. } => {
            triggers.evals(evals);
            triggers.gained.extend(nodes.keys().cloned());
            triggers.drains = true;
            triggers.begins_drain = true;
        }
        Operation::UpdateDeployment { update, eval, .. } => {
            triggers.eval(eval.as_deref());
            triggers.deployments.push(update.deployment_id.clone());
        }
        Operation::PromoteDeployment { id, eval, .. }
        | Operation::UpdateDeploymentAllocHealth { id, eval, .. } => {
            triggers.eval(eval.as_deref());
            triggers.deployments.push(id.clone());
        }
        Operation::UpsertDeployment(deployment) => triggers.deployments.push(deployment.id.clone()),
        Operation::PutRow { table: RowTable::SchedulerConfig, .. }
        | Operation::DeleteRow { table: RowTable::SchedulerConfig, .. } => triggers.settings = true,
        Operation::PutRow { table: RowTable::Salts, key, .. }
        | Operation::DeleteRow { table: RowTable::Salts, key } => {
            triggers.garbage = key.starts_with(OneTimeToken::PREFIX);
            pending.volumes =
                key.starts_with(HostVolume::PREFIX) || key.starts_with(TaskGroupClaim::PREFIX);
        }
        Operation::RotateRootKey { .. } => triggers.root_keys = true,
        Operation::Acl(AclChange::AddToken(token)) => {
            triggers.garbage = !token.expiration_time.is_never();
        }
        Operation::Noop
        | Operation::SetJobStability { .. }
        | Operation::TagJobVersion { .. }
        | Operation::Collect { .. }
        | Operation::ReconcileSummaries
        | Operation::PutRow { .. }
        | Operation::DeleteRow { .. }
        | Operation::DeleteService { .. }
        | Operation::SetClusterId(_)
        | Operation::ActivateRootKey(_)
        | Operation::RemoveRootKey(_)
        | Operation::PutVariable { .. }
        | Operation::DeleteVariable { .. }
        | Operation::LockVariable { .. }
        | Operation::SealAgain(_)
        | Operation::Acl(_)
        | Operation::Restore(_) => {}
    }
    pending
}

impl Triggers {
    fn eval(&mut self, eval: Option<&Evaluation>) {
        self.evals.extend(eval.map(|eval| eval.id.clone()));
    }

    fn evals(&mut self, evals: &[Evaluation]) {
        self.evals.extend(evals.iter().map(|eval| eval.id.clone()));
    }

    fn plan(&mut self, result: &PlanResult, state: &State) {
        self.deployments.extend(result.deployment.as_ref().map(|d| d.id.clone()));
        let ended = result.deployment_updates.iter().map(|update| update.deployment_id.clone());
        self.deployments.extend(ended);
        for stopped in result.node_update.values().flatten() {
            self.alloc(&stopped.id, stopped.client_status, state);
        }
    }

    fn alloc(&mut self, id: &AllocId, status: ClientStatus, state: &State) {
        let Some(alloc) = state.alloc(id) else { return };
        if status.is_terminal() {
            self.gained.push(alloc.node_id.clone());
            self.garbage = true;
        }
        if !alloc.deployment_id.is_empty() {
            self.deployments.push(alloc.deployment_id.clone());
        }
    }
}
