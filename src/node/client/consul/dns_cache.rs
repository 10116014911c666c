//! The part of Consul's catalog that DNS serves: a cache in the agent, and a copy for the
//! interim server.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use stead_model::Index;
use stead_model::consul::{Query, Request, Response};
use stead_sys::error::ErrorKind;
use stead_sys::sort::CollectMap as _;

use super::Consul;
use crate::discovery::dns::{CatalogMiss, CatalogResult};
use crate::query_cache::{QueryCache, Source};
use crate::upstream::UpstreamError;

/// Number of consecutive failures after which queries stop waiting for a first result.
const OUTAGE_THRESHOLD: usize = 5;
/// Time that a stopping agent spends on the results that are not cached.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_millis(500);
/// Maximum number of services in a snapshot.
const MAX_SNAPSHOT_SERVICES: usize = 500;
const SNAPSHOT_CONCURRENCY: usize = 16;

impl Source for Consul {
    type Query = Request;
    type Value = CatalogResult;

    /// A Consul agent accepts 200 connections from one address, which templates need too.
    fn max_entries(&self) -> usize {
        if self.is_remote() { 100 } else { 1024 }
    }

    fn fetch<'a>(
        &'a self,
        query: &'a Request,
        after: Index,
    ) -> BoxFuture<'a, Result<(Index, CatalogResult), UpstreamError>> {
        Box::pin(async move {
            let (index, response) = self.read(None, query, after).await?;
            Ok((index, Ok(Arc::new(response))))
        })
    }

    fn placeholder(error: &UpstreamError, failures: usize) -> Option<CatalogResult> {
        match error.kind {
            ErrorKind::NotFound | ErrorKind::Invalid => Some(Err(CatalogMiss::Unknown)),
            _ => (failures >= OUTAGE_THRESHOLD).then_some(Err(CatalogMiss::Unavailable)),
        }
    }
}

/// The results that the interim DNS server serves.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct CatalogSnapshot(Vec<(Request, Response)>);

impl CatalogSnapshot {
    /// Copies the cache, and adds what else of the local datacenter arrives in time.
    pub(crate) async fn take(cache: &QueryCache<Consul>) -> Self {
        let cached = cache.results().into_iter();
        let cached = cached.filter_map(|(request, result)| Some((request, result.ok()?)));
        let mut results: BTreeMap<_, _> =
            cached.map(|(key, it)| (key, (*it).clone())).collect_map();
        let rest = async {
            fetch_missing(cache.source(), vec![Query::Services, Query::Nodes], &mut results).await;
            let Some(Response::Services(all)) = results.get(&Query::Services.into()) else {
                return;
            };
            let names = all.keys().take(MAX_SNAPSHOT_SERVICES);
            let queries = names.cloned().map(Query::Service).collect();
            fetch_missing(cache.source(), queries, &mut results).await;
        };
        // Cancel safe: the results so far are in the map.
        tokio::time::timeout(SNAPSHOT_TIMEOUT, rest).await.unwrap_or_default();
        Self(results.into_iter().collect())
    }

    pub(crate) fn get(&self, request: &Request) -> CatalogResult {
        let find = |wanted: &Request| {
            self.0.iter().find(|(request, _)| request == wanted).map(|(_, response)| response)
        };
        let is_local = |datacenter: &String| {
            matches!(find(&Query::Nodes.into()), Some(Response::Nodes(nodes))
                if nodes.iter().any(|node| node.datacenter.eq_ignore_ascii_case(datacenter)))
        };
        let local = || {
            request.datacenter.as_ref().filter(|it| is_local(it))?;
            find(&request.query.clone().into())
        };
        find(request).or_else(local).cloned().map(Arc::new).ok_or(CatalogMiss::Unavailable)
    }
}

async fn fetch_missing(
    consul: &Consul,
    queries: Vec<Query>,
    results: &mut BTreeMap<Request, Response>,
) {
    let mut fetches = Vec::new();
    for request in queries.into_iter().map(Request::from) {
        if !results.contains_key(&request) {
            fetches.push(async move {
                let (_, response) = consul.read(None, &request, 0).await.ok()?;
                Some((request, response))
            });
        }
    }
    let mut fetched = futures::stream::iter(fetches).buffer_unordered(SNAPSHOT_CONCURRENCY);
    while let Some(result) = fetched.next().await {
        results.extend(result);
    }
}
