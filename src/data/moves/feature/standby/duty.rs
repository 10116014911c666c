//! Decides which sets exist, and what the leader does with each.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use stead_model::standby::{DEFAULT_INTERVAL, Settings};
use stead_model::{ClientStatus, Job, JobKey, Node, NodeId, NodeStatus, project};
use stead_operation::{Lease, LeasedVolume};
use stead_state::{JobClass, State};

use super::record::Set;
use crate::feature::journal::Item;
use crate::feature::leader::users::{self, Located};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Duty {
    /// Copies the data of this job at its interval.
    Refresh(JobKey),
    /// The operation with this name is changing the data, or another set is taking it over.
    Locked {
        holder: String,
        is_stuck: bool,
    },
    /// A stuck operation may have left the data half changed.
    Doubtful,
    SourceLost,
    FailingOver,
    /// The jobs are gone, but may return to their data.
    Paused,
    /// No job requests the copy. It is retired unless the source has lost the data.
    Unwanted,
    Retired,
}

pub(super) fn is_up(state: &State, node: &NodeId) -> bool {
    state.node(node).is_some_and(|node| node.status == NodeStatus::Ready)
}

/// Returns the nodes on which a job has data. A project is tied to its node even without any.
fn homes(state: &State, job: &Job) -> BTreeSet<NodeId> {
    let mut claims = state.volume_claims(&job.key()).0.claims;
    claims.retain(|claim| !claim.released && !claim.node_id.is_empty());
    let mut found = BTreeSet::new();
    for Located { instance, nodes } in users::locate(state, job, &claims) {
        let has_data = |id: &NodeId| {
            let Some(node) = state.node(id).filter(|_| !project::is_project(job)) else {
                return true;
            };
            let mut items = users::dynamic_items(state, node);
            let user = users::user(job, instance.clone(), node, &mut items);
            user.is_some_and(|it| it.obstacle.is_some() || it.uses.iter().any(|used| used.writes))
        };
        let new: Vec<NodeId> =
            nodes.into_iter().filter(|id| !found.contains(id) && has_data(id)).collect();
        found.extend(new);
    }
    found
}

/// Returns whether a job has left the source of `set`. A former source that returns reports its old
/// allocations as running at first, so it does not count.
pub(super) fn has_left(state: &State, set: &Set, job: &Job) -> bool {
    let nodes = homes(state, job);
    !nodes.contains(&set.source) && nodes.iter().any(|node| !set.outdated.contains(node))
}

/// Returns whether a failover to this copy would replace newer data on another node.
pub(super) fn is_superseded(state: &State, set: &Set) -> bool {
    let keys = if set.copy.is_some() { set.copied_jobs() } else { set.jobs.clone() };
    let mut jobs = keys.iter().filter_map(|key| state.job(key));
    set.is_retired || (set.failover.is_none() && jobs.any(|job| has_left(state, set, job)))
}

/// Returns whether `node` still has data of `job` from before a failover.
pub(super) fn is_outdated(sets: &[Set], job: &JobKey, node: &NodeId) -> bool {
    sets.iter().any(|set| set.jobs.contains(job) && set.outdated.contains(node))
}

/// Returns the jobs that request a copy of their data on a node, and have no set for it.
pub(super) fn uncovered(state: &State, sets: &[Set]) -> Vec<(JobKey, Arc<Node>)> {
    let mut found = Vec::new();
    for job in state.jobs_of_class(JobClass::WithStandby) {
        let key = job.key();
        let own = || sets.iter().filter(|set| !set.is_retired && set.jobs.contains(&key));
        // The volumes of a new job are created when it starts.
        let is_starting = !job.stop
            && !job.is_parent()
            && state.allocs_by_job(&key).all(|it| it.client_status == ClientStatus::Pending);
        if is_starting
            || Lease::of_job(state, &key).is_some()
            || own().any(|set| set.failover.is_some())
        {
            continue;
        }
        for id in homes(state, job) {
            if own().all(|set| set.source != id) && !is_outdated(sets, &key, &id) {
                found.extend(state.node(&id).map(|node| (key.clone(), Arc::clone(node))));
            }
        }
    }
    found
}

/// Returns the written items of the copy.
pub(super) fn written(set: &Set) -> impl Iterator<Item = &Item> {
    set.copy.iter().flat_map(|copy| &copy.plan.items).filter(|item| item.is_written)
}

/// Returns whether `item` is a dynamic volume that was deleted, or moved away from the source.
pub(super) fn is_deleted(state: &State, set: &Set, item: &Item) -> bool {
    item.volume().is_some_and(|volume| {
        state.host_volume(&volume.namespace, &volume.id).is_none_or(|it| it.node_id != set.source)
    })
}

/// Returns the lease of an operation on the jobs or the data.
fn lock(state: &State, set: &Set) -> Option<Lease> {
    let mut own = Lease::default();
    own.jobs.clone_from(&set.jobs);
    for item in written(set).chain(set.next.iter().flat_map(|plan| &plan.items)) {
        let namespace = item.volume().map(|it| it.namespace.clone()).unwrap_or_default();
        own.volumes.insert(LeasedVolume { namespace, name: item.name.clone() });
    }
    Lease::all(state).into_iter().find(|lease| lease.overlap(&own).is_some())
}

/// Garbage collection removes a stopped job, but not its volumes, host paths or project.
fn may_return(state: &State, set: &Set) -> bool {
    let mut volumes = written(set).filter(|item| item.volume().is_some()).peekable();
    let has_data = if volumes.peek().is_some() {
        volumes.any(|item| !is_deleted(state, set, item))
    } else {
        written(set).next().is_some() || state.variable(&project::record_key(&set.owner)).is_some()
    };
    has_data && set.copy.is_some() && state.job(&set.owner).is_none()
}

/// Returns the duty of a set if another one has the data of `job` too, and takes precedence. The
/// copy stays until that of the other set has replaced it.
fn as_duplicate(state: &State, set: &Set, job: &JobKey) -> Option<Duty> {
    let rank = |it: &Set| (it.copied_jobs().len(), it.id.clone());
    let mut sets = Set::all(state);
    sets.retain(|it| !it.is_retired && it.source == set.source && it.jobs.contains(job));
    let best = sets.into_iter().max_by_key(rank).filter(|it| rank(it) > rank(set))?;
    Some(if (&set.copied_jobs() & &best.jobs).is_subset(&best.copied_jobs()) {
        Duty::Unwanted
    } else {
        Duty::Locked { holder: format!("standby copy {}", best.id), is_stuck: false }
    })
}

pub(super) fn of(state: &State, set: &Set) -> Duty {
    if set.failover.is_some() {
        return Duty::FailingOver;
    }
    if set.is_retired {
        return Duty::Retired;
    }
    let is_source_up = is_up(state, &set.source);
    if let Some(lease) = lock(state, set).filter(|_| is_source_up) {
        return Duty::Locked { holder: lease.holder(), is_stuck: lease.is_stuck };
    }
    let mut jobs = [&set.owner].into_iter().chain(&set.jobs).filter_map(|key| state.job(key));
    let job = jobs.find(|job| Settings::of(job).is_some() && !has_left(state, set, job));
    if let Some(duty) =
        job.filter(|_| is_source_up).and_then(|it| as_duplicate(state, set, &it.key()))
    {
        return duty;
    }
    match job {
        Some(_) if !is_source_up => Duty::SourceLost,
        Some(job) if set.is_doubtful && job.stop => Duty::Doubtful,
        Some(job) if set.outdated.is_empty() && homes(state, job).is_empty() => Duty::Unwanted,
        Some(job) => Duty::Refresh(job.key()),
        None if is_source_up && may_return(state, set) => Duty::Paused,
        None => Duty::Unwanted,
    }
}

/// Returns the shortest interval that a job of the set requests.
pub(super) fn interval(state: &State, set: &Set) -> Duration {
    set.settings(state).iter().map(|it| it.interval).min().unwrap_or(DEFAULT_INTERVAL).to_std()
}

/// Names the copies on `node` for a scale-in. Even a current one counts, because its source may be
/// lost and not marked down yet.
pub(crate) fn copies_on(state: &State, node: &NodeId) -> Vec<String> {
    let mut sets = Set::all(state);
    sets.retain(|set| set.has_copy_on(node));
    sets.iter().map(|set| format!("{} (standby copy {})", set.owner.id, set.id)).collect()
}
