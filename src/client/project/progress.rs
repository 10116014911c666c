//! Decides whether the dependencies of a task are ready. Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;
use std::sync::Arc;

use stead_model::handover::HandoverPhase;
use stead_model::project::{self, Condition, Dependency};
use stead_model::{AllocId, Allocation, ClientStatus};

/// State of a task, as far as its dependents are concerned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Progress {
    /// Not running.
    Pending,
    /// Running, with a check that has not passed.
    Running,
    /// Running, and all its checks pass.
    Healthy,
    /// Exited with code 0.
    Completed,
    /// Failed, and not restarting.
    Failed,
}

/// An allocation of a project that has a runner on this node.
#[derive(Debug, Clone)]
pub(super) struct Instance {
    pub(super) alloc: Arc<Allocation>,
    pub(super) tasks: BTreeMap<String, Progress>,
}

impl Instance {
    /// Returns the progress of `task` for other groups. A successor is pending while its name still
    /// resolves to its predecessor. A canary is not, because its promotion may need its dependents.
    fn progress(&self, task: &str) -> Progress {
        let is_canary = self.alloc.deployment_status.as_ref().is_some_and(|status| status.canary);
        let is_standby = self.alloc.handover_phase() == Some(HandoverPhase::Standby) && !is_canary;
        match self.tasks.get(task).copied().unwrap_or(Progress::Pending) {
            Progress::Running | Progress::Healthy if is_standby => Progress::Pending,
            progress => progress,
        }
    }
}

/// The allocations of the node.
#[derive(Debug, Clone, Copy)]
pub(super) struct Neighbours<'a> {
    pub(super) local: &'a BTreeMap<AllocId, Instance>,
    /// As the servers list them. This includes those that wait for a runner or are already removed.
    pub(super) assigned: &'a [Arc<Allocation>],
}

impl Neighbours<'_> {
    /// Returns the progress of `task` in the allocations of `group`. Before a first start only those
    /// of the newest version count, so that no task starts against a version that is being replaced.
    fn progress(
        &self,
        waiting: &Allocation,
        group: &str,
        task: &str,
        has_run: bool,
    ) -> Vec<Progress> {
        let created = |alloc: &Allocation| alloc.job.as_ref().map(|job| job.create_index);
        let is_peer = |alloc: &&Arc<Allocation>| {
            (&alloc.namespace, &alloc.job_id, alloc.task_group.as_str())
                == (&waiting.namespace, &waiting.job_id, group)
                && created(alloc) == created(waiting)
        };
        let known = self.local.values().map(|instance| &instance.alloc).chain(self.assigned);
        // The servers' copy comes last, and is at least as new.
        let mut peers: BTreeMap<&AllocId, &Arc<Allocation>> =
            known.filter(is_peer).map(|alloc| (&alloc.id, alloc)).collect();
        peers.retain(|_, alloc| {
            !alloc.is_server_terminal()
                && alloc.next_allocation.is_empty()
                && alloc.client_status != ClientStatus::Lost
        });
        let newest = peers.values().map(|alloc| alloc.version()).max();
        let progress = |alloc: &Arc<Allocation>| match self.local.get(&alloc.id) {
            Some(instance) => instance.progress(task),
            None if project::has_completed(alloc) => Progress::Completed,
            None if alloc.client_status == ClientStatus::Failed => Progress::Failed,
            None => Progress::Pending,
        };
        peers.retain(|_, alloc| has_run || Some(alloc.version()) == newest);
        peers.into_values().map(progress).collect()
    }

    /// Returns the reason why `task` of `alloc` must wait, if any. A task that `has_run` before
    /// needs only one instance of any version, and does not wait for one that has failed for good.
    pub(super) fn obstacle(&self, alloc: &Allocation, task: &str, has_run: bool) -> Option<String> {
        let (job, group) = alloc.job.as_deref().zip(alloc.group())?;
        let owners = project::groups_by_task(job);
        project::dependencies(group, group.task(task)?).find_map(
            |Dependency { task, condition }| {
                let owner = owners.get(task).filter(|owner| owner.count > 0)?;
                let states = if owner.name == group.name {
                    Vec::from_iter(
                        self.local.get(&alloc.id).and_then(|own| own.tasks.get(task)).copied(),
                    )
                } else {
                    self.progress(alloc, &owner.name, task, has_run)
                };
                let is_met = |progress: &Progress| match progress {
                    Progress::Pending => false,
                    Progress::Running => condition == Condition::Started,
                    Progress::Healthy => condition != Condition::Completed,
                    Progress::Completed => true,
                    Progress::Failed => has_run,
                };
                if has_run && states.iter().any(is_met) {
                    return None;
                }
                let goal = match condition {
                    Condition::Started => "start",
                    Condition::Healthy => "become healthy",
                    Condition::Completed => "complete",
                };
                let cause = match states.iter().find(|progress| !is_met(progress)) {
                    None if states.is_empty() => "; it has no allocation on this node",
                    None => return None,
                    Some(Progress::Failed) => "; it has failed",
                    Some(_) => "",
                };
                Some(format!("Waiting for `{task}` to {goal}{cause}"))
            },
        )
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn alloc(id: &str, group: &str, version: u64, condition: &str) -> Arc<Allocation> {
        let meta = json!({ project::DEPENDS_ON_META: format!("db:{condition}") });
        let job = json!({"Version": version, "TaskGroups": [
            {"Name": "web", "Count": 1, "Tasks": [{"Name": "web", "Meta": meta}]},
            {"Name": "db", "Count": 1, "Tasks": [{"Name": "db"}]},
        ]});
        Arc::new(serde_json::from_value(json!({"ID": id, "TaskGroup": group, "Job": job})).unwrap())
    }

    fn local(progress: Progress) -> BTreeMap<AllocId, Instance> {
        let tasks = [("db".to_owned(), progress)].into();
        [("old".into(), Instance { alloc: alloc("old", "db", 1, ""), tasks })].into()
    }

    #[test]
    fn each_condition_waits_for_its_state() {
        use Progress::{Completed, Failed, Healthy, Pending, Running};
        for (condition, expected) in [
            ("started", &[Running, Healthy, Completed][..]),
            ("healthy", &[Healthy, Completed]),
            ("completed", &[Completed]),
        ] {
            for progress in [Pending, Running, Healthy, Completed, Failed] {
                let neighbours = Neighbours { local: &local(progress), assigned: &[] };
                let web = alloc("web", "web", 1, condition);
                let starts = |has_run| neighbours.obstacle(&web, "web", has_run).is_none();
                assert_eq!(starts(false), expected.contains(&progress), "{condition} {progress:?}");
                assert_eq!(starts(true), starts(false) || progress == Failed);
            }
        }
    }

    #[test]
    fn an_update_waits_for_the_new_version_of_a_dependency() {
        let (web, local) = (alloc("web", "web", 2, "completed"), local(Progress::Completed));
        let obstacle = |assigned: &[Arc<Allocation>]| {
            Neighbours { local: &local, assigned }.obstacle(&web, "web", false)
        };
        assert_eq!(obstacle(&[]), None);
        let waiting = obstacle(&[alloc("new", "db", 2, "")]);
        assert_eq!(waiting.as_deref(), Some("Waiting for `db` to complete"));
    }

    #[test]
    fn a_first_start_waits_for_the_handover_of_a_dependency_but_a_restart_does_not() {
        let starts = |phase, has_run| {
            let handover = Some(stead_model::handover::Handover { from: "old".into(), phase });
            let new = Arc::new(Allocation { handover, ..(*alloc("new", "db", 2, "")).clone() });
            let mut local = local(Progress::Healthy);
            let tasks = [("db".to_owned(), Progress::Healthy)].into();
            local.insert("new".into(), Instance { alloc: new, tasks });
            let neighbours = Neighbours { local: &local, assigned: &[] };
            neighbours.obstacle(&alloc("web", "web", 2, "started"), "web", has_run).is_none()
        };
        assert!(!starts(HandoverPhase::Standby, false));
        assert!(starts(HandoverPhase::Switching, false));
        assert!(starts(HandoverPhase::Standby, true));
    }
}
