//! Compares the allocations assigned to the node with those it has, and decides which to start,
//! update and remove. Pure: no I/O, clock or randomness.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use stead_model::{AllocId, Allocation, Index};

/// Changes to apply, in field order: stopping allocations frees resources for new ones.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct AllocDiff {
    /// Unknown to the servers. Stop them if they are running, and remove them.
    pub forget: Vec<AllocId>,
    /// Modified by the servers, usually to stop them.
    pub update: Vec<Arc<Allocation>>,
    /// New allocations to run.
    pub start: Vec<Arc<Allocation>>,
    /// New but already stopped by the servers. Report them as complete to free their resources.
    pub decline: Vec<Arc<Allocation>>,
}

/// Local state of an allocation.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct LocalAlloc {
    /// `AllocModifyIndex` of the node's copy.
    pub index: Index,
    /// Whether all tasks have stopped and the ports and addresses are released.
    pub ended: bool,
    /// Set if a different cluster assigned the allocation. The current servers may have lost their
    /// data and be about to restore it, so the allocation keeps running until they assign a
    /// replacement.
    pub of_others: Option<Arc<Allocation>>,
    /// Host ports that it holds until it has ended.
    pub ports: Vec<u16>,
}

/// Computes the changes. `running` contains every allocation with state on this node.
///
/// `settled` contains allocations that the node has finished and removed. The servers' view of them
/// may be stale.
///
/// An allocation that replaces or preempts others on this node waits for them to stop, because it
/// was given their resources. It also waits for any stopping allocation that holds one of its
/// ports, which the servers may not know about after a snapshot restore. Call this again whenever
/// an allocation stops.
pub fn reconcile(
    desired: &BTreeMap<AllocId, Arc<Allocation>>,
    running: &BTreeMap<AllocId, LocalAlloc>,
    settled: &BTreeSet<AllocId>,
) -> AllocDiff {
    let is_blocking = |id: &AllocId| {
        let is_live = running.get(id).is_some_and(|local| !local.ended);
        is_live && desired.get(id).is_none_or(|alloc| alloc.is_server_terminal())
    };
    // Match by name, such as `web.app[0]`.
    let replaces = |new: &Allocation, local: &LocalAlloc| {
        let old = local.of_others.as_ref();
        let is_same =
            old.is_some_and(|old| (&old.namespace, &old.name) == (&new.namespace, &new.name));
        is_same && !new.is_server_terminal()
    };
    let mut diff = AllocDiff::default();
    let mut replaced = Vec::new();
    for (id, local) in running.iter().filter(|(id, _)| !desired.contains_key(*id)) {
        let successor = desired.values().find(|new| replaces(new, local));
        if local.of_others.is_none() || successor.is_some() {
            diff.forget.push(id.clone());
        }
        replaced.extend(successor.filter(|_| !local.ended).map(|new| &new.id));
    }
    let is_leaving = |id: &AllocId| {
        let is_unwanted = desired.get(id).is_some_and(|alloc| alloc.is_server_terminal());
        is_unwanted || diff.forget.contains(id)
    };
    let leaving = running.iter().filter(|(id, local)| !local.ended && is_leaving(id));
    let held: BTreeSet<u16> = leaving.flat_map(|(_, local)| local.ports.iter().copied()).collect();
    for (id, alloc) in desired {
        match running.get(id) {
            Some(local) if alloc.alloc_modify_index > local.index => {
                diff.update.push(Arc::clone(alloc));
            }
            Some(_) => {}
            None if alloc.is_client_terminal() || settled.contains(id) => {}
            None if alloc.is_server_terminal() => diff.decline.push(Arc::clone(alloc)),
            None if replaced.contains(&id) => {}
            None if is_blocking(&alloc.previous_allocation)
                || alloc.preempted_allocations.iter().any(is_blocking)
                || alloc.host_ports().any(|port| held.contains(&port)) => {}
            None => diff.start.push(Arc::clone(alloc)),
        }
    }
    diff
}

#[cfg(test)]
mod tests {
    use stead_model::DesiredStatus;
    use stead_model::resources::AllocatedPort;

    use super::*;

    fn alloc(id: &str, index: Index, desired_status: DesiredStatus) -> (AllocId, Arc<Allocation>) {
        let alloc = Allocation {
            id: id.into(),
            alloc_modify_index: index,
            desired_status,
            ..Allocation::default()
        };
        (id.into(), Arc::new(alloc))
    }

    #[test]
    fn starts_new_updates_changed_and_removes_unknown_allocs() {
        let desired = BTreeMap::from([
            alloc("new", 5, DesiredStatus::Run),
            alloc("new-but-stopped", 5, DesiredStatus::Stop),
            alloc("same", 5, DesiredStatus::Run),
            alloc("stopped", 7, DesiredStatus::Stop),
        ]);
        let running = ["same", "stopped", "gone"]
            .map(|id| (id.into(), LocalAlloc { index: 5, ..LocalAlloc::default() }));
        let diff = reconcile(&desired, &BTreeMap::from(running), &BTreeSet::new());
        assert_eq!(diff.forget, ["gone".into()]);
        assert_eq!(diff.update, [Arc::clone(&desired["stopped"])]);
        assert_eq!(diff.start, [Arc::clone(&desired["new"])]);
        assert_eq!(diff.decline, [Arc::clone(&desired["new-but-stopped"])]);
    }

    #[test]
    fn stale_response_changes_nothing() {
        let desired = BTreeMap::from([alloc("a", 5, DesiredStatus::Run)]);
        let running =
            BTreeMap::from([("a".into(), LocalAlloc { index: 9, ..LocalAlloc::default() })]);
        assert_eq!(reconcile(&desired, &running, &BTreeSet::new()), AllocDiff::default());
    }

    #[test]
    fn a_replacement_waits_until_the_one_it_replaces_has_ended() {
        let (id, new) = alloc("new", 8, DesiredStatus::Run);
        let new = Allocation { previous_allocation: "old".into(), ..Allocation::clone(&new) };
        let old = alloc("old", 7, DesiredStatus::Stop);
        let desired = BTreeMap::from([(id.clone(), Arc::new(new.clone())), old]);
        let at = |ended| {
            BTreeMap::from([(
                "old".into(),
                LocalAlloc { index: 7, ended, ..LocalAlloc::default() },
            )])
        };
        assert_eq!(reconcile(&desired, &at(false), &BTreeSet::new()), AllocDiff::default());
        assert_eq!(reconcile(&desired, &at(true), &BTreeSet::new()).start, [Arc::new(new.clone())]);
        // A canary runs alongside the allocation that it may replace later.
        let beside = BTreeMap::from([(id, Arc::new(new)), alloc("old", 7, DesiredStatus::Run)]);
        assert_eq!(reconcile(&beside, &at(false), &BTreeSet::new()).start.len(), 1);
    }

    #[test]
    fn start_waits_for_a_stopping_alloc_to_release_its_port() {
        let (id, alloc) = alloc("new", 8, DesiredStatus::Run);
        let mut new = Allocation::clone(&alloc);
        let port = AllocatedPort { value: 80, ..AllocatedPort::default() };
        new.allocated_resources.shared.ports.push(port);
        let desired = BTreeMap::from([(id, Arc::new(new))]);
        let at = |ended, port| {
            let local = LocalAlloc { index: 9, ended, ports: vec![port], ..LocalAlloc::default() };
            reconcile(&desired, &BTreeMap::from([("since".into(), local)]), &BTreeSet::new())
        };
        assert_eq!(at(false, 80).forget, ["since".into()]);
        assert_eq!(at(false, 80).start.len() + at(true, 80).start.len(), 1);
        assert_eq!(at(false, 81).start.len(), 1);
    }

    #[test]
    fn alloc_of_another_cluster_runs_until_replaced() {
        let named = |id: &str, name: &str| {
            let alloc = Allocation {
                name: name.into(),
                ..Allocation::clone(&alloc(id, 5, DesiredStatus::Run).1)
            };
            (AllocId::from(id), Arc::new(alloc))
        };
        let (old, kept) = (named("old", "web.app[0]"), named("kept", "db.app[0]"));
        let at = |ended| {
            [&old, &kept].map(|(id, alloc)| {
                let of_others = Some(Arc::clone(alloc));
                (id.clone(), LocalAlloc { index: 5, ended, of_others, ..LocalAlloc::default() })
            })
        };
        let none = BTreeSet::new();
        assert_eq!(reconcile(&BTreeMap::new(), &at(false).into(), &none), AllocDiff::default());
        let new = named("new", "web.app[0]");
        let desired = BTreeMap::from([new.clone()]);
        let diff = reconcile(&desired, &at(false).into(), &none);
        assert_eq!((diff.forget, diff.start), (vec!["old".into()], Vec::new()));
        assert_eq!(reconcile(&desired, &at(true).into(), &none).start, [new.1]);
        // The servers have restored their data.
        let local = BTreeMap::from([old.clone()]);
        assert_eq!(reconcile(&local, &at(false).into(), &none), AllocDiff::default());
    }

    #[test]
    fn stale_response_does_not_restart_a_settled_alloc() {
        let desired = BTreeMap::from([
            alloc("done", 5, DesiredStatus::Run),
            alloc("declined", 5, DesiredStatus::Stop),
        ]);
        let settled = BTreeSet::from(["done".into(), "declined".into()]);
        assert_eq!(reconcile(&desired, &BTreeMap::new(), &settled), AllocDiff::default());
    }
}
