//! Outbound Raft RPCs: converts openraft's requests to transport calls.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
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

use super::divergence::{AckedLogIds, LeaderView};
use super::wire::{
    AppendEntriesMsg, AppendEntriesReply, Envelope, InstallSnapshotMsg, InstallSnapshotReply,
    REMOVED_REPLY, TransferLeaderMsg, TransferLeaderReply, VoteMsg, VoteReply,
};
use super::{RpcKind, Transport, TransportError, snapshot};
use crate::fencing::{Fence, FenceReason};
use crate::format::{DecodeError, FORMAT};
use crate::lock;
use crate::log::{LogStore, estimated_size};
use crate::members::{MemberStatus, Role};
use crate::timers::Timers;
use crate::types::{LogId, Member, Snapshot, Types, Vote};

/// Timeout of one snapshot chunk.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(30);

/// Extra timeout per byte of entries. 200 kB/s allows for a link between two home connections.
const TIMEOUT_PER_BYTE: Duration = Duration::from_micros(5);

/// Returns the timeout of a call that openraft cancels itself. It ends just before that, so that
/// the failure is recorded.
fn before_cancellation(option: &RPCOption) -> Duration {
    option.hard_ttl().mul_f64(0.9)
}

/// Creates the RPC client for each peer.
#[derive(Debug, Clone)]
pub(crate) struct Network {
    pub(crate) own_id: u64,
    pub(crate) transport: Arc<dyn Transport>,
    /// Source of the cluster ID.
    pub(crate) watch: Watch,
    /// Source of current addresses. openraft keeps using the address that a peer had when its
    /// client was created.
    pub(crate) members: watch::Receiver<Vec<MemberStatus>>,
    pub(crate) snapshot_progress: SnapshotProgress,
    /// Reachability of each peer, so that a change is logged once.
    pub(crate) reached: ReachableSince,
    /// Set when a peer reports that this server was removed.
    pub(crate) fence: Arc<Fence>,
    pub(crate) log: LogStore,
    /// Entries that each peer has acknowledged.
    pub(crate) acked: AckedLogIds,
    pub(crate) timers: Arc<Timers>,
}

/// Since when each peer has been reachable, or `None` if its last RPC failed. Never held across an
/// await.
pub(crate) type ReachableSince = Arc<Mutex<BTreeMap<u64, Option<Timestamp>>>>;

/// Rows sent and total rows of each snapshot transfer, by recipient.
#[derive(Debug, Clone, Default)]
pub(crate) struct SnapshotProgress(Arc<Mutex<Sent>>);

type Sent = BTreeMap<u64, (u64, u64)>;

impl SnapshotProgress {
    pub(crate) fn get(&self, target: u64) -> Option<(u64, u64)> {
        lock(&self.0).get(&target).copied()
    }

    fn record(&self, target: u64, rows: Option<(u64, u64)>) {
        let mut snapshot_progress = lock(&self.0);
        match rows {
            Some(rows) => drop(snapshot_progress.insert(target, rows)),
            None => drop(snapshot_progress.remove(&target)),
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
    Encode(#[source] serde_json::Error),
    #[error("failed to encode a log entry")]
    Entry(#[source] DecodeError),
    #[error("this server was removed by a forced recovery")]
    Removed,
    #[error("failed to decode the response")]
    Decode(#[source] serde_json::Error),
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
            from: self.network.own_id,
            to: self.target,
            body,
        };
        let bytes = serde_json::to_vec(&envelope).map_err(CallError::Encode)?;
        let reply = self
            .network
            .transport
            .call(self.target, &self.address(), kind, Bytes::from(bytes), timeout)
            .await;
        self.record(reply.as_ref().err());
        let reply = reply.map_err(CallError::Transport)?;
        if reply == REMOVED_REPLY {
            self.network.fence.set(self.target, FenceReason::Recovered);
            return Err(CallError::Removed);
        }
        serde_json::from_slice(&reply).map_err(CallError::Decode)
    }

    /// Sends a call without entries, and records its response time.
    async fn timed_call<Q: Serialize, A: DeserializeOwned>(
        &self,
        kind: RpcKind,
        body: Q,
        option: &RPCOption,
    ) -> Result<A, CallError> {
        let timers = &self.network.timers;
        // The first response after an outage includes the rest of that outage.
        let was_reached = matches!(lock(&self.network.reached).get(&self.target), Some(Some(_)));
        let sent = timers.now();
        let reply = self.call(kind, body, before_cancellation(option)).await?;
        // A response after the timeout means that this process was suspended.
        if was_reached && timers.now() < sent + option.hard_ttl() {
            let is_voter = self.is_voter();
            timers.with(|latency, now| latency.record(self.target, is_voter, sent, now));
        }
        Ok(reply)
    }

    fn is_voter(&self) -> bool {
        self.network
            .members
            .borrow()
            .iter()
            .any(|it| it.id == self.target && it.role == Role::Voter)
    }

    /// Records the peer's reachability and logs changes.
    fn record(&self, error: Option<&TransportError>) {
        let mut reached = lock(&self.network.reached);
        let known = reached.get(&self.target).copied();
        match error {
            Some(_) if known == Some(None) => return,
            None if known.flatten().is_some() => return,
            Some(error) => tracing::warn!(%error, "peer server is unreachable"),
            None if known.is_some() => {
                tracing::info!(server = self.target, "peer server is reachable again");
            }
            None => {}
        }
        reached.insert(self.target, error.is_none().then(|| Timestamp(clock::unix_nanos())));
    }

    fn address(&self) -> String {
        let members = self.network.members.borrow();
        let known = members.iter().find(|known| known.id == self.target);
        known.map_or_else(|| self.address.clone(), |known| known.member.address.clone())
    }

    async fn send_snapshot(
        &self,
        vote: Vote,
        snapshot_data: Snapshot,
    ) -> Result<InstallSnapshotReply, CallError> {
        let all = snapshot_data.snapshot.row_keys().count() as u64;
        let snapshot_progress = &self.network.snapshot_progress;
        snapshot_progress.record(self.target, Some((0, all)));
        let sent = self.send_chunks(vote, snapshot_data, |rows| {
            snapshot_progress.record(self.target, Some((rows, all)));
        });
        let sent = sent.await;
        snapshot_progress.record(self.target, None);
        sent
    }

    async fn send_chunks(
        &self,
        vote: Vote,
        snapshot_data: Snapshot,
        on_progress: impl Fn(u64),
    ) -> Result<InstallSnapshotReply, CallError> {
        let mut rows = 0;
        let sending = stead_sys::ids::random_u64();
        let mut chunks = snapshot::SnapshotChunks::new(vote, sending, &snapshot_data);
        loop {
            let chunk: InstallSnapshotMsg = chunks.next_chunk();
            let is_last = chunk.end.is_some();
            rows += chunk.rows.len() as u64;
            let reply: InstallSnapshotReply =
                self.call(RpcKind::Snapshot, chunk, CHUNK_TIMEOUT).await?;
            on_progress(rows);
            // A vote before the last chunk means that the peer follows a newer leader.
            if is_last || reply.vote.is_some() {
                return Ok(reply);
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
        let acked = self.network.acked.get(self.target, &request.vote);
        let leader = LeaderView { acked, last: self.network.log.last() };
        let mut body =
            AppendEntriesMsg::from_request(&request, leader).map_err(CallError::Entry)?;
        let lease = self.network.timers.with(|latency, now| latency.needed(Some(self.target), now));
        body.lease_ms = u32::try_from(lease.as_millis()).unwrap_or(u32::MAX);
        let bytes: usize = request.entries.iter().map(estimated_size).sum();
        let transfer_time =
            TIMEOUT_PER_BYTE.saturating_mul(u32::try_from(bytes).unwrap_or(u32::MAX));
        let reply: AppendEntriesReply = if request.entries.is_empty() {
            self.timed_call(RpcKind::Append, body, &option).await?
        } else {
            self.call(RpcKind::Append, body, option.hard_ttl().saturating_add(transfer_time))
                .await?
        };
        if self.is_voter() {
            self.network.timers.with(|latency, now| latency.agree(lease, now));
        }
        let upto = match &reply {
            AppendEntriesReply::All => {
                request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id)
            }
            AppendEntriesReply::UpTo(upto) => upto.map(LogId::from),
            AppendEntriesReply::Conflict | AppendEntriesReply::HigherVote(_) => None,
        };
        self.network.acked.record(self.target, &request.vote, upto);
        Ok(reply.into())
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let body = VoteMsg::from(&request);
        let reply: VoteReply = self.timed_call(RpcKind::Vote, body, &option).await?;
        Ok(reply.into())
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let body = VoteMsg::from(&request);
        let reply: VoteReply = self.timed_call(RpcKind::PreVote, body, &option).await?;
        Ok(reply.into())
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
                Ok(snapshot_data) => Ok(SnapshotResponse::new(snapshot_data.vote.map_or(vote, Vote::from))),
                Err(error) => Err(RPCError::from(error).into()),
            },
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        let body = TransferLeaderMsg::from(&request);
        let reply: TransferLeaderReply =
            self.call(RpcKind::TransferLeader, body, before_cancellation(&option)).await?;
        Ok(match reply {
            TransferLeaderReply::Begun => Ok(()),
            TransferLeaderReply::VoteChanged { expected, actual } => {
                Err(TransferLeaderError::VoteChanged {
                    expected: expected.into(),
                    actual: actual.into(),
                })
            }
            TransferLeaderReply::NotFlushed { expected, actual } => {
                Err(TransferLeaderError::LogNotFlushed {
                    expected: expected.map(LogId::from),
                    actual: actual.map(LogId::from),
                })
            }
        })
    }
}
