//! The middleware `rateLimit`. Each node counts on its own.

use std::time::Duration;

use stead_routes::middleware::{self as config, RateSource};
use stead_sys::clock;

use super::Flow;
use super::buckets::{Buckets, network, too_many_requests};
use crate::body::Request;
use crate::context::Context;

#[derive(Debug)]
pub(super) struct RateLimit {
    buckets: Buckets,
    source: RateSource,
    /// A request that is early by at most this is delayed, not refused.
    max_delay: Duration,
}

impl RateLimit {
    pub(super) fn new(config: &config::RateLimit) -> Self {
        let period_nanos = config.period_ms.saturating_mul(1_000_000);
        let interval = Duration::from_nanos(period_nanos / config.average.max(1));
        Self {
            buckets: Buckets::new(interval, config.burst.max(1)),
            source: config.source.clone(),
            max_delay: interval.min(Duration::from_secs(1)) / 2,
        }
    }

    pub(super) async fn run(&self, request: &Request, context: &Context<'_>) -> Flow<'static> {
        let (buckets, max, now) = (&self.buckets, self.max_delay, clock::monotonic());
        let reserved = match &self.source {
            RateSource::Client => buckets.reserve(network(context), max, now),
            RateSource::Host => buckets.reserve(context.host, max, now),
            RateSource::Header(name) => buckets.reserve(request.headers().get(name), max, now),
        };
        match reserved {
            Err(wait) => return Flow::Respond(too_many_requests(wait, context)),
            Ok(delay) if delay.is_zero() => {}
            Ok(delay) => tokio::time::sleep(delay).await,
        }
        Flow::Next
    }
}
