//! The members of the cluster and how they change.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver as _;
use openraft::errors::ForwardReason;
use openraft::{ChangeMembers, Instant as _};
use stead_sys::error::Kind;

use super::leadership::Peer;
use super::net::Sendings;
use super::types::{Member, Openraft};

/// How soon the second step of a change of the voters is tried again.
const AGAIN: Duration = Duration::from_millis(100);

/// What a member does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// It counts for a quorum.
    Voter,
    /// It gets everything and counts for nothing.
    Learner,
}

/// A member of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberStatus {
    /// Its identity.
    pub id: u64,
    /// What the cluster knows of it.
    pub member: Member,
    /// What it does.
    pub role: Role,
    /// Whether it leads, as far as this server knows.
    pub is_leader: bool,
}

/// Why the members were not changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("members of the cluster: {attempt}: {reason}")]
pub struct MembershipError {
    /// What was attempted.
    pub attempt: &'static str,
    /// Why not.
    pub reason: String,
}

impl MembershipError {
    /// What it means to who asked.
    pub fn kind(&self) -> Kind {
        Kind::Unavailable
    }
}

/// What can be changed of the members.
#[derive(Debug, Clone)]
pub enum MemberChange {
    /// Takes a server in without a vote; it catches up later.
    TakeIn(u64, Member),
    /// Changes what is known of a member: its name, its addresses.
    Update(u64, Member),
    /// Makes exactly these the voters, in one joint change. Those that no longer vote go on learning.
    Voters(BTreeSet<u64>),
    /// Takes members out that have no vote.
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

    /// Has it agreed on, however long that takes.
    pub(crate) async fn make(self, raft: Openraft) -> Result<(), MembershipError> {
        let attempt = self.attempt();
        let change = |change: ChangeMembers<u64, Member>| raft.change_membership(change, true);
        let changed = match self {
            Self::TakeIn(id, member) => raft.add_learner(id, member, false).await,
            Self::Update(id, member) => {
                change(ChangeMembers::SetNodes([(id, member)].into())).await
            }
            Self::Voters(ids) => loop {
                let changed = change(ChangeMembers::ReplaceAllVoters(ids.clone())).await;
                // After a slow first step the second finds the leader's lease run out, and only a new leader would end it.
                let forward = changed.as_ref().err().and_then(|error| error.forward_to_leader());
                let is_late =
                    forward.is_some_and(|forward| forward.reason == ForwardReason::LeaseExpired);
                if !is_late || !is_changing(&raft) {
                    break changed;
                }
                tokio::time::sleep(AGAIN).await;
            },
            Self::Remove(ids) => change(ChangeMembers::RemoveNodes(ids)).await,
        };
        changed.map(drop).map_err(|error| MembershipError { attempt, reason: error.to_string() })
    }
}

pub(crate) fn list(raft: &Openraft) -> Vec<MemberStatus> {
    let metrics = raft.metrics();
    let seen = metrics.borrow_watched();
    let membership = seen.membership_config.membership();
    let voters: BTreeSet<u64> = membership.voter_ids().collect();
    membership
        .nodes()
        .map(|(id, member)| MemberStatus {
            id: *id,
            member: member.clone(),
            role: if voters.contains(id) { Role::Voter } else { Role::Learner },
            is_leader: seen.current_leader == Some(*id),
        })
        .collect()
}

pub(crate) fn peer(raft: &Openraft, id: u64) -> Option<Peer> {
    let metrics = raft.server_metrics();
    let seen = metrics.borrow_watched();
    let member = seen.membership_config.membership().get_node(&id)?.clone();
    Some(Peer { id, member })
}

/// Whether the voters are being changed.
pub(crate) fn is_changing(raft: &Openraft) -> bool {
    let metrics = raft.server_metrics();
    let seen = metrics.borrow_watched();
    seen.membership_config.membership().get_joint_config().len() > 1
}

/// Ends a change of the voters that an earlier leader left half done.
pub(crate) async fn end_change(raft: &Openraft) -> bool {
    let nobody = ChangeMembers::AddVoterIds(BTreeSet::new());
    raft.change_membership(nobody, true).await.is_ok()
}

/// How far another server has come, as the leader knows.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Progress {
    /// The last entry of the log that it has for sure.
    pub index: Option<u64>,
    /// How long ago it was heard of.
    pub silence: Option<Duration>,
    /// Of a snapshot that is being sent to it: how many rows it has, and how many there are.
    pub rows: Option<(u64, u64)>,
}

/// How far each has come; nobody when this server does not lead.
pub(crate) fn progress(raft: &Openraft, sendings: &Sendings) -> BTreeMap<u64, Progress> {
    let metrics = raft.metrics();
    let seen = metrics.borrow_watched();
    let heard = |id: &u64| {
        let at = seen.heartbeat.as_ref().and_then(|heard| heard.get(id).copied().flatten());
        at.map(|at| at.into_inner().elapsed())
    };
    let known = seen.replication.iter().flatten();
    known
        .map(|(id, matching)| {
            let index = matching.as_ref().map(|entry| entry.index);
            (*id, Progress { index, silence: heard(id), rows: sendings.of(*id) })
        })
        .collect()
}
