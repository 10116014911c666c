//! The last hour's CPU and memory of nodes and jobs, for lists and the overview.

use std::collections::BTreeMap;

use stead_api_client::v1;
use stead_view::{Points, UsageSeries};

use super::chart::{add_points, sum};
use super::fetch;
use crate::context::Context;

/// The last hour of one quantity.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Trend {
    /// The current value. `None` if nothing is running.
    pub(crate) latest: Option<f64>,
    /// A node's capacity, or the sum over a job's running tasks of their reserved CPU or their
    /// memory limits.
    pub(crate) limit: Option<f64>,
    /// For [`super::sparkline`].
    pub(crate) points: Points,
}

impl Trend {
    /// Returns the current value as a share of the limit, for `html::meter`.
    pub(crate) fn ratio(&self) -> Option<f64> {
        Some(self.latest? / self.limit.filter(|limit| *limit > 0.0)?)
    }

    fn add(&mut self, latest: Option<f64>, limit: Option<f64>, points: &[Option<f64>]) {
        self.latest = sum(self.latest, latest);
        self.limit = sum(self.limit, limit.filter(|_| latest.is_some()));
        add_points(&mut self.points, points);
    }
}

/// The last hour of a node or a job.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Trends {
    /// MHz.
    pub(crate) cpu: Trend,
    /// Bytes.
    pub(crate) memory: Trend,
    /// Used bytes of the data directory's file system. Only nodes have it, and without points.
    pub(crate) disk: Trend,
}

impl Trends {
    fn add(&mut self, series: &UsageSeries) {
        let UsageSeries { latest, limit, .. } = series;
        self.cpu.add(latest.cpu, limit.cpu, &series.cpu);
        self.memory.add(latest.memory, limit.memory, &series.memory);
        self.disk.add(latest.disk_used, limit.disk_used, &series.disk_used);
    }
}

/// The result of [`recent`].
#[derive(Debug, Default)]
pub(crate) struct Recent {
    nodes: BTreeMap<String, Trends>,
    /// By namespace and job ID.
    jobs: BTreeMap<String, BTreeMap<String, Trends>>,
}

impl Recent {
    /// Returns `None` if the node did not respond, or the token may not read nodes.
    pub(crate) fn node(&self, id: &str) -> Option<&Trends> {
        self.nodes.get(id)
    }

    /// Returns the sum over all nodes. Periodic and dispatched runs count towards their parent.
    pub(crate) fn job(&self, namespace: &str, id: &str) -> Option<&Trends> {
        self.jobs.get(namespace)?.get(id)
    }
}

/// Reads the last hour of the nodes and of their jobs, with one request per node. It never fails,
/// and takes at most two seconds. Pass only nodes that are ready.
pub(crate) async fn recent(cx: &Context, nodes: &[&str]) -> Recent {
    let mut nodes = nodes.to_vec();
    nodes.sort_unstable();
    nodes.dedup();
    let end = super::unix_seconds(cx).to_string();
    let call = |node: &&str| v1::usage_summary().given(&[("node_id", node), ("end", &end)]);
    let responses = fetch::all(cx, nodes.iter().map(call).collect()).await;
    let mut recent = Recent::default();
    for (node, history) in nodes.iter().zip(responses) {
        for series in history.iter().flat_map(|history| &history.series) {
            let trends = if series.job_id.is_empty() {
                recent.nodes.entry((*node).to_owned()).or_default()
            } else {
                let jobs = recent.jobs.entry(series.namespace.clone()).or_default();
                jobs.entry(series.job_id.clone()).or_default()
            };
            trends.add(series);
        }
    }
    recent
}
