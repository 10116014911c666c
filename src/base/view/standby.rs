//! The response of `GET /v1/standby`. The agent also encodes this type.
//!
//! Pure: no I/O, clock or randomness.

use serde::{Deserialize, Serialize};
use stead_model::{Nanos, duration};
use stead_sys::escape::ShellWord;

/// The standby copy of the data that one or more jobs have on one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Standby {
    /// ID of the set of data.
    #[serde(rename = "ID")]
    pub id: String,
    /// Namespace of `job`.
    pub namespace: String,
    /// ID of the job that requested the copy.
    pub job: String,
    /// IDs of the jobs of this namespace that fail over together.
    pub jobs: Vec<String>,
    /// Names of the volumes, and the host paths.
    pub volumes: Vec<String>,
    /// Name of the node whose data is copied.
    pub source: String,
    /// Name of the node that has the copy, or receives the first one.
    pub node: String,
    /// One of the constants of this type.
    pub status: String,
    /// Upper bound of the copy's age. `None` without a copy.
    pub age_millis: Option<u64>,
    /// Whether the age depends on wall clocks, because no node that timed the copy is reachable.
    pub is_age_estimated: bool,
    /// Time between two passes.
    pub interval_millis: u64,
    /// Whether the jobs fail over without a command.
    pub is_automatic: bool,
    /// Bytes that the last pass sent.
    pub sent_bytes: u64,
    /// The reason why the copy is not being updated.
    pub error: String,
    /// Describes the data that the copy lacks, and other limits of a failover.
    pub warnings: Vec<String>,
}

impl Standby {
    /// The first copy is not complete.
    pub const PENDING: &'static str = "pending";
    /// The copy is as recent as the interval allows.
    pub const CURRENT: &'static str = "current";
    /// Several passes are overdue.
    pub const STALE: &'static str = "stale";
    /// No copy can be made, or its node is down.
    pub const UNAVAILABLE: &'static str = "unavailable";
    /// The source is down or was removed.
    pub const SOURCE_LOST: &'static str = "source-lost";
    /// The copy is current, but the jobs cannot start on its node.
    pub const BLOCKED: &'static str = "blocked";
    /// The job is gone, and its data is still on the source.
    pub const PAUSED: &'static str = "paused";
    /// A failover is running.
    pub const FAILING_OVER: &'static str = "failing-over";
    /// No job requests the copy, but it may be the only data left.
    pub const KEPT: &'static str = "kept";

    /// Returns whether an operator has to act.
    pub fn has_problem(&self) -> bool {
        [Self::STALE, Self::BLOCKED, Self::UNAVAILABLE, Self::SOURCE_LOST, Self::KEPT]
            .contains(&&*self.status)
    }

    /// Returns the age, rounded up to seconds, such as `1m5s`.
    pub fn age(&self) -> Option<String> {
        let seconds = u32::try_from(self.age_millis?.div_ceil(1000)).unwrap_or(u32::MAX);
        let about = if self.is_age_estimated { "about " } else { "" };
        Some(format!("{about}{}", duration::format(Nanos::from_secs(seconds.into()))))
    }

    /// Returns the next step for a copy that has a problem.
    pub fn hint(&self) -> String {
        let Self { id, job, source, namespace, .. } = self;
        let job = ShellWord(job);
        let flag =
            if namespace == "default" { String::new() } else { format!("-namespace {namespace} ") };
        match self.status.as_str() {
            Self::SOURCE_LOST => {
                format!("wait for {source} to return, or run `stead job failover {flag}{job}`")
            }
            Self::KEPT => format!(
                "`stead job standby -discard {id}` moves the copy to the trash, from which \
                 `stead trash restore` recovers it"
            ),
            _ => format!("`stead job standby {flag}{job}` shows the cause"),
        }
    }

    /// Describes the copy in one line, such as `current, 12s old on server2`.
    pub fn summary(&self) -> String {
        let Self { status, node, error, .. } = self;
        let copy = match self.age() {
            Some(age) => format!("{age} old on {node}"),
            None if node.is_empty() || !error.is_empty() => "no copy".to_owned(),
            None => format!("copying to {node}"),
        };
        format!("{status}, {copy}{}{error}", if error.is_empty() { "" } else { ": " })
    }
}
