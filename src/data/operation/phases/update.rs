//! The phases of a change to an app, such as an image update.
//!
//! ```text
//! Pull ─▶ Stop ─▶ Snapshot ─▶ Deploy ─▶ Watch ──healthy──────────────────────────▶ Finish
//!   ├───── without volumes ─────▲         └─▶ Halt ─▶ Restore ─▶ Revert ─▶ Verify ───▲
//!   └───── to undo an earlier update ───────────▲
//! ```
//!
//! A failure before `Deploy` leads to `Finish`, which starts the groups that are still stopped.
//!
//! Pure: no I/O, clock or randomness.

use serde::{Deserialize, Serialize};

use super::{DAY, HOUR, Leasing, Phase, Rule};

/// A phase of an update.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum UpdatePhase {
    #[default]
    Pull,
    Stop,
    Snapshot,
    Deploy,
    Watch,
    Halt,
    Restore,
    Revert,
    Verify,
    Finish,
}

impl UpdatePhase {
    /// Returns the text for the status.
    pub fn description(self) -> &'static str {
        match self {
            Self::Pull => "pulling the images",
            Self::Stop => "stopping the services for the snapshot",
            Self::Snapshot => "taking a snapshot of the volumes",
            Self::Deploy => "deploying the new version",
            Self::Watch => "waiting for the job to be healthy",
            Self::Halt => "stopping the new version",
            Self::Restore => "restoring the volumes",
            Self::Revert => "deploying the previous version",
            Self::Verify => "waiting for the previous version to be healthy",
            Self::Finish => "cleaning up",
        }
    }
}

impl Phase for UpdatePhase {
    const KIND: &'static str = "image update";

    fn rule(self) -> Rule<Self> {
        match self {
            Self::Pull => {
                let next = &[Self::Stop, Self::Deploy, Self::Halt, Self::Finish];
                Rule::repeatable(next, Self::Finish, DAY)
            }
            Self::Stop => Rule::repeatable(&[Self::Snapshot, Self::Finish], Self::Finish, DAY),
            Self::Snapshot => Rule::repeatable(&[Self::Deploy], Self::Finish, DAY),
            Self::Deploy => Rule::repeatable(&[Self::Watch, Self::Finish], Self::Halt, HOUR),
            Self::Watch => Rule::repeatable(&[Self::Finish], Self::Halt, DAY),
            Self::Halt => Rule::required(&[Self::Restore, Self::Revert, Self::Finish])
                .or_abandon(Self::Finish),
            Self::Restore => Rule::required(&[Self::Revert]).or_abandon(Self::Finish),
            Self::Revert => Rule::required(&[Self::Verify]).or_abandon(Self::Finish),
            Self::Verify => Rule::repeatable(&[Self::Finish], Self::Finish, HOUR),
            Self::Finish => Rule { leasing: Leasing::Unchanged, ..Rule::required(&[]) },
        }
    }

    fn describe(self) -> &'static str {
        self.description()
    }
}
