//! The `meta` keys with which a job controls its backups. A task's key overrides its group's, and a
//! group's key overrides its job's. The lists of exclusions are combined.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;
use std::path::{Component, Path};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use stead_model::job_meta::SNAPSHOT_INCLUDE_META;
pub use stead_model::job_meta::{
    BACKUP_META, DUMP_COVERS_META, DUMP_META, DUMP_TIMEOUT_META, EXCLUDE_META,
    SNAPSHOT_EXCLUDE_META,
};
use stead_model::{Job, Task, TaskGroup, duration, image_volume, job_meta, project};
use stead_sys::text::excerpt;

const MAX_EXCLUDES: usize = 64;
const MAX_VALUE_BYTES: usize = 4096;
const DEFAULT_DUMP_TIMEOUT: Duration = Duration::from_hours(1);
const MAX_DUMP_TIMEOUT: Duration = Duration::from_hours(24);

/// The way in which a task's volumes are backed up.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Mode {
    /// From a copy of one instant.
    #[default]
    Consistent,
    /// From the volume itself, without a copy or a pause.
    Live,
    /// Not at all.
    Off,
}

/// The backup options of one task.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TaskOptions {
    /// The value of [`BACKUP_META`].
    pub mode: Mode,
    /// The entries of [`EXCLUDE_META`].
    pub excludes: Vec<String>,
}

impl TaskOptions {
    /// Reads the options. An invalid value is ignored, so that it never leaves data out.
    pub fn of(job: &Job, group: &TaskGroup, task: &Task) -> Self {
        let levels = [&task.meta, &group.meta, &job.meta];
        let mode = job_meta::backup(job, group, task).text;
        Self {
            mode: mode.and_then(|text| parse_mode(text).ok()).unwrap_or_default(),
            excludes: entries(job, &levels, EXCLUDE_META),
        }
    }
}

/// The kind of copy for which an inventory is taken.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    Backup,
    /// The snapshot of an update.
    Snapshot,
}

impl Purpose {
    /// Returns the options of a task for such a copy.
    pub(crate) fn options(self, job: &Job, group: &TaskGroup, task: &Task) -> TaskOptions {
        let mut options = TaskOptions::of(job, group, task);
        if self == Self::Snapshot {
            let levels = [&task.meta, &group.meta, &job.meta];
            options.mode = Mode::Consistent;
            if job_meta::snapshot_exclude(job, group, task).is_set() {
                options.excludes = entries(job, &levels, SNAPSHOT_EXCLUDE_META);
            }
        }
        options
    }
}

/// The exclusion of all of a task's data.
pub(crate) const EVERYTHING: &str = "/";

/// Returns the entries of [`DUMP_COVERS_META`].
pub(crate) fn dump_covers(job: &Job, task: &Task) -> Vec<String> {
    entries(job, &[&task.meta], DUMP_COVERS_META)
}

/// Returns whether a task wants a snapshot of the volume `name`, which it mounts at `target`, whatever
/// its size.
#[doc(hidden)]
pub fn is_included(job: &Job, group: &TaskGroup, task: &Task, name: &str, target: &Path) -> bool {
    let included = entries(job, &[&task.meta, &group.meta, &job.meta], SNAPSHOT_INCLUDE_META);
    included.iter().any(|it| it == name || it == EVERYTHING || target.starts_with(it))
}

/// Combines the valid lists of names and paths under `key`.
fn entries(job: &Job, levels: &[&BTreeMap<String, String>], key: &str) -> Vec<String> {
    let lists = levels.iter().filter_map(|meta| parse_excludes(meta.get(key)?).ok());
    let written: Vec<String> = lists.flatten().collect();
    // A Compose file names its volumes without the project's prefix.
    let names = written.iter().filter(|entry| project::is_project(job) && !entry.contains('/'));
    let prefixed: Vec<String> = names.map(|name| format!("{}_{name}", job.id)).collect();
    [written, prefixed].concat()
}

/// A dump command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Dump {
    /// The argument of `/bin/sh -c`.
    pub command: String,
    /// Time after which the command is killed.
    pub timeout: Duration,
}

impl Dump {
    /// Returns the task's dump command, if it has a valid one.
    pub fn of(task: &Task) -> Option<Self> {
        let command = parse_command(job_meta::dump(task).text?).ok()?;

        let timeout = job_meta::dump_timeout(task).text.and_then(|text| parse_timeout(text).ok());
        Some(Self { command, timeout: timeout.unwrap_or(DEFAULT_DUMP_TIMEOUT) })
    }
}

fn parse_mode(text: &str) -> Result<Mode, String> {
    match text {
        "true" => Ok(Mode::Consistent),
        "live" => Ok(Mode::Live),
        "false" => Ok(Mode::Off),
        _ => Err("expected `true`, `false` or `live`".to_owned()),
    }
}

fn parse_excludes(text: &str) -> Result<Vec<String>, String> {
    let entries = text.split(',').map(str::trim).filter(|entry| !entry.is_empty());
    let entries: Vec<&str> = entries.take(MAX_EXCLUDES + 1).collect();
    if text.len() > MAX_VALUE_BYTES || entries.len() > MAX_EXCLUDES {
        return Err(format!("expected at most {MAX_EXCLUDES} entries and {MAX_VALUE_BYTES} bytes"));
    }
    let is_valid = |entry: &&str| {
        let path = Path::new(entry);
        (path.is_absolute() || !entry.contains('/'))
            && path.components().all(|part| part != Component::ParentDir)
            && !entry.contains(['*', '?', '$', '\0'])
    };
    if !entries.iter().all(is_valid) {
        return Err("expected names of volumes and absolute paths in the task, separated by \
                    commas, without wildcards, variables or `..`"
            .to_owned());
    }
    Ok(entries.into_iter().map(str::to_owned).collect())
}

fn parse_command(text: &str) -> Result<String, String> {
    if text.trim().is_empty() || text.len() > MAX_VALUE_BYTES || text.contains('\0') {
        return Err(format!("expected a shell command of at most {MAX_VALUE_BYTES} bytes"));
    }
    Ok(text.to_owned())
}

fn parse_timeout(text: &str) -> Result<Duration, String> {
    let timeout = duration::parse(text).ok().filter(|it| it.0 > 0).map(stead_model::Nanos::to_std);
    let timeout = timeout.filter(|timeout| *timeout <= MAX_DUMP_TIMEOUT);
    timeout.ok_or_else(|| "expected a duration of at most 24h, such as `30m`".to_owned())
}

/// Checks the value of one key. The error describes the expected value.
pub fn check_value(key: &str, value: &str) -> Result<(), String> {
    match key {
        BACKUP_META => parse_mode(value).map(drop),
        EXCLUDE_META | DUMP_COVERS_META | SNAPSHOT_EXCLUDE_META | SNAPSHOT_INCLUDE_META => {
            parse_excludes(value).map(drop)
        }
        image_volume::META => job_meta::check(key, value).map_err(|it| format!("expected {it}")),
        DUMP_META => parse_command(value).map(drop),
        DUMP_TIMEOUT_META => parse_timeout(value).map(drop),
        _ => Err(format!(
            "expected one of the keys `{BACKUP_META}`, `{EXCLUDE_META}`, `{DUMP_META}`, \
             `{DUMP_COVERS_META}`, `{DUMP_TIMEOUT_META}`, `{SNAPSHOT_EXCLUDE_META}` and \
             `{SNAPSHOT_INCLUDE_META}`"
        )),
    }
}

/// Returns a warning for each key of `job` that backups ignore.
pub fn check(job: &Job) -> Vec<String> {
    let mut warnings = Vec::new();
    let is_own = |key: &str| {
        [BACKUP_META, "stead_snapshot", image_volume::META].iter().any(|it| key.starts_with(it))
    };
    let mut check_level = |place: &str, meta: &BTreeMap<String, String>, is_task: bool| {
        for (key, value) in meta.iter().filter(|(key, _)| is_own(key)) {
            let is_misplaced = !is_task
                && [DUMP_META, DUMP_COVERS_META, DUMP_TIMEOUT_META].contains(&key.as_str());
            let problem = if is_misplaced {
                Some("expected it in the `meta` block of a task".to_owned())
            } else {
                check_value(key, value).err()
            };
            let key = excerpt(key);
            warnings
                .extend(problem.map(|it| format!("{place}: backups ignore meta `{key}`: {it}")));
        }
    };
    check_level("Job", &job.meta, false);
    for group in &job.task_groups {
        check_level(&format!("Group {:?}", group.name), &group.meta, false);
        for task in &group.tasks {
            check_level(&format!("Task {:?}", task.name), &task.meta, true);
        }
    }
    warnings
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn tasks_override_modes_and_add_exclusions_and_invalid_keys_are_reported() {
        let job: Job = serde_json::from_value(json!({
            "Meta": {"stead_backup": "false", "stead_backup_exclude": "a", "stead_backup_dump": "x"},
            "TaskGroups": [{"Name": "g", "Meta": {"stead_backup_exclude": "*.log"}, "Tasks": [
                {"Name": "t", "Meta": {"stead_backup": "live", "stead_backup_exclude": "/b, c,"}},
                {"Name": "u", "Meta": {"stead_backup": "no", "stead_backups": "",
                    "stead_backup_dump": "dump", "stead_backup_dump_timeout": "-1s"}},
            ]}],
        }))
        .unwrap();
        let group = &job.task_groups[0];
        let options = TaskOptions::of(&job, group, &group.tasks[0]);
        assert_eq!((options.mode, options.excludes.join(" ")), (Mode::Live, "/b c a".to_owned()));
        assert_eq!(TaskOptions::of(&job, group, &group.tasks[1]).mode, Mode::Consistent);
        assert_eq!(Dump::of(&group.tasks[0]), None);
        assert_eq!(Dump::of(&group.tasks[1]).unwrap().timeout, DEFAULT_DUMP_TIMEOUT);
        let warnings = check(&job);
        assert_eq!(warnings.len(), 5, "{warnings:?}");
        assert!(warnings[0].contains("`meta` block of a task"));
        assert!(warnings[1].starts_with("Group \"g\"") && warnings[1].contains("wildcards"));
    }
}
