//! The settings and the reported state of jobs that sleep while they have no requests.
//!
//! A sleeping allocation stays `running`, and keeps its network, ports, volumes and service
//! registrations. Its tasks are `pending`, and have no processes.
//!
//! Pure: no I/O, clock or randomness.

use std::time::Duration;

pub use crate::job_meta::{AFTER_META, IGNORE_PATHS_META, SLEEP_META as GROUP_META};
use crate::{Allocation, Job, JobType, Nanos, TaskState, duration, job_meta};

/// The job's keys, each with its name in a Compose file.
pub const KEYS: [(&str, &str); 2] =
    [(AFTER_META, "x-stead-sleep-after"), (IGNORE_PATHS_META, "x-stead-sleep-ignore-paths")];

/// Value of [`TaskState::paused`] from the stop signal until the next request.
pub const SLEEPING: &str = "sleeping";
/// Value of [`TaskState::paused`] from that request until the task is ready or has failed.
pub const WAKING: &str = "waking";
/// Description of a sleeping allocation.
pub const DESCRIPTION: &str = "Sleeping until the next request";
/// Maximum time from a request until the job is ready.
pub const WAKE_TIMEOUT: Duration = Duration::from_mins(5);

const MIN_AFTER: Nanos = Nanos::from_secs(1);
const MAX_AFTER: Nanos = Nanos::from_secs(365 * 24 * 3600);
const MAX_PATHS: usize = 64;
const MAX_PATH_BYTES: usize = 1024;

/// The sleep settings of a job.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Settings {
    /// See [`AFTER_META`].
    pub after: Nanos,
    /// See [`IGNORE_PATHS_META`].
    pub ignore_paths: Vec<String>,
}

impl Settings {
    /// Returns the settings of a service job that has valid ones.
    pub fn of(job: &Job) -> Option<Self> {
        let after = job_meta::sleep_after(job).value().filter(|_| job.kind == JobType::Service)?;
        let paths = job_meta::sleep_ignore_paths(job).text.unwrap_or_default();
        Some(Self { after, ignore_paths: parse_paths(paths).ok()? })
    }
}

/// Parses [`AFTER_META`]. The error describes a valid value.
pub fn parse_after(text: &str) -> Result<Nanos, &'static str> {
    let after = duration::parse(text).ok().filter(|it| (MIN_AFTER..=MAX_AFTER).contains(it));
    after.ok_or("a duration from `1s` to `8760h`, such as `15m`")
}

/// Parses [`IGNORE_PATHS_META`]. The error describes a valid value.
pub fn parse_paths(text: &str) -> Result<Vec<String>, &'static str> {
    let entries = text.split(',').map(str::trim).filter(|entry| !entry.is_empty());
    let paths: Vec<String> = entries.take(MAX_PATHS + 1).map(str::to_owned).collect();
    let is_valid = |path: &String| {
        let stem = path.strip_suffix('*').unwrap_or(path);
        stem.starts_with('/')
            && path.len() <= MAX_PATH_BYTES
            && stem.bytes().all(|byte| byte.is_ascii_graphic() && !b"*?#".contains(&byte))
    };
    if paths.len() > MAX_PATHS || !paths.iter().all(is_valid) {
        return Err("at most 64 paths without a query, such as `/health` or `/status/*`");
    }
    if paths.iter().any(|path| path == "/*") {
        return Err("paths other than `/*`, with which no request could wake the app");
    }
    Ok(paths)
}

/// Whether `path` equals one of `patterns`, or starts with one that ends in `*`.
pub fn is_ignored(patterns: &[String], path: &str) -> bool {
    patterns.iter().any(|pattern| match pattern.strip_suffix('*') {
        Some(prefix) => path.starts_with(prefix),
        None => path == pattern,
    })
}

/// Whether the task sleeps, or is not yet ready after its sleep.
pub fn is_task_sleeping(state: &TaskState) -> bool {
    [SLEEPING, WAKING].contains(&state.paused.as_str())
}

/// Whether a task of a live allocation [sleeps](is_task_sleeping).
pub fn is_sleeping(alloc: &Allocation) -> bool {
    !alloc.is_terminal() && alloc.task_states.values().any(is_task_sleeping)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_matches_exactly_unless_it_ends_in_a_star() {
        let paths = parse_paths("/health, /status/*,").unwrap();
        assert!(is_ignored(&paths, "/health") && is_ignored(&paths, "/status/db"));
        assert!(!is_ignored(&paths, "/health/x") && !is_ignored(&paths, "/status"));
    }

    #[test]
    fn invalid_values_are_refused() {
        for text in ["health", "/a /b", "/a?b", "/*/a", "/*", "*", &"/a,".repeat(65)] {
            assert!(parse_paths(text).is_err(), "{text}");
        }
        for text in ["", "15", "0s", "-1m", "999ms", "8761h"] {
            assert!(parse_after(text).is_err(), "{text}");
        }
        assert_eq!(parse_after("15m"), Ok(Nanos::from_secs(900)));
    }
}
