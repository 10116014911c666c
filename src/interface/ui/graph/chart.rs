//! Combines the histories of one or more nodes into the data of four graphs.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::{BTreeMap, BTreeSet};

use stead_sys::sort::Order as _;
use stead_view::{Points, UsageFigures, UsageHistory, UsageSeries};

use super::scale::{Axis, Period, Unit};

/// Number of colours. With more tasks, the last line is the sum of the smallest.
const MAX_LINES: usize = 5;
/// A limit is drawn if it is at most this many times the highest point. It would flatten the line
/// otherwise.
const MAX_LIMIT_FACTOR: f64 = 6.0;

/// Adds values of which either may be missing.
pub(super) fn sum(one: Option<f64>, other: Option<f64>) -> Option<f64> {
    one.into_iter().chain(other).reduce(|one, other| one + other)
}

/// Adds `points` to `total`, step by step.
pub(super) fn add_points(total: &mut Points, points: &[Option<f64>]) {
    total.resize(total.len().max(points.len()), None);
    for (total, point) in total.iter_mut().zip(points) {
        *total = sum(*total, *point);
    }
}

pub(super) fn highest(values: impl IntoIterator<Item = Option<f64>>) -> Option<f64> {
    values.into_iter().flatten().reduce(f64::max)
}

/// Selects one metric of a series.
#[derive(Clone, Copy)]
struct Metric(fn(&UsageSeries) -> &Points, fn(&UsageFigures) -> Option<f64>);

const CPU: Metric = Metric(|series| &series.cpu, |figures| figures.cpu);
const MEMORY: Metric = Metric(|series| &series.memory, |figures| figures.memory);
const READ: Metric = Metric(|series| &series.disk_read, |figures| figures.disk_read);
const WRITE: Metric = Metric(|series| &series.disk_write, |figures| figures.disk_write);
const IN: Metric = Metric(|series| &series.network_in, |figures| figures.network_in);
const OUT: Metric = Metric(|series| &series.network_out, |figures| figures.network_out);
const USED: Metric = Metric(|series| &series.disk_used, |figures| figures.disk_used);

/// One metric, summed over some series.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Line {
    pub(super) label: String,
    pub(super) points: Points,
    pub(super) latest: Option<f64>,
    pub(super) peak: Option<f64>,
    pub(super) limit: Option<f64>,
}

impl Line {
    fn new(label: &str, series: &[&UsageSeries], Metric(points, figure): Metric) -> Self {
        let part = |series: &&UsageSeries| Self {
            label: String::new(),
            points: points(series).clone(),
            latest: figure(&series.latest),
            peak: figure(&series.peak),
            limit: figure(&series.limit),
        };
        Self::total(label, &series.iter().map(part).collect::<Vec<_>>())
    }

    fn total(label: &str, parts: &[Self]) -> Self {
        let mut total = Self { label: label.to_owned(), ..Self::default() };
        for part in parts {
            add_points(&mut total.points, &part.points);
            total.latest = sum(total.latest, part.latest);
            total.limit = sum(total.limit, part.latest.and(part.limit));
        }
        if parts.iter().any(|part| part.latest.is_some() && part.limit.is_none()) {
            total.limit = None;
        }
        // The limit of a task that has stopped can explain why it did.
        if let (None, [only]) = (total.latest, parts) {
            total.limit = only.limit;
        }
        // The parts can have their peaks at different times.
        let peaks = parts.iter().map(|part| part.peak);
        total.peak = highest(peaks.chain(total.points.iter().copied()).chain([total.latest]));
        total
    }

    fn into_percent(self, whole: Option<f64>, max: f64) -> Self {
        let whole = whole.filter(|limit| *limit > 0.0);
        let percent = |value: Option<f64>| Some((value? / whole? * 100.0).min(max));
        let points = self.points.into_iter().map(percent).collect();
        let (latest, peak) = (percent(self.latest), percent(self.peak));
        Self { label: self.label, points, latest, peak, limit: None }
    }

    fn has_points(&self) -> bool {
        self.points.iter().any(Option::is_some)
    }
}

/// The data of one graph.
#[derive(Debug)]
pub(super) struct Chart {
    pub(super) title: &'static str,
    pub(super) unit: Unit,
    /// Lines without points keep their place, so that a task has one colour in all graphs.
    pub(super) lines: Vec<Line>,
    pub(super) total: Line,
    /// The meaning of the lines' limits.
    pub(super) limit_label: &'static str,
    /// Text after the current value.
    pub(super) detail: String,
    /// The reason why some or all points are missing.
    pub(super) note: &'static str,
}

impl Chart {
    fn new(title: &'static str, unit: Unit, lines: Vec<Line>) -> Self {
        let total = Line::total("", &lines);
        Self { title, unit, lines, total, limit_label: "", detail: String::new(), note: "" }
    }

    /// Names the limits, and states their total after the current value.
    fn limited(self, limit_label: &'static str, suffix: &str) -> Self {
        let limit = self.total.limit.filter(|_| self.total.latest.is_some());
        let detail = limit.map(|limit| format!("of {}{suffix}", self.unit.format(limit)));
        Self { limit_label, detail: detail.unwrap_or_default(), ..self }
    }

    /// Returns the lines that have points, each with the number of its colour.
    pub(super) fn drawn(&self) -> impl Iterator<Item = (usize, &Line)> {
        self.lines.iter().enumerate().filter(|(_, line)| line.has_points())
    }

    pub(super) fn axis(&self) -> Axis {
        let points = self.drawn().flat_map(|(_, line)| line.points.iter().copied());
        let max = highest(points).unwrap_or(0.0);
        let limits = self.drawn().map(|(_, line)| line.limit);
        let near = limits.map(|limit| limit.filter(|limit| *limit <= max * MAX_LIMIT_FACTOR));
        Axis::new(self.unit, highest(near).unwrap_or(0.0).max(max))
    }
}

/// Returns the number of empty steps to omit from the start, so that a young history is not a
/// sliver at the edge. At least a sixth of the steps remain.
pub(super) fn empty_start(points: &[Option<f64>]) -> usize {
    let empty = points.iter().take_while(|point| point.is_none()).count();
    empty.min(points.len() - points.len().div_ceil(6))
}

/// The graphs of a usage section.
#[derive(Debug)]
pub(super) struct Charts {
    pub(super) period: Period,
    pub(super) cpu: Chart,
    pub(super) memory: Chart,
    pub(super) disk: Chart,
    pub(super) network: Chart,
    /// Used space of a node's data directory.
    pub(super) space: Line,
    /// Whether the disk, the network and a CPU graph in MHz are left out.
    pub(super) is_brief: bool,
}

impl Charts {
    /// Returns `None` if there are no points.
    pub(super) fn new(histories: &[UsageHistory], is_node: bool) -> Option<Self> {
        let first = histories.first()?;
        let aligned =
            histories.iter().filter(|one| (one.start, one.step) == (first.start, first.step));
        let all: Vec<&UsageSeries> = aligned.flat_map(|history| &history.series).collect();
        let steps = |series: &&UsageSeries| series.memory.len().max(series.cpu.len());
        let mut count = all.iter().map(steps).max().filter(|count| *count > 0)?;
        let pair = |title, parts: [(&str, Metric); 2]| {
            let lines = parts.map(|(label, metric)| Line::new(label, &all, metric));
            let chart = Chart::new(title, Unit::BytesPerSecond, lines.into());
            let detail = if chart.total.latest.is_some() { "in total" } else { "" };
            Chart { detail: detail.to_owned(), ..chart }
        };
        let (cpu, memory) = if is_node { node_charts(&all) } else { task_charts(&all) };
        let mut network = pair("Network", [("Received", IN), ("Sent", OUT)]);
        if all.iter().any(|series| series.host_network) {
            network.note = if network.drawn().next().is_some() {
                "Without the tasks that use the node's network."
            } else {
                "These tasks use the node's network, so their traffic is part of the node's graph."
            };
        }
        // The last step has usually just begun, and has no sample yet.
        let has_last = |chart: &Chart| matches!(chart.total.points.last(), Some(Some(_)));
        if !has_last(&memory) && !has_last(&cpu) {
            count -= 1;
        }
        Some(Self {
            period: Period { start: first.start, step: first.step, count },
            cpu,
            memory,
            disk: pair("Disk", [("Read", READ), ("Written", WRITE)]),
            network,
            space: Line::new("", &all, USED),
            is_brief: false,
        })
    }

    /// Gives the CPU as a share of one core, as `docker stats` does.
    pub(super) fn for_app(mut self, core_mhz: Option<f64>) -> Self {
        if core_mhz.is_some() {
            let lines = self.cpu.lines.into_iter().map(|it| it.into_percent(core_mhz, f64::MAX));
            let chart = Chart::new("CPU", Unit::Percent, lines.collect());
            self.cpu = Chart { detail: "of one core".to_owned(), ..chart };
        }
        Self { is_brief: true, ..self }
    }

    /// Omits the time before the first point. See [`empty_start`].
    pub(super) fn zoomed(mut self) -> Self {
        let skipped = empty_start(&self.memory.total.points).min(self.period.count);
        let charts = [&mut self.cpu, &mut self.memory, &mut self.disk, &mut self.network];
        for line in charts.into_iter().flat_map(|chart| &mut chart.lines) {
            line.points.drain(..skipped.min(line.points.len()));
        }
        let seconds = self.period.step.saturating_mul(i64::try_from(skipped).unwrap_or(0));
        self.period.start = self.period.start.saturating_add(seconds);
        self.period.count -= skipped;
        self
    }
}

fn node_charts(all: &[&UsageSeries]) -> (Chart, Chart) {
    let cpu = Line::new("Used", all, CPU);
    let capacity = cpu.latest.and(cpu.limit);
    let detail = capacity.map(|mhz| format!("of {}", Unit::Megahertz.format(mhz)));
    let whole = cpu.limit;
    let cpu = Chart::new("CPU", Unit::Percent, vec![cpu.into_percent(whole, 100.0)]);
    let memory = Chart::new("Memory", Unit::Bytes, vec![Line::new("Used", all, MEMORY)]);
    (Chart { detail: detail.unwrap_or_default(), ..cpu }, memory.limited("Capacity", ""))
}

fn task_charts(all: &[&UsageSeries]) -> (Chart, Chart) {
    let tasks = by_task(all);
    let lines = |metric| tasks.iter().map(|(label, all)| Line::new(label, all, metric)).collect();
    (
        Chart::new("CPU", Unit::Megahertz, lines(CPU)).limited("Reserved", " reserved"),
        Chart::new("Memory", Unit::Bytes, lines(MEMORY)).limited("Limit", " limit"),
    )
}

/// Returns the label and the series of each line, ordered by name.
fn by_task<'a>(all: &[&'a UsageSeries]) -> Vec<(String, Vec<&'a UsageSeries>)> {
    let mut tasks: BTreeMap<(&str, &str), Vec<&UsageSeries>> = BTreeMap::new();
    for series in all.iter().copied().filter(|series| !series.task.is_empty()) {
        tasks.entry((&series.task_group, &series.task)).or_default().push(series);
    }
    let is_unique =
        tasks.keys().map(|(_, task)| task).collect::<BTreeSet<_>>().len() == tasks.len();
    let label = |group: &str, task: &str| {
        if is_unique { task.to_owned() } else { format!("{group} / {task}") }
    };
    let mut lines: Vec<_> =
        tasks.into_iter().map(|((group, task), all)| (label(group, task), all)).collect();
    if lines.len() > MAX_LINES {
        let size = |all: &[&UsageSeries]| all.iter().filter_map(|one| one.peak.memory).sum::<f64>();
        lines.order_by(|one, other| size(&other.1).total_cmp(&size(&one.1)));
        let rest = lines.split_off(MAX_LINES - 1);
        lines.order_by(|one, other| one.0.cmp(&other.0));
        let label = format!("{} others", rest.len());
        lines.push((label, rest.into_iter().flat_map(|(_, all)| all).collect()));
    }
    lines
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn history(series: &Value) -> UsageHistory {
        serde_json::from_value(json!({ "Start": 60, "Step": 30, "Series": series })).unwrap()
    }

    #[test]
    fn a_task_that_moves_between_nodes_is_one_line() {
        let limit = json!({ "Memory": 64 });
        let old = json!([{ "Task": "app", "Memory": [10, 10, null, null], "Limit": limit }]);
        let new = json!([{
            "Task": "app", "Memory": [null, 20, 20, null], "Limit": limit, "Latest": { "Memory": 21 },
        }]);
        let charts = Charts::new(&[history(&old), history(&new)], false).unwrap();
        let expected = Line {
            label: "app".to_owned(),
            points: vec![Some(10.0), Some(30.0), Some(20.0), None],
            latest: Some(21.0),
            peak: Some(30.0),
            limit: Some(64.0),
        };
        assert_eq!(charts.memory.lines, [expected]);
        assert_eq!((charts.period.count, charts.memory.detail.as_str()), (3, "of 64 B limit"));
    }

    #[test]
    fn a_young_history_fills_the_width() {
        let zoomed = |recorded: usize| {
            let points: Vec<_> =
                (0..120).map(|step| (step >= 120 - recorded).then_some(1)).collect();
            let charts =
                Charts::new(&[history(&json!([{ "Memory": points }]))], true).unwrap().zoomed();
            (charts.period.start, charts.period.count, charts.memory.lines[0].points.len())
        };
        assert_eq!([1, 50, 120].map(zoomed), [(3_060, 20, 20), (2_160, 50, 50), (60, 120, 120)]);
    }

    #[test]
    fn the_smallest_of_many_tasks_share_a_line() {
        let task = |size: u8| json!({ "Task": format!("t{size}"), "Memory": [size], "Peak": { "Memory": size }, "HostNetwork": true });
        let charts = Charts::new(&[history(&(1..=7).map(task).collect())], false).unwrap();
        let labels: Vec<_> = charts.memory.lines.iter().map(|line| line.label.as_str()).collect();
        assert_eq!(labels, ["t4", "t5", "t6", "t7", "3 others"]);
        assert_eq!(charts.memory.lines[4].points, [Some(6.0)]);
        assert!(charts.network.note.starts_with("These tasks use the node's network"));
        assert!(Charts::new(&[history(&json!([]))], false).is_none());
    }
}
