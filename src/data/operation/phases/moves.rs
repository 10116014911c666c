//! The phases of a move.
//!
//! ```text
//! Queued ──▶ Copy ──commit──▶ Switch ──▶ Observe ──▶ Release ──healthy──▶ Discard ──▶ Done
//!              │                                        └──else──▶ Kept ──────┘
//!              └──▶ Undo ──▶ Abort ──▶ Done
//! ```
//!
//! The write that enters `Switch` decides that the destination owns the data. Before it, no task has
//! run on the destination's copy. After it, no task runs on the source's.
//!
//! `Switch` and `Undo` need a node. At their deadline, or when cancelled while stuck, they continue
//! without the lease as `LateSwitch` and `LateUndo`. The nodes' holds still protect both copies.
//!
//! Pure: no I/O, clock or randomness.

use serde::{Deserialize, Serialize};

use super::{DAY, Phase, Rule, WEEK};

/// A phase of a move.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum MovePhase {
    Queued,
    /// Copies the data, stops the jobs, and verifies the copy.
    Copy,
    /// Points the volumes and the jobs at the destination.
    Switch,
    /// Completes an abandoned `Switch`. The jobs are not observed, so the old copy is kept.
    LateSwitch,
    /// Waits until the jobs are healthy.
    Observe,
    /// Lets tasks start on the source again.
    Release,
    /// The source's copy stays until an operator discards it.
    Kept,
    /// Moves the source's copy to the trash.
    Discard,
    /// Returns the jobs to the source.
    Undo,
    /// Completes an abandoned `Undo`.
    LateUndo,
    /// Removes the destination's copy. It comes last, in case the source never returns.
    Abort,
    Done,
}

impl Phase for MovePhase {
    const KIND: &'static str = "move";

    fn rule(self) -> Rule<Self> {
        match self {
            // A backup can contain a queued move that has long since run.
            Self::Queued => Rule::once(&[Self::Copy], Self::Done, WEEK),
            Self::Copy => Rule::once(&[Self::Switch], Self::Undo, WEEK),
            Self::Switch => Rule::required(&[Self::Observe]).or_abandon(Self::LateSwitch),
            Self::LateSwitch => Rule::cleanup(&[Self::Release]),
            Self::Observe => Rule::repeatable(&[Self::Release], Self::Release, DAY),
            Self::Release => Rule::cleanup(&[Self::Discard, Self::Kept, Self::Done]),
            Self::Undo => Rule::required(&[Self::Abort]).or_abandon(Self::LateUndo),
            Self::LateUndo => Rule::cleanup(&[Self::Abort]),
            Self::Discard | Self::Abort => Rule::cleanup(&[Self::Done]),
            Self::Kept | Self::Done => Rule::cleanup(&[]),
        }
    }

    fn describe(self) -> &'static str {
        match self {
            Self::Queued | Self::Copy => "copying the data",
            Self::Switch => "starting the jobs on the destination",
            Self::Observe => "waiting until the jobs are healthy",
            Self::Release => "releasing the data on the source",
            Self::Discard => "moving the old copy to the trash",
            Self::Undo => "returning the jobs to the source",
            Self::LateSwitch => "waiting for the destination",
            Self::LateUndo => "waiting for the source",
            Self::Abort => "removing the copy on the destination",
            Self::Kept | Self::Done => "finishing",
        }
    }
}
