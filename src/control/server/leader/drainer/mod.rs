//! Node drainer: decides which allocations migrate off a draining node, and when.
//!
//! ```text
//! draining node ──▶ service: up to `migrate.max_parallel` at once, then more as
//!    │              replacements become healthy
//!    │          ──▶ batch: allowed to finish
//!    │          ──▶ system: when no service or batch allocation remains; never if ignored
//!    │          ──▶ CSI plugins: last, when nothing else remains and the volumes are detached
//!    ├──deadline──▶ all remaining allocations at once, then the CSI plugins
//!    └──nothing left──▶ complete; the node stays ineligible
//! ```
//!
//! Level-triggered: [`reconcile`] returns the step for the current state.
//!
//! Pure: no I/O, clock or randomness.

pub(crate) mod runner;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use stead_model::job::JobType;
use stead_model::{AllocId, Allocation, JobKey, Node, NodeId, Timestamp, csi};

/// The state that the drainer reads.
pub trait View {
    /// Returns the node's allocations that are not client-terminal.
    fn on_node(&self, id: &NodeId) -> Vec<Arc<Allocation>>;
    /// Returns the job's non-terminal allocations.
    fn of_job(&self, key: &JobKey) -> Vec<Arc<Allocation>>;
    /// Returns the desired count of a group, or `None` if the group no longer exists.
    fn count(&self, key: &JobKey, group: &str) -> Option<i64>;
    /// Whether a CSI volume that no allocation uses is still attached to the node.
    fn is_releasing_volumes(&self, _id: &NodeId) -> bool {
        false
    }
}

/// The next changes for all draining nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Step {
    /// Allocations to migrate now.
    pub migrate: BTreeSet<AllocId>,
    /// Nodes whose drain is complete.
    pub complete: BTreeSet<NodeId>,
}

/// Computes the next step for the draining nodes among `nodes`.
pub fn reconcile(nodes: &[Arc<Node>], view: &dyn View, now: Timestamp) -> Step {
    let mut step = Step::default();
    let mut groups: BTreeMap<(JobKey, String), Vec<Arc<Allocation>>> = BTreeMap::new();
    for node in nodes.iter().filter(|node| node.drain_strategy.is_some()) {
        let rest = RemainingAllocs::of(node, view, now);
        if rest.is_done() {
            step.complete.insert(node.id.clone());
            continue;
        }
        step.migrate.extend(rest.immediate.iter().map(|alloc| alloc.id.clone()));
        for alloc in rest.staggered {
            groups.entry((alloc.job_key(), alloc.task_group.clone())).or_default().push(alloc);
        }
    }
    for ((key, group), draining) in groups {
        step.migrate.extend(staggered(&key, &group, &draining, view));
    }
    step
}

/// Returns the next drain deadline after `now`.
pub fn deadline(nodes: &[Arc<Node>], now: Timestamp) -> Option<Timestamp> {
    let ends = nodes.iter().filter_map(|node| force_deadline(node));
    ends.filter(|end| *end > now).min()
}

fn force_deadline(node: &Node) -> Option<Timestamp> {
    let strategy = node.drain_strategy.as_ref()?;
    match strategy.deadline.0 {
        ..0 => Some(Timestamp::NEVER),
        0 => None,
        1.. => Some(strategy.force_deadline),
    }
}

/// The allocations that remain on a draining node.
#[derive(Default)]
struct RemainingAllocs {
    immediate: Vec<Arc<Allocation>>,
    staggered: Vec<Arc<Allocation>>,
    /// Number of batch and system allocations that may keep running, plus those already stopping.
    others: usize,
}

impl RemainingAllocs {
    fn of(node: &Node, view: &dyn View, now: Timestamp) -> Self {
        let force = force_deadline(node).is_some_and(|at| at <= now);
        let is_plugin = |alloc: &Arc<Allocation>| alloc.group().is_some_and(csi::has_plugin);
        let (plugins, others) = view.on_node(&node.id).into_iter().partition(is_plugin);
        let rest = Self::among(others, node, force);
        if !rest.is_done() {
            return rest;
        }
        let plugins = Self::among(plugins, node, force);
        if !plugins.is_done() && !force && view.is_releasing_volumes(&node.id) {
            return Self { others: 1, ..Self::default() };
        }
        plugins
    }

    fn among(allocs: Vec<Arc<Allocation>>, node: &Node, force: bool) -> Self {
        let mut rest = Self::default();
        let ignores_system =
            node.drain_strategy.as_ref().is_some_and(|strategy| strategy.ignore_system_jobs);
        let mut system = Vec::new();
        for alloc in allocs {
            let kind = alloc.job.as_ref().map_or(JobType::Service, |job| job.kind);
            let is_system = matches!(kind, JobType::System | JobType::Sysbatch);
            if is_system && ignores_system {
                continue;
            }
            if alloc.is_server_terminal() || alloc.desired_transition.should_migrate() {
                rest.others += 1;
            } else if is_system {
                system.push(alloc);
            } else if force {
                rest.immediate.push(alloc);
            } else if kind == JobType::Batch {
                rest.others += 1;
            } else {
                rest.staggered.push(alloc);
            }
        }
        let only_system =
            rest.others == 0 && rest.staggered.is_empty() && rest.immediate.is_empty();
        if only_system || force {
            rest.immediate.extend(system);
        } else {
            rest.others += system.len();
        }
        rest
    }

    fn is_done(&self) -> bool {
        self.others == 0 && self.immediate.is_empty() && self.staggered.is_empty()
    }
}

/// Returns the allocations of a group that can migrate now while enough healthy ones remain.
fn staggered(
    key: &JobKey,
    group: &str,
    draining: &[Arc<Allocation>],
    view: &dyn View,
) -> Vec<AllocId> {
    let Some(count) = view.count(key, group) else { return Vec::new() };
    let parallel = draining
        .first()
        .and_then(|alloc| alloc.group()?.migrate.as_ref())
        .map_or(1, |migrate| migrate.max_parallel.max(1));
    let all = view.of_job(key);
    let leaves = |alloc: &Allocation| draining.iter().any(|one| one.id == alloc.id);
    // A new allocation is running, but its health is not yet determined.
    let is_confirmed = |alloc: &Allocation| {
        let health = alloc.deployment_status.as_ref().is_some_and(|one| one.healthy.is_some());
        let is_watched = alloc.group().is_some_and(|group| {
            let is_manual = group.update.as_ref().is_some_and(|u| u.health_check == "manual");
            group.migrate.is_some() && !is_manual
        });
        health || leaves(alloc) || !is_watched
    };
    let stays = |alloc: &&Arc<Allocation>| {
        alloc.task_group == group
            && !alloc.is_terminal()
            && !alloc.desired_transition.should_migrate()
            && is_healthy(alloc)
            && is_confirmed(alloc)
    };
    let healthy = i64::try_from(all.iter().filter(stays).count()).unwrap_or(i64::MAX);
    let budget = usize::try_from(healthy - (count - parallel)).unwrap_or(0);
    // Unhealthy allocations serve no traffic, so they migrate immediately.
    let (healthy_allocs, unhealthy_allocs): (Vec<_>, Vec<_>) =
        draining.iter().partition(|alloc| is_healthy(alloc));
    healthy_allocs
        .into_iter()
        .take(budget)
        .chain(unhealthy_allocs)
        .map(|alloc| alloc.id.clone())
        .collect()
}

/// Whether the allocation is marked healthy, or is running with undetermined health.
fn is_healthy(alloc: &Allocation) -> bool {
    let health = alloc.deployment_status.as_ref().and_then(|status| status.healthy);
    health.unwrap_or(alloc.client_status == stead_model::ClientStatus::Running)
}

#[cfg(test)]
mod tests {
    use stead_model::allocation::AllocDeploymentStatus;
    use stead_model::node::DrainStrategy;
    use stead_model::policy::MigrateStrategy;
    use stead_model::{ClientStatus, Job, Nanos, TaskGroup};

    use super::*;

    const NOW: Timestamp = Timestamp(1_000_000_000_000);

    struct Fake(Vec<Arc<Allocation>>);

    impl View for Fake {
        fn on_node(&self, id: &NodeId) -> Vec<Arc<Allocation>> {
            self.0.iter().filter(|alloc| alloc.node_id == *id).cloned().collect()
        }

        fn of_job(&self, key: &JobKey) -> Vec<Arc<Allocation>> {
            self.0.iter().filter(|alloc| alloc.job_key() == *key).cloned().collect()
        }

        fn count(&self, _: &JobKey, _: &str) -> Option<i64> {
            Some(3)
        }
    }

    fn alloc(id: &str, node: &str, kind: JobType) -> Arc<Allocation> {
        let migrate = Some(MigrateStrategy { max_parallel: 1, ..MigrateStrategy::default() });
        let group = TaskGroup { name: "app".into(), migrate, ..TaskGroup::default() };
        let job = Job {
            id: kind.as_str().into(),
            kind,
            task_groups: vec![group].into(),
            ..Job::default()
        };
        Arc::new(Allocation {
            id: id.into(),
            node_id: node.into(),
            job_id: job.id.clone(),
            task_group: "app".into(),
            client_status: ClientStatus::Running,
            deployment_status: Some(AllocDeploymentStatus {
                healthy: Some(true),
                ..AllocDeploymentStatus::default()
            }),
            job: Some(Arc::new(job)),
            ..Allocation::default()
        })
    }

    fn node(deadline: i64) -> Arc<Node> {
        let drain_strategy = Some(DrainStrategy {
            deadline: Nanos(deadline),
            force_deadline: NOW.plus(Nanos(deadline)),
            ..DrainStrategy::default()
        });
        Arc::new(Node { id: "n".into(), drain_strategy, ..Node::default() })
    }

    #[test]
    fn services_migrate_one_at_a_time_and_system_jobs_last() {
        let all = vec![
            alloc("a", "n", JobType::Service),
            alloc("b", "n", JobType::Service),
            alloc("c", "m", JobType::Service),
            alloc("s", "n", JobType::System),
        ];
        let step = reconcile(&[node(60)], &Fake(all.clone()), NOW);
        assert_eq!(step.migrate.len(), 1);
        let left = vec![Arc::clone(&all[3])];
        let step = reconcile(&[node(60)], &Fake(left), NOW);
        assert_eq!(step.migrate.into_iter().collect::<Vec<_>>(), ["s".into()]);
    }

    #[test]
    fn next_migration_waits_for_a_healthy_replacement() {
        let mut leaving = Allocation::clone(&alloc("a", "n", JobType::Service));
        leaving.desired_transition.migrate = Some(true);
        let rest = [alloc("b", "n", JobType::Service), alloc("c", "m", JobType::Service)];
        let mut all = vec![Arc::new(leaving)];
        all.extend(rest);
        assert_eq!(reconcile(&[node(60)], &Fake(all.clone()), NOW), Step::default());
        let new = alloc("d", "m", JobType::Service);
        all.push(Arc::new(Allocation { deployment_status: None, ..Allocation::clone(&new) }));
        assert_eq!(
            reconcile(&[node(60)], &Fake(all.clone()), NOW),
            Step::default(),
            "the replacement's health is undetermined"
        );
        all.pop();
        all.push(new);
        assert_eq!(reconcile(&[node(60)], &Fake(all), NOW).migrate.len(), 1);
    }

    #[test]
    fn allocs_with_undetermined_health_migrate_one_at_a_time() {
        let young = |id: &str, node: &str| {
            let alloc = Allocation::clone(&alloc(id, node, JobType::Service));
            let deployment_id = "d".into();
            Arc::new(Allocation { deployment_status: None, deployment_id, ..alloc })
        };
        let here = ["a", "b", "c"].map(|id| young(id, "n"));
        assert_eq!(reconcile(&[node(60)], &Fake(here.to_vec()), NOW).migrate.len(), 1);
        let apart = vec![young("a", "n"), young("b", "n"), young("c", "m")];
        assert_eq!(
            reconcile(&[node(60)], &Fake(apart), NOW),
            Step::default(),
            "the third allocation's health is undetermined"
        );
    }

    #[test]
    fn batch_may_finish_until_the_deadline() {
        let all = vec![alloc("a", "n", JobType::Batch)];
        assert_eq!(reconcile(&[node(60)], &Fake(all.clone()), NOW), Step::default());
        let end = deadline(&[node(60)], NOW).unwrap();
        assert_eq!(reconcile(&[node(60)], &Fake(all.clone()), end).migrate.len(), 1);
        assert_eq!(reconcile(&[node(-1)], &Fake(all), NOW).migrate.len(), 1);
    }

    #[test]
    fn an_empty_node_is_done() {
        let step = reconcile(&[node(60)], &Fake(Vec::new()), NOW);
        assert_eq!(step.complete.into_iter().collect::<Vec<_>>(), ["n".into()]);
    }
}
