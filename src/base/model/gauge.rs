//! Gauge metrics, named as in Nomad. Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

/// Metric labels, such as the node, job or task.
pub type Labels = BTreeMap<&'static str, String>;

/// Returns the parent and launch labels of a periodic or dispatched child job. Empty for other
/// jobs.
pub fn launch(id: &str, parent: &str) -> Vec<(&'static str, String)> {
    if parent.is_empty() {
        return Vec::new();
    }
    let mut labels = vec![("parent_id", parent.to_owned())];
    for (label, mark) in [("dispatch_id", "/dispatch-"), ("periodic_id", "/periodic-")] {
        labels.extend(id.rsplit_once(mark).map(|(_, id)| (label, id.to_owned())));
    }
    labels
}

/// A sampled metric value.
#[derive(Debug, Clone, PartialEq)]
pub struct Gauge {
    /// Dotted name, such as `nomad.client.host.memory.total`.
    pub name: &'static str,
    /// Labels that identify the series.
    pub labels: Labels,
    /// The value, in the unit given by Nomad's documentation.
    pub value: f64,
}

impl Gauge {
    /// Creates a gauge with a copy of `labels`.
    pub fn new(name: &'static str, labels: &Labels, value: f64) -> Self {
        Self { name, labels: labels.clone(), value }
    }
}

/// Converts an integer to a gauge value.
#[expect(
    clippy::cast_precision_loss,
    reason = "gauges do not need more than 15 significant digits"
)]
pub fn float(number: impl Into<i128>) -> f64 {
    number.into() as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn child_job_labels_include_the_parent() {
        let labels = launch("sum/periodic-1700000000", "sum");
        assert_eq!(labels[0], ("parent_id", "sum".to_owned()));
        assert_eq!(labels[1], ("periodic_id", "1700000000".to_owned()));
        assert_eq!(launch("sum/dispatch-1-a", "sum")[1].0, "dispatch_id");
        assert!(launch("sum", "").is_empty());
    }
}
