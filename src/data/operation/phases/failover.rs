//! The phases of a failover.
//!
//! ```text
//!        ┌─▶ Drain ─┐
//! Queued ┤          ├─▶ Promote ──commit──▶ Switch ─▶ Observe ─▶ Retire ─▶ Done
//!    │   └─▶ Fence ─┤      └─▶ Settle ─────────▲                  ▲  ▲
//!    │              ▼            ▼                                │  ▼
//!    └─────────────────────────▶ Undo ────────────────────────────┘ Waiting
//! ```
//!
//! The write that enters `Switch` decides that the standby owns the data. Before it, no task has run
//! on the copy. `Switch` and `Undo` change only the replicated state, so they need neither node.
//! A later undo is a second failover in the opposite direction, which `Retire` starts.
//!
//! Pure: no I/O, clock or randomness.

use serde::{Deserialize, Serialize};

use super::{DAY, HOUR, Leasing, Phase, Rule};

/// A phase of a failover.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum FailoverPhase {
    /// Ends the operations that hold the jobs and wait for the lost node.
    Queued,
    /// Stops the jobs on a source that responds, and copies their last changes.
    Drain,
    /// Revokes the fencing lease of a lost source, and waits until it has expired.
    Fence,
    /// Puts the copy in the place of the data, on the standby.
    Promote,
    /// Follows a failed `Promote`. The first node that can provide the data gets the jobs.
    Settle,
    /// Points the volumes and the jobs at the standby.
    Switch,
    /// Completes an abandoned `Switch`.
    LateSwitch,
    /// Waits until the jobs are healthy.
    Observe,
    /// Returns the jobs to the source.
    Undo,
    /// Takes the data of the node that does not get the jobs out of use.
    Retire,
    /// `Retire` needs a node that is down. The operation continues when that returns.
    Waiting,
    Done,
}

impl Phase for FailoverPhase {
    const KIND: &'static str = "failover";

    fn rule(self) -> Rule<Self> {
        let leasing = Leasing::Unchanged;
        match self {
            Self::Queued => {
                Rule { leasing, ..Rule::repeatable(&[Self::Drain, Self::Fence], Self::Undo, HOUR) }
            }
            Self::Drain => Rule::repeatable(&[Self::Promote], Self::Undo, DAY),
            Self::Fence => Rule::repeatable(&[Self::Promote], Self::Undo, HOUR),
            Self::Promote => Rule::repeatable(&[Self::Switch], Self::Settle, DAY),
            Self::Settle => Rule::cleanup(&[Self::Undo, Self::Switch]),
            Self::Switch => Rule::required(&[Self::Observe]).or_abandon(Self::LateSwitch),
            Self::LateSwitch => Rule::cleanup(&[Self::Retire]),
            Self::Observe => Rule::repeatable(&[Self::Retire], Self::Retire, DAY),
            Self::Undo => Rule { leasing, ..Rule::required(&[Self::Retire]) },
            Self::Retire => Rule::cleanup(&[Self::Done, Self::Waiting]),
            Self::Waiting | Self::Done => Rule::cleanup(&[]),
        }
    }

    fn describe(self) -> &'static str {
        match self {
            Self::Queued => "ending other operations on the jobs",
            Self::Drain => "stopping the jobs and copying their last changes",
            Self::Fence => "fencing the old node",
            Self::Promote => "activating the standby copy",
            Self::Settle => "waiting for the standby or the old node",
            Self::Switch | Self::LateSwitch => "starting the jobs on the standby",
            Self::Observe => "waiting until the jobs are healthy",
            Self::Undo => "returning the jobs to their node",
            Self::Retire => "taking the outdated data out of use",
            Self::Waiting | Self::Done => "finishing",
        }
    }
}
