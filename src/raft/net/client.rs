//! Outbound Raft RPCs: converts openraft's requests to transport calls.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use openraft::OptionalSend;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, TransferLeaderError,
    TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use stead_model::Timestamp;
use stead_state::{State, Watch};
use stead_sys::clock;
use tokio::sync::watch;

use super::divergence::Acked;
use super::wire::{
    Append, Appended, AskVote, Envelope, GIVEN_UP, GiveVote, Part, PartTaken, Transfer, Transferred,
};
use super::{RpcKind, Transport, TransportError, snapshot};
use crate::fencing::{Outcast, Why};
use crate::format::{FORMAT, LineError};
use crate::log::{LogStore, length};
use crate::members::MemberStatus;
use crate::types::{LogId, Member, Snapshot, Types, Vote};

/// Timeout of one snapshot chunk.
const PART_TIMEOUT: Duration = Duration::from_secs(30);

/// Extra timeout per byte of entries. 200 kB/s allows for a link between two home connections.
const PER_BYTE: Duration = Duration::from_micros(5);

/// Creates the RPC client for each peer.
#[derive(Debug, Clone)]
pub(crate) struct Network {
    pub(crate) own: u64,
    pub(crate) transport: Arc<dyn Transport>,
    /// Source of the cluster ID.
    pub(crate) watch: Watch,
    /// Source of current addresses. openraft keeps using the address that a peer had when its
    /// client was created.
    pub(crate) members: watch::Receiver<Vec<MemberStatus>>,
    pub(crate) sendings: Sendings,
    /// Reachability of each peer, so that a change is logged once.
    pub(crate) reached: Reached,
    /// Set when a peer reports that this server was removed.
    pub(crate) outcast: Arc<Outcast>,
    pub(crate) log: LogStore,
    /// Entries that each peer has acknowledged.
    pub(crate) acked: Acked,
}

/// Since when each peer has been reachable, or `None` if its last RPC failed. Never held across an
/// await.
pub(crate) type Reached = Arc<Mutex<BTreeMap<u64, Option<Timestamp>>>>;

/// Rows sent and total rows of each snapshot transfer, by recipient.
#[derive(Debug, Clone, Default)]
pub(crate) struct Sendings(Arc<Mutex<Sent>>);

type Sent = BTreeMap<u64, (u64, u64)>;

impl Sendings {
    pub(crate) fn of(&self, target: u64) -> Option<(u64, u64)> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get(&target).copied()
    }

    fn note(&self, target: u64, rows: Option<(u64, u64)>) {
        let mut sendings = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        match rows {
            Some(rows) => drop(sendings.insert(target, rows)),
            None => drop(sendings.remove(&target)),
        }
    }
}

/// RPC client for one peer.
#[derive(Debug)]
pub(crate) struct Client {
    network: Network,
    target: u64,
    address: String,
}

/// Failure of an outbound RPC.
#[derive(Debug, thiserror::Error)]
enum CallError {
    #[error(transparent)]
    Transport(TransportError),
    #[error("failed to encode the request")]
    Write(#[source] serde_json::Error),
    #[error("failed to encode a log entry")]
    Entry(#[source] LineError),
    #[error("this server was removed by a forced recovery")]
    GivenUp,
    #[error("failed to decode the response")]
    Answer(#[source] serde_json::Error),
}

impl From<CallError> for RPCError<Types> {
    fn from(error: CallError) -> Self {
        Self::Unreachable(Unreachable::from_string(stead_sys::error::chain(&error)))
    }
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Client;

    async fn new_client(&mut self, target: u64, member: &Member) -> Client {
        Client { network: self.clone(), target, address: member.address.clone() }
    }
}

impl Client {
    async fn call<Q: Serialize, A: DeserializeOwned>(
        &self,
        kind: RpcKind,
        body: Q,
        timeout: Duration,
    ) -> Result<A, CallError> {
        let envelope = Envelope {
            format: FORMAT,
            cluster: self.network.watch.state().cluster_id().map(str::to_owned),
            from: self.network.own,
            to: self.target,
            body,
        };
        let bytes = serde_json::to_vec(&envelope).map_err(CallError::Write)?;
        let answer = self
            .network
            .transport
            .call(self.target, &self.address(), kind, Bytes::from(bytes), timeout)
            .await;
        self.note(answer.as_ref().err());
        let answer = answer.map_err(CallError::Transport)?;
        if answer == GIVEN_UP {
            self.network.outcast.tell(self.target, Why::Recovered);
            return Err(CallError::GivenUp);
        }
        serde_json::from_slice(&answer).map_err(CallError::Answer)
    }

    /// Records the peer's reachability and logs changes.
    fn note(&self, error: Option<&TransportError>) {
        let mut reached = self.network.reached.lock().unwrap_or_else(PoisonError::into_inner);
        let known = reached.get(&self.target).copied();
        match error {
            Some(_) if known == Some(None) => return,
            None if known.flatten().is_some() => return,
            Some(error) => tracing::warn!(%error, "peer server is unreachable"),
            None if known.is_some() => tracing::info!(server = self.target, "peer server is reachable again"),
            None => {}
        }
        reached.insert(self.target, error.is_none().then(|| Timestamp(clock::unix_nanos())));
    }

    fn address(&self) -> String {
        let members = self.network.members.borrow();
        let known = members.iter().find(|known| known.id == self.target);
        known.map_or_else(|| self.address.clone(), |known| known.member.address.clone())
    }

    async fn send_snapshot(&self, vote: Vote, taken: Snapshot) -> Result<PartTaken, CallError> {
        let all = taken.snapshot.row_keys().count() as u64;
        let sendings = &self.network.sendings;
        sendings.note(self.target, Some((0, all)));
        let sent = self.send_parts(vote, taken, |rows| {
            sendings.note(self.target, Some((rows, all)));
        });
        let sent = sent.await;
        sendings.note(self.target, None);
        sent
    }

    async fn send_parts(
        &self,
        vote: Vote,
        taken: Snapshot,
        told: impl Fn(u64),
    ) -> Result<PartTaken, CallError> {
        let mut rows = 0;
        let sending = stead_sys::ids::random_u64();
        let mut parts = snapshot::Parts::new(vote, sending, &taken);
        loop {
            let part: Part = parts.next_part();
            let is_last = part.end.is_some();
            rows += part.rows.len() as u64;
            let answer: PartTaken = self.call(RpcKind::Snapshot, part, PART_TIMEOUT).await?;
            told(rows);
            // A vote before the last chunk means that the peer follows a newer leader.
            if is_last || answer.vote.is_some() {
                return Ok(answer);
            }
        }
    }
}

impl RaftNetworkV2<Types> for Client {
    type SnapshotData = Arc<State>;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<Types>, RPCError<Types>> {
        let known = self.network.acked.by(self.target, &request.vote);
        let last = self.network.log.last();
        let body = Append::of(&request, (known, last)).map_err(CallError::Entry)?;
        let bytes: usize = request.entries.iter().map(length).sum();
        let way = PER_BYTE.saturating_mul(u32::try_from(bytes).unwrap_or(u32::MAX));
        let timeout = option.soft_ttl().saturating_add(way);
        let answer: Appended = self.call(RpcKind::Append, body, timeout).await?;
        let upto = match &answer {
            Appended::All => {
                request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id)
            }
            Appended::UpTo(upto) => upto.map(LogId::from),
            Appended::Conflict | Appended::HigherVote(_) => None,
        };
        self.network.acked.note(self.target, &request.vote, upto);
        Ok(answer.into())
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let body = AskVote::from(&request);
        let answer: GiveVote = self.call(RpcKind::Vote, body, option.soft_ttl()).await?;
        Ok(answer.into())
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let body = AskVote::from(&request);
        let answer: GiveVote = self.call(RpcKind::PreVote, body, option.soft_ttl()).await?;
        Ok(answer.into())
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        tokio::select! {
            biased;
            closed = cancel => Err(StreamingError::Closed(closed)),
            // Cancelling leaves a partial snapshot on the peer, which the next transfer replaces.
            sent = self.send_snapshot(vote, snapshot) => match sent {
                Ok(taken) => Ok(SnapshotResponse::new(taken.vote.map_or(vote, Vote::from))),
                Err(error) => Err(RPCError::from(error).into()),
            },
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        let body = Transfer::from(&request);
        let answer: Transferred =
            self.call(RpcKind::TransferLeader, body, option.soft_ttl()).await?;
        Ok(match answer {
            Transferred::Begun => Ok(()),
            Transferred::VoteChanged { expected, actual } => {
                Err(TransferLeaderError::VoteChanged {
                    expected: expected.into(),
                    actual: actual.into(),
                })
            }
            Transferred::NotFlushed { expected, actual } => {
                Err(TransferLeaderError::LogNotFlushed {
                    expected: expected.map(LogId::from),
                    actual: actual.map(LogId::from),
                })
            }
        })
    }
}
