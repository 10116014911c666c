//! The `meta` keys with which `compose up` starts the containers of a project.
//!
//! A request to start a container is part of the job, so it reaches the node together with the
//! replacements that must wait for it. It names the container's current run. The start ends that
//! run, so a request takes effect once, also across agent restarts and job reverts.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use stead_sys::sort::{CollectMap as _, Order as _};

use crate::container::Hold;
pub use crate::job_meta::{OPTIONAL_META, SKIPPED_META, START_META};
use crate::{Allocation, Job, Task, TaskState, container, job_meta};

/// Whether a change of this `meta` key applies to a project's containers without replacing them.
pub fn is_live_meta(key: &str) -> bool {
    [job_meta::DEPENDS_ON_META, START_META, OPTIONAL_META, SKIPPED_META].contains(&key)
        || [job_meta::HEALTHCHECK_META, job_meta::PULL_POLICY_META].contains(&key)
        || [job_meta::NAMES_META, job_meta::DEPENDENCIES_DIGEST_META].contains(&key)
        || [job_meta::SLEEP_META, job_meta::AFTER_META, job_meta::IGNORE_PATHS_META].contains(&key)
        // See `grant::replaces` for the exceptions.
        || key == job_meta::HOST_PATHS_META
        || container::LIVE_META.contains(&key)
}

/// Whether the list in the task's `key` has this entry.
pub fn lists(task: &Task, key: &str, entry: &str) -> bool {
    task.meta.get(key).is_some_and(|list| list.split(',').any(|one| one == entry))
}

/// Returns a string that changes whenever a task starts, exits or changes its hold.
pub fn run_id(alloc_id: &str, state: &TaskState) -> String {
    format!("{alloc_id:.8}:{:x}:{:x}:{}", state.started_at.0, state.finished_at.0, state.paused)
}

/// Whether `task` requests a start of its container in this allocation and state.
pub fn is_requested(task: &Task, alloc_id: &str, state: &TaskState) -> bool {
    job_meta::start(task).is_set() && lists(task, START_META, &run_id(alloc_id, state))
}

/// Whether `job` requests a start of any container of `alloc`.
pub fn has_request(job: &Job, alloc: &Allocation) -> bool {
    job.group(&alloc.task_group).into_iter().flat_map(|group| &group.tasks).any(|task| {
        let state = alloc.task_states.get(&task.name);
        state.is_some_and(|state| is_requested(task, alloc.id.as_str(), state))
    })
}

/// Requests a start of the job's stopped and created containers, and returns whether it has any.
pub fn request_all<'a>(job: &mut Job, allocs: impl Iterator<Item = &'a Allocation>) -> bool {
    let mut allocs: Vec<_> = allocs.filter(|it| it.create_index >= job.create_index).collect();
    allocs.order_by_key(|alloc| (!alloc.is_terminal(), alloc.create_index));
    let last: BTreeMap<_, _> = allocs.into_iter().map(|alloc| (&alloc.name, alloc)).collect_map();
    let mut runs = BTreeMap::<&str, Vec<String>>::new();
    for alloc in last.into_values().filter(|alloc| container::keeps_containers(alloc)) {
        for (task, state) in &alloc.task_states {
            if matches!(Hold::of(state), Some(Hold::Created | Hold::Stopped)) {
                runs.entry(task).or_default().push(run_id(alloc.id.as_str(), state));
            }
        }
    }
    for task in job.task_groups.iter_mut().flat_map(|group| &mut group.tasks) {
        if let Some(runs) = runs.get(task.name.as_str()) {
            task.meta.insert(START_META.to_owned(), runs.join(","));
        }
    }
    !runs.is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Timestamp;

    #[test]
    fn a_request_applies_to_one_run_of_one_container() {
        let exited = TaskState { started_at: Timestamp(5), ..TaskState::default() };
        let meta = [(START_META.to_owned(), format!("other,{}", run_id("a", &exited)))].into();
        let task = Task { meta, ..Task::default() };
        assert!(is_requested(&task, "a", &exited) && !is_requested(&task, "b", &exited));
        for later in [
            TaskState { started_at: Timestamp(4), ..exited.clone() },
            TaskState { finished_at: Timestamp(6), ..exited.clone() },
            TaskState { paused: "removed".to_owned(), ..exited },
        ] {
            assert!(!is_requested(&task, "a", &later), "{later:?}");
        }
    }
}
