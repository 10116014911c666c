//! The counters of one route on one worker.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use http::StatusCode;
use stead_routes::statistics::{LATENCY_BOUNDS_MS, RouteStatistics};

/// Aligned, so that workers do not share a cache line.
#[derive(Debug, Default)]
#[repr(align(64))]
pub(super) struct Counters {
    responses: [AtomicU64; 5],
    latency_buckets: [AtomicU64; LATENCY_BOUNDS_MS.len() + 1],
    latency_sum_us: AtomicU64,
    pub(super) received_bytes: AtomicU64,
    pub(super) sent_bytes: AtomicU64,
    pub(super) open: AtomicU64,
    pub(super) connections: AtomicU64,
}

impl Counters {
    pub(super) fn respond(&self, status: StatusCode, latency: Duration) {
        let class = usize::from(status.as_u16() / 100).clamp(1, 5);
        self.responses[class - 1].fetch_add(1, Relaxed);
        let micros = u64::try_from(latency.as_micros()).unwrap_or(u64::MAX);
        let exceeded = LATENCY_BOUNDS_MS.iter().take_while(|ms| micros > u64::from(**ms) * 1_000);
        self.latency_buckets[exceeded.count()].fetch_add(1, Relaxed);
        self.latency_sum_us.fetch_add(micros, Relaxed);
    }

    pub(super) fn read(&self) -> RouteStatistics {
        RouteStatistics {
            responses: self.responses.each_ref().map(|count| count.load(Relaxed)),
            latency_buckets: self.latency_buckets.iter().map(|count| count.load(Relaxed)).collect(),
            latency_sum_us: self.latency_sum_us.load(Relaxed),
            received_bytes: self.received_bytes.load(Relaxed),
            sent_bytes: self.sent_bytes.load(Relaxed),
            open: self.open.load(Relaxed),
            connections: self.connections.load(Relaxed),
        }
    }
}
