//! Returns the heap's free memory to the kernel after a burst of work, and unmaps the code that ran.
//!
//! glibc keeps free pages while a later block is in use, so without this an agent stays as large as
//! at its busiest. The runtime's workers report their activity; an idle process has no timer.

use std::cell::Cell;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::timeout;

use crate::tasks::{CancellationToken, TaskSet};
use crate::{allocator, daemon, executable};

/// Bytes that a worker allocates between two reports.
const REPORT_BYTES: u64 = 1 << 20;
/// Time without a report after which a burst has ended.
const QUIET_TIME: Duration = Duration::from_secs(1);
/// Code that may stay mapped after a burst. Periodic work and the start of a container need about
/// this much, and mapping it again page by page would slow each start.
const MAX_RESIDENT_KB: u64 = 16 << 10;

static ACTIVITY: Notify = Notify::const_new();

thread_local! {
    static REPORTED_BYTES: Cell<u64> = const { Cell::new(0) };
}

/// Called by each worker before it parks.
pub(crate) fn report_activity() {
    let allocated = allocator::allocated();
    if allocated.wrapping_sub(REPORTED_BYTES.get()) >= REPORT_BYTES {
        REPORTED_BYTES.set(allocated);
        ACTIVITY.notify_one();
    }
}

/// Releases free memory after the process's start, and after each later burst.
pub fn spawn_trimmer(tasks: &TaskSet) {
    let stop = tasks.stop_token();
    tasks.spawn("heap trimmer", async move {
        let single_pages = executable::disable_fault_around();
        let release = || {
            daemon::release_free_memory();
            let is_small = executable::resident_kb().is_some_and(|kb| kb <= MAX_RESIDENT_KB);
            if single_pages.is_none() || !is_small {
                executable::unmap_pages();
            }
        };
        after_bursts(&ACTIVITY, &stop, release).await;
    });
}

/// Like [`spawn_trimmer`], for a process that reports its own `activity`. Never returns.
pub async fn trim_after(activity: &Notify) {
    after_bursts(activity, &CancellationToken::new(), release_memory).await;
}

fn release_memory() {
    daemon::release_free_memory();
    executable::unmap_pages();
}

async fn after_bursts(activity: &Notify, stop: &CancellationToken, release: impl Fn()) {
    while !stop.is_cancelled() {
        let burst = async {
            while timeout(QUIET_TIME, activity.notified()).await.is_ok() {}
            release();
            activity.notified().await;
        };
        stop.run_until_cancelled(burst).await;
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn memory_is_released_once_after_each_burst() {
        let (activity, stop, releases) = (Notify::new(), CancellationToken::new(), Cell::new(0));
        let load = async {
            sleep(QUIET_TIME * 100).await;
            assert_eq!(releases.get(), 1);
            for _ in 0..10 {
                activity.notify_one();
                sleep(QUIET_TIME / 2).await;
            }
            assert_eq!(releases.get(), 1);
            sleep(QUIET_TIME * 100).await;
            assert_eq!(releases.get(), 2);
            stop.cancel();
        };
        tokio::join!(load, after_bursts(&activity, &stop, || releases.set(releases.get() + 1)));
    }
}
