//! Caches server query results for frequent readers such as the DNS server. Each entry is kept
//! current by one blocking query.

use std::collections::HashMap;
use std::fmt::Debug;
use std::hash::Hash;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use stead_model::{Index, NodeId};
use stead_sys::tasks::{CancellationToken, TaskSet};
use stead_sys::{clock, error};
use tokio::sync::watch;
use tokio_util::sync::DropGuard;

use super::upstream::{Upstream, UpstreamError, WatchQuery, WatchResult, retry_after};

/// An entry unused for this long is evicted when its query next returns.
const IDLE_TIMEOUT: Duration = Duration::from_mins(5);
/// Time to wait for the first result of a query.
const FIRST_RESULT_TIMEOUT: Duration = Duration::from_secs(2);

/// A blocking query in progress.
pub(crate) type Fetch<'a, V> = BoxFuture<'a, Result<(Index, V), UpstreamError>>;

/// Answers blocking queries.
pub(crate) trait Source: Debug + Clone + Send + Sync + 'static {
    type Query: Debug + Clone + Eq + Hash + Send + Sync;
    type Value: Debug + Clone + Send + Sync;

    /// Returns the maximum number of live queries. Beyond it, the least recently used is evicted.
    fn max_entries(&self) -> usize {
        1024
    }

    fn fetch<'a>(&'a self, query: &'a Self::Query, after: Index) -> Fetch<'a, Self::Value>;

    /// Returns the value that readers get instead of waiting, for a query that has only failed.
    fn placeholder(_error: &UpstreamError, _failures: usize) -> Option<Self::Value> {
        None
    }
}

/// The servers, as one node queries them.
#[derive(Debug, Clone)]
pub(crate) struct Servers {
    pub(crate) upstream: Arc<dyn Upstream>,
    pub(crate) node: NodeId,
}

impl Source for Servers {
    type Query = WatchQuery;
    type Value = Arc<WatchResult>;

    fn fetch<'a>(&'a self, query: &'a WatchQuery, after: Index) -> Fetch<'a, Self::Value> {
        Box::pin(async move {
            let (index, result) = self.upstream.learn(&self.node, query.clone(), after).await?;
            Ok((index, Arc::new(result)))
        })
    }
}

type Entries<S> = HashMap<<S as Source>::Query, CacheEntry<<S as Source>::Value>>;

/// Cheap to clone; clones share state.
#[derive(Debug, Clone)]
pub(crate) struct QueryCache<S: Source> {
    source: S,
    tasks: TaskSet,
    /// Never held across an await.
    entries: Arc<Mutex<Entries<S>>>,
}

#[derive(Debug)]
struct CacheEntry<V> {
    result: watch::Receiver<Option<V>>,
    last_used: Instant,
    _cancel_on_drop: DropGuard,
}

impl<S: Source> QueryCache<S> {
    pub(crate) fn new(source: S, tasks: TaskSet) -> Self {
        Self { source, tasks, entries: Arc::default() }
    }

    pub(crate) fn source(&self) -> &S {
        &self.source
    }

    /// Returns the latest result, or `None` if the first one does not arrive in time.
    pub(crate) async fn get(&self, query: S::Query) -> Option<S::Value> {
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
    pub(crate) fn queries(&self) -> Vec<S::Query> {
        self.entries().keys().cloned().collect()
    }

    /// Returns the queries that have a result, with it.
    pub(crate) fn results(&self) -> Vec<(S::Query, S::Value)> {
        let entries = self.entries();
        let all = entries.iter().map(|(query, cached)| (query, cached.result.borrow().clone()));
        all.filter_map(|(query, result)| Some((query.clone(), result?))).collect()
    }

    fn subscribe(&self, query: S::Query) -> watch::Receiver<Option<S::Value>> {
        let last_used = clock::monotonic();
        let mut entries = self.entries();
        if let Some(cached) = entries.get_mut(&query) {
            cached.last_used = last_used;
            return cached.result.clone();
        }
        if entries.len() >= self.source.max_entries() {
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

    fn entries(&self) -> MutexGuard<'_, Entries<S>> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn refresh(
        self,
        query: S::Query,
        sender: watch::Sender<Option<S::Value>>,
        stop: CancellationToken,
    ) {
        let (mut after, mut failures, mut has_result) = (0, 0, false);
        loop {
            let fetch = self.source.fetch(&query, after);
            // Cancel safe: the query is read-only.
            let Some(response) = stop.run_until_cancelled(fetch).await else { return };
            match response {
                Ok((index, result)) => {
                    (after, failures, has_result) = (index, 0, true);
                    sender.send_replace(Some(result));
                }
                // Keep serving the stale result while the servers are unreachable.
                Err(error) => {
                    tracing::debug!(error = %error::chain(&error), ?query, "cached server query failed");
                    // A source that has lost its state may never reach the old index.
                    (after, failures) = (0, failures + 1);
                    if let Some(value) = S::placeholder(&error, failures).filter(|_| !has_result) {
                        sender.send_replace(Some(value));
                    }
                    let pause = tokio::time::sleep(retry_after(failures));
                    if stop.run_until_cancelled(pause).await.is_none() {
                        return;
                    }
                }
            }
            let mut entries = self.entries();
            let is_idle = |cached: &CacheEntry<S::Value>| cached.last_used.elapsed() > IDLE_TIMEOUT;
            if entries.get(&query).is_none_or(is_idle) {
                entries.remove(&query);
                return;
            }
        }
    }
}
