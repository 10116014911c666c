//! Connection limits and idle timeouts of the API listeners.
//!
//! A caller's token is unknown when its connection is accepted. A full listener therefore evicts
//! the oldest connection that has shown no valid token, so such callers cannot lock out others.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap};
use std::net::{IpAddr, Ipv6Addr};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody};
use hyper::body::{Frame, SizeHint};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

/// Maximum connections per listener. Further connections wait in the accept queue.
const MAX_CONNS: usize = 2048;
/// Maximum connections per remote address. Nomad's limit of 100 is too low behind a proxy.
const MAX_CONNS_PER_IP: usize = 256;
/// One in this many connections of a limit may be unauthenticated without being evicted, which
/// gives a new connection the time to authenticate.
const SPARED_SHARE: usize = 8;
/// Interval at which a full listener checks again for a connection to evict.
const EVICTION_RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Up to this many connections all stay on the listener's runtime.
const MAX_CONNS_WITHOUT_OVERFLOW: usize = 2;

/// Timeouts after which an idle connection is closed.
#[derive(Debug, Clone, Copy)]
pub(crate) struct IdleTimeouts {
    /// Time until the first request arrives, including the TLS handshake.
    pub(crate) first_request: Duration,
    /// Time from the end of a response until the next request arrives.
    pub(crate) keep_alive: Duration,
}

impl Default for IdleTimeouts {
    fn default() -> Self {
        // Go clients close idle connections after 90 seconds. Letting them close first avoids a
        // race with a new request.
        Self { first_request: Duration::from_secs(10), keep_alive: Duration::from_mins(2) }
    }
}

/// Limits the connections of one listener.
#[derive(Debug, Clone)]
pub(crate) struct ConnLimiter {
    slots: Arc<Semaphore>,
    /// Leaf lock.
    table: Arc<Mutex<ConnTable>>,
}

/// The open connections that have not been evicted.
#[derive(Debug, Default)]
struct ConnTable {
    next_id: u64,
    /// Connections by ID, so oldest first. The address is `None` for local callers.
    open: BTreeMap<u64, (Option<IpAddr>, Conn)>,
    /// Connection count per remote address. Entries are removed at zero.
    per_ip: HashMap<IpAddr, usize>,
}

/// State of a connection that its requests and the limiter share. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct Conn(Arc<ConnState>);

#[derive(Debug, Default)]
struct ConnState {
    is_authenticated: AtomicBool,
    evicted: Notify,
}

impl Conn {
    /// Records whether the caller has a valid token, which protects the connection from eviction.
    pub(crate) fn set_authenticated(&self, is_authenticated: bool) {
        self.0.is_authenticated.store(is_authenticated, Ordering::Relaxed);
    }

    /// Completes when the connection must be closed. Supports a single waiter.
    pub(crate) async fn evicted(&self) {
        self.0.evicted.notified().await;
    }
}

/// A connection slot, released on drop.
#[derive(Debug)]
pub(crate) struct ConnPermit {
    _slot: OwnedSemaphorePermit,
    id: u64,
    limiter: ConnLimiter,
    pub(crate) conn: Conn,
}

impl ConnTable {
    fn remove(&mut self, id: u64) -> Option<Conn> {
        let (from, conn) = self.open.remove(&id)?;
        if let Some(Entry::Occupied(mut count)) = from.map(|ip| self.per_ip.entry(ip)) {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
        Some(conn)
    }

    /// Evicts the oldest unauthenticated connection, of the address `only` if that is set, provided
    /// that more than `spared` exist. Returns whether one was evicted.
    fn evict(&mut self, only: Option<IpAddr>, spared: usize) -> bool {
        let mut candidates = self.open.iter().filter(|(_, (from, conn))| {
            !conn.0.is_authenticated.load(Ordering::Relaxed) && (only.is_none() || *from == only)
        });
        let oldest = candidates.next().map(|(id, _)| *id);
        let oldest = oldest.filter(|_| candidates.take(spared).count() == spared);
        let evicted = oldest.and_then(|id| self.remove(id));
        evicted.inspect(|conn| conn.0.evicted.notify_one()).is_some()
    }
}

impl ConnLimiter {
    pub(crate) fn new() -> Self {
        Self { slots: Arc::new(Semaphore::new(MAX_CONNS)), table: Arc::default() }
    }

    fn table(&self) -> MutexGuard<'_, ConnTable> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits for a free slot. If there is none, evicts an unauthenticated connection.
    pub(crate) async fn slot(&self) -> Option<OwnedSemaphorePermit> {
        loop {
            if let Ok(slot) = Arc::clone(&self.slots).try_acquire_owned() {
                return Some(slot);
            }
            self.evict();
            let slot = Arc::clone(&self.slots).acquire_owned();
            if let Ok(slot) = tokio::time::timeout(EVICTION_RETRY_INTERVAL, slot).await {
                return slot.ok();
            }
        }
    }

    /// Evicts the oldest unauthenticated connection if there are many. Returns whether it did.
    pub(crate) fn evict(&self) -> bool {
        self.table().evict(None, MAX_CONNS / SPARED_SHARE)
    }

    /// Returns whether the newest connection should move to the spare workers. With few
    /// connections, latency is lowest on the runtime that owns the Raft log. With many, only a
    /// quarter stays there, because that runtime also applies all their writes.
    pub(crate) fn is_overflow(&self) -> bool {
        let count = MAX_CONNS - self.slots.available_permits();
        count > MAX_CONNS_WITHOUT_OVERFLOW && !count.is_multiple_of(4)
    }

    /// Accepts a connection from `from`. Returns `None` if that address is at its limit and none of
    /// its connections can be evicted.
    pub(crate) fn admit(
        &self,
        slot: OwnedSemaphorePermit,
        from: Option<IpAddr>,
    ) -> Option<ConnPermit> {
        // Loopback is exempt, because all local programs share that address.
        let from = from.map(network).filter(|ip| !ip.is_loopback());
        let mut table = self.table();
        if let Some(ip) = from {
            let is_full = table.per_ip.get(&ip).is_some_and(|count| *count >= MAX_CONNS_PER_IP);
            if is_full && !table.evict(from, MAX_CONNS_PER_IP / SPARED_SHARE) {
                return None;
            }
            *table.per_ip.entry(ip).or_default() += 1;
        }
        let (id, conn) = (table.next_id, Conn::default());
        table.next_id += 1;
        table.open.insert(id, (from, conn.clone()));
        Some(ConnPermit { _slot: slot, id, limiter: self.clone(), conn })
    }
}

impl Drop for ConnPermit {
    fn drop(&mut self) {
        self.limiter.table().remove(self.id);
    }
}

/// Returns the key for the per-address limit. For IPv6 this is the /64, which one host can control.
fn network(ip: IpAddr) -> IpAddr {
    match ip.to_canonical() {
        IpAddr::V6(v6) if !v6.is_loopback() => Ipv6Addr::from_bits(v6.to_bits() >> 64 << 64).into(),
        other => other,
    }
}

/// Tracks the in-flight requests of one connection. Clones share state. The lock is never held
/// across an await.
#[derive(Debug, Clone, Default)]
pub(crate) struct InFlight(Arc<Mutex<Count>>);

#[derive(Debug, Default)]
struct Count {
    in_flight: usize,
    /// Completion time of the last response.
    last_response: Option<Instant>,
}

impl InFlight {
    fn count(&self) -> MutexGuard<'_, Count> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Counts a request as in flight until the guard is dropped.
    pub(crate) fn begin(&self) -> InFlightGuard {
        self.count().in_flight += 1;
        InFlightGuard(self.clone())
    }

    /// Completes when the connection has been idle for too long. It sleeps until the earliest
    /// possible deadline, so requests do not wake it.
    pub(crate) fn idle_timeout(
        &self,
        timeouts: IdleTimeouts,
    ) -> impl Future<Output = ()> + Send + use<> {
        let requests = self.clone();
        async move {
            let started = Instant::now();
            let mut next_check = started + timeouts.first_request.min(timeouts.keep_alive);
            loop {
                tokio::time::sleep_until(next_check).await;
                let (in_flight, last_response) = {
                    let count = requests.count();
                    (count.in_flight, count.last_response)
                };
                let now = Instant::now();
                let due = last_response.map_or(started + timeouts.first_request, |last_response| {
                    last_response + timeouts.keep_alive
                });
                next_check = match in_flight {
                    0 if due <= now => return,
                    0 => due.min(now + timeouts.keep_alive),
                    _ => now + timeouts.keep_alive,
                };
            }
        }
    }
}

/// Marks one request as in flight.
#[derive(Debug)]
pub(crate) struct InFlightGuard(InFlight);

impl Drop for InFlightGuard {
    fn drop(&mut self) {
        let mut count = self.0.count();
        count.in_flight -= 1;
        count.last_response = Some(Instant::now());
    }
}

/// A response body that holds a guard until it has been sent.
#[derive(Debug)]
pub(crate) struct TrackedBody<G> {
    pub(crate) body: Body,
    pub(crate) _guard: G,
}

impl<G: Unpin> HttpBody for TrackedBody<G> {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn a_full_listener_or_address_evicts_its_oldest_unauthenticated_connection() {
        for (from, limit) in [("127.0.0.1", MAX_CONNS), ("192.0.2.1", MAX_CONNS_PER_IP)] {
            let (limiter, from) = (ConnLimiter::new(), Some(from.parse().unwrap()));
            let mut open = Vec::new();
            for _ in 0..limit {
                open.push(limiter.admit(limiter.slot().await.unwrap(), from).unwrap());
            }
            open[0].conn.set_authenticated(true);
            let oldest = open.remove(1);
            let close = async move {
                oldest.conn.evicted().await;
                drop(oldest);
            };
            let admit = async { limiter.admit(limiter.slot().await.unwrap(), from) };
            let ((), newest) = futures::join!(close, admit);
            assert!(newest.is_some());
            assert!(open.iter().all(|permit| permit.conn.evicted().now_or_never().is_none()));
        }
    }

    #[tokio::test]
    async fn limits_connections_per_address() {
        let limiter = ConnLimiter::new();
        let admit = async |ip: &str| {
            let slot = limiter.slot().await.unwrap();
            let permit = limiter.admit(slot, Some(ip.parse().unwrap()));
            permit.inspect(|permit| permit.conn.set_authenticated(true))
        };
        let mut taken = Vec::new();
        for host in 0..MAX_CONNS_PER_IP {
            taken.push(admit(&format!("2001:db8::{host:x}")).await.unwrap());
            taken.push(admit("127.0.0.1").await.unwrap());
        }
        assert!(admit("2001:db8::ffff:1").await.is_none());
        taken.push(admit("127.0.0.1").await.unwrap());
        taken.push(admit("2001:db8:0:1::1").await.unwrap());
        taken.push(admit("192.0.2.1").await.unwrap());
        taken.push(admit("::ffff:192.0.2.1").await.unwrap());
        assert_eq!(limiter.table().per_ip[&"192.0.2.1".parse::<IpAddr>().unwrap()], 2);
        drop(taken);
        assert!(limiter.table().per_ip.is_empty() && limiter.table().open.is_empty());
        assert_eq!(limiter.slots.available_permits(), MAX_CONNS);
    }
}
