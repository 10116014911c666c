//! Completes or aborts the handovers of a group.
//!
//! While a successor waits, it occupies the slot of the allocation that it replaces. The old one is
//! hidden from the rest of the reconciler, which therefore neither counts nor replaces it again.
//!
//! Pure: no I/O, clock or randomness.

use std::sync::Arc;

use stead_model::handover::{Handover, HandoverPhase};
use stead_model::hash::HashSet;
use stead_model::{AllocId, Allocation, ClientStatus, Deployment, JobType, NodeStatus, TaskGroup};

use super::set::{AllocSet, by_node};
use super::{Reconciler, fails_alone, reason};
use crate::input::Lookup;

/// The next step of a handover.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum HandoverStep {
    /// The successor is not ready.
    Wait,
    /// The successor is a canary that awaits promotion.
    AwaitPromotion,
    /// Stop the old allocation and release the successor.
    Complete,
    /// Stop the successor and keep the old allocation.
    Abort,
}

/// Decides the next step for `new`, which waits to replace `old`. `deployment` is that of the job's
/// current version.
pub(crate) fn next_step(
    new: &Allocation,
    old: Option<&Allocation>,
    deployment: Option<&Deployment>,
    lookup: &dyn Lookup,
) -> HandoverStep {
    if stead_model::project::has_completed(new) {
        return HandoverStep::Complete;
    }
    let status = new.deployment_status.as_ref();
    let healthy = status.and_then(|status| status.healthy);
    let is_alone =
        new.job.as_deref().zip(new.group()).is_some_and(|(job, group)| fails_alone(job, group));
    let is_proven = is_alone && healthy == Some(true);
    let deployment =
        deployment.filter(|d| (d.is_active() || is_proven) && d.id == new.deployment_id);
    let Some(deployment) = deployment else { return HandoverStep::Abort };
    let old = old.filter(|old| !old.is_terminal());
    let must_move = |alloc: &Allocation| {
        alloc.desired_transition.should_migrate()
            || lookup.node(&alloc.node_id).is_none_or(|node| {
                matches!(node.status, NodeStatus::Down | NodeStatus::Disconnected)
            })
    };
    let has_vanished = matches!(new.client_status, ClientStatus::Complete | ClientStatus::Lost);
    if old.is_none() {
        return HandoverStep::Complete;
    }
    let has_failed = is_alone && healthy == Some(false);
    if has_vanished || has_failed || must_move(new) || old.is_some_and(must_move) {
        return HandoverStep::Abort;
    }
    let is_promoted = deployment.task_groups.get(&new.task_group).is_some_and(|g| g.promoted);
    // A system job's canary replaces the allocation on its node before the promotion, as in Nomad.
    let is_system = new.job.as_ref().is_some_and(|job| job.kind == JobType::System);
    if status.is_some_and(|status| status.canary) && !is_promoted && !is_system {
        return HandoverStep::AwaitPromotion;
    }
    let is_ready = match new.handover_phase() {
        Some(HandoverPhase::Pulled) => healthy != Some(false),
        Some(HandoverPhase::Standby) => healthy == Some(true),
        Some(
            HandoverPhase::Pulling
            | HandoverPhase::Switching
            | HandoverPhase::Draining
            | HandoverPhase::Switched,
        )
        | None => false,
    };
    if is_ready && !new.is_terminal() { HandoverStep::Complete } else { HandoverStep::Wait }
}

/// Whether the static ports do not lead to `alloc` yet. Its deployment is then incomplete, so that a
/// successful deployment means that the new version is being served.
pub(crate) fn awaits_ports(alloc: &Allocation) -> bool {
    matches!(alloc.handover_phase(), Some(HandoverPhase::Standby | HandoverPhase::Switching))
        && !alloc.is_terminal()
}

/// Returns `new` as it is once its predecessor is stopped.
pub(crate) fn released(new: &Allocation) -> Allocation {
    let mut released = new.clone();
    let Some(Handover { from, .. }) = released.handover.take() else { return released };
    if released.previous_allocation.is_empty() {
        released.previous_allocation = from.clone();
    }
    if !new.is_prefetching() {
        released.handover = Some(Handover { from, phase: HandoverPhase::Switching });
    }
    released
}

impl Reconciler<'_, '_> {
    /// Advances the group's handovers, and removes from `all` the allocations that need no further
    /// decision. Returns whether a successor is still waiting.
    pub(super) fn advance_handovers(&mut self, group: &TaskGroup, all: &mut AllocSet) -> bool {
        let is_waiting =
            |new: &&Arc<Allocation>| new.standby_for().is_some() && !new.is_server_terminal();
        let successors: AllocSet = all.iter().filter(is_waiting).cloned().collect();
        let (mut decided, mut waits) = (HashSet::<AllocId>::default(), false);
        for new in successors {
            let lookup = self.input.lookup;
            let old = new.standby_for().and_then(|id| lookup.alloc(id));
            match next_step(&new, old.as_deref(), self.deployment.as_ref(), lookup) {
                HandoverStep::AwaitPromotion => {}
                HandoverStep::Wait => {
                    self.count(&group.name, |d| d.ignore += 1);
                    decided.extend(old.map(|old| old.id.clone()));
                    waits = true;
                }
                HandoverStep::Abort => {
                    decided.insert(new.id.clone());
                    self.stop_anywhere(new, reason::NOT_NEEDED);
                }
                HandoverStep::Complete => {
                    let is_canary = new.deployment_status.as_ref().is_some_and(|s| s.canary);
                    // A failed allocation is not replaced by a canary before the promotion.
                    let stops = |old: &Arc<Allocation>| {
                        !(old.is_server_terminal() || (is_canary && old.is_terminal()))
                    };
                    if let Some(old) = old.filter(stops) {
                        decided.insert(old.id.clone());
                        self.stop_anywhere(old, reason::UPDATING);
                    }
                    if !new.is_terminal() {
                        self.changes.notes.push(released(&new));
                    }
                }
            }
        }
        if !decided.is_empty() {
            all.retain(|alloc| !decided.contains(&alloc.id));
        }
        waits || all.iter().any(|alloc| awaits_ports(alloc))
    }

    /// Stops an allocation, as lost if its node cannot confirm the stop.
    fn stop_anywhere(&mut self, alloc: Arc<Allocation>, reason: &'static str) {
        self.count(&alloc.task_group, |d| d.stop += 1);
        if by_node(vec![Arc::clone(&alloc)], self.input.lookup, self.now).lost.is_empty() {
            self.stop(alloc, reason);
        } else {
            self.stop_lost(alloc);
        }
    }
}
