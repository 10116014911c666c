//! Progress of the current request, reported a few times per second.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use rustic_core::{ProgressBars, ProgressType, RusticProgress};
use stead_sys::clock;

use crate::{Progress, lock};

const INTERVAL: Duration = Duration::from_millis(200);

#[derive(Debug)]
pub(crate) struct Meter {
    report: fn(Progress),
    /// The progress, and the time of the last report.
    state: Mutex<(Progress, Option<Instant>)>,
}

impl Meter {
    pub(crate) fn new(report: fn(Progress)) -> Arc<Self> {
        Arc::new(Self { report, state: Mutex::default() })
    }

    pub(super) fn start(&self, total: u64) {
        *lock(&self.state) = (Progress { done: 0, total }, None);
    }

    pub(super) fn add(&self, bytes: u64) {
        let now = clock::monotonic();
        let mut state = lock(&self.state);
        let (progress, reported) = &mut *state;
        progress.done += bytes;
        progress.total = progress.total.max(progress.done);
        if reported.is_none_or(|at| now.duration_since(at) >= INTERVAL) {
            *reported = Some(now);
            (self.report)(*progress);
        }
    }

    pub(super) fn done(&self) -> u64 {
        lock(&self.state).0.done
    }
}

/// Connects the byte counters of `rustic_core` to the meter.
#[derive(Debug)]
pub(super) struct Bars(pub(super) Arc<Meter>);

impl ProgressBars for Bars {
    fn progress(&self, kind: ProgressType, _prefix: &str) -> rustic_core::Progress {
        match kind {
            ProgressType::Bytes => rustic_core::Progress::new(Self(Arc::clone(&self.0))),
            ProgressType::Spinner | ProgressType::Counter => rustic_core::Progress::hidden(),
        }
    }
}

impl RusticProgress for Bars {
    fn is_hidden(&self) -> bool {
        false
    }

    fn set_length(&self, total: u64) {
        lock(&self.0.state).0.total = total;
    }

    fn set_title(&self, _title: &str) {}

    fn inc(&self, bytes: u64) {
        self.0.add(bytes);
    }

    fn finish(&self) {}
}
