//! Garbage collection: decides which objects can be deleted.
//!
//! An object is retained while another depends on it. An evaluation is deleted with its
//! allocations, a job with all its evaluations, and a node once it has no running allocations.
//! Recent failures are retained for longer (`failures.rs`).
//!
//! Pure: no I/O, clock or randomness.

mod failures;
pub(crate) mod runner;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use stead_model::acl::AclToken;
use stead_model::job::JobType;
use stead_model::{
    AllocId, Allocation, ClientStatus, DeploymentId, DesiredStatus, EvalId, Evaluation, Job,
    JobKey, JobStatus, KeyId, Nanos, NodeId, NodeStatus, RootKey, RootKeyState, Timestamp,
    container, ephemeral_disk, project,
};
use stead_state::{Operation, State};

use self::failures::{RecentFailures, ended_at};
use crate::endpoint::ephemeral_disk::last_writer;

/// Retention periods of terminal objects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Thresholds {
    /// Evaluations and their allocations.
    pub eval: Nanos,
    /// Evaluations of batch jobs and their allocations.
    pub batch_eval: Nanos,
    /// Dead jobs, measured from the end of their last allocation.
    pub job: Nanos,
    /// Nodes that are down.
    pub node: Nanos,
    /// Terminal deployments.
    pub deployment: Nanos,
    /// Expired ACL tokens.
    pub token: Nanos,
    /// Unused root keys, measured from their creation.
    pub root_key: Nanos,
}

impl Default for Thresholds {
    fn default() -> Self {
        Self {
            eval: Nanos::from_secs(3600),
            batch_eval: Nanos::from_secs(24 * 3600),
            job: Nanos::from_secs(4 * 3600),
            node: Nanos::from_secs(24 * 3600),
            deployment: Nanos::from_secs(3600),
            token: Nanos::from_secs(3600),
            root_key: Nanos::from_secs(3600),
        }
    }
}

impl Thresholds {
    /// Zero retention, for a forced collection.
    pub const FORCE: Self = Self {
        eval: Nanos::ZERO,
        batch_eval: Nanos::ZERO,
        job: Nanos::ZERO,
        node: Nanos::ZERO,
        deployment: Nanos::ZERO,
        token: Nanos::ZERO,
        root_key: Nanos::ZERO,
    };

    fn map(&self, change: impl Fn(Nanos) -> Nanos) -> Self {
        Self {
            eval: change(self.eval),
            batch_eval: change(self.batch_eval),
            job: change(self.job),
            node: change(self.node),
            deployment: change(self.deployment),
            token: change(self.token),
            root_key: change(self.root_key),
        }
    }
}

/// The objects to delete in one pass.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Garbage {
    evals: BTreeSet<EvalId>,
    allocs: BTreeSet<AllocId>,
    deployments: BTreeSet<DeploymentId>,
    jobs: BTreeSet<JobKey>,
    nodes: BTreeSet<NodeId>,
}

impl Garbage {
    /// Whether there is nothing to delete.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Converts into the operation that deletes the objects.
    pub fn intent(self) -> Operation {
        Operation::Collect {
            evals: self.evals.into_iter().collect(),
            allocs: self.allocs.into_iter().collect(),
            deployments: self.deployments.into_iter().collect(),
            jobs: self.jobs.into_iter().collect(),
            nodes: self.nodes.into_iter().collect(),
        }
    }
}

/// Finds the objects that can be deleted at `now`.
pub fn garbage(state: &State, retention: &Thresholds, now: Timestamp) -> Garbage {
    let mut found = Garbage::default();
    let failures = RecentFailures::find(state, retention.job, now);
    jobs(state, retention, &failures, now, &mut found);
    evals(state, retention, &failures, now, &mut found);
    for deployment in state.deployments().filter(|d| !failures.deployments.contains(&d.id)) {
        let live = state
            .allocs_by_deployment(&deployment.id)
            .any(|a| !found.allocs.contains(&a.id) && !a.is_terminal());
        if !deployment.is_active()
            && is_old(deployment.modify_time, retention.deployment, now)
            && !live
        {
            found.deployments.insert(deployment.id.clone());
        }
    }
    for node in state.nodes() {
        let since = Timestamp(node.status_updated_at.saturating_mul(1_000_000_000));
        let idle = state.allocs_by_node_non_terminal(&node.id).next().is_none()
            && !state.allocs_by_node(&node.id).any(|it| awaits_node(state, it));
        if node.status == NodeStatus::Down && is_old(since, retention.node, now) && idle {
            found.nodes.insert(node.id.clone());
        }
    }
    found
}

/// Returns the accessor IDs of tokens that expired at least `retention` ago.
pub fn expired_tokens(state: &State, retention: Nanos, now: Timestamp) -> Vec<String> {
    let is_collectable = |token: &&Arc<AclToken>| {
        token.is_over(now) && is_old(token.expiration_time, retention, now)
    };
    state.acl_tokens().filter(is_collectable).map(|token| token.accessor_id.clone()).collect()
}

/// Returns the inactive root keys that encrypt no variable and have signed no valid token.
pub fn unneeded_keys(state: &State) -> impl Iterator<Item = &Arc<RootKey>> {
    state.root_keys().filter(|key| {
        key.state == RootKeyState::Inactive
            && !state.is_root_key_used(&key.id)
            && !state.has_root_key_signed(key)
    })
}

/// Returns the unneeded root keys that were created at least `retention` ago.
pub fn old_keys(state: &State, retention: Nanos, now: Timestamp) -> Vec<KeyId> {
    let old = unneeded_keys(state).filter(|key| is_old(key.create_time, retention, now));
    old.map(|key| key.id.clone()).collect()
}

fn awaits_node(state: &State, alloc: &Allocation) -> bool {
    let found = state.job(&alloc.job_key()).zip(state.node(&alloc.node_id));
    let is_last = || {
        state
            .allocs_by_job(&alloc.job_key())
            .all(|it| it.name != alloc.name || it.create_index <= alloc.create_index)
    };
    found.is_some_and(|(job, node)| stead_scheduler::absence::awaits(job, alloc, node)) && is_last()
}

fn is_old(since: Timestamp, retention: Nanos, now: Timestamp) -> bool {
    retention == Nanos::ZERO || now.since(since) >= retention
}

/// Collects dead jobs with their evaluations, allocations and deployments.
fn jobs(
    state: &State,
    retention: &Thresholds,
    failures: &RecentFailures,
    now: Timestamp,
    found: &mut Garbage,
) {
    let collectable = |job: &&Arc<Job>| {
        job.status == JobStatus::Dead
            && (job.stop || matches!(job.kind, JobType::Batch | JobType::Sysbatch))
            && (job.stop || !job.is_parent())
            && is_old(ended_at(state, job), retention.job, now)
            && !failures.jobs.contains(&job.key())
    };
    for job in state.jobs().filter(collectable) {
        let key = job.key();
        if state.job_versions(&key).iter().any(|version| version.version_tag.is_some()) {
            continue;
        }
        // A stored project starts again with the job's images, counts and containers.
        if project::is_project(job) && state.variable(&project::record_key(&key)).is_some() {
            continue;
        }
        let evals: Vec<&Arc<Evaluation>> = state.evals_by_job(&key).collect();
        let allocs: Vec<&Arc<Allocation>> = state.allocs_by_job(&key).collect();
        let all_collectable =
            evals.iter().all(|eval| is_eval_collectable(eval, retention.eval, now))
                && allocs
                    .iter()
                    .all(|alloc| is_alloc_collectable(alloc, Some(job), retention.eval, now));
        if all_collectable {
            found.evals.extend(evals.iter().map(|eval| eval.id.clone()));
            found.allocs.extend(allocs.iter().map(|alloc| alloc.id.clone()));
            found.deployments.extend(state.deployments_by_job(&key).map(|d| d.id.clone()));
            found.jobs.insert(key);
        }
    }
}

fn evals(
    state: &State,
    retention: &Thresholds,
    failures: &RecentFailures,
    now: Timestamp,
    found: &mut Garbage,
) {
    let new: Vec<&Arc<Evaluation>> =
        state.evals().filter(|eval| !found.evals.contains(&eval.id)).collect();
    let mut awaited = awaited_disks(state);
    awaited.extend(last_containers(state));
    for eval in new {
        let job = state.job(&eval.job_key());
        let is_batch = matches!(eval.kind.as_str(), "batch" | "sysbatch");
        let retention = if is_batch { retention.batch_eval } else { retention.eval };
        if !is_eval_collectable(eval, retention, now) || failures.evals.contains(&eval.id) {
            continue;
        }
        let allocs: Vec<&Arc<Allocation>> = state.allocs_by_eval(&eval.id).collect();
        // Retain the allocations of a batch job's current version, or the scheduler would run them
        // again.
        let is_current_batch = |alloc: &&&Arc<Allocation>| {
            is_batch
                && job.is_some_and(|job| {
                    !job.stop
                        && alloc.job.as_ref().is_some_and(|j| {
                            j.create_index == job.create_index
                                && j.job_modify_index >= job.job_modify_index
                        })
                })
        };
        let collectable = |alloc: &&&Arc<Allocation>| {
            is_alloc_collectable(alloc, job, retention, now)
                && !is_current_batch(alloc)
                && !awaited.contains(&alloc.id)
                && !awaits_node(state, alloc)
                && !failures.allocs.contains(&alloc.id)
        };
        let gone: Vec<AllocId> = allocs
            .iter()
            .filter(|alloc| collectable(alloc))
            .map(|alloc| alloc.id.clone())
            .collect();
        if gone.len() == allocs.len() {
            found.evals.insert(eval.id.clone());
        }
        found.allocs.extend(gone);
    }
}

/// Returns the allocations that may hold the sticky disk or bind mounts of a waiting successor.
fn awaited_disks(state: &State) -> BTreeSet<&AllocId> {
    let waits = |alloc: &&Arc<Allocation>| {
        !alloc.is_server_terminal()
            && alloc.next_allocation.is_empty()
            && !ephemeral_disk::has_started(alloc)
    };
    let lookup = |id: &AllocId| state.alloc(id).map(|alloc| &**alloc);
    let waiting = state.allocs().filter(waits);
    let starting = state.allocs().filter(|alloc| {
        !alloc.is_terminal() && alloc.task_states.values().any(|task| task.started_at.is_never())
    });
    waiting
        .flat_map(|alloc| ephemeral_disk::predecessors(alloc, lookup))
        .chain(starting.filter_map(|alloc| last_writer(state, alloc)))
        .map(|one| &one.id)
        .collect()
}

/// Returns the last allocation of each container. While its job is stopped, or its node is drained
/// or down, only that has its files and records a stop.
fn last_containers(state: &State) -> impl Iterator<Item = &AllocId> {
    let mut last = BTreeMap::new();
    for alloc in state.allocs().filter(|alloc| container::keeps_containers(alloc)) {
        let key = alloc.job_key();
        let job = state.job(&key).filter(|job| job.create_index <= alloc.create_index);
        let count = job.and_then(|job| job.group(&alloc.task_group)).map_or(0, |it| it.count);
        if alloc.index().is_some_and(|index| index < count.unsigned_abs()) {
            let rank = (!alloc.is_terminal(), alloc.create_index, &alloc.id);
            let best = last.entry((key, &alloc.name)).or_insert(rank);
            *best = rank.max(*best);
        }
    }
    last.into_values().map(|(.., id)| id)
}

fn is_eval_collectable(eval: &Evaluation, retention: Nanos, now: Timestamp) -> bool {
    eval.is_terminal() && is_old(eval.modify_time, retention, now)
}

/// Whether the allocation is terminal, old enough and will not be rescheduled.
fn is_alloc_collectable(
    alloc: &Allocation,
    job: Option<&Arc<Job>>,
    retention: Nanos,
    now: Timestamp,
) -> bool {
    let runs = matches!(
        alloc.client_status,
        ClientStatus::Pending | ClientStatus::Running | ClientStatus::Unknown
    );
    if !alloc.is_terminal()
        || (runs && alloc.desired_status == DesiredStatus::Run)
        || alloc.client_status == ClientStatus::Running
    {
        return false;
    }
    // Without its record, the scheduler would run a completed service again.
    let is_current = |job: &Arc<Job>| {
        !job.stop && alloc.job.as_ref().is_some_and(|own| own.create_index == job.create_index)
    };
    let is_needed = project::has_completed(alloc) && job.is_some_and(is_current);
    if is_needed || !is_old(alloc.modify_time, retention, now) {
        return false;
    }
    let Some(job) = job.filter(|job| !job.stop && job.status != JobStatus::Dead) else {
        return true;
    };
    if alloc.is_server_terminal() || alloc.client_status != ClientStatus::Failed {
        return true;
    }
    let policy = job.group(&alloc.task_group).and_then(|group| group.reschedule_policy.as_ref());
    let Some(policy) = policy.filter(|policy| policy.unlimited || policy.attempts > 0) else {
        return true;
    };
    if !alloc.next_allocation.is_empty() {
        return true;
    }
    let last = alloc.reschedule_tracker.as_ref().and_then(|tracker| tracker.events.last());
    !policy.unlimited
        && last.is_some_and(|event| now.since(event.reschedule_time) > policy.interval)
}

#[cfg(test)]
mod tests {
    use stead_state::Table;

    use super::*;

    #[test]
    fn expired_token_is_collected_after_the_threshold() {
        let mut state = State::new();
        let token = r#"{ "AccessorID": "a", "ExpirationTime": "1970-01-01T00:00:10Z" }"#;
        state.restore_row(Table::AclTokens, "a", token).unwrap();
        state.restore_row(Table::AclTokens, "b", r#"{ "AccessorID": "b" }"#).unwrap();
        let at = |secs: i64| {
            expired_tokens(&state, Nanos::from_secs(5), Timestamp(secs * 1_000_000_000))
        };
        assert!(at(14).is_empty());
        assert_eq!(at(15), ["a"]);
    }

    #[test]
    fn unused_root_key_is_collected() {
        let mut state = State::new();
        let key = |state: &mut State, id: &str, is: &str| {
            let row = format!(r#"{{ "KeyID": "{id}", "State": "{is}", "CreateTime": 10 }}"#);
            state.restore_row(Table::RootKeys, id, &row).unwrap();
        };
        key(&mut state, "active", "active");
        key(&mut state, "old", "inactive");
        key(&mut state, "used", "inactive");
        let variable = r#"{ "Path": "a", "Namespace": "default", "KeyID": "used" }"#;
        state.restore_row(Table::Variables, "a", variable).unwrap();
        let at = |time| old_keys(&state, Nanos(5), Timestamp(time));
        assert!(at(14).is_empty());
        assert_eq!(at(15), ["old".into()]);
    }
}
