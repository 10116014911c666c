//! Selects the terminal allocations whose files are removed first.
//!
//! Successful runs go before failed ones, oldest first. Failed runs can fill four fifths of the
//! limit, so that a crash loop does not evict every run that has just succeeded. Among failed runs,
//! the job with the most of them loses its oldest.
//!
//! Pure: no I/O, clock or randomness.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use stead_model::{AllocId, Allocation, ClientStatus, JobKey, Timestamp};
use stead_sys::sort::Order as _;

/// A terminal allocation whose files are on this node.
#[derive(Debug, Clone)]
pub(crate) struct Run {
    id: AllocId,
    /// The job, or the periodic or parameterized job that launched it.
    job: JobKey,
    ended_at: Option<Timestamp>,
    has_failed: bool,
}

impl Run {
    /// Describes an allocation, given when each task finished and whether it failed. An allocation
    /// that was lost, or stopped as unhealthy, also counts as failed.
    pub(crate) fn new(alloc: &Allocation, tasks: impl Iterator<Item = (Timestamp, bool)>) -> Self {
        let tasks: Vec<(Timestamp, bool)> = tasks.collect();
        let parent = alloc.job.as_ref().map(|job| &job.parent_id).filter(|id| !id.is_empty());
        let healthy = alloc.deployment_status.as_ref().and_then(|status| status.healthy);
        Self {
            id: alloc.id.clone(),
            job: JobKey::new(alloc.namespace.as_str(), parent.unwrap_or(&alloc.job_id).as_str()),
            ended_at: tasks.iter().map(|(finished_at, _)| *finished_at).max(),
            has_failed: tasks.iter().any(|(_, has_failed)| *has_failed)
                || healthy == Some(false)
                || matches!(alloc.client_status, ClientStatus::Failed | ClientStatus::Lost),
        }
    }
}

/// Returns the runs to remove so that at most `limit` remain. On a full disk that is at least one
/// run, and no more than the limit requires, because the freed space is only visible afterwards.
pub(crate) fn evictions(mut runs: Vec<Run>, limit: usize, is_disk_full: bool) -> Vec<AllocId> {
    let excess = runs.len().saturating_sub(limit).max(usize::from(is_disk_full));
    if excess == 0 {
        return Vec::new();
    }
    runs.order_by_key(|run| run.ended_at);
    let (failed, successful): (Vec<&Run>, Vec<&Run>) = runs.iter().partition(|run| run.has_failed);
    let mut newer: BTreeMap<&JobKey, usize> = BTreeMap::new();
    let mut ranked: Vec<(usize, &Run)> = Vec::new();
    for run in failed.into_iter().rev() {
        let count = newer.entry(&run.job).or_default();
        ranked.push((*count, run));
        *count += 1;
    }
    ranked.order_by_key(|(newer, run)| (Reverse(*newer), run.ended_at));
    let failed: Vec<&Run> = ranked.into_iter().map(|(_, run)| run).collect();
    let (surplus, protected) = failed.split_at(failed.len().saturating_sub(limit - limit / 5));
    let order = surplus.iter().chain(&successful).chain(protected);
    order.take(excess).map(|run| run.id.clone()).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Builds runs from their job and whether they failed, oldest first. The ID is the position.
    fn runs(list: impl IntoIterator<Item = (&'static str, bool)>) -> Vec<Run> {
        let run = |(at, (job, has_failed)): (i64, (&str, bool))| Run {
            id: at.to_string().as_str().into(),
            job: JobKey::new("default", job),
            ended_at: Some(Timestamp(at)),
            has_failed,
        };
        (0..).zip(list).map(run).collect()
    }

    #[test]
    fn failed_run_outlives_newer_successful_ones() {
        let list = runs([("nightly", true)].into_iter().chain([("tick", false); 6]));
        assert_eq!(evictions(list.clone(), 5, false), ["1".into(), "2".into()]);
        assert_eq!(evictions(list.clone(), 50, true), ["1".into()]);
        assert!(evictions(list, 50, false).is_empty());
    }

    #[test]
    fn crash_loop_evicts_its_own_runs() {
        let others = [("nightly", true), ("backup", false)];
        let list = runs(others.into_iter().chain([("loop", true); 5]));
        assert_eq!(evictions(list, 5, false), ["2".into(), "3".into()]);
    }

    proptest! {
        #[test]
        fn limit_is_met_and_failed_runs_keep_their_share(
            list in prop::collection::vec((prop::sample::select(vec!["a", "b"]), any::<bool>()), 0..40),
            limit in 0_usize..30,
        ) {
            let mut left = runs(list.clone());
            let evicted = evictions(left.clone(), limit, false);
            left.retain(|run| !evicted.contains(&run.id));
            prop_assert_eq!(left.len(), list.len().min(limit));
            let failed = list.iter().filter(|(_, has_failed)| *has_failed).count();
            let kept = left.iter().filter(|run| run.has_failed).count();
            prop_assert!(kept >= failed.min(limit - limit / 5));
        }
    }
}
