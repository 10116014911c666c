//! ◇ Who is connected: how many at once, and for how long without asking for anything.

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

/// Connections of one listener; more wait in its queue …
const MOST: usize = 2048;
/// … and those that one machine elsewhere may have of them. Nomad: 100, which a proxy in front of it soon needs.
const MOST_OF_ONE: usize = 256;
/// So many are no crowd.
const FEW: usize = 2;

/// How long a connection is kept on which nothing is asked.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Patience {
    /// Until the first request has come, with the handshake of TLS.
    pub(crate) first: Duration,
    /// From the end of an answer until the next request has come.
    pub(crate) next: Duration,
}

impl Default for Patience {
    fn default() -> Self {
        // Clients in Go keep a connection for 90 seconds. It is better closed by them: a request may be on its way.
        Self { first: Duration::from_secs(10), next: Duration::from_mins(2) }
    }
}

/// Those who are connected to a listener.
#[derive(Debug, Clone)]
pub(crate) struct Guests {
    places: Arc<Semaphore>,
    /// How many connections each network has; none is not in it.
    of_each: Arc<Mutex<HashMap<IpAddr, usize>>>,
}

/// A place among them. Dropping it makes room for another.
#[derive(Debug)]
pub(crate) struct Guest {
    _place: OwnedSemaphorePermit,
    from: Option<(IpAddr, Guests)>,
}

impl Guests {
    pub(crate) fn new() -> Self {
        Self { places: Arc::new(Semaphore::new(MOST)), of_each: Arc::default() }
    }

    /// A place, once there is one.
    pub(crate) async fn place(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.places).acquire_owned().await.ok()
    }

    /// Whether the newest is answered by spare workers. A few are answered soonest where the log is; of a crowd a quarter stays there,
    /// since those workers also apply what all of them write.
    pub(crate) fn is_overflow(&self) -> bool {
        let count = MOST - self.places.available_permits();
        count > FEW && !count.is_multiple_of(4)
    }

    /// Takes whoever came from there; nothing when too many have.
    pub(crate) fn admit(&self, place: OwnedSemaphorePermit, from: Option<IpAddr>) -> Option<Guest> {
        // Programs of this machine could harm it in other ways.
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

/// What one machine has to choose from: of IPv6 that is a /64.
fn network(ip: IpAddr) -> IpAddr {
    match ip.to_canonical() {
        IpAddr::V6(v6) if !v6.is_loopback() => Ipv6Addr::from_bits(v6.to_bits() >> 64 << 64).into(),
        other => other,
    }
}

/// The requests of one connection that are being answered. Clones are the same. Locked for moments only.
#[derive(Debug, Clone, Default)]
pub(crate) struct Requests(Arc<Mutex<Count>>);

#[derive(Debug, Default)]
struct Count {
    /// Those that are being answered.
    answering: usize,
    /// When the last answer was sent.
    ended: Option<Instant>,
}

impl Requests {
    fn count(&self) -> MutexGuard<'_, Count> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Another one, until its answer is sent.
    pub(crate) fn begin(&self) -> Answering {
        self.count().answering += 1;
        Answering(self.clone())
    }

    /// Completes when nothing was asked for too long. It looks when that could be, and is not woken by requests: they are many.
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

/// A request that is being answered.
#[derive(Debug)]
pub(crate) struct Answering(Requests);

impl Drop for Answering {
    fn drop(&mut self) {
        let mut count = self.0.count();
        count.answering -= 1;
        count.ended = Some(Instant::now());
    }
}

/// An answer that is being sent.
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
