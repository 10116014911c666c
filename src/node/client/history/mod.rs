//! Records 24 hours of CPU, memory, disk and network usage of the node and its tasks.
//!
//! ```text
//! timer ──▶ sampler ──▶ format ──▶ store: client/history/<hour>.seg ──▶ query ──▶ HTTP API
//! ```
//!
//! The history is only on disk. In memory are the previous counters and the names of the running
//! tasks. Samples and queries run on the blocking pool, and neither is on the path of a task's
//! start. A task that starts and exits between two samples is not recorded.

mod format;
pub(crate) mod host;
mod query;
mod sampler;
mod store;
#[cfg(test)]
mod tests;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use query::Query;
pub use query::{Selection, Window};
use sampler::Sampler;
use serde_json::{Value, json};
use stead_model::Node;
use stead_sys::clock;
use stead_sys::tasks::{CancellationToken, TaskSet, blocking};
use store::Writer;
use tokio::sync::{Semaphore, watch};

use crate::ClientConfig;
use crate::endpoint::Baselines;
use crate::run::AllocHandles;

/// Default time between two samples.
pub const DEFAULT_INTERVAL: Duration = Duration::from_secs(15);
/// Longest configurable time between two samples.
pub const MAX_INTERVAL: Duration = Duration::from_mins(5);

/// Reads the node's history. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct History {
    dir: PathBuf,
    /// In seconds. `None` if recording is turned off.
    interval: Option<u64>,
    /// Queries run one at a time, because the blocking pool never stops a thread that it started.
    turn: Arc<Semaphore>,
    /// Refreshed with each sample, so that requests for current usage need not wait.
    pub baselines: Arc<Baselines>,
}

impl History {
    /// Starts recording, unless it is turned off.
    pub(crate) fn start(
        config: &ClientConfig,
        node: watch::Receiver<Arc<Node>>,
        allocs: watch::Receiver<AllocHandles>,
        tasks: &TaskSet,
    ) -> Self {
        let dir = config.state_dir.join("history");
        let interval = config.usage_history.map(|interval| interval.as_secs().max(1));
        let baselines = Arc::<Baselines>::default();
        if let Some(interval) = interval {
            let baselines = Arc::clone(&baselines);
            let (sampler, writer) =
                (Sampler::new(config.alloc_dir.clone()), Writer::new(dir.clone()));
            let recorder = Recorder { sampler, writer, node, allocs, baselines, is_failing: false };
            tasks.spawn("usage history", recorder.run(interval, tasks.stop_token()));
        }
        Self { dir, interval, turn: Arc::new(Semaphore::new(1)), baselines }
    }

    pub(crate) async fn query(&self, selection: Selection, window: Window) -> io::Result<Value> {
        let Some(interval) = self.interval else {
            return Ok(json!({ "Disabled": true, "Series": [] }));
        };
        let turn = Arc::clone(&self.turn).acquire_owned().await.map_err(io::Error::other)?;
        let dir = self.dir.clone();
        blocking(move || {
            let _turn = turn;
            Ok(read(&dir, selection, window).finish(unix_time().as_secs(), interval))
        })
        .await
    }
}

fn read(dir: &Path, selection: Selection, window: Window) -> Query {
    let mut query = Query::new(selection, window);
    for hour in window.hours() {
        store::read(dir, hour, |payload| query.add(payload));
    }
    query
}

fn unix_time() -> Duration {
    Duration::from_nanos(clock::unix_nanos().unsigned_abs())
}

/// Returns the delay until the wall clock is a multiple of `interval` seconds, so that samples line
/// up with the steps of queries. A shorter period than half a second would give a poor average.
fn until_next_sample(now: Duration, interval: u64) -> Duration {
    let earliest = (now + Duration::from_millis(500)).as_secs();
    Duration::from_secs((earliest / interval + 1) * interval).saturating_sub(now)
}

struct Recorder {
    sampler: Sampler,
    writer: Writer,
    node: watch::Receiver<Arc<Node>>,
    allocs: watch::Receiver<AllocHandles>,
    baselines: Arc<Baselines>,
    /// Whether the last write failed. Only the first of several failures is logged.
    is_failing: bool,
}

impl Recorder {
    async fn run(mut self, interval: u64, stop: CancellationToken) {
        loop {
            let step = async move {
                tokio::time::sleep(until_next_sample(unix_time(), interval)).await;
                blocking(move || Ok(self.record())).await
            };
            match stop.run_until_cancelled(step).await {
                Some(Ok(recorder)) => self = recorder,
                Some(Err(error)) => {
                    tracing::warn!(%error, "usage history stopped recording");
                    return;
                }
                None => return,
            }
        }
    }

    fn record(mut self) -> Self {
        // The timer can be slightly early by the wall clock.
        let time = (unix_time() + Duration::from_millis(250)).as_secs();
        if !self.writer.has_space(time) {
            return self;
        }
        let node = Arc::clone(&self.node.borrow());
        let allocs = self.allocs.borrow().clone();
        self.baselines.refresh(&allocs);
        let written = self.writer.append(self.sampler.sample(time, &node, &allocs));
        if let (Err(error), false) = (&written, self.is_failing) {
            tracing::warn!(%error, "failed to write the usage history; its graphs will have a gap");
        }
        self.is_failing = written.is_err();
        self
    }
}

/// Entry point for the fuzzer.
#[doc(hidden)]
pub mod fuzz {
    use super::{Query, Selection, Window, store};

    /// Reads `bytes` as a segment, and as payloads, which the checksums would otherwise reject.
    pub fn segment(bytes: &[u8]) {
        let job = Selection::Job { namespace: "a".to_owned(), id: "b".to_owned() };
        for selection in [Selection::Node, Selection::Summary, job] {
            let mut query = Query::new(selection, Window::new(120, 120, 7));
            let intact = store::scan(bytes, |payload| query.add(payload));
            assert!(intact.is_ok_and(|length| length <= bytes.len() as u64));
            query.add(bytes);
            bytes.split(|byte| *byte == b'\n').for_each(|payload| query.add(payload));
            assert!(query.finish(120, 15)["Series"].is_array());
        }
    }
}
