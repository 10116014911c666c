//! Pool of connections to other servers. Implements the Raft transport.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt as _};
use stead_raft::{RpcKind, Transport, TransportError};
use stead_sys::clock;
use stead_sys::error::ErrorKind;
use stead_sys::tasks::TaskSet;
use tokio::sync::watch;

use super::callback::Callbacks;
use super::connection::{RpcConnection, with_timeout};
use crate::pki::tls::Tls;
use crate::{RpcError, full_body, lock};

/// Result of a dial, or `None` while it is in progress.
type DialResult = watch::Receiver<Option<Result<RpcConnection, RpcError>>>;

/// Connections to other servers, by address. Cheap to clone; clones share state.
#[derive(Debug, Clone)]
pub struct PeerPool {
    tls: Tls,
    tasks: TaskSet,
    /// Never held across an await.
    connections: Arc<Mutex<HashMap<String, DialResult>>>,
    /// Last self-reported address of each server, by ID. Never held across an await.
    reported_address: Arc<Mutex<HashMap<u64, String>>>,
    /// Stall state of each address. Never held across an await.
    stalls: Arc<Mutex<HashMap<String, StallDetector>>>,
    /// Used when a dial fails.
    pub(crate) callbacks: Callbacks,
}

/// Time that a dial has before a callback connection is tried too.
const CALLBACK_DELAY: Duration = Duration::from_secs(1);

/// Time without a Raft response after which the connections to a server count as dead.
const STALL_TIMEOUT: Duration = Duration::from_secs(1);

/// Detects dead connections to a server. TCP backs off exponentially during a partition and stays
/// slow after it heals, so dialing again is faster.
#[derive(Debug, Clone, Copy, Default)]
struct StallDetector {
    /// Start of the first unanswered call. Reset by any response.
    since: Option<Instant>,
    /// Connections established up to this time are discarded.
    stalled_at: Option<Instant>,
}

impl StallDetector {
    /// Records an unanswered call, given when it started and when its connection was established.
    fn record_timeout(&mut self, started: Instant, established: Instant, now: Instant) {
        let since = (*self.since.get_or_insert(started)).max(established);
        if now.saturating_duration_since(since) >= STALL_TIMEOUT {
            self.stalled_at = self.stalled_at.max(Some(since));
        }
    }

    fn is_stalled(&self, established: Instant) -> bool {
        self.stalled_at.is_some_and(|stalled_at| established <= stalled_at)
    }
}

impl PeerPool {
    pub fn new(tls: Tls, tasks: TaskSet) -> Self {
        Self {
            tls,
            tasks,
            connections: Arc::default(),
            reported_address: Arc::default(),
            stalls: Arc::default(),
            callbacks: Callbacks::default(),
        }
    }

    /// Returns a pool with separate connections, so that Raft traffic does not queue behind API
    /// responses.
    #[must_use]
    pub fn with_separate_connections(&self) -> Self {
        Self { connections: Arc::default(), ..self.clone() }
    }

    /// Returns a pool without callback connections, whose calls prove that an address is reachable.
    pub(crate) fn direct(&self) -> Self {
        Self { callbacks: Callbacks::default(), ..self.with_separate_connections() }
    }

    /// Records a server's self-reported address.
    pub(crate) fn record_address(&self, id: u64, address: &str) {
        let mut reported_address = lock(&self.reported_address);
        reported_address.insert(id, address.to_owned());
    }

    /// Drops an unreachable self-reported address. The one in the Raft membership may be newer.
    fn forget_address(&self, id: u64, address: &str) {
        let mut reported_address = lock(&self.reported_address);
        if reported_address.get(&id).is_some_and(|known| known == address) {
            reported_address.remove(&id);
        }
    }

    fn reported_address(&self, id: u64) -> Option<String> {
        lock(&self.reported_address).get(&id).cloned()
    }

    /// Returns a connection to the server at `address`.
    pub(crate) async fn conn(&self, address: &str) -> Result<RpcConnection, RpcError> {
        let mut dial = self.dial(address);
        let done = dial.wait_for(Option::is_some).await;
        let conn = done.ok().and_then(|conn| conn.clone());
        conn.unwrap_or_else(|| Err(RpcError::unavailable("this agent is shutting down")))
    }

    /// Records whether a Raft call received a response.
    fn record_response(
        &self,
        address: &str,
        started: Instant,
        conn: &RpcConnection,
        responded: bool,
    ) {
        let mut stalls = lock(&self.stalls);
        if responded {
            if let Some(stall) = stalls.get_mut(address) {
                stall.since = None;
            }
        } else {
            let stall = stalls.entry(address.to_owned()).or_default();
            stall.record_timeout(started, conn.established(), clock::monotonic());
        }
    }

    fn is_stalled(&self, address: &str, conn: &RpcConnection) -> bool {
        let stalls = lock(&self.stalls);
        stalls.get(address).is_some_and(|stall| stall.is_stalled(conn.established()))
    }

    /// Returns the existing connection or the dial in progress. The dial runs in its own task: a
    /// call may time out long before a distant server connects, and cancelling the dial with it
    /// would starve all calls.
    fn dial(&self, address: &str) -> DialResult {
        let mut connections = lock(&self.connections);
        if let Some(dial) = connections.get(address) {
            let is_dead = match &*dial.borrow() {
                None => dial.has_changed().is_err(),
                Some(Ok(conn)) => conn.is_closed() || self.is_stalled(address, conn),
                Some(Err(_)) => true,
            };
            if !is_dead {
                return dial.clone();
            }
        }
        let (result_tx, dial) = watch::channel(None);
        connections.insert(address.to_owned(), dial.clone());
        let (peers, address, stop) = (self.clone(), address.to_owned(), self.tasks.stop_token());
        self.tasks.spawn("dial", async move {
            tokio::select! {
                biased;
                () = stop.cancelled() => {}
                // Cancelled only on shutdown.
                conn = peers.connect(&address) => {
                    result_tx.send_replace(Some(conn));
                }
            }
        });
        dial
    }

    /// Dials `address`, or falls back on the connection that the server there has opened.
    async fn connect(&self, address: &str) -> Result<RpcConnection, RpcError> {
        let dialed = async {
            match Box::pin(RpcConnection::dial(address, &self.tls, &self.tasks)).await {
                Err(error) if error.kind == ErrorKind::Unavailable => {
                    self.callbacks.responsive(address).await.ok_or(error)
                }
                result => result,
            }
        };
        let callback = async {
            tokio::time::sleep(CALLBACK_DELAY).await;
            self.callbacks.responsive(address).await
        };
        // Cancel-safe: neither branch changes any state.
        tokio::select! {
            biased;
            result = dialed => result,
            Some(conn) = callback => Ok(conn),
        }
    }
}

impl Transport for PeerPool {
    fn call(
        &self,
        target: u64,
        address: &str,
        kind: RpcKind,
        body: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        let address = self.reported_address(target).unwrap_or_else(|| address.to_owned());
        let peers = self.clone();
        async move {
            let path = format!("/raft/{}", kind.as_str());
            let started = clock::monotonic();
            let conn =
                with_timeout(&format!("server at {address}"), timeout, peers.conn(&address)).await;
            let result = match conn.flatten() {
                Ok(conn) => {
                    let remaining = timeout.saturating_sub(started.elapsed());
                    let result = conn.send(&path, full_body(body), remaining).await;
                    let responded =
                        !matches!(&result, Err(error) if error.kind == ErrorKind::Unavailable);
                    peers.record_response(&address, started, &conn, responded);
                    result
                }
                Err(error) => Err(error),
            };
            let reason = match result {
                Ok(response) => return Ok(response),
                Err(RpcError { kind: ErrorKind::Unavailable, reason }) => reason,
                Err(RpcError { reason, .. }) => {
                    return Err(TransportError::Refused { target, address, reason });
                }
            };
            peers.forget_address(target, &address);
            Err(TransportError::Unreachable { target, address, reason })
        }
        .boxed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_stall_after_a_second_without_responses() {
        let begin = clock::monotonic();
        let at = |ms| begin + Duration::from_millis(ms);
        let mut stall = StallDetector::default();
        for late in [100, 200, 900] {
            stall.record_timeout(at(late), at(0), at(late + 100));
            assert!(!stall.is_stalled(at(0)), "{late}");
        }
        stall.record_timeout(at(1000), at(0), at(1100));
        assert!(stall.is_stalled(at(0)) && !stall.is_stalled(at(1101)));
        // The next connection gets the full timeout, regardless of calls on the old one.
        stall.record_timeout(at(1200), at(1101), at(1300));
        stall.record_timeout(at(50), at(0), at(2000));
        assert!(!stall.is_stalled(at(1101)));
        stall.since = None;
        stall.record_timeout(at(9000), at(1101), at(9100));
        assert!(!stall.is_stalled(at(1101)), "an idle or responsive connection is not stalled");
    }
}
