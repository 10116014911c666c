//! JSON messages of the Raft RPCs. Entries are sent in the same encoding as in the log.

use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, TransferLeaderRequest,
    VoteRequest, VoteResponse,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use stead_model::StoredRow;

use super::divergence::LeaderView;
use crate::error::RpcError;
use crate::format::{DecodeError, EncodedEntry, FORMAT, SnapshotHeader, StoredLogId, StoredVote};
use crate::log::RemovedPeers;
use crate::types::{LogId, Types, Vote};

/// Response to any RPC from a server that a forced recovery removed.
pub(super) const REMOVED_REPLY: &[u8] = b"\"given up\"";

/// Addressing header of every RPC.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Envelope<T> {
    pub(super) format: u32,
    /// The caller's cluster ID, once it has one.
    pub(super) cluster: Option<String>,
    pub(super) from: u64,
    pub(super) to: u64,
    pub(super) body: T,
}

/// Checks that an RPC is for this server and cluster, and decodes it. A member may briefly have a
/// different cluster ID, because the first server to restore a snapshot adopts the snapshot's ID.
pub(super) fn open<T: DeserializeOwned>(
    bytes: &[u8],
    own: u64,
    cluster: Option<&str>,
    is_member: impl FnOnce(u64) -> bool,
    removed: &RemovedPeers,
) -> Result<Envelope<T>, RpcError> {
    // Decode the version-independent envelope before the body.
    let head: Envelope<&RawValue> = parse_borrowed(bytes)?;
    if head.format != FORMAT {
        return Err(RpcError::Format { found: head.format });
    }
    if head.to != own {
        return Err(RpcError::Target { wanted: head.to, own });
    }
    if removed.ids.contains(&head.from) {
        return Err(RpcError::Lost { from: head.from, told: removed.fenced.contains(&head.from) });
    }
    if let (Some(theirs), Some(ours)) = (&head.cluster, cluster)
        && theirs != ours
        && !is_member(head.from)
    {
        return Err(RpcError::Cluster { theirs: theirs.clone(), ours: ours.to_owned() });
    }
    let body =
        serde_json::from_str(head.body.get()).map_err(|source| RpcError::Malformed { source })?;
    Ok(Envelope { format: head.format, cluster: head.cluster, from: head.from, to: head.to, body })
}

fn parse_borrowed(bytes: &[u8]) -> Result<Envelope<&RawValue>, RpcError> {
    serde_json::from_slice(bytes).map_err(|source| RpcError::Malformed { source })
}

/// `AppendEntries` request.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct AppendEntriesMsg {
    vote: StoredVote,
    previous: Option<StoredLogId>,
    committed: Option<StoredLogId>,
    entries: Vec<EncodedEntry>,
    /// The last entry that the recipient acknowledged. Absent on older servers.
    #[serde(default)]
    pub(super) known: Option<StoredLogId>,
    /// The leader's own last entry. Absent on older servers.
    #[serde(default)]
    pub(super) last: Option<StoredLogId>,
    /// The lease that the leader needs, in milliseconds. Absent on older servers.
    #[serde(default)]
    pub(super) lease_ms: u32,
}

impl AppendEntriesMsg {
    pub(super) fn from_request(
        request: &AppendEntriesRequest<Types>,
        leader: LeaderView,
    ) -> Result<Self, DecodeError> {
        Ok(Self {
            vote: StoredVote::from(&request.vote),
            previous: request.prev_log_id.map(StoredLogId::from),
            committed: request.leader_commit.map(StoredLogId::from),
            entries: request
                .entries
                .iter()
                .map(EncodedEntry::from_entry)
                .collect::<Result<_, _>>()?,
            known: leader.acked.map(StoredLogId::from),
            last: leader.last.map(StoredLogId::from),
            lease_ms: 0,
        })
    }

    pub(super) fn leader_view(&self) -> LeaderView {
        LeaderView { acked: self.known.map(LogId::from), last: self.last.map(LogId::from) }
    }

    pub(super) fn into_request(self) -> Result<AppendEntriesRequest<Types>, DecodeError> {
        let entries = self.entries.into_iter().map(EncodedEntry::into_entry);
        Ok(AppendEntriesRequest {
            vote: self.vote.into(),
            prev_log_id: self.previous.map(LogId::from),
            leader_commit: self.committed.map(LogId::from),
            entries: entries.collect::<Result<_, _>>()?,
        })
    }
}

/// `AppendEntries` response.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum AppendEntriesReply {
    All,
    UpTo(Option<StoredLogId>),
    Conflict,
    HigherVote(StoredVote),
}

impl From<AppendEntriesResponse<Types>> for AppendEntriesReply {
    fn from(response: AppendEntriesResponse<Types>) -> Self {
        match response {
            AppendEntriesResponse::Success => Self::All,
            AppendEntriesResponse::PartialSuccess(upto) => Self::UpTo(upto.map(StoredLogId::from)),
            AppendEntriesResponse::Conflict => Self::Conflict,
            AppendEntriesResponse::HigherVote(vote) => Self::HigherVote(StoredVote::from(&vote)),
        }
    }
}

impl From<AppendEntriesReply> for AppendEntriesResponse<Types> {
    fn from(appended: AppendEntriesReply) -> Self {
        match appended {
            AppendEntriesReply::All => Self::Success,
            AppendEntriesReply::UpTo(upto) => Self::PartialSuccess(upto.map(LogId::from)),
            AppendEntriesReply::Conflict => Self::Conflict,
            AppendEntriesReply::HigherVote(vote) => Self::HigherVote(vote.into()),
        }
    }
}

/// `RequestVote` or `PreVote` request.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct VoteMsg {
    vote: StoredVote,
    last: Option<StoredLogId>,
    #[serde(default)]
    is_transfer: bool,
}

impl From<&VoteRequest<Types>> for VoteMsg {
    fn from(request: &VoteRequest<Types>) -> Self {
        Self {
            vote: StoredVote::from(&request.vote),
            last: request.last_log_id.map(StoredLogId::from),
            is_transfer: request.leadership_transfer,
        }
    }
}

impl From<VoteMsg> for VoteRequest<Types> {
    fn from(message: VoteMsg) -> Self {
        let mut request = Self::new(message.vote.into(), message.last.map(LogId::from));
        request.leadership_transfer = message.is_transfer;
        request
    }
}

/// `RequestVote` or `PreVote` response.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct VoteReply {
    vote: StoredVote,
    granted: bool,
    last: Option<StoredLogId>,
}

impl From<VoteResponse<Types>> for VoteReply {
    fn from(response: VoteResponse<Types>) -> Self {
        Self {
            vote: StoredVote::from(&response.vote),
            granted: response.vote_granted,
            last: response.last_log_id.map(StoredLogId::from),
        }
    }
}

impl From<VoteReply> for VoteResponse<Types> {
    fn from(reply: VoteReply) -> Self {
        Self::new(Vote::from(reply.vote), reply.last.map(LogId::from), reply.granted)
    }
}

/// Request to take over leadership.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct TransferLeaderMsg {
    from: StoredVote,
    to: u64,
    last: Option<StoredLogId>,
}

impl From<&TransferLeaderRequest<Types>> for TransferLeaderMsg {
    fn from(request: &TransferLeaderRequest<Types>) -> Self {
        Self {
            from: StoredVote::from(request.from_leader()),
            to: *request.to_node_id(),
            last: request.last_log_id().copied().map(StoredLogId::from),
        }
    }
}

impl From<TransferLeaderMsg> for TransferLeaderRequest<Types> {
    fn from(transfer: TransferLeaderMsg) -> Self {
        Self::new(transfer.from.into(), transfer.to, transfer.last.map(LogId::from))
    }
}

/// Response to a leadership transfer: started, or the reason why not.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum TransferLeaderReply {
    Begun,
    VoteChanged { expected: StoredVote, actual: StoredVote },
    NotFlushed { expected: Option<StoredLogId>, actual: Option<StoredLogId> },
}

/// One chunk of a snapshot. The last one carries the trailer.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct InstallSnapshotMsg {
    pub(super) vote: StoredVote,
    /// Random ID of the transfer.
    pub(super) sending: u64,
    pub(super) number: u32,
    pub(super) rows: Vec<StoredRow>,
    pub(super) end: Option<SnapshotTrailer>,
}

/// Snapshot metadata, sent with the last chunk.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct SnapshotTrailer {
    pub(super) head: SnapshotHeader,
    pub(super) index: u64,
    pub(super) tables: Vec<(String, u64)>,
}

/// Response to a snapshot chunk. Carries the recipient's vote after the last one.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct InstallSnapshotReply {
    pub(super) vote: Option<StoredVote>,
}

impl From<SnapshotResponse<Types>> for InstallSnapshotReply {
    fn from(response: SnapshotResponse<Types>) -> Self {
        Self { vote: Some(StoredVote::from(&response.vote)) }
    }
}
