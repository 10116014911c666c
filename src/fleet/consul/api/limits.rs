//! Bounds the requests and the memory that callers without a token can hold.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::http::StatusCode;
use futures::StreamExt as _;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::reply::Failure;

/// Maximum number of requests in progress. On a client, each takes one of the 1024 RPC streams.
const MAX_REQUESTS: usize = 768;
const MAX_REQUESTS_PER_IP: usize = 256;
/// Maximum size of a JSON request body.
const MAX_BODY_BYTES: usize = 64 << 10;
/// Maximum number of JSON request bodies that are being received.
const MAX_BODIES: usize = 64;
const BODY_TIMEOUT: Duration = Duration::from_secs(10);
/// Responses above this size count towards [`MAX_UNSENT_BYTES`].
const LARGE_RESPONSE_BYTES: usize = 16 << 10;
/// Maximum total size of the large responses that their peers have not received yet.
const MAX_UNSENT_BYTES: usize = 64 << 20;

/// The holder of a share of the requests.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum Caller {
    Address(IpAddr),
    Alloc(stead_model::AllocId),
}

#[derive(Debug)]
pub(super) struct Limits {
    /// Requests in progress by peer. Never held across an await.
    requests: Mutex<HashMap<Caller, usize>>,
    bodies: Semaphore,
    unsent: Arc<Semaphore>,
}

/// A request in progress.
pub(super) struct Slot<'a> {
    limits: &'a Limits,
    peer: Caller,
}

/// A response body that returns its share of the budget once it is sent.
struct Unsent {
    bytes: Vec<u8>,
    _permit: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for Unsent {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            requests: Mutex::default(),
            bodies: Semaphore::new(MAX_BODIES),
            unsent: Arc::new(Semaphore::new(MAX_UNSENT_BYTES)),
        }
    }
}

impl Limits {
    fn requests(&self) -> MutexGuard<'_, HashMap<Caller, usize>> {
        self.requests.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn admit(&self, peer: Caller) -> Result<Slot<'_>, Failure> {
        let mut requests = self.requests();
        let own = requests.get(&peer).copied().unwrap_or_default();
        if own >= MAX_REQUESTS_PER_IP || requests.values().sum::<usize>() >= MAX_REQUESTS {
            return Err(busy("requests are in progress"));
        }
        requests.insert(peer.clone(), own + 1);
        Ok(Slot { limits: self, peer })
    }

    /// Buffers a JSON request body.
    pub(super) async fn receive(&self, body: Body) -> Result<Bytes, Failure> {
        let _permit = self.bodies.try_acquire().map_err(|_| busy("uploads are in progress"))?;
        let bytes = tokio::time::timeout(BODY_TIMEOUT, axum::body::to_bytes(body, MAX_BODY_BYTES));
        let timed_out = |_| Failure::new(StatusCode::REQUEST_TIMEOUT, "request body timed out");
        bytes.await.map_err(timed_out)?.map_err(|_| {
            let text = format!("request body is incomplete or exceeds {MAX_BODY_BYTES} bytes");
            Failure::new(StatusCode::PAYLOAD_TOO_LARGE, text)
        })
    }

    /// Reads and drops a refused body. Unread data would reset the connection, and the peer could
    /// lose the response.
    pub(super) async fn discard(&self, body: Body) {
        let Ok(_permit) = self.bodies.try_acquire() else { return };
        let mut chunks = body.into_data_stream();
        let drained = async { while let Some(Ok(_)) = chunks.next().await {} };
        tokio::time::timeout(BODY_TIMEOUT, drained).await.unwrap_or_default();
    }

    /// Turns `bytes` into a response body, within the budget.
    pub(super) fn body(&self, bytes: Vec<u8>) -> Result<Body, Failure> {
        if bytes.len() <= LARGE_RESPONSE_BYTES {
            return Ok(bytes.into());
        }
        let size = u32::try_from(bytes.len()).unwrap_or(u32::MAX);
        let permit = Arc::clone(&self.unsent).try_acquire_many_owned(size);
        let permit = permit.map_err(|_| busy("large responses are being sent"))?;
        Ok(Bytes::from_owner(Unsent { bytes, _permit: permit }).into())
    }
}

impl Drop for Slot<'_> {
    fn drop(&mut self) {
        let mut requests = self.limits.requests();
        if let Some(count) = requests.remove(&self.peer).filter(|count| *count > 1) {
            requests.insert(self.peer.clone(), count - 1);
        }
    }
}

fn busy(what: &str) -> Failure {
    Failure::new(StatusCode::TOO_MANY_REQUESTS, format!("too many {what}; hint: retry later"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_peer_cannot_take_all_slots() {
        let (limits, peer) =
            (Limits::default(), |last: u8| Caller::Address([10, 0, 0, last].into()));
        let slots: Vec<_> = std::iter::from_fn(|| limits.admit(peer(1)).ok()).collect();
        assert_eq!(slots.len(), MAX_REQUESTS_PER_IP);
        assert!(limits.admit(peer(2)).is_ok());
        drop(slots);
        assert!(limits.requests().is_empty());
    }

    #[test]
    fn unsent_responses_share_a_budget() {
        let limits = Limits::default();
        let first = limits.body(vec![0; MAX_UNSENT_BYTES]).unwrap();
        assert!(limits.body(vec![0; LARGE_RESPONSE_BYTES + 1]).is_err());
        assert!(limits.body(vec![0; LARGE_RESPONSE_BYTES]).is_ok());
        drop(first);
        assert!(limits.body(vec![0; LARGE_RESPONSE_BYTES + 1]).is_ok());
    }
}
