//! The messages of task events, and the warnings about a submitted job.

use std::fmt;

const MISSING: &str = "Missing: ";
const HEALTH_CHECK: &str = "healthcheck: ";

/// The meaning of a task event's message, where its type does not show it. It displays as the
/// message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum EventReason<'a> {
    /// The task waits for the described data.
    Missing(&'a str),
    /// The described health check has restarted the task.
    HealthCheck(&'a str),
    /// The client prepares the task's directory.
    BuildingTaskDir,
}

impl<'a> EventReason<'a> {
    /// The message of [`Self::BuildingTaskDir`].
    pub const BUILDING_TASK_DIR: &'static str = "Building Task Directory";

    /// Parses a message.
    pub fn of(message: &'a str) -> Option<Self> {
        (message.strip_prefix(MISSING).map(Self::Missing))
            .or_else(|| message.strip_prefix(HEALTH_CHECK).map(Self::HealthCheck))
            .or_else(|| (message == Self::BUILDING_TASK_DIR).then_some(Self::BuildingTaskDir))
    }
}

impl fmt::Display for EventReason<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Missing(data) => write!(f, "{MISSING}{data}"),
            Self::HealthCheck(check) => write!(f, "{HEALTH_CHECK}{check}"),
            Self::BuildingTaskDir => f.write_str(Self::BUILDING_TASK_DIR),
        }
    }
}

/// Extracts the path of the variable that a task is blocked on from an event message.
pub fn missing_variable(description: &str) -> Option<&str> {
    if let Some(EventReason::Missing(missing)) = EventReason::of(description)
        && let Some(key) = missing.strip_prefix("variable ")
    {
        // A `secret` block names the namespace first.
        return key.split_once('/').map(|(_, path)| path);
    }
    let (_, rest) = description.split_once("nomad.var.block(")?;
    rest.split_once('@').map(|(path, _)| path)
}

/// The consequence of a warning about a submitted job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum WarningKind {
    /// The job is accepted, but a task cannot start. Each such warning says `will not start`.
    PreventsStart,
    /// Any other warning.
    Other,
}

impl WarningKind {
    /// Classifies a warning.
    pub fn of(warning: &str) -> Self {
        if warning.contains("will not start") { Self::PreventsStart } else { Self::Other }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_round_trip() {
        for (message, reason) in [
            ("Missing: db", EventReason::Missing("db")),
            ("healthcheck: check up unhealthy", EventReason::HealthCheck("check up unhealthy")),
            ("Building Task Directory", EventReason::BuildingTaskDir),
        ] {
            assert_eq!(EventReason::of(message), Some(reason));
            assert_eq!(reason.to_string(), message);
        }
        assert_eq!(EventReason::of("User requested a restart"), None);
    }
}
