//! On-disk and wire types. They are independent of openraft's types, which change between its
//! versions.

use std::collections::{BTreeMap, BTreeSet};

use openraft::EntryPayload;
use openraft::vote::RaftLeaderId as _;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::batch::Batch;
use super::types::{
    Entry, LeaderId, LogId, Member, Membership, SnapshotMeta, StoredMembership, Vote,
};

/// Format version of `raft.db` and of the Raft RPCs.
pub(crate) const FORMAT: u32 = 1;

/// ID of a log entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredLogId {
    /// Term in which the entry was written.
    pub(crate) term: u64,
    /// ID of the leader that wrote it.
    pub(crate) node: u64,
    pub(crate) index: u64,
}

impl From<LogId> for StoredLogId {
    fn from(id: LogId) -> Self {
        Self { term: id.leader_id.term, node: id.leader_id.node_id, index: id.index }
    }
}

impl From<StoredLogId> for LogId {
    fn from(position: StoredLogId) -> Self {
        Self { leader_id: LeaderId::new(position.term, position.node), index: position.index }
    }
}

/// The server that this server voted for or follows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredVote {
    pub(crate) term: u64,
    /// ID of the candidate or leader.
    pub(crate) node: u64,
    /// Whether a quorum granted the vote.
    pub(crate) committed: bool,
}

impl From<&Vote> for StoredVote {
    fn from(vote: &Vote) -> Self {
        Self { term: vote.leader_id.term, node: vote.leader_id.node_id, committed: vote.committed }
    }
}

impl From<StoredVote> for Vote {
    fn from(stored: StoredVote) -> Self {
        Self { leader_id: LeaderId::new(stored.term, stored.node), committed: stored.committed }
    }
}

/// Cluster membership: the voter sets (two during a joint change) and every member's record.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MembershipConfig {
    pub(crate) voters: Vec<BTreeSet<u64>>,
    pub(crate) members: BTreeMap<u64, Member>,
}

impl From<&Membership> for MembershipConfig {
    fn from(membership: &Membership) -> Self {
        Self {
            voters: membership.get_joint_config().clone(),
            members: membership.nodes().map(|(id, member)| (*id, member.clone())).collect(),
        }
    }
}

impl From<MembershipConfig> for Membership {
    fn from(circle: MembershipConfig) -> Self {
        if circle.voters.is_empty() {
            return Self::default();
        }
        Self::new_with_defaults(circle.voters, []).extended(circle.members)
    }
}

/// Replaces the member records of a membership.
trait Extended {
    fn extended(self, members: BTreeMap<u64, Member>) -> Self;
}

impl Extended for Membership {
    fn extended(self, members: BTreeMap<u64, Member>) -> Self {
        let voters = self.get_joint_config().clone();
        // Fails only if a voter has no record. The default records then remain.
        Self::new(voters, members).unwrap_or(self)
    }
}

/// A membership and the ID of the entry that set it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MembershipRecord {
    pub(crate) position: Option<StoredLogId>,
    pub(crate) circle: MembershipConfig,
}

impl From<&StoredMembership> for MembershipRecord {
    fn from(stored: &StoredMembership) -> Self {
        Self {
            position: (*stored.log_id()).map(StoredLogId::from),
            circle: MembershipConfig::from(stored.membership()),
        }
    }
}

impl From<MembershipRecord> for StoredMembership {
    fn from(record: MembershipRecord) -> Self {
        Self::new(record.position.map(LogId::from), record.circle.into())
    }
}

/// The last log ID and the membership that a snapshot covers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SnapshotHeader {
    pub(crate) position: Option<StoredLogId>,
    pub(crate) membership: MembershipRecord,
}

impl From<&SnapshotMeta> for SnapshotHeader {
    fn from(meta: &SnapshotMeta) -> Self {
        Self {
            position: meta.last_log_id.map(StoredLogId::from),
            membership: MembershipRecord::from(&meta.last_membership),
        }
    }
}

impl From<SnapshotHeader> for SnapshotMeta {
    fn from(head: SnapshotHeader) -> Self {
        Self {
            last_log_id: head.position.map(LogId::from),
            last_membership: head.membership.into(),
        }
    }
}

/// Type of a log entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum EntryKind {
    /// The first entry of a new leader.
    Blank = 0,
    /// A batch of commands.
    Commands = 1,
    /// A membership change.
    Membership = 2,
}

/// A log entry with its body in JSON.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct EncodedEntry {
    pub(crate) position: StoredLogId,
    pub(crate) kind: EntryKind,
    /// An array of commands, a [`MembershipConfig`], or `null`.
    pub(crate) body: Box<RawValue>,
}

/// Failure to decode a log entry.
#[derive(Debug, thiserror::Error)]
#[error("failed to decode log entry {index}")]
pub(crate) struct DecodeError {
    pub(crate) index: u64,
    #[source]
    pub(crate) source: serde_json::Error,
}

/// Returns an entry's kind and JSON body.
pub(crate) fn encode_entry(entry: &Entry) -> (EntryKind, String) {
    match &entry.payload {
        EntryPayload::Blank => (EntryKind::Blank, "null".to_owned()),
        EntryPayload::Normal(batch) => (EntryKind::Commands, batch.text().to_owned()),
        EntryPayload::Membership(membership) => {
            // Serializing IDs and strings cannot fail.
            let text =
                serde_json::to_string(&MembershipConfig::from(membership)).unwrap_or_default();
            (EntryKind::Membership, text)
        }
    }
}

/// Decodes an entry from its kind and JSON body.
pub(crate) fn decode_entry(
    position: StoredLogId,
    kind: EntryKind,
    text: String,
) -> Result<Entry, DecodeError> {
    let decode_error = |source| DecodeError { index: position.index, source };
    let payload = match kind {
        EntryKind::Blank => EntryPayload::Blank,
        EntryKind::Commands => EntryPayload::Normal(Batch::parse(text).map_err(decode_error)?),
        EntryKind::Membership => {
            let circle: MembershipConfig =
                stead_sys::json::from_str(&text).map_err(decode_error)?;
            EntryPayload::Membership(circle.into())
        }
    };
    Ok(Entry { log_id: position.into(), payload })
}

impl EncodedEntry {
    pub(crate) fn from_entry(entry: &Entry) -> Result<Self, DecodeError> {
        let (kind, text) = encode_entry(entry);
        let index = entry.log_id.index;
        let body = RawValue::from_string(text).map_err(|source| DecodeError { index, source })?;
        Ok(Self { position: entry.log_id.into(), kind, body })
    }

    pub(crate) fn into_entry(self) -> Result<Entry, DecodeError> {
        decode_entry(self.position, self.kind, self.body.get().to_owned())
    }
}
