//! Encodes metrics as Nomad's JSON or in the Prometheus text format.
//!
//! See <https://prometheus.io/docs/instrumenting/exposition_formats/>.
//!
//! Pure: no I/O, clock or randomness.

use std::fmt::Write as _;

use serde_json::{Value, json};
use stead_model::Timestamp;
use stead_model::gauge::Gauge;

/// Metrics that only increase during the life of the agent or task.
const COUNTERS: [&str; 5] = [
    "nomad.client.allocs.cpu.throttled_periods",
    "nomad.client.allocs.restart",
    "nomad.client.allocs.cpu.throttled_time",
    "nomad.raft.apply",
    "process.cpu_seconds_total",
];

/// Encodes Nomad's JSON summary. All values are current readings, so they are listed as gauges and
/// the interval aggregates are empty.
pub(super) fn json(gauges: &[Gauge], now: Timestamp) -> Value {
    let second = 1_000_000_000;
    let time = Timestamp(now.0 - now.0.rem_euclid(second)).rfc3339();
    let gauge =
        |gauge: &Gauge| json!({ "Labels": gauge.labels, "Name": gauge.name, "Value": gauge.value });
    json!({
        "Counters": [],
        "Gauges": gauges.iter().map(gauge).collect::<Vec<_>>(),
        "Points": [],
        "PrecisionGauges": [],
        "Samples": [],
        "Timestamp": time.replace('T', " ").replace('Z', " +0000 UTC"),
    })
}

/// Encodes the Prometheus text format. `gauges` must be sorted by name.
pub(super) fn prometheus(gauges: &[Gauge]) -> String {
    let mut text = String::new();
    let mut last = "";
    for gauge in gauges {
        let name = gauge.name.replace(['.', '-'], "_");
        if gauge.name != last {
            let kind = if COUNTERS.contains(&gauge.name) { "counter" } else { "gauge" };
            push(&mut text, format_args!("# HELP {name} {}\n# TYPE {name} {kind}\n", gauge.name));
            last = gauge.name;
        }
        let label = |(name, value): (&&str, &String)| format!("{name}=\"{}\"", escaped(value));
        let labels = gauge.labels.iter().map(label).collect::<Vec<_>>().join(",");
        let labels = if labels.is_empty() { labels } else { format!("{{{labels}}}") };
        push(&mut text, format_args!("{name}{labels} {}\n", gauge.value));
    }
    text
}

fn push(text: &mut String, line: std::fmt::Arguments<'_>) {
    text.write_fmt(line).unwrap_or_default();
}

fn escaped(value: &str) -> String {
    value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}

#[cfg(test)]
mod tests {
    use super::*;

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
        assert_eq!(prometheus(&gauges), text);
        let json = json(&gauges, Timestamp(1_785_578_400_123_456_789));
        assert_eq!(json["Timestamp"], "2026-08-01 10:00:00 +0000 UTC");
        assert_eq!(json["Gauges"][1]["Labels"]["job"], "c");
    }
}
