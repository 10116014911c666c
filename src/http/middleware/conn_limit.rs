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
const MOST: usize = 2048;
/// Maximum connections per remote address. Nomad's limit of 100 is too low behind a proxy.
const MOST_OF_ONE: usize = 256;
/// Up to this many connections all stay on the listener's runtime.
const FEW: usize = 2;

/// Timeouts after which an idle connection is closed.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Patience {
    /// Time until the first request arrives, including the TLS handshake.
    pub(crate) first: Duration,
    /// Time from the end of a response until the next request arrives.
    pub(crate) next: Duration,
}

impl Default for Patience {
    fn default() -> Self {
        // Go clients close idle connections after 90 seconds. Letting them close first avoids a
        // race with a new request.
        Self { first: Duration::from_secs(10), next: Duration::from_mins(2) }
    }
}

/// Limits the connections of one listener.
#[derive(Debug, Clone)]
pub(crate) struct Guests {
    places: Arc<Semaphore>,
    /// Connection count per remote address. Entries are removed at zero.
    of_each: Arc<Mutex<HashMap<IpAddr, usize>>>,
}

/// A connection slot, released on drop.
#[derive(Debug)]
pub(crate) struct Guest {
    _place: OwnedSemaphorePermit,
    from: Option<(IpAddr, Guests)>,
}

impl Guests {
    pub(crate) fn new() -> Self {
        Self { places: Arc::new(Semaphore::new(MOST)), of_each: Arc::default() }
    }

    /// Waits for a free slot.
    pub(crate) async fn place(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.places).acquire_owned().await.ok()
    }

    /// Returns whether the newest connection should move to the spare workers. With few
    /// connections, latency is lowest on the runtime that owns the Raft log. With many, only a
    /// quarter stays there, because that runtime also applies all their writes.
    pub(crate) fn is_overflow(&self) -> bool {
        let count = MOST - self.places.available_permits();
        count > FEW && !count.is_multiple_of(4)
    }

    /// Accepts a connection from `from`. Returns `None` if that address is at its limit.
    pub(crate) fn admit(&self, place: OwnedSemaphorePermit, from: Option<IpAddr>) -> Option<Guest> {
        // Loopback is exempt: local programs have other ways to exhaust the host.
        let from = from.map(network).filter(|ip| !ip.is_loopback());
        if let Some(ip) = from {
            let mut of_each = self.of_each.lock().unwrap_or_else(PoisonError::into_inner);
            let count = of_each.entry(ip).or_default();
            if *count >= MOST_OF_ONE {
                return None;
            }
            *count += 1;
        }
        Some(Guest { _place: place, from: from.map(|ip| (ip, self.clone())) })
    }
}

impl Drop for Guest {
    fn drop(&mut self) {
        let Some((ip, guests)) = &self.from else { return };
        let mut of_each = guests.of_each.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(count) = of_each.get_mut(ip) {
            *count -= 1;
            if *count == 0 {
                of_each.remove(ip);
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
pub(crate) struct Requests(Arc<Mutex<Count>>);

#[derive(Debug, Default)]
struct Count {
    answering: usize,
    /// Completion time of the last response.
    ended: Option<Instant>,
}

impl Requests {
    fn count(&self) -> MutexGuard<'_, Count> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Counts a request as in flight until the guard is dropped.
    pub(crate) fn begin(&self) -> Answering {
        self.count().answering += 1;
        Answering(self.clone())
    }

    /// Completes when the connection has been idle for too long. It sleeps until the earliest
    /// possible deadline, so requests do not wake it.
    pub(crate) fn cease(&self, patience: Patience) -> impl Future<Output = ()> + Send + use<> {
        let requests = self.clone();
        async move {
            let begun = Instant::now();
            let mut look = begun + patience.first.min(patience.next);
            loop {
                tokio::time::sleep_until(look).await;
                let (answering, ended) = {
                    let count = requests.count();
                    (count.answering, count.ended)
                };
                let now = Instant::now();
                let due = ended.map_or(begun + patience.first, |ended| ended + patience.next);
                look = match answering {
                    0 if due <= now => return,
                    0 => due.min(now + patience.next),
                    _ => now + patience.next,
                };
            }
        }
    }
}

/// Marks one request as in flight.
#[derive(Debug)]
pub(crate) struct Answering(Requests);

impl Drop for Answering {
    fn drop(&mut self) {
        let mut count = self.0.count();
        count.answering -= 1;
        count.ended = Some(Instant::now());
    }
}

/// A response body that keeps its request in flight until it has been sent.
#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) body: Body,
    pub(crate) _answering: Answering,
}

impl HttpBody for Answer {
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
    async fn one_machine_does_not_take_all_places() {
        let guests = Guests::new();
        let admit = async |ip: &str| {
            let place = guests.place().await.unwrap();
            guests.admit(place, Some(ip.parse().unwrap()))
        };
        let mut taken = Vec::new();
        for host in 0..MOST_OF_ONE {
            taken.push(admit(&format!("2001:db8::{host:x}")).await.unwrap());
            taken.push(admit("127.0.0.1").await.unwrap());
        }
        assert!(admit("2001:db8::ffff:1").await.is_none());
        taken.push(admit("127.0.0.1").await.unwrap());
        taken.push(admit("2001:db8:0:1::1").await.unwrap());
        taken.push(admit("192.0.2.1").await.unwrap());
        taken.push(admit("::ffff:192.0.2.1").await.unwrap());
        assert_eq!(guests.of_each.lock().unwrap()[&"192.0.2.1".parse::<IpAddr>().unwrap()], 2);
        drop(taken);
        assert!(guests.of_each.lock().unwrap().is_empty());
        assert_eq!(guests.places.available_permits(), MOST);
    }
}
