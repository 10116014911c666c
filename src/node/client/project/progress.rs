//! Decides whether the dependencies of a task are ready. Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;
use std::sync::Arc;

use stead_model::handover::HandoverPhase;
use stead_model::project::{self, Condition, Dependency};
use stead_model::startup::{self, OPTIONAL_META, SKIPPED_META};
use stead_model::{AllocId, Allocation, ClientStatus};
use stead_sys::sort::CollectMap as _;

/// State of a task, as far as its dependents are concerned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Progress {
    /// About to start.
    Pending,
    /// Exited, and about to start again.
    Restarting,
    /// Stopped by the operator.
    Held,
    /// Running, with a check that has failed.
    Unhealthy,
    /// Running, with a check that has not passed.
    Running,
    /// Running, and all its checks pass.
    Healthy,
    /// Exited with code 0.
    Completed,
    /// Failed, and not restarting.
    Failed,
    /// Failed before its start, or has a dependency that failed.
    Unstarted,
}

impl Progress {
    pub(super) fn is_running(self) -> bool {
        matches!(self, Self::Running | Self::Healthy | Self::Unhealthy)
    }

    /// Returns whether `condition` is met, or the reason why it will not be.
    fn meets(self, condition: Condition, start: Start) -> Result<bool, &'static str> {
        match (self, condition) {
            (Self::Restarting, Condition::Started) => Ok(start != Start::Resumed),
            (Self::Held, _) if start == Start::Requested => Err("; it is stopped"),
            (Self::Unstarted, _) | (Self::Failed, Condition::Healthy | Condition::Completed) => {
                Err("; it has failed")
            }
            (Self::Unhealthy, Condition::Healthy) => Err("; it is unhealthy"),
            (Self::Completed, Condition::Healthy) => Err("; it has exited"),
            (_, Condition::Started) => Ok(self != Self::Pending),
            (_, Condition::Healthy) => Ok(matches!(self, Self::Healthy | Self::Held)),
            (_, Condition::Completed) => Ok(matches!(self, Self::Completed | Self::Held)),
        }
    }
}

/// The kinds of starts that wait for dependencies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Start {
    /// The container is new.
    First,
    /// An `up` starts it again.
    Requested,
    /// It ran before a reboot. It needs one instance of any version, and no failed one.
    Resumed,
}

/// The reason why a task must wait.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Obstacle {
    pub(super) message: String,
    pub(super) has_failed: bool,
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
        let is_waiting = self.alloc.handover_phase() == Some(HandoverPhase::Standby) && !is_canary;
        match self.tasks.get(task).copied().unwrap_or(Progress::Pending) {
            Progress::Running | Progress::Healthy | Progress::Restarting if is_waiting => {
                Progress::Pending
            }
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
            known.filter(is_peer).map(|alloc| (&alloc.id, alloc)).collect_map();
        peers.retain(|_, alloc| {
            !alloc.is_server_terminal()
                && alloc.next_allocation.is_empty()
                && alloc.client_status != ClientStatus::Lost
        });
        let newest = peers.values().map(|alloc| alloc.version()).max();
        let progress = |alloc: &Arc<Allocation>| match self.local.get(&alloc.id) {
            // The update that its runner lacks may start it again.
            Some(instance) if instance.alloc.alloc_modify_index < alloc.alloc_modify_index => {
                Progress::Pending
            }
            Some(instance) => instance.progress(task),
            None if project::has_completed(alloc) => Progress::Completed,
            None if alloc.client_status == ClientStatus::Failed => Progress::Failed,
            None => Progress::Pending,
        };
        peers.retain(|_, alloc| has_run || Some(alloc.version()) == newest);
        peers.into_values().map(progress).collect()
    }

    /// Returns the reason why `task` of `alloc` must wait, if any. A failure takes precedence.
    pub(super) fn obstacle(
        &self,
        alloc: &Allocation,
        task: &str,
        start: Start,
    ) -> Option<Obstacle> {
        let (job, group) = alloc.job.as_deref().zip(alloc.group())?;
        let (owners, own, is_resumed) =
            (project::groups_by_task(job), group.task(task)?, start == Start::Resumed);
        let obstacle = |Dependency { task, condition }| {
            let is_skipped = !is_resumed && startup::lists(own, SKIPPED_META, task);
            let owner = owners.get(task).filter(|owner| owner.count > 0 && !is_skipped)?;
            let states = if owner.name == group.name {
                let instance = self
                    .local
                    .get(&alloc.id)
                    .filter(|it| it.alloc.alloc_modify_index >= alloc.alloc_modify_index);
                vec![
                    instance
                        .and_then(|it| it.tasks.get(task))
                        .copied()
                        .unwrap_or(Progress::Pending),
                ]
            } else {
                self.progress(alloc, &owner.name, task, is_resumed)
            };
            let results: Vec<_> = states.iter().map(|it| it.meets(condition, start)).collect();
            let failure = results.iter().find_map(|result| result.err());
            let cause = match failure {
                Some(_) if is_resumed || startup::lists(own, OPTIONAL_META, task) => return None,
                Some(cause) => cause,
                None if states.is_empty() => "; it has no allocation on this node",
                None if !results.contains(&Ok(false))
                    || (is_resumed && results.contains(&Ok(true))) =>
                {
                    return None;
                }
                None => "",
            };
            let goal = match condition {
                Condition::Started => "start",
                Condition::Healthy => "become healthy",
                Condition::Completed => "complete",
            };
            Some(Obstacle {
                message: format!("Waiting for `{task}` to {goal}{cause}"),
                has_failed: failure.is_some(),
            })
        };
        project::dependencies(group, own).filter_map(obstacle).min_by_key(|it| !it.has_failed)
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
        use Progress::{Completed, Failed, Healthy, Held, Pending, Running, Unhealthy, Unstarted};
        for (condition, awaited, failed) in [
            ("started", &[Pending][..], &[Unstarted][..]),
            ("healthy", &[Pending, Running], &[Unstarted, Failed, Unhealthy, Completed]),
            ("completed", &[Pending, Running, Healthy, Unhealthy], &[Unstarted, Failed]),
        ] {
            for progress in
                [Pending, Running, Healthy, Unhealthy, Completed, Failed, Unstarted, Held]
            {
                let neighbours = Neighbours { local: &local(progress), assigned: &[] };
                let web = alloc("web", "web", 1, condition);
                let has_failed =
                    |start| neighbours.obstacle(&web, "web", start).map(|it| it.has_failed);
                let waits = awaited.contains(&progress).then_some(false);
                let expected = failed.contains(&progress).then_some(true).or(waits);
                assert_eq!(has_failed(Start::First), expected, "{condition} {progress:?}");
                assert_eq!(has_failed(Start::Resumed), waits, "{condition} {progress:?}");
            }
        }
    }

    #[test]
    fn an_update_waits_for_the_new_version_of_a_dependency() {
        let (web, local) = (alloc("web", "web", 2, "completed"), local(Progress::Completed));
        let obstacle = |assigned: &[Arc<Allocation>]| {
            Neighbours { local: &local, assigned }
                .obstacle(&web, "web", Start::First)
                .map(|it| it.message)
        };
        assert_eq!(obstacle(&[]), None);
        let waiting = obstacle(&[alloc("new", "db", 2, "")]);
        assert_eq!(waiting.as_deref(), Some("Waiting for `db` to complete"));
    }

    #[test]
    fn a_first_start_waits_for_the_handover_of_a_dependency_but_a_restart_does_not() {
        let starts = |phase, start| {
            let handover = Some(stead_model::handover::Handover { from: "old".into(), phase });
            let new = Arc::new(Allocation { handover, ..(*alloc("new", "db", 2, "")).clone() });
            let mut local = local(Progress::Healthy);
            let tasks = [("db".to_owned(), Progress::Healthy)].into();
            local.insert("new".into(), Instance { alloc: new, tasks });
            let neighbours = Neighbours { local: &local, assigned: &[] };
            neighbours.obstacle(&alloc("web", "web", 2, "started"), "web", start).is_none()
        };
        assert!(!starts(HandoverPhase::Standby, Start::First));
        assert!(starts(HandoverPhase::Switching, Start::First));
        assert!(starts(HandoverPhase::Standby, Start::Resumed));
    }
}
