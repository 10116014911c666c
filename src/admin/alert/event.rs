//! The kinds of alerts, and the text of one alert.
//!
//! Pure: no I/O, clock or randomness.

use serde::{Deserialize, Serialize};
use stead_model::Job;

const MAX_SUBJECT_BYTES: usize = 200;
const MAX_TITLE_BYTES: usize = 200;
const MAX_DETAIL_BYTES: usize = 600;

stead_sys::text_enum! {
    /// A kind of alert. Channels filter by its name.
    #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
    #[serde(rename_all = "kebab-case")]
    pub enum Event {
        /// A backup, or a check of the backups, failed.
        BackupFailed = "backup-failed",
        /// No backup has succeeded for longer than the schedule allows.
        BackupMissing = "backup-missing",
        /// A job's tasks fail repeatedly, stay unhealthy or have stopped.
        CrashLoop = "crash-loop",
        /// The kernel killed a task that exceeded its memory limit.
        OomKill = "oom-kill",
        /// A deployment failed.
        DeploymentFailed = "deployment-failed",
        /// The last run of a periodic job failed.
        PeriodicFailed = "periodic-failed",
        /// No node can run an allocation of a job.
        PlacementFailed = "placement-failed",
        /// A node or a server is unreachable, or the network of a node's tasks is broken.
        NodeLost = "node-lost",
        /// The cluster has no leader.
        QuorumLost = "quorum-lost",
        /// A file system of a node is nearly full.
        DiskFilling = "disk-filling",
        /// A certificate cannot be obtained or renewed.
        CertificateFailed = "certificate-failed",
        /// A newer image exists, and is not applied automatically.
        UpdateAvailable = "update-available",
        /// A job runs a newer image.
        UpdateApplied = "update-applied",
        /// An update failed, and the previous image and data were restored.
        UpdateRolledBack = "update-rolled-back",
        /// An update could not start or be rolled back, or the registry checks keep failing.
        UpdateFailed = "update-failed",
        /// The message of `stead alert test`.
        Test = "test",
    }
    /// Returns the name in filters, messages and the API.
    pub fn name;
}

stead_sys::text_enum! {
    /// The urgency of an alert, in ascending order.
    #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
    pub enum Severity {
        /// No action is needed.
        Info = "info",
        /// One job or resource needs attention.
        Warning = "warning",
        /// Data or the cluster is at risk.
        Critical = "critical",
    }
    /// Returns the name in messages and in the API.
    pub fn name;
}

impl Event {
    /// The events that a channel can select.
    pub const ALL: [Self; 15] = [
        Self::BackupFailed,
        Self::BackupMissing,
        Self::CrashLoop,
        Self::OomKill,
        Self::DeploymentFailed,
        Self::PeriodicFailed,
        Self::PlacementFailed,
        Self::NodeLost,
        Self::QuorumLost,
        Self::DiskFilling,
        Self::CertificateFailed,
        Self::UpdateAvailable,
        Self::UpdateApplied,
        Self::UpdateRolledBack,
        Self::UpdateFailed,
    ];

    /// Returns the urgency of the event.
    pub fn severity(self) -> Severity {
        match self {
            Self::BackupFailed
            | Self::BackupMissing
            | Self::NodeLost
            | Self::QuorumLost
            | Self::DiskFilling => Severity::Critical,
            Self::CrashLoop
            | Self::OomKill
            | Self::DeploymentFailed
            | Self::PeriodicFailed
            | Self::PlacementFailed
            | Self::CertificateFailed
            | Self::UpdateRolledBack
            | Self::UpdateFailed => Severity::Warning,
            Self::UpdateAvailable | Self::UpdateApplied | Self::Test => Severity::Info,
        }
    }
}

/// A problem or a single event. Its text leaves the cluster, so it must not contain task output,
/// an environment, a template, or an error that can quote a secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alert {
    /// The kind.
    pub event: Event,
    /// The affected object, such as `job web`. With the event, it identifies a problem.
    pub subject: String,
    /// A summary in one line.
    pub title: String,
    /// The details and the next step, in one or more lines. A command that the web UI replaces has
    /// its own line, which starts with ``Run `stead``. Pages and linked messages omit that line.
    pub detail: String,
}

impl Alert {
    /// Returns an alert whose texts are shortened and have no control characters.
    pub fn new(event: Event, subject: &str, title: &str, detail: &str) -> Self {
        let lines: Vec<String> = detail.lines().map(|it| line(it, MAX_DETAIL_BYTES)).collect();
        Self {
            event,
            subject: Self::subject(subject),
            title: line(title, MAX_TITLE_BYTES),
            detail: shorten(lines.join("\n"), MAX_DETAIL_BYTES),
        }
    }

    /// Returns a subject as [`Self::new`] stores it.
    pub fn subject(subject: &str) -> String {
        line(subject, MAX_SUBJECT_BYTES)
    }
}

/// Returns the subject of a job's alerts: `job web`, or `job team/web` in another namespace than
/// `default`.
pub fn job_subject(namespace: &str, id: &str) -> String {
    Alert::subject(&match namespace {
        "default" if !id.contains('/') => format!("job {id}"),
        _ => format!("job {namespace}/{id}"),
    })
}

/// Replaces control characters with spaces, and shortens the text.
pub(crate) fn line(text: &str, max_bytes: usize) -> String {
    shorten(text.replace(char::is_control, " "), max_bytes)
}

/// Shortens a text to `max_bytes`, including the ellipsis that marks the cut.
pub(crate) fn shorten(mut text: String, max_bytes: usize) -> String {
    if text.len() > max_bytes {
        text.truncate(text.floor_char_boundary(max_bytes.saturating_sub('…'.len_utf8())));
        text.push('…');
    }
    text
}

/// The nouns with which an alert names a job and its parts.
#[doc(hidden)]
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct Terms {
    pub job: &'static str,
    pub group: &'static str,
    pub task: &'static str,
}

impl Terms {
    /// Returns `app` and `service` for a project, and otherwise Nomad's terms.
    pub fn of(job: Option<&Job>) -> Self {
        if job.is_some_and(stead_model::project::is_project) {
            Self { job: "app", group: "service", task: "service" }
        } else {
            Self { job: "job", group: "group", task: "task" }
        }
    }
}
