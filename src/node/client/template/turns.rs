//! Limits the renders that run at once. Each has a thread and its own memory limit, and all tasks
//! render together when the agent starts.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use stead_model::JobKey;
use tokio::sync::Semaphore;

const MAX_RENDERS: usize = 4;

/// The turns of this process.
pub(super) static TURNS: Turns = Turns::new();

/// A job renders one task at a time, so that its queue does not delay other jobs. Its dispatched
/// and periodic runs share that queue.
pub(super) struct Turns {
    all: Semaphore,
    /// Never held across an await.
    jobs: Mutex<BTreeMap<JobKey, Weak<Semaphore>>>,
}

impl Turns {
    const fn new() -> Self {
        Self { all: Semaphore::const_new(MAX_RENDERS), jobs: Mutex::new(BTreeMap::new()) }
    }

    /// Waits for a turn, which lasts until the result is dropped.
    pub(super) async fn take(&self, job: JobKey) -> impl Send {
        let own = self.queue_of(parent_of(job)).acquire_owned().await;
        (own, self.all.acquire().await)
    }

    fn queue_of(&self, job: JobKey) -> Arc<Semaphore> {
        let mut jobs = self.jobs.lock().unwrap_or_else(PoisonError::into_inner);
        jobs.retain(|_, queue| queue.strong_count() > 0);
        let queue = jobs.get(&job).and_then(Weak::upgrade);
        let queue = queue.unwrap_or_else(|| Arc::new(Semaphore::new(1)));
        jobs.insert(job, Arc::downgrade(&queue));
        queue
    }
}

fn parent_of(job: JobKey) -> JobKey {
    let run = ["/dispatch-", "/periodic-"].into_iter().find_map(|it| job.id.split_once(it));
    let parent = run.map(|(id, _)| JobKey::new(&job.namespace, id));
    parent.unwrap_or(job)
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn a_job_has_one_turn_and_all_jobs_have_four() {
        let turns = Turns::new();
        let take = |job: &str| turns.take(JobKey::new("default", job)).now_or_never();
        let held = ["a", "a", "b", "c", "d", "e"].map(take);
        assert_eq!(held.each_ref().map(Option::is_some), [true, false, true, true, true, false]);
        drop(held);
        assert!(take("a").is_some());
    }

    #[test]
    fn the_runs_of_one_job_share_its_turn() {
        let turns = Turns::new();
        let take = |job: &str| turns.take(JobKey::new("default", job)).now_or_never();
        let held = ["a/dispatch-1", "a/dispatch-2", "a/periodic-3", "a/b"].map(take);
        assert_eq!(held.each_ref().map(Option::is_some), [true, false, false, true]);
    }
}
