//! Metric filtering and labelling, from the agent's `telemetry` block.
//! Pure: no I/O, clock or randomness.

use stead_model::gauge::{Gauge, Labels};
use stead_sys::metrics::Series;
use stead_sys::sort::{CollectMap as _, Order as _};

/// Settings of `/v1/metrics`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Telemetry {
    /// Value of the `host` label on every metric, or `None` to omit the label.
    pub host: Option<String>,
    /// Whether the Prometheus format is enabled.
    pub has_prometheus: bool,
    /// Name prefixes, each with whether it is allowed. The longest matching prefix wins.
    pub filters: Vec<(String, bool)>,
    /// Whether metrics that match no prefix are allowed.
    pub tells_others: bool,
}

impl Default for Telemetry {
    fn default() -> Self {
        Self { host: None, has_prometheus: true, filters: Vec::new(), tells_others: true }
    }
}

impl Telemetry {
    fn is_allowed(&self, name: &str) -> bool {
        let matching = self.filters.iter().filter(|(prefix, _)| name.starts_with(prefix.as_str()));
        matching
            .max_by_key(|(prefix, _)| prefix.len())
            .map_or(self.tells_others, |(_, allowed)| *allowed)
    }

    /// Filters and labels `gauges`, and sorts them by name.
    pub(crate) fn apply(&self, mut gauges: Vec<Gauge>) -> Vec<Gauge> {
        gauges.retain(|gauge| self.is_allowed(gauge.name));
        for gauge in &mut gauges {
            gauge.labels.extend(self.host.clone().map(|host| ("host", host)));
        }
        gauges.order_by_key(|gauge| gauge.name);
        gauges
    }

    /// Filters counters and samples, and returns each with all its labels.
    pub(crate) fn apply_to_series(&self, series: Vec<Series>) -> Vec<(Series, Labels)> {
        let label = |series: Series| {
            let own = series.labels.iter().map(|(name, value)| (*name, (*value).to_owned()));
            let labels: Labels =
                own.chain(self.host.clone().map(|host| ("host", host))).collect_map();
            (series, labels)
        };
        series.into_iter().filter(|series| self.is_allowed(series.name)).map(label).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn longest_prefix_decides() {
        let filters = [("nomad.client", false), ("nomad.client.host.cpu", true)];
        let telemetry = Telemetry {
            filters: filters.map(|(prefix, allowed)| (prefix.to_owned(), allowed)).into(),
            ..Telemetry::default()
        };
        let allowed = ["nomad.client.uptime", "nomad.client.host.cpu.idle", "nomad.raft.peers"]
            .map(|name| telemetry.is_allowed(name));
        assert_eq!(allowed, [false, true, true]);
        assert!(!Telemetry { tells_others: false, ..telemetry }.is_allowed("nomad.raft.peers"));
    }
}
