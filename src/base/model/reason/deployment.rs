//! The status descriptions of deployments.

use std::fmt;

const SEPARATOR: &str = " - ";
const ROLLING_BACK: &str = "rolling back to job version ";
const NOT_ROLLING_BACK: &str = "not rolling back to stable job version ";

stead_sys::text_enum! {
    /// The reason why a deployment has failed or waits.
    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    #[non_exhaustive]
    pub enum DeploymentCause {
        /// No allocation became healthy before the progress deadline.
        ProgressDeadline = "Failed due to progress deadline",
        /// Allocations were unhealthy.
        Unhealthy = "Failed due to unhealthy allocations",
        /// An operator marked it as failed.
        MarkedFailed = "Deployment marked as failed",
        /// An operator must promote the canaries.
        ManualPromotion = "Deployment is running but requires manual promotion",
    }
    /// Returns the start of the description.
    pub fn text;
}

impl DeploymentCause {
    const ALL: [Self; 4] =
        [Self::ProgressDeadline, Self::Unhealthy, Self::MarkedFailed, Self::ManualPromotion];
}

/// The result of `auto_revert`, with the job's stable version. It displays as the end of the
/// description.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rollback {
    /// The job was reverted.
    Started(u64),
    /// The job already equals the stable version.
    Skipped(u64),
}

impl Rollback {
    fn of(text: &str) -> Option<Self> {
        let version = |prefix: &str| text.strip_prefix(prefix)?.split(' ').next()?.parse().ok();
        let started = version(ROLLING_BACK).map(Self::Started);
        started.or_else(|| version(NOT_ROLLING_BACK).map(Self::Skipped))
    }
}

impl fmt::Display for Rollback {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Started(version) => write!(f, "{SEPARATOR}{ROLLING_BACK}{version}"),
            Self::Skipped(version) => write!(
                f,
                "{SEPARATOR}{NOT_ROLLING_BACK}{version} as current job has same specification"
            ),
        }
    }
}

/// The parsed status description of a deployment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct DeploymentReason {
    /// `None` for any other description.
    pub cause: Option<DeploymentCause>,
    /// `None` if `auto_revert` did not apply.
    pub rollback: Option<Rollback>,
}

impl DeploymentReason {
    /// Parses a status description.
    pub fn of(description: &str) -> Self {
        let (cause, rollback) = description.split_once(SEPARATOR).unwrap_or((description, ""));
        Self {
            cause: DeploymentCause::ALL.into_iter().find(|it| it.text() == cause),
            rollback: Rollback::of(rollback),
        }
    }

    /// Returns the version to which the job was reverted.
    pub fn reverted_to(self) -> Option<u64> {
        match self.rollback? {
            Rollback::Started(version) => Some(version),
            Rollback::Skipped(_) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn descriptions_round_trip() {
        for cause in DeploymentCause::ALL {
            for rollback in [None, Some(Rollback::Started(0)), Some(Rollback::Skipped(12))] {
                let end = rollback.map(|it| it.to_string()).unwrap_or_default();
                let reason = DeploymentReason::of(&format!("{}{end}", cause.text()));
                assert_eq!(reason, DeploymentReason { cause: Some(cause), rollback });
            }
        }
        let nomad = "Failed due to progress deadline - rolling back to job version 3";
        assert_eq!(DeploymentReason::of(nomad).reverted_to(), Some(3));
        assert_eq!(DeploymentReason::of("Deployment is running").cause, None);
    }
}
