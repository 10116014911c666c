//! Encodes metrics as Nomad's JSON or in the Prometheus text format.
//!
//! See <https://prometheus.io/docs/instrumenting/exposition_formats/>.
//!
//! Pure: no I/O, clock or randomness.

use std::fmt::Write as _;

use serde_json::{Value, json};
use stead_model::Timestamp;
use stead_model::gauge::{Gauge, Labels, float};
use stead_sys::metrics::{INTERVAL_SECS, Kind, PERCENTILES, Series};

/// Readings that only increase during the life of the agent or task.
const COUNTERS: [&str; 14] = [
    "nomad.client.allocs.complete",
    "nomad.client.allocs.cpu.throttled_periods",
    "nomad.client.allocs.cpu.throttled_time",
    "nomad.client.allocs.failed",
    "nomad.client.allocs.oom_killed",
    "nomad.client.allocs.restart",
    "nomad.client.allocs.running",
    "nomad.raft.apply",
    "process.cpu_seconds_total",
    "stead.ingress.dropped_log_lines",
    "stead.ingress.received_bytes",
    "stead.ingress.requests",
    "stead.ingress.sent_bytes",
    "stead.ingress.tcp_connections",
];
/// The readings with this name and the suffixes `_bucket`, `_count` and `_sum` form a histogram.
const HISTOGRAM: &str = "stead.ingress.latency_seconds";

/// Encodes Nomad's JSON summary. As in Nomad, counters and samples cover the last complete interval
/// and are absent if it had no values. Readings of totals have no intervals, and are listed as gauges.
pub(super) fn json(gauges: &[Gauge], series: &[(Series, Labels)], now: Timestamp) -> Value {
    let second = 1_000_000_000;
    let time = Timestamp(now.0 - now.0.rem_euclid(second)).rfc3339();
    let gauge =
        |gauge: &Gauge| json!({ "Labels": gauge.labels, "Name": gauge.name, "Value": gauge.value });
    let of_kind = |kind: Kind| -> Vec<Value> {
        let active = series.iter().filter(|(one, _)| one.kind == kind && one.interval.count > 0);
        active.map(|(one, labels)| aggregate(one, labels)).collect()
    };
    json!({
        "Counters": of_kind(Kind::Counter),
        "Gauges": gauges.iter().map(gauge).collect::<Vec<_>>(),
        "Points": [],
        "PrecisionGauges": [],
        "Samples": of_kind(Kind::Sample),
        "Timestamp": time.replace('T', " ").replace('Z', " +0000 UTC"),
    })
}

fn aggregate(series: &Series, labels: &Labels) -> Value {
    let (values, count) = (series.interval, float(series.interval.count));
    let mean = values.sum / count;
    let variance = (values.sum_of_squares - values.sum * mean) / (count - 1.0).max(1.0);
    json!({
        "Count": values.count,
        "Labels": labels,
        "Max": values.max,
        "Mean": mean,
        "Min": values.min,
        "Name": series.name,
        "Rate": values.sum / f64::from(INTERVAL_SECS),
        "Stddev": variance.max(0.0).sqrt(),
        "Sum": values.sum,
    })
}

/// Encodes the Prometheus text format. Both lists must be sorted by name.
pub(super) fn prometheus(gauges: &[Gauge], series: &[(Series, Labels)]) -> String {
    let (mut text, mut last) = (String::new(), "");
    let mut family = |text: &mut String, dotted: &'static str, kind: &str| {
        let name = dotted.replace(['.', '-'], "_");
        if std::mem::replace(&mut last, dotted) != dotted {
            push(text, format_args!("# HELP {name} {dotted}\n# TYPE {name} {kind}\n"));
        }
        name
    };
    for gauge in gauges {
        if let Some(suffix) = gauge.name.strip_prefix(HISTOGRAM) {
            let name = family(&mut text, HISTOGRAM, "histogram") + suffix;
            line(&mut text, &name, &gauge.labels, gauge.value);
            continue;
        }
        let kind = if COUNTERS.contains(&gauge.name) { "counter" } else { "gauge" };
        let name = family(&mut text, gauge.name, kind);
        line(&mut text, &name, &gauge.labels, gauge.value);
    }
    for (series, labels) in series {
        if series.kind == Kind::Counter {
            let name = family(&mut text, series.name, "counter");
            line(&mut text, &name, labels, series.total.sum);
            continue;
        }
        let name = family(&mut text, series.name, "summary");
        let quantiles = series.quantiles.unwrap_or([f64::NAN; 3]);
        for (percent, value) in PERCENTILES.into_iter().zip(quantiles) {
            let mut labels = labels.clone();
            labels.insert("quantile", (f64::from(percent) / 100.0).to_string());
            line(&mut text, &name, &labels, value);
        }
        line(&mut text, &format!("{name}_sum"), labels, series.total.sum);
        line(&mut text, &format!("{name}_count"), labels, float(series.total.count));
    }
    text
}

fn line(text: &mut String, name: &str, labels: &Labels, value: f64) {
    let label = |(name, value): (&&str, &String)| format!("{name}=\"{}\"", escaped(value));
    let labels = labels.iter().map(label).collect::<Vec<_>>().join(",");
    let labels = if labels.is_empty() { labels } else { format!("{{{labels}}}") };
    push(text, format_args!("{name}{labels} {value}\n"));
}

fn push(text: &mut String, line: std::fmt::Arguments<'_>) {
    text.write_fmt(line).unwrap_or_default();
}

fn escaped(value: &str) -> String {
    value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}

#[cfg(test)]
mod tests {
    use stead_sys::metrics::Aggregate;

    use super::*;

    #[test]
    fn samples_are_summaries_and_interval_aggregates() {
        let values = Aggregate { count: 3, sum: 12.0, sum_of_squares: 56.0, min: 2.0, max: 6.0 };
        let sample = Series {
            name: "a.b",
            labels: Vec::new(),
            kind: Kind::Sample,
            total: values,
            interval: values,
            quantiles: Some([4.0, 6.0, 6.0]),
        };
        let interval = Aggregate::default();
        let counter = Series { name: "c", kind: Kind::Counter, interval, ..sample.clone() };
        let series = [(sample, Labels::new()), (counter, Labels::new())];
        let text = "# HELP a_b a.b\n# TYPE a_b summary\na_b{quantile=\"0.5\"} 4\n\
                    a_b{quantile=\"0.9\"} 6\na_b{quantile=\"0.99\"} 6\na_b_sum 12\na_b_count 3\n\
                    # HELP c c\n# TYPE c counter\nc 12\n";
        assert_eq!(prometheus(&[], &series), text);
        let json = json(&[], &series, Timestamp(1));
        let expected = json!([{
            "Count": 3, "Labels": {}, "Max": 6.0, "Mean": 4.0, "Min": 2.0, "Name": "a.b",
            "Rate": 1.2, "Stddev": 2.0, "Sum": 12.0,
        }]);
        assert_eq!((&json["Samples"], &json["Counters"]), (&expected, &json!([])));
    }

    #[test]
    fn each_name_has_one_header_and_labels_are_escaped() {
        let gauge =
            |name, job: &str, value| Gauge::new(name, &[("job", job.to_owned())].into(), value);
        let gauges = [
            gauge("nomad.client.allocs.memory.rss", "a\"b\\", 1024.0),
            gauge("nomad.client.allocs.memory.rss", "c", 0.5),
            Gauge::new("nomad.raft.apply", &[].into(), 3.0),
        ];
        let text = "# HELP nomad_client_allocs_memory_rss nomad.client.allocs.memory.rss
# TYPE nomad_client_allocs_memory_rss gauge
nomad_client_allocs_memory_rss{job=\"a\\\"b\\\\\"} 1024
nomad_client_allocs_memory_rss{job=\"c\"} 0.5
# HELP nomad_raft_apply nomad.raft.apply
# TYPE nomad_raft_apply counter
nomad_raft_apply 3
";
        assert_eq!(prometheus(&gauges, &[]), text);
        let json = json(&gauges, &[], Timestamp(1_785_578_400_123_456_789));
        assert_eq!(json["Timestamp"], "2026-08-01 10:00:00 +0000 UTC");
        assert_eq!(json["Gauges"][1]["Labels"]["job"], "c");
    }
}
