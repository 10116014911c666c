//! What openraft is told of us: our commands, our answers, our servers.

use std::sync::Arc;

use openraft::type_config::alias::{
    EntryOf, LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf, VoteOf,
};
use serde::{Deserialize, Serialize};
use stead_state::State;

use super::apply::Answers;
use super::batch::Batch;

openraft::declare_raft_types!(
    pub Types: D = Batch, R = Answers, NodeId = u64, Node = Member
);

pub(crate) type Entry = EntryOf<Types>;
pub(crate) type LogId = LogIdOf<Types>;
pub(crate) type Vote = VoteOf<Types>;
pub(crate) type StoredMembership = StoredMembershipOf<Types>;
pub(crate) type SnapshotMeta = SnapshotMetaOf<Types>;
pub(crate) type Snapshot = SnapshotOf<Types, Arc<State>>;
pub(crate) type Membership = openraft::Membership<u64, Member>;
pub(crate) type LeaderId = openraft::impls::leader_id_adv::LeaderId<u64, u64>;
pub(crate) type Openraft = openraft::Raft<Types, super::state_machine::Machine>;

/// A server, as the members of a cluster know it. Its identity is a number of its own, never its address.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Member {
    /// Its name, for people.
    pub name: String,
    /// Where other servers reach it.
    pub address: String,
    /// Where its HTTP API is.
    pub http_address: String,
    /// The version of its binary.
    pub version: String,
    /// Whether its configuration wants access control.
    pub has_acl: bool,
}
