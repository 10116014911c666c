//! Computes which cores are reserved, and which tasks must be kept off them.
//! Pure: no I/O, clock or randomness.

use stead_model::{Allocation, Task};

/// Reserved cores, and the tasks that share the rest.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Shares {
    pub(crate) taken: Vec<u16>,
    /// Allocation ID and name of each task without reserved cores.
    pub(crate) others: Vec<(String, String)>,
}

impl Shares {
    /// Adds the tasks of a live allocation.
    pub(crate) fn add(&mut self, alloc: &Allocation) {
        for task in alloc.group().iter().flat_map(|group| &group.tasks) {
            let given = alloc.allocated_resources.tasks.get(&task.name);
            match given.map(|given| given.cpu.reserved_cores.as_slice()) {
                None | Some([]) if chooses(task) => {}
                None | Some([]) => self.others.push((alloc.id.to_string(), task.name.clone())),
                Some(cores) => self.taken.extend(cores),
            }
        }
    }
}

/// Whether the task pins itself with `cpuset_cpus`.
fn chooses(task: &Task) -> bool {
    let chosen = task.config.as_ref().and_then(|config| config.get("cpuset_cpus"));
    chosen.and_then(|cores| cores.as_str()).is_some_and(|cores| !cores.is_empty())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn who_has_cores_keeps_others_off_them_but_not_who_chose() {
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
        let mut shares = Shares::default();
        shares.add(&alloc);
        let others = vec![("a".to_owned(), "other".to_owned())];
        assert_eq!(shares, Shares { taken: vec![0, 3], others });
    }
}
