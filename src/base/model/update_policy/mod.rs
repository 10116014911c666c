//! The `meta` keys with which a task opts in to updates. A task's key overrides its group's, and
//! that the job's.
//!
//! Pure: no I/O, clock or randomness.

pub mod version;
pub mod window;

use stead_sys::text::excerpt;

use self::version::Follow;
use self::window::Window;
use crate::{Job, Nanos, Task, TaskGroup, duration};

/// The key that opts in. The other keys start with it.
pub const KEY: &str = "stead_auto_update";
/// The keys that a job can set.
pub const KEYS: [&str; 7] = [KEY, NOTIFY_ONLY, MIN_AGE, WINDOW, INTERVAL, OBSERVE, SNAPSHOT];

const NOTIFY_ONLY: &str = "stead_auto_update_notify_only";
const MIN_AGE: &str = "stead_auto_update_min_age";
const WINDOW: &str = "stead_auto_update_window";
const INTERVAL: &str = "stead_auto_update_interval";
const OBSERVE: &str = "stead_auto_update_observe";
const SNAPSHOT: &str = "stead_auto_update_snapshot";
/// The value of [`SNAPSHOT`] that includes the volumes of a task's dependencies.
const DEPENDENCIES: &str = "dependencies";

const MAX_VALUE_BYTES: usize = 256;
const HOUR_SECS: i64 = 3600;
const DAY_SECS: i64 = 24 * HOUR_SECS;

/// The treatment of an available update.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// The registry is checked only on request.
    Off,
    /// An alert reports the update.
    Notify,
    /// The update is applied.
    Auto,
}

impl Mode {
    /// Returns the name in the API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Notify => "notify",
            Self::Auto => "auto",
        }
    }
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
        let mut policy = Self::default();
        for key in KEYS {
            let value = [&task.meta, &group.meta, &job.meta].into_iter().find_map(|it| it.get(key));
            if let Some(value) = value {
                policy.set(key, value).map_err(|expected| invalid_value(key, value, expected))?;
            }
        }
        Ok(policy)
    }

    /// Applies one key, in the order of [`KEYS`]. Fails with a description of the expected value.
    fn set(&mut self, key: &str, value: &str) -> Result<(), &'static str> {
        let flag = || value.parse::<bool>().map_err(|_| "`true` or `false`");
        match key {
            _ if value.len() > MAX_VALUE_BYTES => return Err("at most 256 bytes"),
            KEY => {
                (self.mode, self.follow) = match value {
                    "off" | "false" => (Mode::Off, Follow::Digest),
                    "true" => (Mode::Auto, Follow::Digest),
                    "notify" => (Mode::Notify, Follow::Digest),
                    _ => {
                        let expected = "`digest`, `patch`, `minor`, `major`, a version range such \
                                        as `>=1.2, <3`, `notify` or `off`";
                        (Mode::Auto, value.parse().map_err(|_| expected)?)
                    }
                };
            }
            NOTIFY_ONLY => {
                let is_notify_only = flag()?;
                if is_notify_only && self.mode == Mode::Auto {
                    self.mode = Mode::Notify;
                }
            }
            MIN_AGE => {
                let expected = "a duration of at most 365 days, such as `12h` or `3d`";
                self.min_age = parse_duration(value, 0, 365 * DAY_SECS).ok_or(expected)?;
            }
            WINDOW => self.window = (!value.is_empty()).then(|| value.parse()).transpose()?,
            INTERVAL => {
                let expected = "a duration from `1m` to `30d`";
                self.interval = parse_duration(value, 60, 30 * DAY_SECS).ok_or(expected)?;
            }
            OBSERVE => {
                let expected = "a duration from `1s` to `1h`";
                self.observe = parse_duration(value, 1, HOUR_SECS).ok_or(expected)?;
            }
            SNAPSHOT => {
                let expected = "`true`, `false` or `dependencies`";
                self.takes_snapshot = value == DEPENDENCIES || flag().map_err(|_| expected)?;
            }
            _ => {}
        }
        Ok(())
    }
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
    Policy::default().set(key, value)
}

/// Returns the groups and names of the tasks whose volumes belong in the snapshot of one task.
pub fn snapshot_tasks(job: &Job, group: &str, task: &str) -> Vec<(String, String)> {
    let mut found = vec![(group.to_owned(), task.to_owned())];
    let Some(group) = job.task_groups.iter().find(|it| *it.name == *group) else { return found };
    let Some(task) = group.tasks.iter().find(|it| *it.name == *task) else { return found };
    let value = [&task.meta, &group.meta, &job.meta].into_iter().find_map(|it| it.get(SNAPSHOT));
    if value.is_some_and(|value| value == DEPENDENCIES) {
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
