//! The counters of a proxy process. They start at zero in each process.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Upper bounds of the latency histogram in milliseconds. One more bucket has no bound.
pub const LATENCY_BOUNDS_MS: [u32; 12] =
    [1, 5, 10, 25, 50, 100, 250, 500, 1_000, 2_500, 5_000, 10_000];

/// The counters of all routes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Statistics {
    /// Counters by route name. Requests that match no route have the empty name.
    pub routes: BTreeMap<String, RouteStatistics>,
    /// Lines that the access log dropped, because the disk was full or too slow.
    pub dropped_log_lines: u64,
}

/// The counters of one route.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RouteStatistics {
    /// Responses by status class, from 1xx to 5xx.
    pub responses: [u64; 5],
    /// Responses by the time until their head, in the buckets of [`LATENCY_BOUNDS_MS`]. Not
    /// cumulative.
    pub latency_buckets: Vec<u64>,
    /// Sum of those times in microseconds.
    pub latency_sum_us: u64,
    /// Bytes from clients, without HTTP heads.
    pub received_bytes: u64,
    /// Bytes to clients, without HTTP heads.
    pub sent_bytes: u64,
    /// Requests in progress, and open WebSocket and TCP connections.
    pub open: u64,
    /// Connections of a TCP route.
    pub connections: u64,
}

impl Statistics {
    /// Adds the counters of another process.
    pub fn merge(&mut self, other: Self) {
        self.dropped_log_lines = self.dropped_log_lines.saturating_add(other.dropped_log_lines);
        for (name, route) in other.routes {
            self.routes.entry(name).or_default().add(&route);
        }
    }
}

impl RouteStatistics {
    /// Adds each counter of `other`.
    pub fn add(&mut self, other: &Self) {
        self.latency_buckets.resize(LATENCY_BOUNDS_MS.len() + 1, 0);
        let totals = [
            (&mut self.latency_sum_us, &other.latency_sum_us),
            (&mut self.received_bytes, &other.received_bytes),
            (&mut self.sent_bytes, &other.sent_bytes),
            (&mut self.open, &other.open),
            (&mut self.connections, &other.connections),
        ];
        let responses = self.responses.iter_mut().zip(&other.responses);
        let buckets = self.latency_buckets.iter_mut().zip(&other.latency_buckets);
        for (own, other) in responses.chain(buckets).chain(totals) {
            *own = own.saturating_add(*other);
        }
    }

    /// Returns the number of responses.
    pub fn requests(&self) -> u64 {
        self.responses.iter().sum()
    }

    /// Returns the number of responses with a 5xx status.
    pub fn server_errors(&self) -> u64 {
        self.responses[4]
    }
}
