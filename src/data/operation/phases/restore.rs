//! The phases of a restore from a backup or from the trash.
//!
//! ```text
//! Download ─▶ Swap ─▶ Start ─▶ Commit ─▶ Restored
//!    │         └────────┤
//!    │                  ▼
//!    │                 Stop ─▶ Undo ─▶ Restart ─▶ Undone
//!    │                  └────────┴───────┴─stuck─▶ Abandon ─▶ Abandoned
//!    └─▶ Discard ─▶ Undone
//! ```
//!
//! Pure: no I/O, clock or randomness.

use serde::{Deserialize, Serialize};

use super::{DAY, Phase, Rule, WEEK};

/// A phase of a restore.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestorePhase {
    /// Stages the data beside the volumes, while the jobs run.
    #[default]
    Download,
    /// Stops the jobs, and replaces their data.
    Swap,
    /// Starts the jobs, and waits until they are healthy.
    Start,
    /// Moves the replaced data to the trash.
    Commit,
    Restored,
    /// Deletes a download that has replaced nothing.
    Discard,
    Stop,
    /// Puts the replaced data back.
    Undo,
    /// Returns the jobs to their earlier definitions and states.
    Restart,
    Undone,
    /// Moves the replaced data to the trash, and leaves the jobs stopped.
    Abandon,
    Abandoned,
}

impl Phase for RestorePhase {
    const KIND: &'static str = "restore";

    fn rule(self) -> Rule<Self> {
        match self {
            Self::Download => Rule::once(&[Self::Swap], Self::Discard, WEEK),
            Self::Swap => Rule::once(&[Self::Start], Self::Stop, DAY),
            Self::Start => Rule::repeatable(&[Self::Commit], Self::Stop, DAY),
            Self::Commit => Rule::cleanup(&[Self::Restored]),
            Self::Discard => Rule::cleanup(&[Self::Undone]),
            Self::Stop => Rule::required(&[Self::Undo]).or_abandon(Self::Abandon),
            Self::Undo => Rule::required(&[Self::Restart]).or_abandon(Self::Abandon),
            Self::Restart => Rule::required(&[Self::Undone]).or_abandon(Self::Abandon),
            Self::Abandon => Rule::cleanup(&[Self::Abandoned]),
            Self::Restored | Self::Undone | Self::Abandoned => Rule::cleanup(&[]),
        }
    }

    fn describe(self) -> &'static str {
        match self {
            Self::Download => "downloading",
            Self::Swap => "replacing the data",
            Self::Start => "starting jobs",
            Self::Commit | Self::Abandon => "moving the replaced data to the trash",
            Self::Discard => "deleting the download",
            Self::Stop | Self::Undo | Self::Restart => "undoing the restore",
            Self::Restored | Self::Undone | Self::Abandoned => "finishing",
        }
    }
}
