//! The order in which the tasks of a node stop together. Pure: no I/O, clock or randomness.

use std::collections::{BTreeMap, BTreeSet};

use stead_model::{AllocId, Allocation, project};

use crate::alloc::lifecycle::LifecycleHook;

/// Allocations that stop together. A stage begins when the previous one has stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    Workloads,
    /// CSI plugins that use the volumes of other plugins.
    StackedPlugins,
    Plugins,
}

impl Stage {
    pub(super) fn of(alloc: &Allocation) -> Self {
        match (alloc.is_csi_plugin(), alloc.uses_csi_volumes()) {
            (false, _) => Self::Workloads,
            (true, true) => Self::StackedPlugins,
            (true, false) => Self::Plugins,
        }
    }
}

struct Entry<'a> {
    alloc: &'a Allocation,
    task: &'a str,
    /// Direct and indirect dependencies, because a task in between may have completed.
    needs: BTreeSet<&'a str>,
    /// Order within the allocation: the leader is first, and the sidecars are last.
    rank: (bool, bool),
}

impl<'a> Entry<'a> {
    fn new(alloc: &'a Allocation, task: &'a str) -> Self {
        let own = alloc.group().and_then(|group| Some((group, group.task(task)?)));
        let rank = own.map(|(_, task)| (!task.leader, LifecycleHook::of(task).is_sidecar()));
        let has_needs =
            own.is_some_and(|(group, task)| project::dependencies(group, task).next().is_some());
        let job = alloc.job.as_deref().filter(|job| has_needs && project::is_project(job));
        let owners = job.map(project::groups_by_task).unwrap_or_default();
        let (mut needs, mut open) = (BTreeSet::new(), Vec::from_iter(own));
        while let Some((group, task)) = open.pop() {
            for name in project::dependencies(group, task).map(|one| one.task) {
                if let Some(&owner) = owners.get(name)
                    && needs.insert(name)
                {
                    open.extend(owner.task(name).map(|task| (owner, task)));
                }
            }
        }
        Self { alloc, task, needs, rank: rank.unwrap_or_default() }
    }

    fn precedes(&self, other: &Self) -> bool {
        let (own, theirs) = (self.alloc, other.alloc);
        (&own.job_id, &own.namespace) == (&theirs.job_id, &theirs.namespace)
            && !other.needs.contains(self.task)
            && (self.needs.contains(other.task) || (own.id == theirs.id && self.rank < other.rank))
    }
}

/// Returns the pairs of an allocation's tasks in which the first needs the second. They form no cycle.
pub(crate) fn order_within(alloc: &Allocation) -> Vec<(String, String)> {
    let tasks = alloc
        .group()
        .filter(|group| group.tasks.len() > 1)
        .into_iter()
        .flat_map(|group| &group.tasks);
    let all: Vec<Entry<'_>> = tasks.map(|task| Entry::new(alloc, &task.name)).collect();
    let pairs = all.iter().flat_map(|first| all.iter().map(move |then| (first, then)));
    let ordered =
        pairs.filter(|(first, then)| first.needs.contains(then.task) && first.precedes(then));
    ordered.map(|(first, then)| (first.task.to_owned(), then.task.to_owned())).collect()
}

/// Returns those of the `leaving` allocations that stop only after another one, which needs them.
pub(crate) fn awaiting_dependents<'a>(leaving: &[&'a Allocation]) -> BTreeSet<&'a AllocId> {
    let mut projects: BTreeMap<_, Vec<Entry<'a>>> = BTreeMap::new();
    for &alloc in leaving.iter().filter(|it| it.job.as_deref().is_some_and(project::is_project)) {
        let tasks = alloc.group().into_iter().flat_map(|group| &group.tasks);
        let entries = tasks.map(|task| Entry::new(alloc, &task.name));
        projects.entry((&alloc.namespace, &alloc.job_id)).or_default().extend(entries);
    }
    let mut waiting = BTreeSet::new();
    for all in projects.values() {
        let dependents: Vec<_> = all.iter().filter(|entry| !entry.needs.is_empty()).collect();
        let is_needed = |entry: &&Entry<'_>| {
            dependents
                .iter()
                .any(|it| it.alloc.task_group != entry.alloc.task_group && it.precedes(entry))
        };
        let needed: BTreeSet<&AllocId> =
            all.iter().filter(is_needed).map(|it| &it.alloc.id).collect();
        // Groups with several tasks can need each other. They then stop together.
        if all.iter().any(|entry| !needed.contains(&entry.alloc.id)) {
            waiting.extend(needed);
        }
    }
    waiting
}

/// Releases each task of a stage once the tasks that need it have stopped.
pub(crate) struct Order {
    /// For each task, the indexes of the tasks that it waits for. `None` once it is released.
    waits: Vec<Option<BTreeSet<usize>>>,
    stopping: usize,
}

impl Order {
    pub(crate) fn new<'a>(tasks: impl Iterator<Item = (&'a Allocation, &'a str)>) -> Self {
        let all: Vec<Entry<'a>> = tasks.map(|(alloc, task)| Entry::new(alloc, task)).collect();
        let waits = all.iter().map(|entry| {
            let earlier = all.iter().enumerate().filter(|(_, other)| other.precedes(entry));
            Some(earlier.map(|(index, _)| index).collect())
        });
        Self { waits: waits.collect(), stopping: 0 }
    }

    /// Returns the index of a task that may stop now.
    pub(crate) fn release(&mut self) -> Option<usize> {
        let waiting = self.waits.iter().enumerate();
        let (count, index) =
            waiting.filter_map(|(index, waits)| Some((waits.as_ref()?.len(), index))).min()?;
        // If all tasks wait and none is stopping, the rules form a cycle, which this task breaks.
        if count > 0 && self.stopping > 0 {
            return None;
        }
        *self.waits.get_mut(index)? = None;
        self.stopping += 1;
        Some(index)
    }

    /// Records that a released task has stopped.
    pub(crate) fn stopped(&mut self, index: usize) {
        self.stopping -= 1;
        for waits in self.waits.iter_mut().flatten() {
            waits.remove(&index);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::{Value, json};

    use super::*;

    fn task(name: &str, needs: &str) -> Value {
        json!({"Name": name, "Meta": {project::DEPENDS_ON_META: needs}})
    }

    /// Returns the names of the tasks that stop together, in order.
    fn waves(tasks: &[Value], running: &[&str]) -> Vec<String> {
        let job = json!({"Meta": {project::PROJECT_META: "p"}, "TaskGroups": [{"Tasks": tasks}]});
        let alloc: Allocation = serde_json::from_value(json!({"Job": job})).unwrap();
        let mut order = Order::new(running.iter().map(|name| (&alloc, *name)));
        let wave = || {
            let released: Vec<usize> = std::iter::from_fn(|| order.release()).collect();
            for index in &released {
                order.stopped(*index);
            }
            released.iter().map(|index| running[*index]).collect::<String>()
        };
        std::iter::repeat_with(wave).take_while(|wave| !wave.is_empty()).collect()
    }

    #[test]
    fn the_order_holds_across_a_completed_task_and_for_leaders_and_sidecars() {
        let sidecar = json!({"Name": "s", "Lifecycle": {"Hook": "prestart", "Sidecar": true}});
        let leader = json!({"Name": "l", "Leader": true});
        let tasks = [task("a", "b"), task("b", "c"), task("c", ""), task("d", ""), sidecar, leader];
        assert_eq!(waves(&tasks, &["s", "c", "a", "d", "l"]), ["l", "ad", "c", "s"]);
    }

    #[test]
    fn an_allocation_waits_for_its_dependents_unless_all_would_wait() {
        let waiting = |guest_needs: &str, leaving: &[&str]| {
            let job = json!({"Meta": {project::PROJECT_META: "p"}, "TaskGroups": [
                {"Name": "a", "Tasks": [task("a", "b")]},
                {"Name": "b", "Tasks": [task("b", "c")]},
                {"Name": "c", "Tasks": [task("c", ""), task("guest", guest_needs)]},
            ]});
            let alloc = |name| {
                serde_json::from_value(json!({"ID": name, "TaskGroup": name, "Job": job})).unwrap()
            };
            let allocs: Vec<Allocation> = leaving.iter().map(alloc).collect();
            let ids = awaiting_dependents(&Vec::from_iter(&allocs));
            ids.into_iter().map(AllocId::as_str).collect::<String>()
        };
        assert_eq!(waiting("c", &["a", "b", "c"]), "bc");
        assert_eq!(waiting("c", &["a", "c"]), "c");
        assert_eq!(waiting("c", &["c"]), "");
        assert_eq!(waiting("b", &["b", "c"]), "");
    }

    proptest! {
        #[test]
        fn every_task_stops_once_whatever_the_rules(
            rules in proptest::collection::vec(("[a-e]?,[a-e]?", any::<bool>()), 5),
        ) {
            let names = ["a", "b", "c", "d", "e"];
            let tasks = names.iter().zip(&rules).map(|(name, (needs, is_leader))| {
                let mut task = task(name, needs);
                task["Leader"] = json!(is_leader);
                task
            });
            let mut stopped = waves(&tasks.collect::<Vec<_>>(), &names).concat().into_bytes();
            stopped.sort_unstable();
            prop_assert_eq!(stopped, b"abcde".to_vec());
        }
    }
}
