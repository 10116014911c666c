//! The journal of a failover. It is a record, so that a snapshot restore does not rewind it.

use serde::{Deserialize, Serialize};
use stead_feature::Store;
use stead_http::node_api::NodeApiResult;
use stead_model::{Index, JobKey, NodeId};
use stead_operation::phases::{FailoverPhase, Phase as _};
use stead_state::State;
use stead_state::records::Record;
use stead_sys::sort::Order as _;
use stead_view::{Failover, Move};

use super::back::{Back, OldData};
use crate::feature::journal::Journal;
use crate::feature::standby::age::Age;

/// Distinguishes a failover from a move in the requests to a node.
pub(crate) const NODE_ID_PREFIX: &str = "failover-";

/// The furthest change to the standby's copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Reach {
    Untouched,
    /// The copy may be in the place of the data. No task has used it.
    Promoted,
    Committed,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts of a stored record")]
pub(super) struct Entry {
    pub view: Failover,
    pub step: FailoverPhase,
    pub reach: Reach,
    /// ID of the set.
    pub set: String,
    /// The set's epoch at the request.
    pub epoch: u64,
    /// The state's index when the copy was planned.
    pub revision: Index,
    /// The equivalent move. Its ID names the failover on the nodes.
    pub plan: Journal,
    /// Whether the operator has chosen the copy although the source may respond.
    pub is_forced: bool,
    /// Whether the source reported a failed disk at the request. It may then respond throughout.
    #[serde(default)]
    pub has_disk_fault: bool,
    #[serde(default)]
    pub back: Back,
    /// Whether the claims may keep the instances from being placed.
    pub has_blocked: bool,
    /// IDs of the operations that held the jobs, and were cancelled.
    pub cancelled: Vec<String>,
    /// IDs of the moves that no longer wait for the source.
    pub superseded: Vec<String>,
    /// Those of them that may still hold data on the source.
    pub held: Vec<String>,
    /// The jobs that ran at the time of the copy, and that a cancelled operation may leave stopped.
    pub interrupted: Vec<JobKey>,
}

impl Record for Entry {
    const PREFIX: &'static str = "failovers/";
}

impl Entry {
    /// Returns all failovers, the oldest first.
    pub(super) fn all(state: &State) -> Vec<Self> {
        let mut all: Vec<Self> = state.records::<Self>("").map(|row| row.value).collect();
        all.order_by_key(|entry| entry.plan.planned_index);
        all
    }

    pub(super) fn find(state: &State, id: &str) -> Option<Self> {
        state.record::<Self>(id).map(|row| row.value)
    }

    /// Returns the failover that may still change where the jobs of a set run.
    pub(super) fn pending(state: &State, set: &str) -> Option<Self> {
        Self::all(state).into_iter().find(|it| {
            let has_switched = matches!(it.step, FailoverPhase::Observe | FailoverPhase::Retire);
            it.set == set && it.step.is_active() && !has_switched
        })
    }

    /// Returns the latest failover that has changed the source of a set.
    pub(super) fn last_switch(state: &State, set: &str) -> Option<Self> {
        Self::all(state).into_iter().rfind(|it| it.set == set && it.reach == Reach::Committed)
    }

    /// Returns whether the failover that brought the jobs to their node has not succeeded.
    pub(super) fn is_unproven(state: &State, set: &str) -> bool {
        Self::last_switch(state, set).is_some_and(|it| it.view.status != Move::SUCCEEDED)
    }

    pub(super) async fn save(&self, store: &Store) -> NodeApiResult<()> {
        Ok(store.0.put_record(&self.view.id, self, None).await.map(drop)?)
    }

    /// Returns the node whose data is outdated once the failover is decided.
    pub(super) fn outdated(&self) -> Option<&NodeId> {
        match self.reach {
            _ if self.back.old == OldData::Retired => None,
            Reach::Untouched => None,
            Reach::Promoted => Some(&self.plan.target),
            Reach::Committed => Some(&self.plan.source),
        }
    }

    pub(super) fn set_loss(&mut self, age: Age) {
        self.view.lost_millis = u64::try_from(age.duration.as_millis() + 1).unwrap_or(u64::MAX);
        self.view.estimated = age.is_estimated;
    }

    pub(super) fn warn(&mut self, text: String) {
        if !text.is_empty() && !self.view.warnings.contains(&text) {
            self.view.warnings.push(text);
        }
    }
}
