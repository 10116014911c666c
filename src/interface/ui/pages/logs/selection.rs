//! Chooses the allocations whose logs a job's page merges.
//!
//! Pure: no I/O, clock or randomness.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use stead_sys::sort::Order as _;
use stead_view::Allocation;
use stead_view::status::ClientStatus;

/// Time for which a failed allocation is shown next to its running replacement.
const RECENT_FAILURE_NANOS: i64 = 3_600 * 1_000_000_000;

/// Returns the allocations to show, the most important first: each group's latest failure if it is
/// recent or the group is down, then those that run. If none runs, the last of each instance.
pub(super) fn of_job(allocs: &[Allocation], now: i64) -> Vec<&Allocation> {
    // An allocation without task states has not reached its node.
    let mut started: Vec<_> = allocs.iter().filter(|alloc| !alloc.task_states.is_empty()).collect();
    started.order_by_key(|&alloc| (Reverse(alloc.create_index), alloc.name.len(), &alloc.name));
    let current: Vec<_> = started.iter().copied().filter(|alloc| !alloc.has_exited()).collect();
    if current.is_empty() {
        let version = started.first().map(|alloc| alloc.version());
        let mut seen = BTreeSet::new();
        started.retain(|alloc| {
            // The instances of a system job have the same name.
            let is_per_node = matches!(alloc.job_type.as_str(), "system" | "sysbatch");
            let instance = (alloc.name.clone(), is_per_node.then(|| alloc.node_id.clone()));
            Some(alloc.version()) == version && seen.insert(instance)
        });
        return started;
    }
    let mut groups = BTreeSet::new();
    started.retain(|alloc| {
        let is_up =
            |other: &&Allocation| other.task_group == alloc.task_group && other.is_running();
        alloc.client_status() == ClientStatus::Failed
            && groups.insert(alloc.task_group.clone())
            && (now - alloc.modify_time < RECENT_FAILURE_NANOS || !current.iter().any(is_up))
    });
    started.extend(current);
    started
}

/// Returns the newest allocation that has exited, and is not among those `shown`.
pub(super) fn replaced<'a>(
    allocs: &'a [Allocation],
    shown: &[&Allocation],
) -> Option<&'a Allocation> {
    let exited = allocs.iter().filter(|it| it.has_exited() && !it.task_states.is_empty());
    exited.filter(|it| shown.iter().all(|other| other.id != it.id)).max_by_key(|it| it.create_index)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn chosen(allocs: &[(u8, &str)], now: i64) -> Vec<u64> {
        let alloc = |((index, status), created): (&(u8, &str), u64)| {
            crate::api::decode(json!({
                "Name": format!("a.web[{index}]"), "TaskGroup": "web", "ClientStatus": status,
                "CreateIndex": created, "TaskStates": { "web": {} },
            }))
        };
        let allocs: Vec<Allocation> = allocs.iter().zip(0..).map(|it| alloc(it).unwrap()).collect();
        of_job(&allocs, now).iter().map(|alloc| alloc.create_index).collect()
    }

    #[test]
    fn the_latest_failure_is_shown_while_it_matters() {
        let recovered = [(0, "failed"), (0, "failed"), (0, "running"), (1, "complete")];
        assert_eq!(chosen(&recovered, 0), [1, 2]);
        assert_eq!(chosen(&recovered, RECENT_FAILURE_NANOS), [2]);
        assert_eq!(chosen(&[(0, "failed"), (0, "pending")], RECENT_FAILURE_NANOS), [0, 1]);
    }

    #[test]
    fn a_stopped_job_shows_the_last_allocation_of_each_instance() {
        assert_eq!(chosen(&[(0, "failed"), (1, "complete"), (0, "complete")], 0), [2, 1]);
    }
}
