//! Connection limits and idle timeouts of the API listeners.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody};
use hyper::body::{Frame, SizeHint};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

/// Maximum connections per listener. Further connections wait in the accept queue.
const MAX_CONNS: usize = 2048;
/// Maximum connections per remote address. Nomad's limit of 100 is too low behind a proxy.
const MAX_CONNS_PER_IP: usize = 256;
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
    /// Connection count per remote address. Entries are removed at zero.
    per_ip: Arc<Mutex<HashMap<IpAddr, usize>>>,
}

/// A connection slot, released on drop.
#[derive(Debug)]
pub(crate) struct ConnPermit {
    _slot: OwnedSemaphorePermit,
    from: Option<(IpAddr, ConnLimiter)>,
}

impl ConnLimiter {
    pub(crate) fn new() -> Self {
        Self { slots: Arc::new(Semaphore::new(MAX_CONNS)), per_ip: Arc::default() }
    }

    /// Waits for a free slot.
    pub(crate) async fn slot(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.slots).acquire_owned().await.ok()
    }

    /// Returns whether the newest connection should move to the spare workers. With few
    /// connections, latency is lowest on the runtime that owns the Raft log. With many, only a
    /// quarter stays there, because that runtime also applies all their writes.
    pub(crate) fn is_overflow(&self) -> bool {
        let count = MAX_CONNS - self.slots.available_permits();
        count > MAX_CONNS_WITHOUT_OVERFLOW && !count.is_multiple_of(4)
    }

    /// Accepts a connection from `from`. Returns `None` if that address is at its limit.
    pub(crate) fn admit(
        &self,
        slot: OwnedSemaphorePermit,
        from: Option<IpAddr>,
    ) -> Option<ConnPermit> {
        // Loopback is exempt: local programs have other ways to exhaust the host.
        let from = from.map(network).filter(|ip| !ip.is_loopback());
        if let Some(ip) = from {
            let mut per_ip = self.per_ip.lock().unwrap_or_else(PoisonError::into_inner);
            let count = per_ip.entry(ip).or_default();
            if *count >= MAX_CONNS_PER_IP {
                return None;
            }
            *count += 1;
        }
        Some(ConnPermit { _slot: slot, from: from.map(|ip| (ip, self.clone())) })
    }
}

impl Drop for ConnPermit {
    fn drop(&mut self) {
        let Some((ip, limiter)) = &self.from else { return };
        let mut per_ip = limiter.per_ip.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(count) = per_ip.get_mut(ip) {
            *count -= 1;
            if *count == 0 {
                per_ip.remove(ip);
            }
        }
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

/// A response body that keeps its request in flight until it has been sent.
#[derive(Debug)]
pub(crate) struct TrackedBody {
    pub(crate) body: Body,
    pub(crate) _guard: InFlightGuard,
}

impl HttpBody for TrackedBody {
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
    use super::*;

    #[tokio::test]
    async fn limits_connections_per_address() {
        let limiter = ConnLimiter::new();
        let admit = async |ip: &str| {
            let slot = limiter.slot().await.unwrap();
            limiter.admit(slot, Some(ip.parse().unwrap()))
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
        assert_eq!(limiter.per_ip.lock().unwrap()[&"192.0.2.1".parse::<IpAddr>().unwrap()], 2);
        drop(taken);
        assert!(limiter.per_ip.lock().unwrap().is_empty());
        assert_eq!(limiter.slots.available_permits(), MAX_CONNS);
    }
}
