//! Converts the proxy's counters to the readings of `/v1/metrics`.
//!
//! Pure: no I/O, clock or randomness.

use stead_model::gauge::{Gauge, Labels, float};
use stead_proxy::Status;
use stead_routes::statistics::{LATENCY_BOUNDS_MS, RouteStatistics};

/// Returns nothing while no proxy runs.
pub(crate) fn gauges(status: &Status) -> Vec<Gauge> {
    if status.pid.is_none() {
        return Vec::new();
    }
    let (none, statistics) = (Labels::new(), &status.statistics);
    let mut gauges = vec![
        Gauge::new("stead.ingress.open_connections", &none, float(status.connections)),
        Gauge::new("stead.ingress.dropped_log_lines", &none, float(statistics.dropped_log_lines)),
    ];
    for (name, route) in &statistics.routes {
        gauges.extend(route_gauges(if name.is_empty() { "_none" } else { name }, route));
    }
    gauges
}

fn route_gauges(name: &str, route: &RouteStatistics) -> Vec<Gauge> {
    let labels = Labels::from([("route", name.to_owned())]);
    let gauge = |name, value: u64| Gauge::new(name, &labels, float(value));
    let with = |mut gauge: Gauge, label, value| {
        gauge.labels.insert(label, value);
        gauge
    };
    let mut gauges = vec![
        gauge("stead.ingress.open_requests", route.open),
        gauge("stead.ingress.received_bytes", route.received_bytes),
        gauge("stead.ingress.sent_bytes", route.sent_bytes),
    ];
    if route.connections > 0 {
        gauges.push(gauge("stead.ingress.tcp_connections", route.connections));
        return gauges;
    }
    for (class, count) in (1..).zip(route.responses) {
        gauges.push(with(gauge("stead.ingress.requests", count), "code", format!("{class}xx")));
    }
    let bounds = LATENCY_BOUNDS_MS.map(|ms| (f64::from(ms) / 1_000.0).to_string());
    let mut total = 0_u64;
    for (bound, count) in bounds.into_iter().chain(["+Inf".to_owned()]).zip(&route.latency_buckets)
    {
        total = total.saturating_add(*count);
        gauges.push(with(gauge("stead.ingress.latency_seconds_bucket", total), "le", bound));
    }
    gauges.push(gauge("stead.ingress.latency_seconds_count", total));
    let seconds = float(route.latency_sum_us) / 1e6;
    gauges.push(Gauge::new("stead.ingress.latency_seconds_sum", &labels, seconds));
    gauges
}
