//! Driver error type, and helpers that format the shim's failure reasons.

use std::error::Error;
use std::io;
use std::path::PathBuf;

use stead_sys::error::ErrorKind;

/// Error from a driver operation.
#[derive(Debug, thiserror::Error)]
pub enum DriverError {
    /// The driver does not exist or is disabled.
    #[error("driver `{name}` is not available on this node; available: {known}")]
    UnknownDriver { name: String, known: String },
    /// The task's `config` has an unknown key.
    #[error("driver `{driver}`: unknown config key `{key}`; known keys: {known}")]
    UnknownKey { driver: &'static str, key: String, known: String },
    /// The task's `config` has a Nomad key that this driver does not support.
    #[error("driver `{driver}`: config key `{key}` is not supported: {why}")]
    Unsupported { driver: &'static str, key: String, why: &'static str },
    /// A required key is missing.
    #[error("driver `{driver}`: missing required config key `{key}`")]
    MissingKey { driver: &'static str, key: String },
    /// A key has an invalid value.
    #[error("driver `{driver}`: config key `{key}`: {why}")]
    InvalidValue { driver: &'static str, key: String, why: String },
    /// The node's plugin configuration forbids this setting.
    #[error(
        "driver `{driver}`: `{what}` is not allowed on this node; hint: {} `{setting}` in \
         the agent's `plugin \"{}\"` block{}",
        remedy(.setting),
        plugin_name(.driver, .setting),
        advice(.setting)
    )]
    NotAllowed { driver: &'static str, what: String, setting: &'static str },
    /// The task's user is on the node's denylist.
    #[error(
        "driver `{driver}`: running as user `{user}` is not allowed on this node; hint: \
         change the agent's denylist, for example `client {{ options {{ \"user.denylist\" = \
         \"\" }} }}`"
    )]
    DeniedUser { driver: &'static str, user: String },
    /// The plan or handle belongs to a different driver.
    #[error("driver `{driver}`: cannot run a plan created by another driver")]
    ForeignPlan { driver: &'static str },
    /// The task needs an image but its context has none.
    #[error("task {task}: no image was prepared")]
    NoImage { task: String },
    /// Accessing the task's state directory failed.
    #[error("task {task}: failed to {doing} `{}`", path.display())]
    State {
        task: String,
        doing: &'static str,
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    /// Spawning the shim failed.
    #[error("task {task}: failed to run the shim")]
    Spawn {
        task: String,
        #[source]
        source: io::Error,
    },
    /// The shim reported a start failure.
    #[error("task {task}: {reason}")]
    Start { task: String, reason: String },
    /// The task is not running.
    #[error("task {task} is not running")]
    NotRunning { task: String },
    /// A signal could not be delivered.
    #[error("task {task}: failed to send signal {signal}")]
    Signal {
        task: String,
        signal: i32,
        #[source]
        source: io::Error,
    },
    /// An operation on the task's cgroup failed.
    #[error("task {task}: failed to {doing}")]
    Cgroup {
        task: String,
        doing: &'static str,
        #[source]
        source: io::Error,
    },
    /// Starting a command inside the task failed. Callers name the task and the operation, and the
    /// reason names the program if that is the cause.
    #[error("{reason}")]
    Exec { task: String, command: String, reason: String },
    /// The connection to the exec helper failed.
    #[error("task {task}: exec session failed")]
    Session {
        task: String,
        #[source]
        source: io::Error,
    },
}

/// Returns the name of the `plugin` block that has `setting`. Podman's has only `volumes`.
fn plugin_name<'a>(driver: &'a str, setting: &str) -> &'a str {
    match driver {
        "podman" if setting.starts_with("volumes") => "nomad-driver-podman",
        "podman" | stead_model::task::CONTAINERD => "docker",
        "exec" | "java" if setting == "allow_privileged" => "docker",
        _ => driver,
    }
}

/// The end of each hint that names `allow_caps`.
pub(crate) const CAPS_ADVICE: &str =
    "; start a new list with \"default\", so that it takes nothing from other jobs";

fn advice(setting: &str) -> &'static str {
    if setting == "allow_caps" { CAPS_ADVICE } else { "" }
}

fn remedy(setting: &str) -> &'static str {
    if setting.starts_with("denied_") { "change" } else { "set" }
}

impl DriverError {
    /// Rewrites an error about translated options for the driver `name`. `renamed` has that
    /// driver's option names, each with its translation.
    pub(crate) fn translate(mut self, name: &'static str, renamed: &[(&str, &str)]) -> Self {
        if let Self::InvalidValue { key, .. } = &mut self {
            let option = key.split('.').next().unwrap_or_default();
            let renamed = renamed.iter().find(|(_, translated)| *translated == option);
            *key = renamed.map_or(option, |(own, _)| *own).to_owned();
        }
        if let Self::InvalidValue { driver, .. }
        | Self::MissingKey { driver, .. }
        | Self::UnknownKey { driver, .. }
        | Self::Unsupported { driver, .. }
        | Self::NotAllowed { driver, .. } = &mut self
        {
            *driver = name;
        }
        self
    }

    /// Returns the error class to report to the caller.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::UnknownDriver { .. } => ErrorKind::NotFound,
            Self::UnknownKey { .. }
            | Self::Unsupported { .. }
            | Self::MissingKey { .. }
            | Self::InvalidValue { .. }
            | Self::Exec { .. }
            | Self::Start { .. } => ErrorKind::Invalid,
            Self::NotAllowed { .. } | Self::DeniedUser { .. } => ErrorKind::Denied,
            Self::NotRunning { .. } => ErrorKind::Conflict,
            Self::ForeignPlan { .. } | Self::NoImage { .. } => ErrorKind::Internal,
            Self::State { .. }
            | Self::Spawn { .. }
            | Self::Signal { .. }
            | Self::Cgroup { .. }
            | Self::Session { .. } => ErrorKind::Internal,
        }
    }

    /// Returns whether retrying the start can succeed. Configuration errors are permanent.
    pub fn is_recoverable(&self) -> bool {
        match self {
            Self::UnknownDriver { .. }
            | Self::UnknownKey { .. }
            | Self::Unsupported { .. }
            | Self::MissingKey { .. }
            | Self::InvalidValue { .. }
            | Self::NotAllowed { .. }
            | Self::DeniedUser { .. }
            | Self::ForeignPlan { .. } => false,
            Self::NoImage { .. }
            | Self::State { .. }
            | Self::Spawn { .. }
            | Self::Start { .. }
            | Self::NotRunning { .. }
            | Self::Signal { .. }
            | Self::Cgroup { .. }
            | Self::Exec { .. }
            | Self::Session { .. } => true,
        }
    }
}

/// Formats an error and its causes as one string, for storing or sending to another process.
pub(crate) fn error_chain(error: &(dyn Error + 'static)) -> String {
    stead_sys::error::chain(error)
}

/// Returns a closure that formats an I/O error as the shim's failure reason. `action` is a verb
/// phrase.
pub(crate) fn failed_to(action: impl std::fmt::Display) -> impl FnOnce(io::Error) -> String {
    move |error| format!("failed to {action}: {error}")
}
