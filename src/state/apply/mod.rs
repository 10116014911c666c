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
mod job;
mod node;
mod periodic;
mod plan;
mod restore;
mod root_key;
mod row;
mod scale;
mod status;
mod summary;
mod transaction;
mod variable;
mod version;

#[cfg(test)]
mod tests;

use stead_model::Index;
#[cfg(test)]
pub(crate) use tests::random_log;
use transaction::Transaction;

use super::command::{Command, Intent, Refusal, Reply};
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
    let reply = carry_out(&mut tx, &command.intent).unwrap_or_else(Reply::Refused);
    let is_replaced = tx.is_replaced;
    let changes = tx.into_changes();
    let kind = event_kind(&command.intent);
    let events = changes.iter().filter_map(|change| StateEvent::of(change, kind, index)).collect();
    Applied { reply, events, changes, is_replaced }
}

#[expect(clippy::too_many_lines, reason = "one match arm per operation")]
fn carry_out(tx: &mut Transaction<'_>, intent: &Intent) -> Result<Reply, Refusal> {
    match intent {
        Intent::Noop => Ok(Reply::Done),
        Intent::RegisterJob { job, submission, enforce_index, eval, first_plan } => {
            job::check_index(tx, &job.key(), *enforce_index)?;
            job::check_token(tx, job)?;
            let (submission, first) = (submission.as_deref(), first_plan.as_deref());
            Ok(job::register(tx, job, submission, eval.as_deref(), first))
        }
        Intent::DeregisterJob { key, purge, eval, no_shutdown_delay } => {
            let end = if *purge { job::purge } else { job::stop };
            let reply = end(tx, key, eval.as_deref())?;
            if *no_shutdown_delay {
                allocation::skip_shutdown_delay(tx, key);
            }
            Ok(reply)
        }
        Intent::SetJobStability { key, version, stable } => {
            version::set_stability(tx, key, *version, *stable)
        }
        Intent::TagJobVersion { key, name, tag } => version::set_tag(tx, key, name, tag.as_ref()),
        Intent::ScaleJob { key, group, count, event, enforce_index, eval } => {
            job::check_index(tx, key, *enforce_index)?;
            scale::scale(tx, &scale::Scale { key, group, count: *count, event }, eval.as_deref())
        }
        Intent::UpsertEvals(evals) => {
            evaluation::upsert(tx, evals);
            Ok(Reply::Done)
        }
        Intent::Collect { evals, allocs, deployments, jobs, nodes } => {
            gc::allocs(tx, allocs);
            gc::evals(tx, evals);
            gc::others(tx, deployments, jobs, nodes);
            Ok(Reply::Done)
        }
        Intent::ApplyPlan { plan, preemption_evals, on_full } => {
            let result = plan::apply(tx, plan);
            evaluation::upsert(tx, preemption_evals);
            if result.is_full() {
                evaluation::upsert(tx, on_full);
            }
            Ok(Reply::Plan(result))
        }
        Intent::UpdateAllocsFromClient { allocs, evals } => {
            allocation::update_from_client(tx, allocs);
            evaluation::upsert(tx, evals);
            Ok(Reply::Done)
        }
        Intent::UpdateDesiredTransitions { transitions, evals } => {
            allocation::set_transitions(tx, transitions);
            evaluation::upsert(tx, evals);
            Ok(Reply::Done)
        }
        Intent::DeleteService { alloc, id } => allocation::withdraw(tx, alloc, id),
        Intent::RegisterNode(_)
        | Intent::DeregisterNodes(_)
        | Intent::UpdateNodeStatus { .. }
        | Intent::UpdateNodeDrain { .. }
        | Intent::UpdateNodeEligibility { .. } => node::carry_out(tx, intent),
        Intent::UpdateDeployment { .. }
        | Intent::PromoteDeployment { .. }
        | Intent::UpdateDeploymentAllocHealth { .. }
        | Intent::UpsertDeployment(_) => deployment::carry_out(tx, intent),
        Intent::ReconcileSummaries => Ok(summary::recount(tx)),
        Intent::PutRow { table, key, row, check_index } => {
            row::put(tx, *table, key, row, *check_index)
        }
        Intent::DeleteRow { table, key } => row::delete(tx, *table, key),
        Intent::SetClusterId(id) => Ok(row::set_cluster_id(tx, id)),
        Intent::RotateRootKey { key, rotation } => Ok(root_key::rotate(tx, key, *rotation)),
        Intent::ActivateRootKey(id) => root_key::activate(tx, id),
        Intent::RemoveRootKey(id) => root_key::remove(tx, id),
        Intent::PutVariable { key, sealed, check_index, lock_id } => {
            variable::put(tx, key, sealed, (*check_index, lock_id))
        }
        Intent::DeleteVariable { key, check_index } => variable::delete(tx, key, *check_index),
        Intent::LockVariable { key, operation } => variable::lock(tx, key, operation),
        Intent::SealAgain(sealed) => Ok(variable::seal_again(tx, sealed)),
        Intent::Acl(change) => acl::carry_out(tx, change),
        Intent::Restore(step) => restore::carry_out(tx, step),
    }
}

/// Returns Nomad's event type for the events of an operation.
fn event_kind(intent: &Intent) -> &'static str {
    match intent {
        Intent::Noop
        | Intent::SetClusterId(_)
        | Intent::ReconcileSummaries
        | Intent::RotateRootKey { .. }
        | Intent::ActivateRootKey(_)
        | Intent::RemoveRootKey(_)
        | Intent::PutVariable { .. }
        | Intent::DeleteVariable { .. }
        | Intent::LockVariable { .. }
        | Intent::SealAgain(_)
        | Intent::Restore(_) => "",
        Intent::RegisterJob { .. }
        | Intent::SetJobStability { .. }
        | Intent::TagJobVersion { .. }
        | Intent::ScaleJob { .. } => "JobRegistered",
        Intent::DeregisterJob { .. } => "JobDeregistered",
        Intent::UpsertEvals(_) => "EvaluationUpdated",
        Intent::Collect { .. } => "JobBatchDeregistered",
        Intent::ApplyPlan { .. } => "PlanResult",
        Intent::UpdateAllocsFromClient { .. } | Intent::DeleteService { .. } => "AllocationUpdated",
        Intent::UpdateDesiredTransitions { .. } => "AllocationUpdateDesiredStatus",
        Intent::RegisterNode(_) => "NodeRegistration",
        Intent::DeregisterNodes(_) => "NodeDeregistration",
        Intent::UpdateNodeStatus { .. } => "NodeStreamEvent",
        Intent::UpdateNodeDrain { .. } => "NodeDrain",
        Intent::UpdateNodeEligibility { .. } => "NodeEligibility",
        Intent::UpdateDeployment { .. } | Intent::UpsertDeployment(_) => "DeploymentStatusUpdate",
        Intent::PromoteDeployment { .. } => "DeploymentPromotion",
        Intent::UpdateDeploymentAllocHealth { .. } => "DeploymentAllocHealth",
        Intent::PutRow { .. } => "NodePoolUpserted",
        Intent::DeleteRow { .. } => "NodePoolDeleted",
        Intent::Acl(change) => acl::event_kind(change),
    }
}
