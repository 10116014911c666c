//! Token buckets by source, in bounded memory.
//!
//! A bucket is one number: the time at which it is full again.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, Hash, RandomState};
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use http::header::RETRY_AFTER;
use http::{HeaderValue, StatusCode};
use stead_sys::clock;

use crate::body::{self, Response};
use crate::context::Context;
use crate::front::UNKNOWN;

/// At this number of buckets, the fuller half is deleted. They take 280 kB.
const MAX_BUCKETS: usize = 14_000;

#[derive(Debug)]
pub(super) struct Buckets {
    /// Time in which a bucket gains one token, in nanoseconds like the others.
    interval: u64,
    /// Time in which an empty bucket fills.
    capacity: u64,
    started: Instant,
    hasher: RandomState,
    /// The time since `started` at which each source's bucket is full. Leaf lock.
    full_at: Mutex<HashMap<u64, u64>>,
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

/// Returns the source of a client. For IPv6 this is the /64, which one host can control.
/// Unknown clients count as their proxy.
pub(super) fn network(context: &Context<'_>) -> IpAddr {
    let source = if context.client == UNKNOWN { context.peer.ip() } else { context.client };
    match source {
        IpAddr::V6(v6) => Ipv6Addr::from_bits(v6.to_bits() >> 64 << 64).into(),
        v4 @ IpAddr::V4(_) => v4,
    }
}

/// Returns the 429 for a client that must wait.
pub(super) fn too_many_requests(wait: Duration, context: &Context<'_>) -> Response {
    context.failure.set(Some("rate limit exceeded"));
    let mut response = body::status(StatusCode::TOO_MANY_REQUESTS);
    let seconds = nanos(wait).div_ceil(1_000_000_000);
    response.headers_mut().insert(RETRY_AFTER, HeaderValue::from(seconds));
    response
}

impl Buckets {
    pub(super) fn new(interval: Duration, burst: u64) -> Self {
        Self {
            interval: nanos(interval),
            capacity: nanos(interval).saturating_mul(burst),
            started: clock::monotonic(),
            hasher: RandomState::new(),
            full_at: Mutex::default(),
        }
    }

    /// Takes a token and returns the time until it exists, or fails with that time if it is longer
    /// than `max_wait`.
    pub(super) fn reserve(
        &self,
        source: impl Hash,
        max_wait: Duration,
        now: Instant,
    ) -> Result<Duration, Duration> {
        let (key, now) = (self.hasher.hash_one(source), nanos(now - self.started));
        let mut buckets = self.full_at.lock().unwrap_or_else(PoisonError::into_inner);
        let full_at =
            buckets.get(&key).map_or(now, |at| now.max(*at)).saturating_add(self.interval);
        let wait = Duration::from_nanos((full_at - now).saturating_sub(self.capacity));
        if wait > max_wait {
            return Err(wait);
        }
        if buckets.len() >= MAX_BUCKETS {
            let mut times: Vec<u64> = buckets.values().copied().collect();
            let median = *times.select_nth_unstable(MAX_BUCKETS / 2).1;
            buckets.retain(|_, at| *at > median.max(now));
        }
        buckets.insert(key, full_at);
        Ok(wait)
    }

    /// Takes a token of the client, or fails with the time until one exists.
    pub(super) fn take(&self, context: &Context<'_>) -> Result<(), Duration> {
        self.reserve(network(context), Duration::ZERO, clock::monotonic()).map(drop)
    }

    /// Returns a token that [`Self::take`] took.
    pub(super) fn refund(&self, context: &Context<'_>) {
        let key = self.hasher.hash_one(network(context));
        let mut buckets = self.full_at.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(full_at) = buckets.get_mut(&key) {
            *full_at = full_at.saturating_sub(self.interval);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    #[test]
    fn many_sources_neither_grow_the_table_nor_free_a_limited_one() {
        let buckets = Buckets::new(Duration::from_secs(1), 3);
        let take = |source: usize| buckets.reserve(source, Duration::ZERO, buckets.started);
        assert_eq!([0; 4].map(take).map(|it| it.is_ok()), [true, true, true, false]);
        assert!((1..MAX_BUCKETS * 2).all(|source| take(source).is_ok()));
        assert!(buckets.full_at.lock().unwrap().len() <= MAX_BUCKETS);
        assert_eq!(take(0), Err(Duration::from_secs(1)));
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn a_source_gets_at_most_the_burst_and_the_rate(
            burst in 1..10u64,
            gaps in prop::collection::vec(0..30u64, 1..100),
        ) {
            let buckets = Buckets::new(Duration::from_millis(20), burst);
            let (mut elapsed, mut passed) = (0, 0);
            for gap in gaps {
                elapsed += gap;
                let now = buckets.started + Duration::from_millis(elapsed);
                let is_passed = buckets.reserve(0, Duration::ZERO, now).is_ok();
                passed += u64::from(is_passed);
                prop_assert!(is_passed || gap < 20);
                prop_assert!(passed <= burst + elapsed / 20);
            }
        }
    }
}
