//! Applies commands to the state: `(State, Command, Index) → Applied`.
//!
//! There is one file per object type. Every decision depends only on the state, the command and the
//! index, so all replicas agree. Applying cannot fail: an invalid command yields an `ApplyError`
//! reply and changes no row.

mod acl;
mod allocation;
mod deployment;
mod evaluation;
mod gc;
mod host_volume;
mod job;
mod node;
mod periodic;
mod plan;
mod region;
mod restore;
mod root_key;
mod row;
mod scale;
mod status;
mod summary;
mod transaction;
mod variable;
mod version;
mod volume_claim;

#[cfg(test)]
mod tests;

use stead_model::Index;
#[cfg(test)]
pub(crate) use tests::random_log;
use transaction::Transaction;

use super::command::{ApplyError, Command, Operation, Reply};
use super::event::{Change, StateEvent};
use super::tables::State;

/// Result of applying a command.
#[derive(Debug, Clone, PartialEq)]
pub struct Applied {
    /// The reply to the proposer.
    pub reply: Reply,
    /// Events for subscribers.
    pub events: Vec<StateEvent>,
    /// The changed rows, each listed once.
    pub changes: Vec<Change>,
    /// Whether a restore replaced all rows.
    pub is_replaced: bool,
}

/// Applies `command` at log position `index`. Indexes must increase.
pub fn apply(state: &mut State, command: &Command, index: Index) -> Applied {
    state.index = index;
    let mut tx = Transaction::new(state, index, command.time);
    let reply = apply_operation(&mut tx, &command.intent).unwrap_or_else(Reply::Refused);
    let is_replaced = tx.is_replaced;
    let changes = tx.into_changes();
    let kind = event_kind(&command.intent);
    let events =
        changes.iter().filter_map(|change| StateEvent::from_change(change, kind, index)).collect();
    Applied { reply, events, changes, is_replaced }
}

#[expect(clippy::too_many_lines, reason = "one match arm per operation")]
fn apply_operation(tx: &mut Transaction<'_>, intent: &Operation) -> Result<Reply, ApplyError> {
    match intent {
        Operation::Noop => Ok(Reply::Done),
        Operation::RegisterJob { job, submission, enforce_index, eval, first_plan } => {
            job::check_index(tx, &job.key(), *enforce_index)?;
            job::check_idempotency_token(tx, job)?;
            let (submission, first) = (submission.as_deref(), first_plan.as_deref());
            Ok(job::register(tx, job, submission, eval.as_deref(), first))
        }
        Operation::DeregisterJob { key, purge, eval, no_shutdown_delay } => {
            let deregister = if *purge { job::purge } else { job::stop };
            let reply = deregister(tx, key, eval.as_deref())?;
            if *no_shutdown_delay {
                allocation::skip_shutdown_delay(tx, key);
            }
            Ok(reply)
        }
        Operation::SetJobStability { key, version, stable } => {
            version::set_stability(tx, key, *version, *stable)
        }
        Operation::TagJobVersion { key, name, tag } => {
            version::set_tag(tx, key, name, tag.as_ref())
        }
        Operation::ScaleJob { key, group, count, event, enforce_index, eval } => {
            job::check_index(tx, key, *enforce_index)?;
            scale::scale(
                tx,
                &scale::ScaleRequest { key, group, count: *count, event },
                eval.as_deref(),
            )
        }
        Operation::UpsertEvals(evals) => {
            evaluation::upsert(tx, evals);
            Ok(Reply::Done)
        }
        Operation::Collect { evals, allocs, deployments, jobs, nodes } => {
            gc::allocs(tx, allocs);
            gc::evals(tx, evals);
            gc::deployments_jobs_and_nodes(tx, deployments, jobs, nodes);
            Ok(Reply::Done)
        }
        Operation::ApplyPlan { plan, preemption_evals, on_full } => {
            let result = plan::apply(tx, plan);
            evaluation::upsert(tx, preemption_evals);
            if result.is_full() {
                evaluation::upsert(tx, on_full);
            }
            Ok(Reply::Plan(result))
        }
        Operation::UpdateAllocsFromClient { allocs, evals } => {
            allocation::update_from_client(tx, allocs);
            evaluation::upsert(tx, evals);
            Ok(Reply::Done)
        }
        Operation::UpdateDesiredTransitions { transitions, evals } => {
            allocation::set_transitions(tx, transitions);
            evaluation::upsert(tx, evals);
            Ok(Reply::Done)
        }
        Operation::DeleteService { alloc, id } => allocation::withdraw(tx, alloc, id),
        Operation::RegisterNode(_)
        | Operation::DeregisterNodes(_)
        | Operation::UpdateNodeStatus { .. }
        | Operation::UpdateNodeDrain { .. }
        | Operation::UpdateNodeEligibility { .. } => node::apply(tx, intent),
        Operation::UpdateDeployment { .. }
        | Operation::PromoteDeployment { .. }
        | Operation::UpdateDeploymentAllocHealth { .. }
        | Operation::UpsertDeployment(_) => deployment::apply(tx, intent),
        Operation::ReconcileSummaries => Ok(summary::recount(tx)),
        Operation::PutRow { table, key, row, check_index } => {
            row::put(tx, *table, key, row, *check_index)
        }
        Operation::DeleteRow { table, key } => row::delete(tx, *table, key),
        Operation::SetClusterId(id) => Ok(row::set_cluster_id(tx, id)),
        Operation::RotateRootKey { key, rotation } => Ok(root_key::rotate(tx, key, *rotation)),
        Operation::ActivateRootKey(id) => root_key::activate(tx, id),
        Operation::RemoveRootKey(id) => root_key::remove(tx, id),
        Operation::PutVariable { key, sealed, check_index, lock_id } => {
            variable::put(tx, key, sealed, (*check_index, lock_id))
        }
        Operation::DeleteVariable { key, check_index } => variable::delete(tx, key, *check_index),
        Operation::LockVariable { key, operation } => variable::lock(tx, key, operation),
        Operation::SealAgain(sealed) => Ok(variable::rekey(tx, sealed)),
        Operation::Acl(change) => acl::apply(tx, change),
        Operation::Restore(step) => restore::apply(tx, step),
    }
}

/// Returns Nomad's event type for the events of an operation.
fn event_kind(intent: &Operation) -> &'static str {
    match intent {
        Operation::Noop
        | Operation::SetClusterId(_)
        | Operation::ReconcileSummaries
        | Operation::RotateRootKey { .. }
        | Operation::ActivateRootKey(_)
        | Operation::RemoveRootKey(_)
        | Operation::PutVariable { .. }
        | Operation::DeleteVariable { .. }
        | Operation::LockVariable { .. }
        | Operation::SealAgain(_)
        | Operation::Restore(_) => "",
        Operation::RegisterJob { .. }
        | Operation::SetJobStability { .. }
        | Operation::TagJobVersion { .. }
        | Operation::ScaleJob { .. } => "JobRegistered",
        Operation::DeregisterJob { .. } => "JobDeregistered",
        Operation::UpsertEvals(_) => "EvaluationUpdated",
        Operation::Collect { .. } => "JobBatchDeregistered",
        Operation::ApplyPlan { .. } => "PlanResult",
        Operation::UpdateAllocsFromClient { .. } | Operation::DeleteService { .. } => {
            "AllocationUpdated"
        }
        Operation::UpdateDesiredTransitions { .. } => "AllocationUpdateDesiredStatus",
        Operation::RegisterNode(_) => "NodeRegistration",
        Operation::DeregisterNodes(_) => "NodeDeregistration",
        Operation::UpdateNodeStatus { .. } => "NodeStreamEvent",
        Operation::UpdateNodeDrain { .. } => "NodeDrain",
        Operation::UpdateNodeEligibility { .. } => "NodeEligibility",
        Operation::UpdateDeployment { .. } | Operation::UpsertDeployment(_) => {
            "DeploymentStatusUpdate"
        }
        Operation::PromoteDeployment { .. } => "DeploymentPromotion",
        Operation::UpdateDeploymentAllocHealth { .. } => "DeploymentAllocHealth",
        Operation::PutRow { .. } => "NodePoolUpserted",
        Operation::DeleteRow { .. } => "NodePoolDeleted",
        Operation::Acl(change) => acl::event_kind(change),
    }
}
