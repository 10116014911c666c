//! JSON messages of the Raft RPCs. Entries are sent in the same encoding as in the log.

use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, TransferLeaderRequest,
    VoteRequest, VoteResponse,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use stead_model::StoredRow;

use crate::error::RpcError;
use crate::format::{Ballot, FORMAT, Line, LineError, Position, SnapshotHead};
use crate::log::Lost;
use crate::types::{LogId, Types, Vote};

/// Response to any RPC from a server that a forced recovery removed.
pub(super) const GIVEN_UP: &[u8] = b"\"given up\"";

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
    lost: &Lost,
) -> Result<Envelope<T>, RpcError> {
    // Decode the version-independent envelope before the body.
    let head: Envelope<&RawValue> = parse_borrowed(bytes)?;
    if head.format != FORMAT {
        return Err(RpcError::Format { found: head.format });
    }
    if head.to != own {
        return Err(RpcError::Target { wanted: head.to, own });
    }
    if lost.ids.contains(&head.from) {
        return Err(RpcError::Lost { from: head.from, told: lost.told.contains(&head.from) });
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
pub(super) struct Append {
    vote: Ballot,
    previous: Option<Position>,
    committed: Option<Position>,
    entries: Vec<Line>,
    /// The last entry that the recipient acknowledged. Absent on older servers.
    #[serde(default)]
    pub(super) known: Option<Position>,
    /// The leader's own last entry. Absent on older servers.
    #[serde(default)]
    pub(super) last: Option<Position>,
}

impl Append {
    pub(super) fn of(
        request: &AppendEntriesRequest<Types>,
        (known, last): (Option<LogId>, Option<LogId>),
    ) -> Result<Self, LineError> {
        Ok(Self {
            vote: Ballot::from(&request.vote),
            previous: request.prev_log_id.map(Position::from),
            committed: request.leader_commit.map(Position::from),
            entries: request.entries.iter().map(Line::of).collect::<Result<_, _>>()?,
            known: known.map(Position::from),
            last: last.map(Position::from),
        })
    }

    pub(super) fn into_request(self) -> Result<AppendEntriesRequest<Types>, LineError> {
        let entries = self.entries.into_iter().map(Line::into_entry);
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
pub(super) enum Appended {
    All,
    UpTo(Option<Position>),
    Conflict,
    HigherVote(Ballot),
}

impl From<AppendEntriesResponse<Types>> for Appended {
    fn from(response: AppendEntriesResponse<Types>) -> Self {
        match response {
            AppendEntriesResponse::Success => Self::All,
            AppendEntriesResponse::PartialSuccess(upto) => Self::UpTo(upto.map(Position::from)),
            AppendEntriesResponse::Conflict => Self::Conflict,
            AppendEntriesResponse::HigherVote(vote) => Self::HigherVote(Ballot::from(&vote)),
        }
    }
}

impl From<Appended> for AppendEntriesResponse<Types> {
    fn from(appended: Appended) -> Self {
        match appended {
            Appended::All => Self::Success,
            Appended::UpTo(upto) => Self::PartialSuccess(upto.map(LogId::from)),
            Appended::Conflict => Self::Conflict,
            Appended::HigherVote(vote) => Self::HigherVote(vote.into()),
        }
    }
}

/// `RequestVote` or `PreVote` request.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct AskVote {
    vote: Ballot,
    last: Option<Position>,
    #[serde(default)]
    is_transfer: bool,
}

impl From<&VoteRequest<Types>> for AskVote {
    fn from(request: &VoteRequest<Types>) -> Self {
        Self {
            vote: Ballot::from(&request.vote),
            last: request.last_log_id.map(Position::from),
            is_transfer: request.leadership_transfer,
        }
    }
}

impl From<AskVote> for VoteRequest<Types> {
    fn from(ask: AskVote) -> Self {
        let mut request = Self::new(ask.vote.into(), ask.last.map(LogId::from));
        request.leadership_transfer = ask.is_transfer;
        request
    }
}

/// `RequestVote` or `PreVote` response.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct GiveVote {
    vote: Ballot,
    granted: bool,
    last: Option<Position>,
}

impl From<VoteResponse<Types>> for GiveVote {
    fn from(response: VoteResponse<Types>) -> Self {
        Self {
            vote: Ballot::from(&response.vote),
            granted: response.vote_granted,
            last: response.last_log_id.map(Position::from),
        }
    }
}

impl From<GiveVote> for VoteResponse<Types> {
    fn from(given: GiveVote) -> Self {
        Self::new(Vote::from(given.vote), given.last.map(LogId::from), given.granted)
    }
}

/// Request to take over leadership.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Transfer {
    from: Ballot,
    to: u64,
    last: Option<Position>,
}

impl From<&TransferLeaderRequest<Types>> for Transfer {
    fn from(request: &TransferLeaderRequest<Types>) -> Self {
        Self {
            from: Ballot::from(request.from_leader()),
            to: *request.to_node_id(),
            last: request.last_log_id().copied().map(Position::from),
        }
    }
}

impl From<Transfer> for TransferLeaderRequest<Types> {
    fn from(transfer: Transfer) -> Self {
        Self::new(transfer.from.into(), transfer.to, transfer.last.map(LogId::from))
    }
}

/// Response to a leadership transfer: started, or the reason why not.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Transferred {
    Begun,
    VoteChanged { expected: Ballot, actual: Ballot },
    NotFlushed { expected: Option<Position>, actual: Option<Position> },
}

/// One chunk of a snapshot. The last one carries the trailer.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Part {
    pub(super) vote: Ballot,
    /// Random ID of the transfer.
    pub(super) sending: u64,
    pub(super) number: u32,
    pub(super) rows: Vec<StoredRow>,
    pub(super) end: Option<PartEnd>,
}

/// Snapshot metadata, sent with the last chunk.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct PartEnd {
    pub(super) head: SnapshotHead,
    pub(super) index: u64,
    pub(super) tables: Vec<(String, u64)>,
}

/// Response to a snapshot chunk. Carries the recipient's vote after the last one.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct PartTaken {
    pub(super) vote: Option<Ballot>,
}

impl From<SnapshotResponse<Types>> for PartTaken {
    fn from(response: SnapshotResponse<Types>) -> Self {
        Self { vote: Some(Ballot::from(&response.vote)) }
    }
}
