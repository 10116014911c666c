//! The status of the scheduler workers, for `/v1/agent/schedulers`.

use std::sync::atomic::{AtomicBool, Ordering};

use stead_model::Timestamp;

use super::{Server, now};

/// A scheduler worker of the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct WorkerStatus {
    /// The time at which this server became the leader and started the worker.
    pub started: Timestamp,
    /// Whether it is processing an evaluation.
    pub is_busy: bool,
}

/// The workers of one term.
#[derive(Debug)]
pub(crate) struct Workers {
    started: Timestamp,
    busy: Box<[AtomicBool]>,
}

impl Workers {
    pub(crate) fn new(count: usize) -> Self {
        Self { started: now(), busy: (0..count).map(|_| AtomicBool::new(false)).collect() }
    }
}

impl Server {
    /// Returns the status of each scheduler worker. Only the leader has any.
    pub fn worker_statuses(&self) -> Vec<WorkerStatus> {
        let Some(loops) = self.loops() else { return Vec::new() };
        let Workers { started, busy } = &loops.workers;
        let status = |busy: &AtomicBool| WorkerStatus {
            started: *started,
            is_busy: busy.load(Ordering::Relaxed),
        };
        busy.iter().map(status).collect()
    }

    pub(crate) fn set_worker_busy(&self, worker: u64, is_busy: bool) {
        let Some((loops, worker)) = self.loops().zip(usize::try_from(worker).ok()) else { return };
        if let Some(busy) = loops.workers.busy.get(worker) {
            busy.store(is_busy, Ordering::Relaxed);
        }
    }
}
