//! Caches server query results for frequent readers such as the DNS server. Each entry is kept
//! current by one blocking query.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use stead_model::NodeId;
use stead_sys::tasks::{CancellationToken, TaskSet};
use stead_sys::{clock, error};
use tokio::sync::watch;
use tokio_util::sync::DropGuard;

use super::upstream::{Upstream, WatchQuery, WatchResult, retry_after};

/// Maximum number of live queries. Beyond it, the least recently used is evicted.
const MAX_ENTRIES: usize = 1024;
/// An entry unused for this long is evicted when its query next returns.
const IDLE_TIMEOUT: Duration = Duration::from_mins(5);
/// Time to wait for the first result of a query.
const FIRST_RESULT_TIMEOUT: Duration = Duration::from_secs(2);

/// Cheap to clone; clones share state.
#[derive(Debug, Clone)]
pub(crate) struct QueryCache {
    upstream: Arc<dyn Upstream>,
    node: NodeId,
    tasks: TaskSet,
    /// Never held across an await.
    entries: Arc<Mutex<HashMap<WatchQuery, CacheEntry>>>,
}

#[derive(Debug)]
struct CacheEntry {
    result: watch::Receiver<Option<Arc<WatchResult>>>,
    last_used: Instant,
    _cancel_on_drop: DropGuard,
}

impl QueryCache {
    pub(crate) fn new(upstream: Arc<dyn Upstream>, node: NodeId, tasks: TaskSet) -> Self {
        Self { upstream, node, tasks, entries: Arc::default() }
    }

    /// Returns the latest result, or `None` if the first one does not arrive in time.
    pub(crate) async fn get(&self, query: WatchQuery) -> Option<Arc<WatchResult>> {
        let mut result = self.subscribe(query);
        let cached = result.borrow().clone();
        if cached.is_some() {
            return cached;
        }
        let first =
            tokio::time::timeout(FIRST_RESULT_TIMEOUT, result.wait_for(Option::is_some)).await;
        first.ok()?.ok()?.clone()
    }

    /// Returns the queries that are in use.
    pub(crate) fn queries(&self) -> Vec<WatchQuery> {
        self.entries().keys().cloned().collect()
    }

    fn subscribe(&self, query: WatchQuery) -> watch::Receiver<Option<Arc<WatchResult>>> {
        let last_used = clock::monotonic();
        let mut entries = self.entries();
        if let Some(cached) = entries.get_mut(&query) {
            cached.last_used = last_used;
            return cached.result.clone();
        }
        if entries.len() >= MAX_ENTRIES {
            let oldest = entries.iter().min_by_key(|(_, cached)| cached.last_used);
            let oldest = oldest.map(|(query, _)| query.clone());
            drop(oldest.and_then(|oldest| entries.remove(&oldest)));
        }
        let stop = self.tasks.stop_token().child_token();
        let (sender, result) = watch::channel(None);
        let refreshing = self.clone().refresh(query.clone(), sender, stop.clone());
        self.tasks.spawn("query cache", refreshing);
        let cached =
            CacheEntry { result: result.clone(), last_used, _cancel_on_drop: stop.drop_guard() };
        entries.insert(query, cached);
        result
    }

    fn entries(&self) -> MutexGuard<'_, HashMap<WatchQuery, CacheEntry>> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn refresh(
        self,
        query: WatchQuery,
        sender: watch::Sender<Option<Arc<WatchResult>>>,
        stop: CancellationToken,
    ) {
        let (mut after, mut failures) = (0, 0);
        loop {
            let last_used = self.upstream.learn(&self.node, query.clone(), after);
            // Cancel safe: the query is read-only.
            let Some(response) = stop.run_until_cancelled(last_used).await else { return };
            match response {
                Ok((index, result)) => {
                    (after, failures) = (index, 0);
                    sender.send_replace(Some(Arc::new(result)));
                }
                // Keep serving the stale result while the servers are unreachable.
                Err(error) => {
                    tracing::debug!(error = %error::chain(&error), ?query, "cached server query failed");
                    failures += 1;
                    let pause = tokio::time::sleep(retry_after(failures));
                    if stop.run_until_cancelled(pause).await.is_none() {
                        return;
                    }
                }
            }
            let mut entries = self.entries();
            let is_idle = |cached: &CacheEntry| cached.last_used.elapsed() > IDLE_TIMEOUT;
            if entries.get(&query).is_none_or(is_idle) {
                entries.remove(&query);
                return;
            }
        }
    }
}
