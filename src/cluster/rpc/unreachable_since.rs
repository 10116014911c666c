//! ◇ Since when a node reaches none of its servers. The node keeps dialling with all patience; people who ask it meanwhile need not.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use stead_http::middleware::forward::HOLD;

use crate::cluster::RpcError;

/// Clones are the same one.
#[derive(Debug, Clone, Default)]
pub(in crate::cluster) struct Outage {
    /// When the first attempt began of those that all failed, and why the last did. Locked for moments only.
    failures: Arc<Mutex<Option<(Instant, RpcError)>>>,
}

impl Outage {
    /// Notes how an attempt went that `began` then.
    pub(in crate::cluster) fn note(&self, began: Instant, failure: Option<&RpcError>) {
        let mut failures = self.failures();
        let since = failures.as_ref().map_or(began, |(since, _)| *since);
        *failures = failure.map(|why| (since, why.clone()));
    }

    /// Why no server is reached, once that has lasted longer than a request waits for one.
    pub(in crate::cluster) fn lasting(&self) -> Option<RpcError> {
        let (since, why) = self.failures().clone()?;
        (since.elapsed() >= HOLD).then_some(why)
    }

    fn failures(&self) -> MutexGuard<'_, Option<(Instant, RpcError)>> {
        self.failures.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
