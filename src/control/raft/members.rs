//! Cluster membership: listing, changes and replication progress.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver as _;
use openraft::errors::ForwardReason;
use openraft::{ChangeMembers, Instant as _};
use stead_sys::error::ErrorKind;
use stead_sys::sort::CollectMap as _;

use super::leadership::Peer;
use super::net::SnapshotProgress;
use super::types::{Member, Openraft};

/// Delay before retrying the second step of a voter change.
const JOINT_RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// A member's role in Raft.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// Counts towards the quorum.
    Voter,
    /// Replicates the log without voting.
    Learner,
}

/// A member of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberStatus {
    /// Server ID.
    pub id: u64,
    /// The server's record in the membership.
    pub member: Member,
    /// Voter or learner.
    pub role: Role,
    /// Whether this server considers it the leader.
    pub is_leader: bool,
}

/// Failure to change the membership.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("failed to {attempt}: {reason}")]
pub struct MembershipError {
    /// The attempted change.
    pub attempt: &'static str,
    /// The cause.
    pub reason: String,
}

impl MembershipError {
    /// Returns the error class.
    pub fn kind(&self) -> ErrorKind {
        ErrorKind::Unavailable
    }
}

/// A membership change.
#[derive(Debug, Clone)]
pub enum MemberChange {
    /// Adds a server as a learner, without waiting for it to catch up.
    TakeIn(u64, Member),
    /// Updates a member's name and addresses.
    Update(u64, Member),
    /// Makes exactly these servers the voters, in one joint change. Former voters become learners.
    Voters(BTreeSet<u64>),
    /// Removes learners.
    Remove(BTreeSet<u64>),
}

impl MemberChange {
    pub(crate) fn attempt(&self) -> &'static str {
        match self {
            Self::TakeIn(..) => "add a learner",
            Self::Update(..) => "change a member's address",
            Self::Voters(_) => "change the voters",
            Self::Remove(_) => "remove members",
        }
    }

    /// Commits the change, without a timeout.
    pub(crate) async fn commit(self, raft: Openraft) -> Result<(), MembershipError> {
        let attempt = self.attempt();
        let change = |change: ChangeMembers<u64, Member>| raft.change_membership(change, true);
        let changed = match self {
            Self::TakeIn(id, member) => raft.add_learner(id, member, false).await,
            Self::Update(id, member) => {
                change(ChangeMembers::SetNodes([(id, member)].into())).await
            }
            Self::Voters(ids) => loop {
                let changed = change(ChangeMembers::ReplaceAllVoters(ids.clone())).await;
                // After a slow first step the leader's lease may have expired. Without this retry,
                // only a new leader would complete the change.
                let forward = changed.as_ref().err().and_then(|error| error.forward_to_leader());
                let lease_expired =
                    forward.is_some_and(|forward| forward.reason == ForwardReason::LeaseExpired);
                if !lease_expired || !is_changing(&raft) {
                    break changed;
                }
                tokio::time::sleep(JOINT_RETRY_INTERVAL).await;
            },
            Self::Remove(ids) => change(ChangeMembers::RemoveNodes(ids)).await,
        };
        changed.map(drop).map_err(|error| MembershipError { attempt, reason: error.to_string() })
    }
}

pub(crate) fn list(raft: &Openraft) -> Vec<MemberStatus> {
    let metrics = raft.metrics();
    let current = metrics.borrow_watched();
    let membership = current.membership_config.membership();
    let voters: BTreeSet<u64> = membership.voter_ids().collect();
    membership
        .nodes()
        .map(|(id, member)| MemberStatus {
            id: *id,
            member: member.clone(),
            role: if voters.contains(id) { Role::Voter } else { Role::Learner },
            is_leader: current.current_leader == Some(*id),
        })
        .collect()
}

pub(crate) fn peer(raft: &Openraft, id: u64) -> Option<Peer> {
    let metrics = raft.server_metrics();
    let current = metrics.borrow_watched();
    let member = current.membership_config.membership().get_node(&id)?.clone();
    Some(Peer { id, member })
}

/// Returns whether a joint change is in progress.
pub(crate) fn is_changing(raft: &Openraft) -> bool {
    let metrics = raft.server_metrics();
    let current = metrics.borrow_watched();
    current.membership_config.membership().get_joint_config().len() > 1
}

/// Completes a joint change that an earlier leader left unfinished.
pub(crate) async fn finish_joint_change(raft: &Openraft) -> bool {
    let no_change = ChangeMembers::AddVoterIds(BTreeSet::new());
    raft.change_membership(no_change, true).await.is_ok()
}

/// A peer's replication progress, as seen by the leader.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Progress {
    /// Last log index that the peer acknowledged.
    pub index: Option<u64>,
    /// Time since the peer last responded.
    pub silence: Option<Duration>,
    /// Rows received and total rows, while a snapshot is being sent.
    pub rows: Option<(u64, u64)>,
}

/// Returns the progress of each peer. Empty unless this server is the leader.
pub(crate) fn progress(raft: &Openraft, snapshots: &SnapshotProgress) -> BTreeMap<u64, Progress> {
    let metrics = raft.metrics();
    let current = metrics.borrow_watched();
    let last_contact = |id: &u64| {
        let at = current
            .heartbeat
            .as_ref()
            .and_then(|last_contact| last_contact.get(id).copied().flatten());
        at.map(|at| at.into_inner().elapsed())
    };
    let known = current.replication.iter().flatten();
    known
        .map(|(id, matching)| {
            let index = matching.as_ref().map(|entry| entry.index);
            (*id, Progress { index, silence: last_contact(id), rows: snapshots.get(*id) })
        })
        .collect_map()
}
