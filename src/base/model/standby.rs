//! The job `meta` keys that request a standby copy of a job's data, and automatic failover.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use crate::job_meta::FAILOVER_WAIT_META;
pub use crate::job_meta::{FAILOVER_META, STANDBY_INTERVAL_META as INTERVAL_META, STANDBY_META};
use crate::{Job, JobType, Nanos, duration, project};

/// Each `meta` key with its top-level key in a Compose file.
pub const KEYS: [(&str, &str); 3] = [
    (STANDBY_META, "x-stead-standby"),
    (INTERVAL_META, "x-stead-standby-interval"),
    (FAILOVER_META, "x-stead-failover"),
];

/// [`KEYS`], and the keys of later releases.
#[doc(hidden)]
pub const ALL_KEYS: [(&str, &str); 4] =
    [KEYS[0], KEYS[1], KEYS[2], (FAILOVER_WAIT_META, "x-stead-failover-wait")];

/// The interval of a job that sets none.
pub const DEFAULT_INTERVAL: Nanos = Nanos::from_secs(60);
const MIN_INTERVAL: Nanos = Nanos::from_secs(1);
const MAX_INTERVAL: Nanos = Nanos::from_secs(24 * 3600);
const DEFAULT_WAIT: Nanos = Nanos::from_secs(600);
/// Longer than a fencing lease, so that no task accepts writes whose loss is certain.
const MIN_WAIT: Nanos = Nanos::from_secs(30);
const MAX_NODE_BYTES: usize = 255;
/// Number of characters of a value that an error quotes.
const QUOTED_CHARS: usize = 40;

/// The standby settings of a job.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Settings {
    /// Name of the node that keeps the copy. `None` lets the leader choose.
    pub node: Option<String>,
    /// Time between the starts of two passes.
    pub interval: Nanos,
    /// Whether the job is fenced, and fails over without a command.
    pub is_automatic: bool,
    /// Time for which a node that was stopped cleanly is waited for.
    pub wait: Nanos,
}

/// A setting with an invalid value.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Invalid {
    /// The `meta` key.
    pub key: &'static str,
    /// Describes the valid values.
    pub expected: &'static str,
}

impl Settings {
    /// Reads a job's `meta`. Returns `None` if it requests no copy.
    pub fn parse(meta: &BTreeMap<String, String>) -> Result<Option<Self>, Invalid> {
        let get = |key: &str| meta.get(key).map(String::as_str);
        let interval = get(INTERVAL_META).map_or(Ok(DEFAULT_INTERVAL), duration::parse).ok();
        let Some(interval) = interval.filter(|it| (MIN_INTERVAL..=MAX_INTERVAL).contains(it))
        else {
            return Err(Invalid { key: INTERVAL_META, expected: "a duration from `1s` to `24h`" });
        };
        let wait = get(FAILOVER_WAIT_META).map_or(Ok(DEFAULT_WAIT), duration::parse).ok();
        let Some(wait) = wait.filter(|it| (MIN_WAIT..=MAX_INTERVAL).contains(it)) else {
            return Err(Invalid {
                key: FAILOVER_WAIT_META,
                expected: "a duration from `30s` to `24h`",
            });
        };
        let is_automatic = match get(FAILOVER_META) {
            None | Some("manual") => false,
            Some("auto") => true,
            Some(_) => return Err(Invalid { key: FAILOVER_META, expected: "`manual` or `auto`" }),
        };
        let node = match get(STANDBY_META) {
            None | Some("false") if is_automatic => {
                let expected = "`manual`, because no standby copy is requested; `auto` needs \
                                `stead_standby = \"true\"`, or `x-stead-standby: true` in Compose";
                return Err(Invalid { key: FAILOVER_META, expected });
            }
            None | Some("false") => return Ok(None),
            Some("true") => None,
            Some(name) if is_node_name(name) => Some(name.to_owned()),
            Some(_) => {
                let expected = "`true`, `false` or the name of a node";
                return Err(Invalid { key: STANDBY_META, expected });
            }
        };
        Ok(Some(Self { node, interval, is_automatic, wait }))
    }

    /// Returns the valid settings of a job that requests a copy. The runs of a periodic job and
    /// the one-off jobs of a project inherit the keys, but request no copy of their own.
    pub fn of(job: &Job) -> Option<Self> {
        let is_own = job.parent_id.is_empty() && !project::is_one_off(job) && !is_system(job);
        Self::parse(&job.meta).ok().flatten().filter(|_| is_own)
    }
}

/// Returns whether a job, or the job that it is a run of, has automatic failover.
pub fn is_automatic(job: &Job) -> bool {
    !is_system(job) && Settings::parse(&job.meta).ok().flatten().is_some_and(|it| it.is_automatic)
}

/// Returns whether a task keeps running when this `meta` entry changes. Only a new allocation is
/// fenced, so automatic failover replaces it.
pub fn is_live_meta(key: &str, value: &str) -> bool {
    [STANDBY_META, INTERVAL_META, FAILOVER_WAIT_META].contains(&key)
        || (key == FAILOVER_META && value == "manual")
}

/// Returns the reasons to refuse a job.
pub fn errors(job: &Job) -> Vec<String> {
    let mut errors = Vec::new();
    match Settings::parse(&job.meta) {
        Err(Invalid { key, expected }) => {
            let value = job.meta.get(key).map_or("", String::as_str);
            let value: String = value.chars().take(QUOTED_CHARS).collect();
            errors.push(format!("invalid {key} `{}`: expected {expected}", value.escape_debug()));
        }
        Ok(Some(_)) if is_system(job) => errors.push(format!(
            "a system job cannot have {STANDBY_META}, because it has its own data on each node"
        )),
        Ok(_) => {}
    }
    for group in &job.task_groups {
        let has = |key: &&str| {
            group.meta.contains_key(*key) || group.tasks.iter().any(|it| it.meta.contains_key(*key))
        };
        errors.extend(ALL_KEYS.into_iter().map(|(key, _)| key).filter(has).map(|key| {
            format!(
                "group \"{}\": {key} applies to a whole job; hint: move it to the job's `meta`",
                group.name
            )
        }));
    }
    errors
}

fn is_system(job: &Job) -> bool {
    matches!(job.kind, JobType::System | JobType::Sysbatch)
}

/// Other spellings of a switch are mistakes, and not names.
fn is_node_name(name: &str) -> bool {
    let switches = ["true", "false", "yes", "no", "on", "off", "auto"];
    (1..=MAX_NODE_BYTES).contains(&name.len())
        && !name.contains(char::is_control)
        && !switches.iter().any(|it| name.eq_ignore_ascii_case(it))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn meta(values: [&str; 3]) -> BTreeMap<String, String> {
        let pairs = KEYS.into_iter().zip(values).filter(|(_, value)| *value != "-");
        pairs.map(|((key, _), value)| (key.to_owned(), value.to_owned())).collect()
    }

    #[test]
    fn the_defaults_are_any_node_every_minute_and_manual() {
        let parse = |values| Settings::parse(&meta(values)).unwrap();
        let default = Settings {
            node: None,
            interval: DEFAULT_INTERVAL,
            is_automatic: false,
            wait: DEFAULT_WAIT,
        };
        assert_eq!(parse(["true", "-", "-"]), Some(default));
        let (node, interval) = (Some("b".to_owned()), Nanos::from_secs(90));
        let named = Settings { node, interval, is_automatic: true, wait: DEFAULT_WAIT };
        assert_eq!(parse(["b", "1m30s", "auto"]), Some(named));
        assert_eq!(parse(["false", "5m", "manual"]), None);
    }

    #[test]
    fn the_invalid_key_is_named() {
        for (values, key) in [
            (["", "-", "-"], STANDBY_META),
            (["Yes", "-", "-"], STANDBY_META),
            (["a\nb", "-", "-"], STANDBY_META),
            (["true", "60", "-"], INTERVAL_META),
            (["true", "-1m", "-"], INTERVAL_META),
            (["true", "25h", "-"], INTERVAL_META),
            (["true", "-", "true"], FAILOVER_META),
            (["-", "-", "auto"], FAILOVER_META),
        ] {
            assert_eq!(Settings::parse(&meta(values)).unwrap_err().key, key, "{values:?}");
        }
    }

    #[test]
    fn the_wait_outlasts_a_lease() {
        let wait = |text: &str| {
            let meta = [(STANDBY_META, "true"), (FAILOVER_WAIT_META, text)];
            Settings::parse(&meta.map(|(key, it)| (key.to_owned(), it.to_owned())).into())
                .map(|it| it.unwrap().wait)
        };
        assert_eq!(wait("1h"), Ok(Nanos::from_secs(3600)));
        for text in ["29s", "25h", "", "-1m", "never"] {
            assert_eq!(wait(text).unwrap_err().key, FAILOVER_WAIT_META);
        }
    }
}
