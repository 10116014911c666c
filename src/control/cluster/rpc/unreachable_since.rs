//! Tracks how long a node has been unable to reach any server. The node keeps retrying with full
//! timeouts, but API requests can fail fast.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Instant;

use stead_http::middleware::forward::RPC_HOLD_TIMEOUT;

use crate::{RpcError, lock};

/// Start of the current outage. Cheap to clone; clones share state.
#[derive(Debug, Clone, Default)]
pub(crate) struct UnreachableSince {
    /// Start of the first failed attempt, and the error of the last. Never held across an await.
    failures: Arc<Mutex<Option<(Instant, RpcError)>>>,
}

impl UnreachableSince {
    /// Records the outcome of a connection attempt. A success ends the outage.
    pub(crate) fn record(&self, started: Instant, failure: Option<&RpcError>) {
        let mut failures = self.failures();
        let since = failures.as_ref().map_or(started, |(since, _)| *since);
        *failures = failure.map(|error| (since, error.clone()));
    }

    /// Returns the last error once the outage has lasted longer than a request waits for a server.
    pub(crate) fn prolonged(&self) -> Option<RpcError> {
        let (since, error) = self.failures().clone()?;
        (since.elapsed() >= RPC_HOLD_TIMEOUT).then_some(error)
    }

    fn failures(&self) -> MutexGuard<'_, Option<(Instant, RpcError)>> {
        lock(&self.failures)
    }
}
