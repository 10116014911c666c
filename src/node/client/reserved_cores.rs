//! Computes which cores are reserved, and which tasks must be kept off them.
//! Pure: no I/O, clock or randomness.

use stead_model::{Allocation, Task};

/// Reserved cores, and the tasks that share the rest.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct CoreAssignment {
    pub(crate) reserved: Vec<u16>,
    /// Allocation ID and name of each task without reserved cores.
    pub(crate) shared_tasks: Vec<(String, String)>,
}

impl CoreAssignment {
    /// Adds the tasks of a live allocation.
    pub(crate) fn add(&mut self, alloc: &Allocation) {
        for task in alloc.group().iter().flat_map(|group| &group.tasks) {
            let resources = alloc.allocated_resources.tasks.get(&task.name);
            match resources.map(|resources| resources.cpu.reserved_cores.as_slice()) {
                None | Some([]) if is_pinned(task) => {}
                None | Some([]) => {
                    self.shared_tasks.push((alloc.id.to_string(), task.name.clone()));
                }
                Some(cores) => self.reserved.extend(cores),
            }
        }
    }
}

/// Whether the task pins itself with `cpuset_cpus`.
fn is_pinned(task: &Task) -> bool {
    let chosen = task.config.as_ref().and_then(|config| config.get("cpuset_cpus"));
    chosen.and_then(|cores| cores.as_str()).is_some_and(|cores| !cores.is_empty())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn reserved_cores_exclude_all_tasks_that_are_not_pinned() {
        let task = |name: &str, config| json!({ "Name": name, "Config": config });
        let alloc: Allocation = serde_json::from_value(json!({
            "ID": "a",
            "TaskGroup": "app",
            "Job": { "TaskGroups": [{ "Name": "app", "Tasks": [
                task("owner", json!({})),
                task("other", json!({ "cpuset_cpus": "" })),
                task("pinned", json!({ "cpuset_cpus": "1" })),
            ] }] },
            "AllocatedResources": { "Tasks": {
                "owner": { "Cpu": { "CpuShares": 2000, "ReservedCores": [0, 3] } },
                "other": { "Cpu": { "CpuShares": 100 } },
            } },
        }))
        .unwrap();
        let mut assignment = CoreAssignment::default();
        assignment.add(&alloc);
        let shared_tasks = vec![("a".to_owned(), "other".to_owned())];
        assert_eq!(assignment, CoreAssignment { reserved: vec![0, 3], shared_tasks });
    }
}
