//! Selects the allocations of a group to stop: stale canaries, lost allocations and those above the
//! count. Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;
use std::sync::Arc;

use stead_model::hash::HashSet;
use stead_model::{AllocId, Allocation, ClientStatus, TaskGroup};

use super::names::AllocNameIndex;
use super::set::{AllocSet, by_node, without};
use super::{Reconciler, reason};

/// Arguments of [`Reconciler::stop_surplus`].
pub(super) struct Surplus<'s> {
    pub(super) untainted: &'s mut AllocSet,
    pub(super) migrate: &'s mut AllocSet,
    pub(super) lost: &'s AllocSet,
    pub(super) canaries: &'s AllocSet,
    pub(super) is_canarying: bool,
}

impl Reconciler<'_, '_> {
    /// Stops the unpromoted canaries of old or failed deployments. Returns the current canaries.
    pub(super) fn stop_stale_canaries(
        &mut self,
        group: &TaskGroup,
        all: &mut AllocSet,
    ) -> AllocSet {
        let mut stale: HashSet<AllocId> = HashSet::default();
        let old = self.old_deployment.as_ref().and_then(|d| d.task_groups.get(&group.name));
        let failed = self.deployment.as_ref().filter(|_| self.failed);
        let failed = failed.and_then(|d| d.task_groups.get(&group.name));
        for state in old.into_iter().chain(failed).filter(|state| !state.promoted) {
            stale.extend(state.placed_canaries.iter().cloned());
        }
        let (stop, keep): (AllocSet, AllocSet) =
            std::mem::take(all).into_iter().partition(|alloc| stale.contains(&alloc.id));
        *all = keep;
        for alloc in stop.into_iter().filter(|alloc| !alloc.is_terminal()) {
            self.count(&group.name, |d| d.stop += 1);
            self.stop(alloc, reason::NOT_NEEDED);
        }
        let current = self.deployment.as_ref().and_then(|d| d.task_groups.get(&group.name));
        let placed: HashSet<AllocId> = current
            .map(|state| state.placed_canaries.iter().cloned().collect())
            .unwrap_or_default();
        if placed.is_empty() {
            return AllocSet::new();
        }
        let canaries = all.iter().filter(|alloc| placed.contains(&alloc.id)).cloned().collect();
        let sorted = by_node(canaries, self.input.lookup, self.now);
        without(all, &[&sorted.migrate, &sorted.lost]);
        for alloc in sorted.migrate {
            self.count(&group.name, |d| d.stop += 1);
            self.stop(alloc, reason::MIGRATING);
        }
        for alloc in sorted.lost {
            self.count(&group.name, |d| d.stop += 1);
            self.stop_lost(alloc);
        }
        // A stopping canary no longer counts, so another is placed when there is capacity.
        sorted.untainted.into_iter().filter(|alloc| !alloc.is_server_terminal()).collect()
    }

    /// Stops lost allocations and those above the count. The order is: old allocations that share a
    /// name with a promoted canary, migrating ones, then the highest indices.
    pub(super) fn stop_surplus(
        &mut self,
        group: &TaskGroup,
        names: &mut AllocNameIndex,
        allocs: Surplus<'_>,
    ) {
        let Surplus { untainted, migrate, lost, canaries, is_canarying } = allocs;
        for alloc in lost {
            self.count(&group.name, |d| d.stop += 1);
            self.stop_lost(Arc::clone(alloc));
        }
        let mut stoppable: AllocSet = untainted.clone();
        if is_canarying {
            without(&mut stoppable, &[canaries]);
        }
        let have = stoppable.len() + migrate.len();
        let desired_count = usize::try_from(group.count).unwrap_or(0);
        let mut remove = have.saturating_sub(desired_count);
        if remove == 0 {
            return;
        }
        // Terminal allocations are not stopped again, but they count towards the surplus.
        stoppable.retain(|alloc| {
            let has_ended =
                matches!(alloc.client_status, ClientStatus::Complete | ClientStatus::Lost);
            (!alloc.is_server_terminal() && !has_ended)
                || stead_model::project::has_completed(alloc)
        });
        let mut stopping = AllocSet::new();
        if !is_canarying && !canaries.is_empty() {
            let taken: BTreeSet<_> = canaries.iter().map(|alloc| alloc.name.clone()).collect();
            let is_canary: HashSet<&AllocId> = canaries.iter().map(|alloc| &alloc.id).collect();
            let shares_name =
                |a: &Arc<Allocation>| !is_canary.contains(&a.id) && taken.contains(&a.name);
            take(&mut stoppable, &mut stopping, &mut remove, shares_name);
        }
        let moving =
            AllocNameIndex::taken_by("", "", 0, migrate.iter().map(|a| &**a)).highest(remove);
        let mut moved = AllocSet::new();
        take(migrate, &mut moved, &mut remove, |a| a.index().is_some_and(|i| moving.contains(&i)));
        for alloc in stopping.iter().chain(&moved) {
            names.release(alloc);
        }
        let highest = names.highest(remove);
        take(&mut stoppable, &mut stopping, &mut remove, |a| {
            a.index().is_some_and(|i| highest.contains(&i))
        });
        take(&mut stoppable, &mut stopping, &mut remove, |_| true);
        without(untainted, &[&stopping]);
        for alloc in stopping.into_iter().chain(moved) {
            names.release(&alloc);
            self.count(&group.name, |d| d.stop += 1);
            self.stop(alloc, reason::NOT_NEEDED);
        }
    }
}

/// Moves matching allocations from `from` to `to`, decrementing `budget` until it reaches zero.
fn take(
    from: &mut AllocSet,
    to: &mut AllocSet,
    budget: &mut usize,
    matches: impl Fn(&Arc<Allocation>) -> bool,
) {
    let mut kept = AllocSet::with_capacity(from.len());
    for alloc in from.drain(..) {
        if *budget > 0 && matches(&alloc) {
            *budget -= 1;
            to.push(alloc);
        } else {
            kept.push(alloc);
        }
    }
    *from = kept;
}
