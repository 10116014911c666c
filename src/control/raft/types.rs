//! openraft's type configuration: commands, replies and member records.

use std::sync::Arc;

use openraft::type_config::alias::{
    EntryOf, LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf, VoteOf,
};
use serde::{Deserialize, Serialize};
use stead_state::State;

use super::apply::BatchReplies;
use super::batch::Batch;

openraft::declare_raft_types!(
    pub Types: D = Batch, R = BatchReplies, NodeId = u64, Node = Member
);

pub(crate) type Entry = EntryOf<Types>;
pub(crate) type LogId = LogIdOf<Types>;
pub(crate) type Vote = VoteOf<Types>;
pub(crate) type StoredMembership = StoredMembershipOf<Types>;
pub(crate) type SnapshotMeta = SnapshotMetaOf<Types>;
pub(crate) type Snapshot = SnapshotOf<Types, Arc<State>>;
pub(crate) type Membership = openraft::Membership<u64, Member>;
pub(crate) type LeaderId = openraft::impls::leader_id_adv::LeaderId<u64, u64>;
pub(crate) type Openraft = openraft::Raft<Types, super::state_machine::StateMachine>;

/// A server's record in the membership. Servers are identified by a random ID, never by address.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Member {
    /// Human-readable name.
    pub name: String,
    /// RPC address.
    pub address: String,
    /// Address of the HTTP API.
    pub http_address: String,
    /// Version of the server's binary.
    pub version: String,
    /// Whether the server's configuration enables ACLs.
    pub has_acl: bool,
}
