//! Reschedules a running batch allocation that was stopped with `reschedule=true`.
//!
//! The stop counts as a failure. The allocation keeps its place in the group until the delay of its
//! `reschedule` block has passed, and for good if no attempt is left.
//!
//! Pure: no I/O, clock or randomness.

use std::sync::Arc;

use stead_model::{Allocation, ClientStatus, EvalTrigger};

use super::set::{AllocSet, RESCHEDULE_NOW_WINDOW, ran_successfully};
use super::{FollowUp, Reconciler, StopRequest, reason};
use crate::reschedule;

/// Allocations that were stopped in order to be rescheduled.
#[derive(Debug, Default)]
pub(super) struct Requeued {
    /// To be replaced now.
    pub(super) due: AllocSet,
    /// Not to be replaced, at least not yet.
    pub(super) held: AllocSet,
}

fn awaits_replacement(alloc: &Allocation) -> bool {
    alloc.desired_description == reason::REQUEUED
        && alloc.next_allocation.is_empty()
        && !ran_successfully(alloc)
}

impl Reconciler<'_, '_> {
    /// Stops the allocations of `migrate` that request rescheduling, and removes them from it. Also
    /// classifies those of `all` that were stopped earlier.
    pub(super) fn requeue(&mut self, all: &AllocSet, migrate: &mut AllocSet) -> Requeued {
        let mut requeued = Requeued::default();
        if !self.is_batch {
            return requeued;
        }
        let is_requested = |alloc: &mut Arc<Allocation>| {
            alloc.desired_transition.should_reschedule()
                && alloc.client_status == ClientStatus::Running
        };
        for alloc in migrate.extract_if(.., is_requested) {
            let at = reschedule::due_after(&alloc, self.now);
            let follow_up =
                at.map(|at| self.follow_up(at, FollowUp::Reschedule)).unwrap_or_default();
            self.count(&alloc.task_group, |d| d.stop += 1);
            requeued.held.push(Arc::clone(&alloc));
            let reason = reason::REQUEUED;
            self.changes.stop.push(StopRequest { alloc, client_status: None, reason, follow_up });
        }
        let (eval, trigger) = (self.input.eval.id.clone(), self.input.eval.triggered_by);
        for alloc in all.iter().filter(|alloc| awaits_replacement(alloc)) {
            let due = reschedule::due_after(alloc, reschedule::ended_at(alloc));
            match due.map(|at| super::set::corrected_due(alloc, at, self.input.lookup, self.now)) {
                Some(at)
                    if alloc.followup_eval_id == eval
                        || at.since(self.now) <= RESCHEDULE_NOW_WINDOW =>
                {
                    requeued.due.push(Arc::clone(alloc));
                }
                at => {
                    // The follow-up was blocked, and the tasks have exited only since.
                    if let Some(at) = at.filter(|_| trigger == EvalTrigger::QueuedAllocs) {
                        self.follow_up(at, FollowUp::Reschedule);
                    }
                    requeued.held.push(Arc::clone(alloc));
                }
            }
        }
        requeued
    }
}
