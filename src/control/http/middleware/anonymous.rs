//! Limits the long-lived requests of callers without a valid token: blocking queries, streams and
//! WebSocket upgrades. One HTTP/2 connection can carry many, and forwarded ones share the
//! connections between agents, so the connection limit does not bound them.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use axum::body::Body;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use stead_sys::clock;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::conn_limit::TrackedBody;
use crate::query::Query;
use crate::request::api_path;

/// Maximum number of such requests per agent.
const MAX_ANONYMOUS_WAITS: usize = 128;
/// Time for which a WebSocket counts. It must authenticate in its first message within this time.
const UPGRADE_CHARGE: Duration = Duration::from_secs(10);

/// Whether a request can stay open for long. `path` includes `/v1/`.
pub(crate) fn is_long_lived(path: &str, query: &Query, headers: &HeaderMap) -> bool {
    const STREAMS: [&str; 4] =
        ["event/stream", "agent/monitor", "client/fs/logs", "client/fs/stream"];
    let path = api_path(path);
    query.wait().is_ok_and(|(index, _)| index > 0)
        || headers.contains_key(header::UPGRADE)
        || path == "client/ingress/logs"
        || STREAMS.iter().any(|stream| path.starts_with(stream))
}

/// The slots of all unauthenticated callers.
#[derive(Debug)]
pub(crate) struct AnonymousWaits {
    slots: Arc<Semaphore>,
    /// Slots of upgraded connections, which outlive their response, with their expiry. Leaf lock.
    upgraded: Mutex<VecDeque<(Instant, OwnedSemaphorePermit)>>,
}

impl Default for AnonymousWaits {
    fn default() -> Self {
        Self { slots: Arc::new(Semaphore::new(MAX_ANONYMOUS_WAITS)), upgraded: Mutex::default() }
    }
}

impl AnonymousWaits {
    fn upgraded(&self) -> MutexGuard<'_, VecDeque<(Instant, OwnedSemaphorePermit)>> {
        self.upgraded.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes a slot, if one is free.
    pub(crate) fn acquire(&self) -> Option<OwnedSemaphorePermit> {
        let now = clock::monotonic();
        self.upgraded().retain(|(expiry, _)| *expiry > now);
        Arc::clone(&self.slots).try_acquire_owned().ok()
    }

    /// Holds `slot` until the response has been sent.
    pub(crate) fn hold(&self, slot: OwnedSemaphorePermit, response: Response) -> Response {
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            self.upgraded().push_back((clock::monotonic() + UPGRADE_CHARGE, slot));
            return response;
        }
        response.map(|body| Body::new(TrackedBody { body, _guard: slot }))
    }
}

/// Returns the response for a request that got no slot.
pub(crate) fn rejection() -> Response {
    let text =
        "too many blocking queries and streams without a token; pass a token, or retry later";
    (StatusCode::TOO_MANY_REQUESTS, text).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocking_queries_streams_and_upgrades_are_long_lived() {
        let is_long = |path, query| is_long_lived(path, &Query::parse(query), &HeaderMap::new());
        assert!(is_long("/v1/vars", "index=9") && is_long("/v1/event/stream", ""));
        assert!(!is_long("/v1/vars", "index=0") && !is_long("/v1/agent/health", ""));
        let upgrade = HeaderMap::from_iter([(header::UPGRADE, "websocket".parse().unwrap())]);
        assert!(is_long_lived("/v1/client/allocation/a/exec", &Query::default(), &upgrade));
    }

    #[test]
    fn slots_last_as_long_as_the_body_or_the_handshake() {
        let waits = AnonymousWaits::default();
        let hold =
            |status: StatusCode| waits.hold(waits.acquire().unwrap(), status.into_response());
        let streams: Vec<Response> =
            (1..MAX_ANONYMOUS_WAITS).map(|_| hold(StatusCode::OK)).collect();
        drop(hold(StatusCode::SWITCHING_PROTOCOLS));
        assert!(waits.acquire().is_none());
        drop(streams);
        assert_eq!(waits.slots.available_permits(), MAX_ANONYMOUS_WAITS - 1);
    }
}
