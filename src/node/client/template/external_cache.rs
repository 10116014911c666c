//! Caches the results of a task's Consul and Vault queries, and decides how each query continues.
//!
//! An outage keeps the last result. A rejection drops it, so that nothing is rendered from data
//! that the task may no longer read. In both cases the files stay, and the query is repeated.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;
use std::sync::Arc;

use stead_model::{AllocId, Index, consul, vault};
use stead_sys::error::ErrorKind;
use stead_template::{ExternalData, ExternalQuery};

use crate::upstream::UpstreamError;

/// Maximum size of the keys and secrets that the templates of one task read.
const MAX_BYTES: usize = 64 << 20;

/// Start of the ID of an allocation's service. The allocation ID follows.
pub(super) const SERVICE_ID_PREFIX: &str = "_nomad-task-";
const ALLOC_ID_LENGTH: usize = 36;

/// A blocking query of Consul or Vault.
#[derive(Debug, Clone)]
pub(super) struct ExternalRequest {
    pub query: ExternalQuery,
    /// Whether a template that is embedded in the job makes the query.
    pub is_from_job: bool,
    /// Index of the cached result, or 0.
    pub after: Index,
    /// Number of consecutive failures, which determines the delay before the query.
    pub failures: usize,
}

/// Response to an [`ExternalRequest`].
#[derive(Debug)]
pub(super) struct ExternalResult {
    pub request: ExternalRequest,
    pub result: Result<(Index, ExternalData), UpstreamError>,
}

/// The last failure of a query that has no result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Failure {
    pub reason: String,
    /// Whether the server responded, as opposed to being unreachable.
    pub is_rejection: bool,
    /// Whether the configured number of attempts is used up.
    pub is_final: bool,
}

#[derive(Debug)]
enum Entry {
    Pending,
    /// The data and its size in bytes.
    Known(Arc<ExternalData>, usize),
    Failed(Failure),
}

/// The state of each query that is in flight.
#[derive(Debug, Default)]
pub(super) struct ExternalCache(BTreeMap<ExternalQuery, Entry>);

impl ExternalCache {
    pub(super) fn count(&self) -> usize {
        self.0.len()
    }

    pub(super) fn queries(&self) -> impl Iterator<Item = &ExternalQuery> {
        self.0.keys()
    }

    pub(super) fn is_watched(&self, query: &ExternalQuery) -> bool {
        self.0.contains_key(query)
    }

    /// Adds a query and returns its first request.
    pub(super) fn watch(&mut self, query: ExternalQuery, is_from_job: bool) -> ExternalRequest {
        self.0.insert(query.clone(), Entry::Pending);
        ExternalRequest { query, is_from_job, after: 0, failures: 0 }
    }

    pub(super) fn remove(&mut self, query: &ExternalQuery) {
        self.0.remove(query);
    }

    /// Stores a result. Returns the next request, and whether a render can give another outcome.
    /// `is_exhausted` decides whether a number of failures is final.
    pub(super) fn insert(
        &mut self,
        response: ExternalResult,
        is_exhausted: impl FnOnce(usize) -> bool,
    ) -> (ExternalRequest, bool) {
        let mut next = response.request;
        let old = self.0.remove(&next.query).unwrap_or(Entry::Pending);
        let (entry, has_changed) = match response.result.and_then(|found| self.admit(found)) {
            Ok((index, data, bytes)) => {
                (next.after, next.failures) = (index, 0);
                let is_same = matches!(&old, Entry::Known(known, _) if **known == data);
                (Entry::Known(Arc::new(data), bytes), !is_same)
            }
            Err(error) => {
                next.failures = next.failures.saturating_add(1);
                let is_rejection = !matches!(
                    error.kind,
                    ErrorKind::Unavailable | ErrorKind::Busy | ErrorKind::Internal
                );
                if !is_rejection && matches!(old, Entry::Known(..)) {
                    (old, false)
                } else {
                    next.after = 0;
                    let is_final = is_exhausted(next.failures);
                    let failure = Failure { reason: error.reason, is_rejection, is_final };
                    let is_same = matches!(&old, Entry::Failed(known) if *known == failure);
                    (Entry::Failed(failure), !is_same)
                }
            }
        };
        self.0.insert(next.query.clone(), entry);
        (next, has_changed)
    }

    /// Adds the size of a result, or rejects one for which the cache is too full.
    fn admit(
        &self,
        (index, data): (Index, ExternalData),
    ) -> Result<(Index, ExternalData, usize), UpstreamError> {
        let sizes = self.0.values().map(|entry| match entry {
            Entry::Known(_, bytes) => *bytes,
            Entry::Pending | Entry::Failed(_) => 0,
        });
        let bytes = size(&data);
        if sizes.sum::<usize>() + bytes <= MAX_BYTES {
            return Ok((index, data, bytes));
        }
        let limit = MAX_BYTES >> 20;
        let reason = format!("the task's templates read more than {limit} MiB of keys and secrets");
        Err(UpstreamError { kind: ErrorKind::Invalid, reason })
    }

    pub(super) fn data(&self, query: &ExternalQuery) -> Option<&Arc<ExternalData>> {
        let Entry::Known(data, _) = self.0.get(query)? else { return None };
        Some(data)
    }

    pub(super) fn failure(&self, query: &ExternalQuery) -> Option<&Failure> {
        let Entry::Failed(failure) = self.0.get(query)? else { return None };
        Some(failure)
    }

    /// Returns whether the server has not responded to `query` yet.
    pub(super) fn is_pending(&self, query: &ExternalQuery) -> bool {
        match self.0.get(query) {
            Some(Entry::Pending) => true,
            Some(Entry::Failed(failure)) => !failure.is_rejection && !failure.is_final,
            Some(Entry::Known(..)) | None => false,
        }
    }
}

/// Returns the allocation that has registered `service`.
pub(crate) fn alloc_of(service: &consul::AgentService) -> Option<AllocId> {
    service.id.strip_prefix(SERVICE_ID_PREFIX)?.get(..ALLOC_ID_LENGTH).map(AllocId::from)
}

/// Returns the allocations behind the service instances in a result.
pub(super) fn instances(data: &ExternalData) -> Vec<AllocId> {
    let ExternalData::Consul(response) = data else {
        return Vec::new();
    };
    if let consul::Response::Service(entries) = response {
        entries.iter().filter_map(|entry| alloc_of(&entry.service)).collect()
    } else if let consul::Response::Node(Some(node)) = response {
        node.services.values().filter_map(alloc_of).collect()
    } else {
        Vec::new()
    }
}

/// Returns the keys in a result.
pub(super) fn pairs(data: &ExternalData) -> &[consul::KvPair] {
    if let ExternalData::Consul(consul::Response::Key(pair)) = data {
        pair.as_slice()
    } else if let ExternalData::Consul(consul::Response::Tree(pairs)) = data {
        pairs
    } else {
        &[]
    }
}

fn size(data: &ExternalData) -> usize {
    if let ExternalData::Vault(vault::Response::Secret(Some(secret))) = data {
        return serde_json::to_vec(&secret.data).map_or(0, |json| json.len());
    }
    pairs(data).iter().map(|pair| pair.key.len() + pair.value.len()).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn query(key: &str) -> ExternalQuery {
        ExternalQuery::Consul(consul::Query::Key(key.to_owned()).into())
    }

    fn value(bytes: usize) -> ExternalData {
        let pair = consul::KvPair { value: vec![0; bytes], ..consul::KvPair::default() };
        ExternalData::Consul(consul::Response::Key(Some(pair)))
    }

    fn respond(
        cache: &mut ExternalCache,
        request: &mut ExternalRequest,
        result: Result<ExternalData, ErrorKind>,
    ) -> bool {
        let result = result.map_err(|kind| UpstreamError { kind, reason: "no".to_owned() });
        let response =
            ExternalResult { request: request.clone(), result: result.map(|data| (7, data)) };
        let (next, has_changed) = cache.insert(response, |failures| failures > 1);
        *request = next;
        has_changed
    }

    #[test]
    fn outage_keeps_the_value_and_rejection_drops_it() {
        let (mut cache, key) = (ExternalCache::default(), query("a"));
        let mut request = cache.watch(key.clone(), true);
        assert!(respond(&mut cache, &mut request, Err(ErrorKind::Unavailable)));
        assert!(cache.is_pending(&key));
        assert!(respond(&mut cache, &mut request, Err(ErrorKind::Unavailable)));
        assert!(cache.failure(&key).unwrap().is_final && !cache.is_pending(&key));
        assert!(respond(&mut cache, &mut request, Ok(value(1))));
        assert!(!respond(&mut cache, &mut request, Ok(value(1))));
        assert!(!respond(&mut cache, &mut request, Err(ErrorKind::Unavailable)));
        assert!(cache.data(&key).is_some());
        assert_eq!((request.after, request.failures), (7, 1));
        assert!(respond(&mut cache, &mut request, Err(ErrorKind::Denied)));
        assert!(cache.data(&key).is_none());
        assert_eq!(request.after, 0, "the same value must be returned once access is back");
    }

    #[test]
    fn total_size_is_limited() {
        let mut cache = ExternalCache::default();
        for key in ["a", "b"] {
            let mut request = cache.watch(query(key), true);
            respond(&mut cache, &mut request, Ok(value(MAX_BYTES / 2 + 1)));
        }
        assert!(cache.data(&query("a")).is_some());
        assert!(cache.failure(&query("b")).unwrap().reason.contains("64 MiB"));
    }
}
