//! Determines which leader loops a command must wake. The triggers are extracted before the
//! operation is proposed ([`pending_triggers`]) and finalized after it is applied
//! ([`PendingTriggers::settle`]). Pure: no I/O, clock or randomness.

use stead_model::{
    AllocId, ClientStatus, DeploymentId, EvalId, Evaluation, JobKey, NodeId, PlanResult,
};
use stead_state::{AclChange, Intent, Reply, RowTable, State};

/// The notifications that an applied command causes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "each flag wakes a different loop")]
pub struct Touched {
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
pub struct Expected {
    touched: Touched,
    on_full: Vec<EvalId>,
    allocs: Vec<(AllocId, ClientStatus)>,
}

impl Expected {
    /// Returns the final triggers, given the reply and the resulting state.
    pub fn settle(self, reply: &Reply, state: &State) -> Touched {
        let Self { mut touched, on_full, allocs } = self;
        match reply {
            Reply::Refused(_) => return Touched::default(),
            Reply::Plan(result) => {
                touched.plan(result, state);
                if result.is_full() {
                    touched.evals.extend(on_full);
                }
            }
            Reply::Done | Reply::Job { .. } | Reply::Variable(_) => {}
        }
        for (id, status) in allocs {
            touched.alloc(&id, status, state);
        }
        touched
    }
}

/// Extracts the triggers of an operation.
#[expect(clippy::too_many_lines, reason = "one match arm per operation")]
pub fn expect(intent: &Intent) -> Expected {
    let mut expected = Expected::default();
    let touched = &mut expected.touched;
    match intent {
        Intent::RegisterJob { job, eval, first_plan, .. } => {
            touched.eval(eval.as_deref());
            touched.periodic = job.periodic.is_some().then(|| job.key());
            if let Some(first) = first_plan {
                // These include the job's own evaluation.
                let others = first.evals.iter().map(|eval| eval.id.clone());
                touched.evals = others.collect();
                touched.deployments.extend(first.plan.deployment.as_ref().map(|d| d.id.clone()));
                touched.garbage = true;
            }
        }
        Intent::ScaleJob { eval, .. } => touched.eval(eval.as_deref()),
        Intent::DeregisterJob { key, purge, eval, .. } => {
            touched.eval(eval.as_deref());
            touched.purged = purge.then(|| key.clone());
            touched.periodic = eval.is_none().then(|| key.clone());
            touched.garbage = true;
        }
        Intent::UpsertEvals(evals) => {
            touched.evals(evals);
            touched.garbage = true;
        }
        Intent::ApplyPlan { preemption_evals, on_full, .. } => {
            touched.evals(preemption_evals);
            touched.drains = true;
            touched.garbage = true;
            expected.on_full = on_full.iter().map(|eval| eval.id.clone()).collect();
        }
        Intent::UpdateAllocsFromClient { allocs, evals } => {
            touched.evals(evals);
            touched.drains = true;
            expected.allocs =
                allocs.iter().map(|told| (told.id.clone(), told.client_status)).collect();
        }
        Intent::UpdateDesiredTransitions { evals, .. } => touched.evals(evals),
        Intent::RegisterNode(node) => {
            touched.gained.push(node.id.clone());
            touched.nodes.push(node.id.clone());
        }
        Intent::DeregisterNodes(ids) => {
            touched.nodes.clone_from(ids);
            touched.drains = true;
        }
        Intent::UpdateNodeStatus { node, evals, .. }
        | Intent::UpdateNodeEligibility { node, evals, .. } => {
            touched.evals(evals);
            touched.gained.push(node.clone());
            touched.nodes.push(node.clone());
            touched.drains = true;
            touched.garbage = true;
        }
        Intent::UpdateNodeDrain { nodes, evals, .. } => {
            touched.evals(evals);
            touched.gained.extend(nodes.keys().cloned());
            touched.drains = true;
            touched.begins_drain = true;
        }
        Intent::UpdateDeployment { update, eval, .. } => {
            touched.eval(eval.as_deref());
            touched.deployments.push(update.deployment_id.clone());
        }
        Intent::PromoteDeployment { id, eval, .. }
        | Intent::UpdateDeploymentAllocHealth { id, eval, .. } => {
            touched.eval(eval.as_deref());
            touched.deployments.push(id.clone());
        }
        Intent::UpsertDeployment(deployment) => touched.deployments.push(deployment.id.clone()),
        Intent::PutRow { table: RowTable::SchedulerConfig, .. }
        | Intent::DeleteRow { table: RowTable::SchedulerConfig, .. } => touched.settings = true,
        Intent::RotateRootKey { .. } => touched.root_keys = true,
        Intent::Acl(AclChange::AddToken(token)) => {
            touched.garbage = !token.expiration_time.is_never();
        }
        Intent::Noop
        | Intent::SetJobStability { .. }
        | Intent::TagJobVersion { .. }
        | Intent::Collect { .. }
        | Intent::ReconcileSummaries
        | Intent::PutRow { .. }
        | Intent::DeleteRow { .. }
        | Intent::DeleteService { .. }
        | Intent::SetClusterId(_)
        | Intent::ActivateRootKey(_)
        | Intent::RemoveRootKey(_)
        | Intent::PutVariable { .. }
        | Intent::DeleteVariable { .. }
        | Intent::LockVariable { .. }
        | Intent::SealAgain(_)
        | Intent::Acl(_)
        | Intent::Restore(_) => {}
    }
    expected
}

impl Touched {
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
