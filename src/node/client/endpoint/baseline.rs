//! Earlier readings of the CPU counters, from which a request computes its averages.
//!
//! An average over a fraction of a second is mostly noise. Readings are therefore retained from
//! previous requests and from the usage history's timer, and a request rarely waits for a second one.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use stead_model::AllocId;
use stead_sys::clock;

use super::stats;
use crate::run::AllocHandles;

/// Shortest period of a steady average, and the shortest time between two readings.
const STEADY_PERIOD: Duration = Duration::from_secs(5);
/// Age at which a reading no longer says anything about the present.
const MAX_AGE: Duration = Duration::from_mins(6);

/// CPU counters of the host and its tasks at one time.
#[derive(Debug)]
pub(super) struct Reading {
    at: Instant,
    pub host_cpu: String,
    pub tasks: BTreeMap<AllocId, stats::Counters>,
}

impl Reading {
    /// Blocks.
    pub(super) fn take(handles: &AllocHandles) -> Self {
        let tasks = handles.iter().map(|(id, runner)| (id.clone(), stats::task_counters(runner)));
        Self {
            at: clock::monotonic(),
            host_cpu: stats::host_cpu_counters(),
            tasks: tasks.collect(),
        }
    }

    /// Waits until an average since this reading is meaningful.
    pub(super) async fn mature(&self) {
        if let Some(left) = stats::SAMPLE_INTERVAL.checked_sub(self.at.elapsed()) {
            tokio::time::sleep(left).await;
        }
    }
}

/// The last two readings, newest first.
#[derive(Debug, Default)]
pub(crate) struct Baselines(Mutex<[Option<Arc<Reading>>; 2]>);

impl Baselines {
    /// Takes a reading, unless there is a recent one. Blocks.
    pub(crate) fn refresh(&self, handles: &AllocHandles) {
        drop(self.select(handles));
    }

    /// Like [`Self::refresh`], and returns the reading to average from.
    pub(super) fn select(&self, handles: &AllocHandles) -> Arc<Reading> {
        let mut readings = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let newest = match readings[0].clone() {
            Some(recent) if recent.at.elapsed() < STEADY_PERIOD => recent,
            previous => {
                let new = Arc::new(Reading::take(handles));
                *readings = [Some(Arc::clone(&new)), previous];
                new
            }
        };
        readings[1].clone().filter(|older| older.at.elapsed() < MAX_AGE).unwrap_or(newest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn average_starts_at_the_newest_reading_that_is_old_enough() {
        let (baselines, handles) = (Baselines::default(), AllocHandles::new());
        let age_after = |seconds: u64| {
            let at = clock::monotonic().checked_sub(Duration::from_secs(seconds)).unwrap();
            let reading = Reading { at, ..Reading::take(&handles) };
            *baselines.0.lock().unwrap() = [Some(Arc::new(reading)), None];
            // The second request finds the reading that the first one took.
            [0, 1].map(|_| baselines.select(&handles).at.elapsed().as_secs() >= seconds)
        };
        assert_eq!([age_after(1), age_after(15)], [[true; 2]; 2]);
        assert!(baselines.0.lock().unwrap().iter().all(Option::is_some));
    }
}
