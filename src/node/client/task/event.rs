//! Task events, with Nomad's types, details and display messages.
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use stead_model::notice;
use stead_model::{Nanos, TaskEvent, Timestamp, duration};
use stead_sys::sort::CollectMap as _;

/// A task event without a timestamp. [`TaskEventKind::at`] adds one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TaskEventKind {
    /// The node accepted the allocation.
    Received,
    /// A setup step began.
    Setup(&'static str),
    /// Artifacts are being downloaded.
    Downloading,
    /// An artifact download failed.
    DownloadFailure(String),
    /// The task's configuration is invalid.
    FailedValidation(String),
    /// Setup failed.
    SetupFailure(String),
    /// Progress message from the driver.
    Driver(String),
    /// The driver failed to start the task.
    DriverFailure(String),
    /// The process started.
    Started,
    /// The process exited.
    Terminated(Exit),
    /// The task will be restarted.
    Restarting {
        /// Nomad's text for the reason. May be empty.
        reason: &'static str,
        /// Delay before the restart.
        delay: Nanos,
    },
    /// The task will not be restarted.
    NotRestarting(String),
    /// A restart was requested.
    RestartSignaled(String),
    /// A signal is being sent.
    Signaling(String),
    /// The task is being stopped.
    Killing {
        /// Kill timeout, or zero if it does not apply.
        timeout: Nanos,
        /// Replaces the default message.
        reason: Option<String>,
    },
    /// The task was stopped, with the error if stopping failed.
    Killed(Option<String>),
    /// Another task of the group failed.
    SiblingFailed(String),
    /// The group's leader task exited.
    LeaderDead,
    /// Only sidecars are left.
    MainDead,
    /// The task is waiting for its `shutdown_delay`.
    WaitingForShutdownDelay(Nanos),
    /// Reattaching after an agent restart failed.
    FailedRestore(String),
    /// A message from a hook. The hook's name is the event type.
    Source {
        /// Event type, such as `Alloc Unhealthy` or `Template`.
        source: &'static str,
        /// Display message.
        message: String,
    },
}

/// Exit status of a process.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Exit {
    /// Exit code, or 128 + the signal number if it was killed.
    pub code: i32,
    /// Signal that killed it, or 0.
    pub signal: i32,
    /// Whether the OOM killer killed it.
    pub oom_killed: bool,
    /// Message from the driver.
    pub message: String,
}

impl Exit {
    /// Returns whether the process exited normally with code 0.
    pub fn is_success(&self) -> bool {
        self.code == 0 && self.signal == 0 && !self.oom_killed
    }
}

impl TaskEventKind {
    /// Returns the event of a task that has ended through no fault of its own.
    pub(crate) fn lost(reason: String) -> Self {
        if reason == stead_driver::fence::FENCED {
            Self::Source { source: "Fenced", message: reason }
        } else {
            Self::FailedRestore(reason)
        }
    }

    /// Whether this is a notice that adds nothing to the task's `events`.
    pub(crate) fn repeats_notice(&self, events: &[TaskEvent]) -> bool {
        let Self::Source { source, message } = self else { return false };
        let current =
            notice::latest(events, source).map_or(notice::ENDED, |it| &it.display_message);
        notice::KINDS.contains(source) && current == message
    }

    /// Returns Nomad's event type.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Received => "Received",
            Self::Setup(_) => "Task Setup",
            Self::Downloading => "Downloading Artifacts",
            Self::DownloadFailure(_) => "Failed Artifact Download",
            Self::FailedValidation(_) => "Failed Validation",
            Self::SetupFailure(_) => "Setup Failure",
            Self::Driver(_) => "Driver",
            Self::DriverFailure(_) => "Driver Failure",
            Self::Started => "Started",
            Self::Terminated(_) => "Terminated",
            Self::Restarting { .. } => "Restarting",
            Self::NotRestarting(_) => "Not Restarting",
            Self::RestartSignaled(_) => "Restart Signaled",
            Self::Signaling(_) => "Signaling",
            Self::Killing { .. } => "Killing",
            Self::Killed(_) => "Killed",
            Self::SiblingFailed(_) => "Sibling Task Failed",
            Self::LeaderDead => "Leader Task Dead",
            Self::MainDead => "Main Tasks Dead",
            Self::WaitingForShutdownDelay(_) => "Waiting for shutdown delay",
            Self::FailedRestore(_) => "Failed Restoring Task",
            Self::Source { source, .. } => source,
        }
    }

    /// Returns the display message.
    pub fn sentence(&self) -> String {
        match self {
            Self::Received => "Task received by client".to_owned(),
            Self::Setup(text) => (*text).to_owned(),
            Self::Downloading => "Client is downloading artifacts".to_owned(),
            Self::FailedValidation(text)
            | Self::DownloadFailure(text)
            | Self::SetupFailure(text)
            | Self::Driver(text)
            | Self::DriverFailure(text)
            | Self::NotRestarting(text)
            | Self::RestartSignaled(text)
            | Self::FailedRestore(text)
            | Self::Source { message: text, .. } => text.clone(),
            Self::Started => "Task started by client".to_owned(),
            Self::Terminated(exit) => terminated(exit),
            Self::Restarting { reason, delay } => restarting(reason, *delay),
            // As in Nomad, the signal name appears only in the details.
            Self::Signaling(_) => "Task being sent a signal".to_owned(),
            Self::Killing { reason: Some(reason), .. } => reason.clone(),
            Self::Killing { timeout, .. } if timeout.0 > 0 => {
                format!(
                    "Sent interrupt. Waiting {} before force killing",
                    duration::format(*timeout)
                )
            }
            Self::Killing { .. } => "Sent interrupt".to_owned(),
            Self::Killed(error) => {
                error.clone().unwrap_or_else(|| "Task successfully killed".to_owned())
            }
            Self::SiblingFailed(task) => format!("Task's sibling {task:?} failed"),
            Self::LeaderDead => "Leader Task in Group dead".to_owned(),
            Self::MainDead => "Main tasks in the group died".to_owned(),
            Self::WaitingForShutdownDelay(delay) => format!(
                "Waiting for shutdown_delay of {} before killing the task.",
                duration::format(*delay)
            ),
        }
    }

    fn details(&self) -> Vec<(&'static str, String)> {
        match self {
            Self::Received
            | Self::Downloading
            | Self::Started
            | Self::LeaderDead
            | Self::MainDead
            | Self::Killed(None)
            | Self::WaitingForShutdownDelay(_) => Vec::new(),
            Self::Setup(text) => vec![("message", (*text).to_owned())],
            Self::FailedValidation(text) => vec![("validation_error", text.clone())],
            Self::DownloadFailure(text) => vec![("download_error", text.clone())],
            Self::SetupFailure(text) => {
                vec![("setup_error", text.clone()), ("fails_task", "true".to_owned())]
            }
            Self::Driver(text) => vec![("driver_message", text.clone())],
            Self::DriverFailure(text) => vec![("driver_error", text.clone())],
            Self::Terminated(exit) => exit_details(exit),
            Self::Restarting { reason, delay } => {
                vec![("restart_reason", (*reason).to_owned()), ("start_delay", delay.0.to_string())]
            }
            Self::NotRestarting(reason) => {
                vec![("restart_reason", reason.clone()), ("fails_task", "true".to_owned())]
            }
            Self::RestartSignaled(reason) => vec![("restart_reason", reason.clone())],
            Self::Signaling(signal) => vec![("signal", signal.clone())],
            Self::Killing { timeout, reason } => {
                let timeout = (timeout.0 > 0).then(|| ("kill_timeout", duration::format(*timeout)));
                let reason = reason.clone().map(|reason| ("kill_reason", reason));
                timeout.into_iter().chain(reason).collect()
            }
            Self::Killed(Some(error)) => vec![("kill_error", error.clone())],
            Self::SiblingFailed(task) => vec![("failed_sibling", task.clone())],
            Self::FailedRestore(text) | Self::Source { message: text, .. } => {
                vec![("message", text.clone())]
            }
        }
    }

    /// Builds the event with the given timestamp.
    pub fn at(&self, time: Timestamp) -> TaskEvent {
        let details: BTreeMap<String, String> =
            self.details().into_iter().map(|(key, value)| (key.to_owned(), value)).collect_map();
        TaskEvent {
            kind: self.kind().to_owned(),
            time,
            display_message: self.sentence(),
            message: details.get("message").cloned().unwrap_or_default(),
            details,
        }
    }
}

fn terminated(exit: &Exit) -> String {
    let signal = match exit.signal {
        0 => String::new(),
        signal => format!(", Signal: {signal}"),
    };
    let message = match exit.message.as_str() {
        "" if exit.oom_killed => ", Exit Message: \"OOM Killed\"".to_owned(),
        "" => String::new(),
        message => format!(", Exit Message: {message:?}"),
    };
    format!("Exit Code: {}{signal}{message}", exit.code)
}

fn exit_details(exit: &Exit) -> Vec<(&'static str, String)> {
    let mut details = vec![
        ("exit_code", exit.code.to_string()),
        ("signal", exit.signal.to_string()),
        ("oom_killed", exit.oom_killed.to_string()),
    ];
    if !exit.message.is_empty() {
        details.push(("exit_message", exit.message.clone()));
    }
    details
}

fn restarting(reason: &str, delay: Nanos) -> String {
    let wait = format!("Task restarting in {}", duration::format(delay));
    if reason.is_empty() || reason == super::restart::WITHIN_POLICY {
        wait
    } else {
        format!("{reason} - {wait}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_match_nomads_format() {
        let event = |event_kind: TaskEventKind| {
            let event = event_kind.at(Timestamp(7));
            (
                event.kind.clone(),
                event.display_message.clone(),
                serde_json::to_string(&event.details).unwrap(),
            )
        };
        let exit = Exit { code: 137, signal: 9, ..Exit::default() };
        let cases = [
            (TaskEventKind::Received, "Received", "Task received by client", "{}"),
            (
                TaskEventKind::Terminated(exit),
                "Terminated",
                "Exit Code: 137, Signal: 9",
                r#"{"exit_code":"137","oom_killed":"false","signal":"9"}"#,
            ),
            (
                TaskEventKind::Restarting { reason: "", delay: Nanos::ZERO },
                "Restarting",
                "Task restarting in 0s",
                r#"{"restart_reason":"","start_delay":"0"}"#,
            ),
            (
                TaskEventKind::Killing { timeout: Nanos::from_secs(1), reason: None },
                "Killing",
                "Sent interrupt. Waiting 1s before force killing",
                r#"{"kill_timeout":"1s"}"#,
            ),
            (
                TaskEventKind::NotRestarting("Policy allows no restarts".to_owned()),
                "Not Restarting",
                "Policy allows no restarts",
                r#"{"fails_task":"true","restart_reason":"Policy allows no restarts"}"#,
            ),
        ];
        for (event_kind, kind, sentence, details) in cases {
            assert_eq!(
                event(event_kind),
                (kind.to_owned(), sentence.to_owned(), details.to_owned())
            );
        }
        let setup = TaskEventKind::Setup("Building Task Directory").at(Timestamp(7));
        assert_eq!(setup.message, "Building Task Directory");
    }
}
