//! Averages frames into a fixed number of points. Memory depends on the result, not on the history.
//!
//! The rows of one frame that belong to the same series are added up first. Each sum then counts
//! towards the steps that the frame's period overlaps. Frames that overlap each other, after the
//! clock was set back, are therefore averaged and not added.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use serde_json::{Map, Value, json};

use super::format::{
    CPU, DISK_USED, Frame, LIMITED, MEMORY, METRICS, NETWORK_IN, NETWORK_OUT, Source, Values,
    stored_name,
};
use super::sampler::MAX_PERIOD;
use super::store::SEGMENT_SECS;

const MAX_RANGE_SECS: u64 = 24 * 3_600;
const MAX_POINTS: u64 = 720;
/// Maximum number of series in the history of a job or an allocation.
const MAX_TASK_SERIES: usize = 128;
/// Maximum number of series in a summary.
const MAX_SUMMARY_SERIES: usize = 1_000;
/// A sample is current for two intervals and this long.
const LATEST_SLACK_SECS: u64 = 5;
/// The name of each metric in the response.
const NAMES: [&str; METRICS] =
    ["CPU", "Memory", "DiskRead", "DiskWrite", "NetworkIn", "NetworkOut", "DiskUsed"];

/// The series that a query returns.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Selection {
    /// The node.
    Node,
    /// Each task of an allocation, and their network.
    Alloc(String),
    /// Each task and network of a job and the jobs that it launched, summed over the allocations.
    Job {
        /// Namespace of the job.
        namespace: String,
        /// ID or alias of the job.
        id: String,
    },
    /// CPU and memory of the node and of each job.
    Summary,
}

impl Selection {
    fn with_stored_names(self) -> Self {
        match self {
            Self::Job { namespace, id } => {
                Self::Job { namespace: stored_name(&namespace), id: stored_name(&id) }
            }
            Self::Node | Self::Alloc(_) | Self::Summary => self,
        }
    }

    /// Returns the namespace, job, group and task of the series for a source, if it is selected.
    fn key(&self, source: &Source) -> Option<[String; 4]> {
        let Source { alloc, task, namespace, job, parent, group, .. } = source;
        let key = |names: [&str; 4]| names.map(str::to_owned);
        match self {
            Self::Node => alloc.is_empty().then(|| key([""; 4])),
            Self::Summary => {
                Some(key([namespace, if parent.is_empty() { job } else { parent }, "", ""]))
            }
            Self::Alloc(_) | Self::Job { .. } if alloc.is_empty() => None,
            Self::Alloc(id) => (id == alloc).then(|| key([namespace, job, group, task])),
            Self::Job { namespace: wanted, id } => {
                let is_selected = wanted == namespace && (id == job || id == parent);
                is_selected.then(|| key([namespace, id, group, task]))
            }
        }
    }
}

/// The steps of a result. They are aligned to the epoch, so that the results of nodes line up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Window {
    start: u64,
    step: u64,
    count: u64,
}

impl Window {
    /// Returns at most `points` steps that cover `range_secs`, of which the last contains the Unix
    /// time `end`. The range is limited to 24 hours, and the points to 720.
    pub fn new(end: u64, range_secs: u64, points: u64) -> Self {
        let range = range_secs.clamp(1, MAX_RANGE_SECS);
        let step = range.div_ceil(points.clamp(1, MAX_POINTS));
        let count = range.div_ceil(step);
        let last = end.min(u64::MAX / 4).div_ceil(step).max(count);
        Self { start: (last - count) * step, step, count }
    }

    fn end(self) -> u64 {
        self.start + self.count * self.step
    }

    /// Returns the segments that can have frames in the window.
    pub(super) fn hours(self) -> RangeInclusive<u64> {
        self.start / SEGMENT_SECS..=(self.end() + MAX_PERIOD.as_secs()) / SEGMENT_SECS
    }

    /// Returns each step that a period overlaps, with the seconds of the overlap.
    fn overlaps(self, time: u64, duration: u64) -> impl Iterator<Item = (usize, u64)> {
        let clamp = |time: u64| time.clamp(self.start, self.end()) - self.start;
        let (from, to) = (clamp(time.saturating_sub(duration)), clamp(time));
        (from / self.step..to.div_ceil(self.step)).filter_map(move |step| {
            let seconds = to.min((step + 1) * self.step) - from.max(step * self.step);
            Some((usize::try_from(step).ok()?, seconds)).filter(|_| seconds > 0)
        })
    }
}

/// A weighted average.
#[derive(Debug, Clone, Copy, Default)]
struct Mean {
    sum: u64,
    seconds: u64,
}

#[derive(Debug, Default)]
struct Series {
    host_network: bool,
    /// Empty until the metric has a value in the window.
    points: [Vec<Mean>; METRICS],
    peak: Values,
    /// The number of the last frame with a row of this series, and that frame's sums.
    frame: u64,
    values: Values,
    limits: Values,
}

/// The series that the rows of a slot are added to.
#[derive(Debug, Clone, Copy)]
struct Target {
    series: usize,
    /// The series for the network traffic.
    network: usize,
    limits: [u64; 3],
}

/// A query in progress.
#[derive(Debug)]
pub(super) struct Query {
    selection: Selection,
    window: Window,
    keys: BTreeMap<[String; 4], usize>,
    series: Vec<Series>,
    /// By slot of the current segment.
    targets: Vec<Option<Target>>,
    /// The series that have a row in the current frame.
    touched: Vec<usize>,
    frames: u64,
    /// Time and duration of the last frame.
    last: (u64, u64),
}

fn add(sum: &mut Option<u64>, value: u64) {
    *sum = Some(sum.unwrap_or(0).saturating_add(value));
}

impl Query {
    pub(super) fn new(selection: Selection, window: Window) -> Self {
        Self {
            selection: selection.with_stored_names(),
            window,
            keys: BTreeMap::new(),
            series: Vec::new(),
            targets: Vec::new(),
            touched: Vec::new(),
            frames: 0,
            last: (0, 0),
        }
    }

    /// Adds the next frame. A malformed payload is skipped.
    pub(super) fn add(&mut self, payload: &[u8]) {
        let Some(frame) = Frame::decode(payload) else { return };
        if frame.first_slot > self.targets.len() {
            return;
        }
        self.targets.truncate(frame.first_slot);
        for source in &frame.sources {
            let target = self.target(source);
            self.targets.push(target);
        }
        let (time, duration) = (frame.time, frame.duration.min(MAX_PERIOD.as_secs()));
        if time <= self.window.start {
            return;
        }
        self.frames += 1;
        self.last = (time, duration);
        for (slot, row) in frame {
            if let Some(&Some(target)) = self.targets.get(slot) {
                self.add_row(target, &row.values());
            }
        }
        let count = usize::try_from(self.window.count).unwrap_or(0);
        let overlaps: Vec<_> = self.window.overlaps(time, duration).collect();
        let metrics = if self.selection == Selection::Summary { MEMORY + 1 } else { METRICS };
        for index in self.touched.drain(..).filter(|_| !overlaps.is_empty()) {
            let Series { points, peak, values, .. } = &mut self.series[index];
            for (metric, value) in values.iter().enumerate().take(metrics) {
                let Some(value) = *value else { continue };
                peak[metric] = peak[metric].max(Some(value));
                points[metric].resize(count, Mean::default());
                for (step, seconds) in &overlaps {
                    let mean = &mut points[metric][*step];
                    mean.sum = mean.sum.saturating_add(value.saturating_mul(*seconds));
                    mean.seconds += seconds;
                }
            }
        }
        self.touched.clear();
    }

    fn target(&mut self, source: &Source) -> Option<Target> {
        let mut key = self.selection.key(source)?;
        let series = self.index(key.clone())?;
        self.series[series].host_network = source.host_network && !key[3].is_empty();
        key[3].clear();
        Some(Target { series, network: self.index(key)?, limits: source.limits })
    }

    fn index(&mut self, key: [String; 4]) -> Option<usize> {
        let is_summary = self.selection == Selection::Summary;
        let max = if is_summary { MAX_SUMMARY_SERIES } else { MAX_TASK_SERIES };
        if self.series.len() < max && !self.keys.contains_key(&key) {
            self.keys.insert(key, self.series.len());
            self.series.push(Series::default());
            return Some(self.series.len() - 1);
        }
        self.keys.get(&key).copied()
    }

    /// Returns a series with the sums of the current frame.
    fn current(&mut self, index: usize) -> &mut Series {
        let series = &mut self.series[index];
        if series.frame != self.frames {
            (series.frame, series.values, series.limits) =
                (self.frames, Values::default(), Values::default());
            self.touched.push(index);
        }
        series
    }

    fn add_row(&mut self, target: Target, values: &Values) {
        for (metric, value) in values.iter().enumerate() {
            let Some(value) = *value else { continue };
            let is_network = matches!(metric, NETWORK_IN | NETWORK_OUT);
            let series = self.current(if is_network { target.network } else { target.series });
            add(&mut series.values[metric], value);
        }
        let series = self.current(target.series);
        for (metric, limit) in LIMITED.into_iter().zip(target.limits) {
            if limit > 0 {
                add(&mut series.limits[metric], limit);
            }
        }
    }

    /// Returns the response. `now` is the node's Unix time, and `interval` its sampling interval.
    pub(super) fn finish(self, now: u64, interval: u64) -> Value {
        let (time, duration) = self.last;
        let is_current = now.abs_diff(time) <= 2 * duration.max(interval) + LATEST_SLACK_SECS;
        let is_summary = self.selection == Selection::Summary;
        let mut all = Vec::new();
        for ([namespace, job, group, task], index) in self.keys {
            let series = &self.series[index];
            if series.points.iter().all(Vec::is_empty) {
                continue;
            }
            let is_running = is_current && series.frame == self.frames;
            let mut latest = if is_running { series.values } else { Values::default() };
            if is_summary {
                latest[MEMORY + 1..DISK_USED].fill(None);
            }
            let mut object = json!({
                "Namespace": namespace, "JobID": job, "TaskGroup": group, "Task": task,
                "HostNetwork": series.host_network, "Latest": figures(&latest),
                "Peak": figures(&series.peak), "Limit": figures(&series.limits),
            });
            for (metric, points) in series.points.iter().enumerate() {
                let point = |mean: &Mean| {
                    let value = (mean.seconds > 0).then(|| mean.sum.div_ceil(mean.seconds));
                    value.map_or(Value::Null, |value| number(metric, value))
                };
                if !points.is_empty() {
                    object[NAMES[metric]] = points.iter().map(point).collect();
                }
            }
            all.push(object);
        }
        let Window { start, step, count } = self.window;
        let mut response = json!({ "Start": start, "Step": step, "Count": count });
        response["Series"] = Value::Array(all);
        response
    }
}

fn figures(values: &Values) -> Map<String, Value> {
    let entry = |(metric, value): (usize, &Option<u64>)| {
        Some((NAMES[metric].to_owned(), number(metric, (*value)?)))
    };
    values.iter().enumerate().filter_map(entry).collect()
}

/// Converts a stored value to the API's unit.
#[expect(clippy::cast_precision_loss, reason = "a CPU amount needs fewer than 53 bits")]
fn number(metric: usize, value: u64) -> Value {
    if metric == CPU { (value as f64 / 1_000.0).into() } else { value.into() }
}
