//! The `meta` keys with which a task opts in to updates. A task's key overrides its group's, and
//! that the job's.
//!
//! Pure: no I/O, clock or randomness.

pub mod version;
pub mod window;

use stead_sys::text::excerpt;

use self::version::Follow;
use self::window::Window;
pub use crate::job_meta::UPDATE_META as KEY;
use crate::job_meta::{self, Entry, Parsed};
use crate::{Job, Nanos, Task, TaskGroup, duration};

/// The keys that a job can set. They all start with [`KEY`], which opts in.
pub const KEYS: [&str; 7] = [
    KEY,
    job_meta::NOTIFY_ONLY_META,
    job_meta::MIN_AGE_META,
    job_meta::WINDOW_META,
    job_meta::UPDATE_INTERVAL_META,
    job_meta::OBSERVE_META,
    job_meta::SNAPSHOT_META,
];

/// The value of [`job_meta::SNAPSHOT_META`] that includes the volumes of a task's dependencies.
const DEPENDENCIES: &str = "dependencies";

const MAX_VALUE_BYTES: usize = 256;
const HOUR_SECS: i64 = 3600;
const DAY_SECS: i64 = 24 * HOUR_SECS;

stead_sys::text_enum! {
    /// The treatment of an available update.
    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    pub enum Mode {
        /// The registry is checked only on request.
        Off = "off",
        /// An alert reports the update.
        Notify = "notify",
        /// The update is applied.
        Auto = "auto",
    }
    /// Returns the name in the API.
    pub fn as_str;
}

/// The update settings of one task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Policy {
    pub mode: Mode,
    pub follow: Follow,
    /// Time for which a digest must have been known.
    pub min_age: Nanos,
    pub window: Option<Window>,
    /// Time between registry checks.
    pub interval: Nanos,
    /// Time for which the healthy job must keep running without a restart.
    pub observe: Nanos,
    /// Whether the job is stopped for a snapshot of its volumes.
    pub takes_snapshot: bool,
}

impl Default for Policy {
    fn default() -> Self {
        Self {
            mode: Mode::Off,
            follow: Follow::Digest,
            min_age: Nanos::ZERO,
            window: None,
            interval: Nanos::from_secs(HOUR_SECS),
            observe: Nanos::from_secs(30),
            takes_snapshot: true,
        }
    }
}

impl Policy {
    /// Reads the settings of a task, or returns the first problem.
    pub fn of(job: &Job, group: &TaskGroup, task: &Task) -> Result<Self, String> {
        let base = Self::default();
        let update = read(&job_meta::update(job, group, task))?;
        let (mode, follow) = update.unwrap_or((base.mode, base.follow));
        let only_notifies = read(&job_meta::update_notify_only(job, group, task))? == Some(true);
        Ok(Self {
            mode: if only_notifies && mode == Mode::Auto { Mode::Notify } else { mode },
            follow,
            min_age: read(&job_meta::update_min_age(job, group, task))?.unwrap_or(base.min_age),
            window: read(&job_meta::update_window(job, group, task))?.flatten(),
            interval: read(&job_meta::update_interval(job, group, task))?.unwrap_or(base.interval),
            observe: read(&job_meta::update_observe(job, group, task))?.unwrap_or(base.observe),
            takes_snapshot: read(&job_meta::update_snapshot(job, group, task))? != Some(false),
        })
    }
}

fn read<T>(entry: &Entry<'_, T>) -> Result<Option<T>, String> {
    let Some(text) = entry.text else { return Ok(None) };
    bounded(text).and_then(entry.parse).map(Some).map_err(|it| invalid_value(entry.key, text, it))
}

fn bounded(text: &str) -> Parsed<&str> {
    (text.len() <= MAX_VALUE_BYTES).then_some(text).ok_or("at most 256 bytes")
}

pub(crate) fn parse_mode(text: &str) -> Parsed<(Mode, Follow)> {
    let expected = "`digest`, `patch`, `minor`, `major`, a version range such as `>=1.2, <3`, \
                    `notify` or `off`";
    Ok(match text {
        "off" | "false" => (Mode::Off, Follow::Digest),
        "true" => (Mode::Auto, Follow::Digest),
        "notify" => (Mode::Notify, Follow::Digest),
        _ => (Mode::Auto, text.parse().map_err(|_| expected)?),
    })
}

pub(crate) fn parse_min_age(text: &str) -> Parsed<Nanos> {
    parse_duration(text, 0, 365 * DAY_SECS)
        .ok_or("a duration of at most 365 days, such as `12h` or `3d`")
}

pub(crate) fn parse_window(text: &str) -> Parsed<Option<Window>> {
    (!text.is_empty()).then(|| text.parse()).transpose()
}

pub(crate) fn parse_interval(text: &str) -> Parsed<Nanos> {
    parse_duration(text, 60, 30 * DAY_SECS).ok_or("a duration from `1m` to `30d`")
}

pub(crate) fn parse_observe(text: &str) -> Parsed<Nanos> {
    parse_duration(text, 1, HOUR_SECS).ok_or("a duration from `1s` to `1h`")
}

pub(crate) fn parse_snapshot(text: &str) -> Parsed<bool> {
    Ok(text == DEPENDENCIES || text.parse().map_err(|_| "`true`, `false` or `dependencies`")?)
}

/// Parses Go's durations, and whole days such as `3d`.
fn parse_duration(text: &str, min_secs: i64, max_secs: i64) -> Option<Nanos> {
    let parsed = match text.strip_suffix('d') {
        Some(days) => Nanos::from_secs(i64::from(days.parse::<u16>().ok()?) * DAY_SECS),
        None => duration::parse(text).ok()?,
    };
    (Nanos::from_secs(min_secs)..=Nanos::from_secs(max_secs)).contains(&parsed).then_some(parsed)
}

/// Returns the message for an invalid value of a key.
pub fn invalid_value(key: &str, value: &str, expected: &str) -> String {
    format!("invalid meta `{key}` value `{}`: expected {expected}", excerpt(value))
}

/// Checks the value of one of [`KEYS`]. Fails with a description of the expected value.
pub fn check_value(key: &str, value: &str) -> Result<(), &'static str> {
    let value = bounded(value)?;
    if KEYS.contains(&key) { job_meta::check(key, value) } else { Ok(()) }
}

/// Returns the groups and names of the tasks whose volumes belong in the snapshot of one task.
pub fn snapshot_tasks(job: &Job, group: &str, task: &str) -> Vec<(String, String)> {
    let mut found = vec![(group.to_owned(), task.to_owned())];
    let Some(group) = job.task_groups.iter().find(|it| *it.name == *group) else { return found };
    let Some(task) = group.tasks.iter().find(|it| *it.name == *task) else { return found };
    if job_meta::update_snapshot(job, group, task).text == Some(DEPENDENCIES) {
        let owners = crate::project::groups_by_task(job);
        for dependency in crate::project::dependencies(group, task) {
            let Some(owner) = owners.get(dependency.task) else { continue };
            found.push((String::from(&*owner.name), dependency.task.to_owned()));
        }
    }
    found
}

/// Returns whether updates, and not restarts, change the image of a task.
pub fn is_automatic(job: &Job, group: &TaskGroup, task: &Task) -> bool {
    Policy::of(job, group, task).is_ok_and(|policy| policy.mode == Mode::Auto)
}
