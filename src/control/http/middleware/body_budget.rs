//! Memory budget for buffered request bodies.
//!
//! Unauthenticated callers have a separate, smaller budget, so they cannot starve authenticated
//! ones.

use std::io;
use std::sync::Arc;

use axum::body::{Body, Bytes, HttpBody as _};
use futures::TryStreamExt as _;
use stead_sys::error::ErrorKind;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::min_rate::{self, MinRateBody};
use crate::error::HttpError;

/// Maximum size of one body. A job with its source is at most a few hundred kilobytes.
const MAX_BODY_BYTES: usize = 16 * 1024 * 1024;
/// Minimum charge per request, which covers its headers.
const MIN_CHARGE_BYTES: usize = 16 * 1024;
/// Total budget of authenticated callers.
const AUTHENTICATED_BUDGET_BYTES: usize = 128 * 1024 * 1024;
/// Total budget of all other callers.
const ANONYMOUS_BUDGET_BYTES: usize = 32 * 1024 * 1024;

/// Selects the budget that a body is charged to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BodyClass {
    Authenticated,
    Anonymous,
}

/// Cheap to clone; clones share the budget.
#[derive(Debug, Clone)]
pub(crate) struct BodyBudget {
    authenticated: Arc<Semaphore>,
    anonymous: Arc<Semaphore>,
}

impl Default for BodyBudget {
    fn default() -> Self {
        let permits = |bytes| Arc::new(Semaphore::new(bytes));
        Self {
            authenticated: permits(AUTHENTICATED_BUDGET_BYTES),
            anonymous: permits(ANONYMOUS_BUDGET_BYTES),
        }
    }
}

/// Returns a body's share of the budget when dropped.
#[derive(Debug, Default)]
pub(crate) struct BodyPermit(
    #[expect(dead_code, reason = "held only to be dropped")] Option<OwnedSemaphorePermit>,
);

impl BodyBudget {
    /// Buffers a body. Fails if it is too large, arrives too slowly or exceeds the budget.
    pub(crate) async fn buffer(
        &self,
        body: Body,
        class: BodyClass,
    ) -> Result<(Bytes, BodyPermit), HttpError> {
        if body.is_end_stream() {
            return Ok((Bytes::new(), BodyPermit::default()));
        }
        let mut permits = self.acquire(class, MIN_CHARGE_BYTES)?;
        let mut acquired = MIN_CHARGE_BYTES;
        let mut body =
            MinRateBody::new(body.into_data_stream().map_err(io::Error::other), min_rate::UPLOAD);
        let mut buffer = Vec::new();
        while let Some(chunk) = body.next().await {
            let chunk = chunk.map_err(|error| read_error(&error))?;
            let length = buffer.len() + chunk.len();
            if length > MAX_BODY_BYTES {
                return Err(read_error(&format!("body is longer than {MAX_BODY_BYTES} bytes")));
            }
            if length > acquired {
                permits.merge(self.acquire(class, length - acquired)?);
                acquired = length;
            }
            buffer.extend_from_slice(&chunk);
        }
        Ok((buffer.into(), BodyPermit(Some(permits))))
    }

    fn acquire(&self, class: BodyClass, bytes: usize) -> Result<OwnedSemaphorePermit, HttpError> {
        let budget = match class {
            BodyClass::Authenticated => &self.authenticated,
            BodyClass::Anonymous => &self.anonymous,
        };
        // Fail instead of waiting: requests that wait while holding permits could deadlock.
        let acquired = u32::try_from(bytes)
            .ok()
            .and_then(|bytes| Arc::clone(budget).try_acquire_many_owned(bytes).ok());
        acquired.ok_or_else(|| {
            let text = "too many request bodies in flight on this agent; retry shortly";
            HttpError::standard(ErrorKind::Busy, text)
        })
    }
}

fn read_error(cause: &impl ToString) -> HttpError {
    HttpError::bad_request(format!("failed to read request body: {}", cause.to_string()))
}

#[cfg(test)]
mod tests {
    use futures::StreamExt as _;

    use super::*;

    /// Returns a body of `mib` MiB followed by `rest`.
    fn body(
        mib: usize,
        rest: impl futures::Stream<Item = io::Result<Bytes>> + Send + 'static,
    ) -> Body {
        let chunk = Bytes::from(vec![0; 1 << 20]);
        let chunks = std::iter::repeat_n(chunk, mib).map(Ok);
        Body::from_stream(futures::stream::iter(chunks).chain(rest))
    }

    #[tokio::test]
    async fn anonymous_bodies_use_a_separate_budget() {
        let bodies = BodyBudget::default();
        let read =
            async |mib, class| bodies.buffer(body(mib, futures::stream::empty()), class).await;
        let first = read(16, BodyClass::Anonymous).await.unwrap();
        let second = read(15, BodyClass::Anonymous).await.unwrap();
        let rejected = read(2, BodyClass::Anonymous).await.unwrap_err();
        assert!(
            rejected.text().contains("too many request bodies in flight"),
            "{}",
            rejected.text()
        );
        let authenticated = read(16, BodyClass::Authenticated).await.unwrap();
        assert_eq!(authenticated.0.len(), 16 << 20);
        drop(first);
        read(16, BodyClass::Anonymous).await.unwrap();
        drop(second);
        // Rejected bodies release their permits.
        assert_eq!(bodies.anonymous.available_permits(), ANONYMOUS_BUDGET_BYTES);
        let rejected = read(17, BodyClass::Authenticated).await.unwrap_err();
        assert!(rejected.text().contains("longer than 16777216 bytes"), "{}", rejected.text());
    }

    #[tokio::test]
    async fn pending_bodies_are_charged_the_minimum() {
        let bodies = BodyBudget::default();
        let mut waiting = Vec::new();
        for _ in 0..ANONYMOUS_BUDGET_BYTES / MIN_CHARGE_BYTES {
            let body = body(0, futures::stream::pending());
            let mut reading = Box::pin(bodies.buffer(body, BodyClass::Anonymous));
            assert!(futures::poll!(&mut reading).is_pending());
            waiting.push(reading);
        }
        let body = body(0, futures::stream::pending());
        assert!(bodies.buffer(body, BodyClass::Anonymous).await.is_err());
        drop(waiting);
        assert_eq!(bodies.anonymous.available_permits(), ANONYMOUS_BUDGET_BYTES);
    }
}
