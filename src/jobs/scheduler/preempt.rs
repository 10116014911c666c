//! Preemption: selects allocations to evict when a higher-priority job does not fit.
//!
//! Only allocations whose priority is at least 10 lower are eligible. The lowest priority is
//! evicted first, and within one priority the allocation closest in size to the request. Evictions
//! that turn out to be unnecessary are dropped.
//!
//! Pure: no I/O, clock or randomness.

use std::sync::Arc;

use stead_model::usage::{Capacity, ExhaustedDimension, NodeUsage, PeakResources};
use stead_model::{Allocation, JobKey};

use super::assign::ResourceAsk;
use super::rank::as_f64;

/// Minimum priority difference between the preempting job and a victim.
const MIN_PRIORITY_DELTA: i64 = 10;
/// Cost added for each eviction beyond a group's `migrate.max_parallel`.
const MAX_PARALLEL_PENALTY: f64 = 50.0;

/// Returns the allocations to evict from a node so that the request fits. Returns `None` if that is
/// impossible, or if it will fit once allocations that are already stopping have exited.
pub fn victims(
    ask: &ResourceAsk,
    capacity: &Capacity,
    usage: &NodeUsage,
    others: &[Arc<Allocation>],
    preemptor: (&JobKey, i64),
) -> Option<Vec<Arc<Allocation>>> {
    let is_preemptible = |alloc: &&Arc<Allocation>| may_evict(alloc, preemptor);
    // Stopping allocations free their resources soon, so do not evict others for them.
    let mut usage_after_stops = usage.clone();
    others
        .iter()
        .filter(|alloc| alloc.is_server_terminal())
        .for_each(|alloc| usage_after_stops.remove(alloc));
    if ask.fits(capacity, &usage_after_stops).is_ok() {
        return None;
    }
    let mut candidates: Vec<Arc<Allocation>> =
        others.iter().filter(is_preemptible).cloned().collect();
    let mut usage = usage.clone();
    let mut evicted: Vec<Arc<Allocation>> = Vec::new();
    while let Err(shortage) = ask.fits(capacity, &usage) {
        let next = next_victim(&shortage, &candidates, &evicted, ask)?;
        let next = candidates.swap_remove(next);
        usage.remove(&next);
        evicted.push(next);
    }
    drop_unneeded_victims(ask, capacity, &mut usage, &mut evicted);
    Some(evicted)
}

/// Whether the job with this key and priority may evict `alloc`.
pub(crate) fn may_evict(alloc: &Allocation, (key, priority): (&JobKey, i64)) -> bool {
    priority_of(alloc) <= priority - MIN_PRIORITY_DELTA && alloc.job_key() != *key
}

pub(crate) fn priority_of(alloc: &Allocation) -> i64 {
    alloc.job.as_ref().map_or(i64::MAX, |job| job.priority)
}

/// Picks the next victim: the holder of a conflicting port, or else the cheapest allocation of the
/// lowest priority.
fn next_victim(
    shortage: &ExhaustedDimension,
    candidates: &[Arc<Allocation>],
    evicted: &[Arc<Allocation>],
    ask: &ResourceAsk,
) -> Option<usize> {
    if let Some(holder) = shortage.holder() {
        return candidates.iter().position(|alloc| alloc.id == *holder);
    }
    let lowest = candidates.iter().map(|alloc| priority_of(alloc)).min()?;
    let cost =
        |alloc: &Arc<Allocation>| distance(ask.sum(), alloc) + max_parallel_penalty(alloc, evicted);
    (0..candidates.len())
        .filter(|at| priority_of(&candidates[*at]) == lowest)
        .min_by(|a, b| cost(&candidates[*a]).total_cmp(&cost(&candidates[*b])))
}

/// Relative distance between an allocation's resources and the request.
fn distance(ask: PeakResources, alloc: &Allocation) -> f64 {
    let has = PeakResources::of(&alloc.allocated_resources);
    let part = |wanted: i64, has: i64| {
        if wanted == 0 { 0.0 } else { (as_f64(wanted) - as_f64(has)) / as_f64(wanted) }
    };
    part(ask.cpu, has.cpu).hypot(part(ask.memory, has.memory))
}

fn max_parallel_penalty(alloc: &Allocation, evicted: &[Arc<Allocation>]) -> f64 {
    let parallel =
        alloc.group().and_then(|group| group.migrate.as_ref()).map_or(1, |m| m.max_parallel);
    let same = |other: &&Arc<Allocation>| {
        other.task_group == alloc.task_group && other.job_key() == alloc.job_key()
    };
    let already = i64::try_from(evicted.iter().filter(same).count()).unwrap_or(i64::MAX);
    if parallel > 0 && already + 1 > parallel {
        as_f64(already + 1 - parallel) * MAX_PARALLEL_PENALTY
    } else {
        0.0
    }
}

/// Removes victims that are not needed for the request to fit, highest priority first.
fn drop_unneeded_victims(
    ask: &ResourceAsk,
    capacity: &Capacity,
    usage: &mut NodeUsage,
    evicted: &mut Vec<Arc<Allocation>>,
) {
    let mut order: Vec<Arc<Allocation>> = evicted.clone();
    order.sort_by_key(|alloc| std::cmp::Reverse(priority_of(alloc)));
    for alloc in order {
        usage.add(&alloc);
        if ask.fits(capacity, usage).is_ok() {
            evicted.retain(|other| other.id != alloc.id);
        } else {
            usage.remove(&alloc);
        }
    }
}

/// Scores a set of victims: close to 1 for few, low-priority ones.
pub fn score(victims: &[Arc<Allocation>]) -> f64 {
    let mut jobs: Vec<(JobKey, i64)> =
        victims.iter().map(|alloc| (alloc.job_key(), priority_of(alloc))).collect();
    jobs.sort();
    jobs.dedup();
    let highest = jobs.iter().map(|(_, priority)| *priority).max().unwrap_or(0);
    let sum: i64 = jobs.iter().map(|(_, priority)| *priority).sum();
    let net = as_f64(highest) + if highest == 0 { 0.0 } else { as_f64(sum) / as_f64(highest) };
    1.0 / (1.0 + (0.0048 * (net - 2048.0)).exp())
}
